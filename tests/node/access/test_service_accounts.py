"""Programs sign in: a service account of a real Kubernetes API server, and Auth0's form of subject."""

import json
from types import SimpleNamespace

import pytest

from node.access.claims import TokenRefused, name_in
from tests.kubernetes import control_plane
from tests.node.guarded import Guarded
from tests.waiting import eventually

ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"
BINDING = {
    "metadata": {"name": "issuer-discovery"},
    "roleRef": {"kind": "ClusterRole", "name": "system:service-account-issuer-discovery"},
    "subjects": [{"kind": "Group", "name": "system:unauthenticated"}],
}


@pytest.mark.timeout(400)
@pytest.mark.extended
def test_kubernetes_signs_in_a_service_account(tmp_path):
    with control_plane(tmp_path, "--authorization-mode=RBAC") as api:
        assert api.ask("POST", "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", BINDING) == 201
        assert api.ask("POST", ACCOUNTS, {"metadata": {"name": "teller"}}) == 201

        def token_for(audience):
            _, body = api.exchange("POST", f"{ACCOUNTS}/teller/token", {"spec": {"audiences": [audience]}})
            return json.loads(body)["status"]["token"]

        api.authority.cert_pem.write_to_path(tmp_path / "ca.pem")
        settings = {
            "access_control": True,
            "oidc_issuer": f"https://127.0.0.1:{api.port}",
            "oidc_audiences": ("stele",),
            "oidc_ca_file": tmp_path / "ca.pem",
        }
        with Guarded(tmp_path, settings) as node:
            eventually(lambda: node.node.services.provider.keys, "the node has the keys")
            node.send(node.admin, "PUT", "/v1/access/grants/user:system:serviceaccount:default:teller/admin")
            assert node.send(token_for("other"), "PUT", "/v1/ledgers/bank").status == 401
            assert node.send(token_for("stele"), "PUT", "/v1/ledgers/bank").status == 201


def test_a_program_of_auth0_is_not_taken_for_an_address():
    config = SimpleNamespace(oidc_name_claim="email", oidc_program_claim="sub", oidc_trust_addresses=False)
    assert name_in(config, {"sub": "aB3@clients"}, may_be_program=True) == "user:aB3@clients"
    for claims in ({"sub": "a@clients.example"}, {"sub": "a@b.example@clients"}, {"email": "aB3@clients"}):
        with pytest.raises(TokenRefused):
            name_in(config, claims, may_be_program=True)
