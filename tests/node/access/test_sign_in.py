"""Tokens of an OpenID provider: whom they name, what they allow, and that no other token counts."""

from __future__ import annotations

import hmac
import http.client
import json
import re
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime, timedelta
from typing import Literal

import msgspec
import pytest
import trustme
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from joserfc.jwk import ECKey, OKPKey, RSAKey
from werkzeug.wrappers import Response

from node.access import provider as provider_module
from node.access.rate_limit import RateLimit
from node.access.registry import GrantDocument
from node.api.v1.routes import ROUTES
from node.config import Config, ConfigInvalid
from node.console.routes import ROUTES as CONSOLE_ROUTES
from node.qldb.routes import ROUTES as QLDB_ROUTES
from stele.cli import main
from stele.client import BlockingClient, Forbidden, Invalid
from stele.format.api_token import key_id_of, without_secrets
from stele.format.names import check_document_key
from stele.format.note import SigningKey
from stele.format.signing import sign_statement
from tests.node.guarded import Guarded
from tests.node.provider import AUDIENCE, Provider, encoded
from tests.waiting import eventually

pytestmark = pytest.mark.system

WHOAMI = "/v1/access/whoami"
DISCOVERY = "/.well-known/openid-configuration"
DOCUMENT = "/v1/ledgers/clinic/tables/patients/documents/k"
SECRET = "what only readers may see"


@pytest.fixture(scope="module")
def provider():
    with Provider() as running:
        yield running


@pytest.fixture(scope="module")
def node(tmp_path_factory, provider):
    with Guarded(tmp_path_factory.mktemp("node"), provider.settings) as served:
        for path in ("/v1/ledgers/clinic", "/v1/ledgers/clinic/tables/patients"):
            assert served.send(served.admin, "PUT", path).status == 201
        assert served.send(served.admin, "PUT", DOCUMENT, {"text": SECRET}).status == 201
        with BlockingClient(served.url, token=served.admin) as client:
            client.add_grant("group:admins", "admin")
            for role in ("reader", "writer"):
                client.add_grant("group:/staff/Ward 3", role, ledger="clinic")
        yield served


@pytest.fixture
def admin(node):
    with BlockingClient(node.url, token=node.admin) as client:
        yield client


@pytest.fixture(autouse=True)
def _short_pause(monkeypatch):
    monkeypatch.setattr(provider_module, "FETCH_PAUSE_S", 0.01)


def test_the_journal_names_the_person_and_a_group_gives_the_role(node, provider):
    provider.add_user("17", email="grace@example.com", groups=["/staff/Ward 3", "choir"])
    with BlockingClient(node.url, token=provider.issued("17")) as client:
        who = client.whoami()
        assert (who.principal, who.groups) == (
            "user:grace@example.com",
            ["group:/staff/Ward 3", "group:choir"],
        )
        assert {(each.role, each.ledger) for each in who.grants} == {
            ("reader", "clinic"),
            ("writer", "clinic"),
        }
        ledger = client.ledger("clinic")
        assert ledger.block(ledger.put("patients", "new", {}).seq)["info"]["by"] == "user:grace@example.com"
        with pytest.raises(Forbidden):
            client.create_ledger("own")


@pytest.mark.parametrize(
    "name",
    [
        "a+b@example.com",
        "auth0|5f7c",
        "Jörg Müller 王",
        "https://x.example/a?b#c%41",
        "王" * 512,
        "admin",
        "root",
    ],
    ids=lambda name: ascii(name[:12]),
)
def test_any_name_gets_its_own_grants_only(node, provider, admin, name):
    token = provider.token(name)
    assert node.send(token, "GET", DOCUMENT).status == 403
    admin.add_grant(f"user:{name}", "admin", ledger="clinic")
    with BlockingClient(node.url, token=token) as client:
        ledger = client.ledger("clinic")
        assert ledger.block(ledger.put("patients", "named", {}).seq)["info"]["by"] == f"user:{name}"
    admin.remove_grant(f"user:{name}", "admin", ledger="clinic")
    assert node.send(token, "GET", DOCUMENT).status == 403


def test_grants_of_different_principals_have_different_keys():
    grants = [
        GrantDocument(principal="user", role="reader", ledger="admin"),
        *(
            GrantDocument(principal=f"user:{name}", role="admin")
            for name in ("reader", "a:b", "a%3Ab", "王" * 512, "王" * 511 + "x")
        ),
    ]
    assert len({check_document_key(each.key) for each in grants}) == len(grants)
    assert grants[0].key == "user:reader:admin"


def test_no_api_token_names_a_person(admin):
    with pytest.raises(Invalid):
        admin.create_token("user:ada@example.com", datetime.now(UTC) + timedelta(days=1))


@pytest.fixture(scope="module")
def forged(provider):
    """Tokens that would be an administrator's, by what is wrong with them."""
    groups, key = ["admins"], provider.keys[0]

    def unsigned(algorithm):
        parts = {"alg": algorithm, "kid": key.kid}, provider.claims(groups=groups)
        return ".".join(encoded(json.dumps(each).encode()) for each in parts)

    mac = hmac.digest(key.as_pem(private=False), unsigned("HS256").encode(), "sha256")
    return {
        "expired": provider.token(groups=groups, exp=time.time() - 1),
        "unsigned": f"{unsigned('none')}.",
        "wrongly signed": provider.token(groups=groups, key=RSAKey.generate_key(2048, {"kid": key.kid})),
        "HMAC with the public key": f"{unsigned('HS256')}.{encoded(mac)}",
        "other issuer": provider.token(groups=groups, iss=provider.url + "/"),
        "other audience": provider.token(groups=groups, aud=["payroll"]),
    }


def target(route):
    names = {"ledger": "clinic", "name": "clinic", "table": "patients", "key": "k", "role": "reader"}
    names |= {"token": "0" * 16, "tile": "000", "asset": "console.css", "tx": "0" * 32}
    names |= {"attachment": "0" * 32, "upload": "0" * 32}
    return re.sub("{(.*?)}", lambda found: names.get(found[1], "1"), route.path)


def test_every_route_refuses_forged_tokens(node, provider, forged):
    before, valid = node.journals(), provider.token(groups=["admins"])
    assert node.send(valid, "GET", DOCUMENT).status == 200
    for route in (*ROUTES, *QLDB_ROUTES, *CONSOLE_ROUTES):
        # A form or body without credentials shows what everybody gets.
        body = None if route.method in ("GET", "HEAD") else b"{}"
        public = node.send(None, route.method, target(route), body, Origin=node.url)
        for what, token in forged.items():
            sent = [{"Authorization": f"Bearer {token}"}]
            if route in CONSOLE_ROUTES:
                sent.append({"Cookie": f"stele-token={token}"})
            for headers in sent:
                answer = node.ask(route.method, target(route), body, {"Origin": node.url, **headers})
                where = what, route.method, route.path
                assert answer.status == public.status, where
                assert answer.headers.get("Location") == public.headers.get("Location"), where
                assert SECRET.encode() not in answer.body, where
                if route.permission != "public":
                    assert (answer.status, answer.slug) == (401, "unauthenticated"), where
                elif route in QLDB_ROUTES:
                    assert answer.headers["x-amzn-ErrorType"] == "UnrecognizedClientException", where
                elif route in CONSOLE_ROUTES and "{ledger}" in route.path and answer.status != 400:
                    assert answer.status == 401 or "/sign-in?" in answer.headers.get("Location", ""), where
    assert node.journals() == before
    assert node.send(valid, "GET", "/ledgers/clinic").status == 200
    assert SECRET.encode() in node.send(valid, "GET", DOCUMENT.replace("/v1", "/console")).body


@pytest.mark.parametrize(
    ("claims", "status"),
    [
        ({"exp": None}, 401),
        ({"exp": "9999999999"}, 401),
        ({"exp": float("nan")}, 401),
        ({"aud": None}, 401),
        ({"aud": ["payroll", AUDIENCE]}, 200),
        ({"nbf": 30}, 200),
        ({"nbf": 300}, 401),
        ({"email": None}, 401),
        ({"email": ""}, 401),
        ({"email": ["a"]}, 401),
        ({"email": "a\nb"}, 401),
        ({"email": "a" * 513}, 401),
        ({"email_verified": False}, 401),
        ({"email_verified": "false"}, 401),
        ({"email_verified": "true"}, 200),
        ({"email_verified": None}, 401),
        ({"email_verified": None, "email": "ada"}, 401),
        ({"email_verified": [True]}, 401),
        ({"email_verified": None, "xms_edov": True}, 200),
        ({"email_verified": None, "xms_edov": "0"}, 401),
        ({"email_verified": False, "xms_edov": True}, 401),
        ({"xms_edov": False}, 401),
        ({"events": {}}, 401),
        ({"groups": [1, None, {}, "", "a\0"]}, 200),
        ({"header": {"kid": None, "x5t": "a" * 600, "nonce": "b"}}, 200),
        ({"header": {"alg": "PS384"}}, 200),
    ],
    ids=lambda each: str(each)[:30],
)
def test_claims(node, provider, claims, status):
    if "nbf" in claims:
        claims = {"nbf": time.time() + claims["nbf"]}
    assert node.send(provider.token(**claims), "GET", WHOAMI).status == status


@pytest.mark.parametrize(
    ("claim", "is_trusted", "accepted"),
    [
        ("upn", False, {"verified", "no address"}),
        ("upn", True, {"verified", "no address", "unstated", "another is verified", "without email"}),
        ("sub", False, None),
    ],
)
def test_an_address_in_another_claim_must_be_verified_too(tmp_path, provider, claim, is_trusted, accepted):
    cases = {
        "verified": {},
        "no address": {claim: "ada", "email_verified": False},
        "unstated": {"email_verified": None},
        "another is verified": {"email": "eve@example.com"},
        "without email": {"email": None},
        "denied": {"email_verified": False},
        "denied by Entra": {"email_verified": None, "xms_edov": False},
    }
    tokens = {name: provider.token(**{claim: "Ada@example.com", **each}) for name, each in cases.items()}
    settings = provider.settings | {"oidc_name_claim": claim, "oidc_trust_addresses": is_trusted}
    with Guarded(tmp_path, settings) as node:
        found = {name: node.send(token, "GET", WHOAMI).status for name, token in tokens.items()}
    assert found == {name: 200 if name in (accepted or cases) else 401 for name in cases}


def test_malformed_tokens_are_refused(node, provider):
    payload = encoded(json.dumps(provider.claims()).encode())
    headers = ["1", '"alg"', '["alg"]', "[" * 5000, '{"alg":[]}', '{"alg":"RS256","kid":{}}', "\udcff"]
    headers += [
        '{"alg":"RS256","crit":1}',
        '{"alg":"RS256","crit":[[]]}',
        '{"alg":"RS256","crit":["x"],"x":1}',
    ]
    headers += ['{"alg":"ES256","kid":"first"}', '{"alg":"RS256","b64":false,"crit":["b64"]}']
    tokens = [f"{encoded(each.encode(errors='surrogateescape'))}.{payload}.AAAA" for each in headers]
    head = encoded(b'{"alg":"RS256","kid":"first"}')
    tokens += [f"{head}.{encoded(each)}.AAAA" for each in (b"[]", b"\xff", b'{"a":' * 2000, b'{"a":"\xff"}')]
    for token in [*tokens, "a.b.c", f"{head}.{payload}.A"]:
        assert node.send(token, "GET", WHOAMI).slug == "unauthenticated", token[:80]


def test_a_stream_and_a_transaction_end_when_the_token_expires(node, provider, monkeypatch):
    token = provider.token(groups="/staff/Ward 3")
    with BlockingClient(node.url, token=token) as client:
        client.ledger("clinic").transact(lambda tx: tx.put("patients", "in-transaction", {}))
    begun = node.send(token, "POST", "/v1/ledgers/clinic/sessions", {}).json["session"]
    commit = f"/v1/ledgers/clinic/sessions/{begun}/commit"
    assert node.send(provider.token("eve", groups="admins"), "POST", commit, {}).status == 404
    with closing(http.client.HTTPConnection("127.0.0.1", node.port, timeout=60)) as connection:
        connection.request("GET", "/v1/ledgers/clinic/stream", headers={"Authorization": f"Bearer {token}"})
        stream = connection.getresponse()
        assert stream.status == 200
        monkeypatch.setattr(node.node.services.people, "_clock_us", lambda: (time.time() + 3600) * 1e6)
        assert node.send(node.admin, "PUT", DOCUMENT + "2", {"text": "too late"}).status == 201
        sent = stream.read()
    assert b"unauthenticated" in sent
    assert b"too late" not in sent
    assert node.send(token, "POST", commit, {}).status == 401


def test_keys_rotate(node, provider, monkeypatch):
    old = provider.token()
    assert node.send(old, "GET", WHOAMI).status == 200
    new, edwards = ECKey.generate_key("P-256", {"kid": "new"}), OKPKey.generate_key("Ed25519", {"kid": "ed"})
    assert node.send(provider.token(key=new), "GET", WHOAMI).status == 401
    with monkeypatch.context() as changed:
        changed.setattr(provider, "keys", [*provider.keys, new, edwards])
        node.advance(2)
        assert node.send(provider.token(key=new), "GET", WHOAMI).status == 200
        assert node.send(provider.token(key=edwards, header={"alg": "Ed25519"}), "GET", WHOAMI).status == 200
        assert node.send(old, "GET", WHOAMI).status == 200
        del provider.keys[0]
        node.advance_until(lambda: node.send(old, "GET", WHOAMI).status == 401, 100)
    eventually(lambda: node.send(old, "GET", WHOAMI).status == 200, "the first key is back")


def test_unknown_keys_share_fetches(node, provider, monkeypatch):
    monkeypatch.setattr(provider_module, "FETCH_PAUSE_S", 0.3)
    tokens = [provider.token(header={"kid": f"k{number}"}) for number in range(20)]
    before, began_s = provider.fetches, time.monotonic()
    with ThreadPoolExecutor(len(tokens)) as pool:
        assert {*pool.map(lambda each: node.send(each, "GET", WHOAMI).status, tokens)} == {401}
    assert 1 <= provider.fetches - before <= 2 + (time.monotonic() - began_s) / 0.3


@pytest.mark.parametrize(
    ("path", "response", "reason"),
    [
        ("/jwks", Response(status=500), "500"),
        ("/jwks", Response(status=302, headers={"Location": DISCOVERY}), "302"),
        ("/jwks", Response(b" " * (1 << 20)), "bytes"),
        ("/jwks", Response("<html>"), "cannot be read"),
        (DISCOVERY, Response('{"issuer": "other", "jwks_uri": ""}'), "other"),
        (DISCOVERY, '{"issuer": "%s", "jwks_uri": "file:///keys"}', "https"),
    ],
    ids=lambda each: each if isinstance(each, str) and len(each) < 16 else "",
)
def test_cached_keys_work_while_the_provider_fails(node, provider, monkeypatch, path, response, reason):
    assert node.send(provider.token(), "GET", WHOAMI).status == 200
    unknown = provider.token(header={"kid": "unknown"})
    with monkeypatch.context() as changed:
        changed.setitem(
            provider.instead,
            path,
            Response(response % provider.url) if isinstance(response, str) else response,
        )
        assert node.send(unknown, "GET", WHOAMI).slug == "provider-unreachable"
        assert reason in node.alarms()["provider-unreachable"]
        assert node.send(provider.token("new@example.com"), "GET", WHOAMI).status == 200
    eventually(lambda: node.send(unknown, "GET", WHOAMI).status == 401, "the provider is asked again")
    assert "provider-unreachable" not in node.alarms()


def test_a_node_starts_and_serves_api_tokens_while_its_provider_hangs(tmp_path, monkeypatch):
    monkeypatch.setattr(provider_module, "REQUEST_TIMEOUT_S", 600)
    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("localhost").configure_cert(context)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    with Provider(context) as provider, ThreadPoolExecutor(1) as pool:
        settings = {"oidc_ca_file": tmp_path / "ca.pem", "oidc_groups_claim": "realm.roles"}
        node = Guarded(tmp_path, provider.settings | settings)
        try:
            with provider.hanging():
                node.start()
                waiting = pool.submit(node.send, provider.token(realm={"roles": ["a"]}), "GET", WHOAMI)
                assert node.send(node.admin, "PUT", "/v1/ledgers/meanwhile").status == 201
                assert (provider.fetches, waiting.done()) == (0, False)
            assert waiting.result().json["groups"] == ["group:a"]
            with provider.hanging():
                waiting = pool.submit(node.send, provider.token(header={"kid": "x"}), "GET", WHOAMI)
                node.advance_until(waiting.done, 100)
                assert waiting.result().slug == "provider-unreachable"
                assert "provider-unreachable" in node.alarms()
        finally:
            node.stop()


def test_an_approval_needs_its_author_to_keep_the_role_of_a_group(node, provider, admin):
    key, base = SigningKey("bob", Ed25519PrivateKey.generate()), "/v1/ledgers/clinic"
    admin.ledger("clinic").create_table("orders")
    rules = {"rules": [{"operation": "put", "required": 1, "approvers": [key.verifier_key()]}]}
    assert node.send(node.admin, "PUT", f"{base}/tables/orders/approval-rules", rules).status == 200
    admin.add_grant("group:buyers", "writer")
    wanted = {"wanted": {"op": "put", "table": "orders", "key": "1", "data": {}}}
    asked = node.send(provider.token(groups=["buyers"]), "POST", f"{base}/approvals", wanted).json
    signature = msgspec.to_builtins(sign_statement(asked["statement"].encode(), key))

    def approve():
        path = f"{base}/approvals/{asked['id']}/signatures"
        return node.send(provider.token("bob@example.com", groups=["admins"]), "POST", path, signature)

    admin.remove_grant("group:buyers", "writer")
    assert approve().slug == "forbidden"
    admin.add_grant("group:buyers", "writer")
    assert admin.ledger("clinic").block(approve().json["seq"])["info"]["by"] == "user:ada@example.com"


def test_the_commands_show_the_expiry_and_warn_of_unknown_names(node, provider, monkeypatch, capsys):
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    monkeypatch.setenv("STELE_TOKEN", node.admin)

    def run(*words):
        assert main.run(words) == 0
        return capsys.readouterr()

    created = run("token", "create", "loader", "--days", "3")
    assert key_id_of(created.out.strip())
    assert re.search(r"\d{4}-\d\d-\d\d", created.err)
    assert "--ledger" in created.err
    assert run("grant", "add", "loader", "reader", "--ledger", "clinic", "--table", "patients").err == ""
    assert run("grant", "add", "group:cooks", "auditor").err == ""
    for words, meant in (
        (["loadr", "reader"], "loader?"),
        (["group:Admins", "reader"], "group:admins?"),
        (["cooks", "reader"], "group:cooks?"),
        (["loader", "reader", "--ledger", "clinc"], "clinic?"),
        (["loader", "reader", "--ledger", "clinic", "--table", "patient"], "patients?"),
    ):
        assert meant in run("grant", "add", *words).err
    monkeypatch.setenv("STELE_TOKEN", provider.token(groups=["cooks"]))
    assert "group:cooks" in run("whoami").out


def test_followers_serve_people_and_limit_each_one(start_for_module, provider):
    cluster = start_for_module(2, requests_per_s=20, log_level="debug", **provider.settings)
    token = provider.token("zoë+1@example.com", groups=["nurses"])
    with BlockingClient(cluster.endpoints, token=cluster.token) as client:
        client.create_ledger("ward")
        client.ledger("ward").create_table("beds")
        client.add_grant("group:nurses", "admin", ledger="ward")

    def send(endpoint, token, method, path, body=None):
        with closing(http.client.HTTPConnection(endpoint.removeprefix("http://"), timeout=60)) as connection:
            connection.request(method, path, body, {"Authorization": f"Bearer {token}"})
            response = connection.getresponse()
            return response.status, json.load(response)

    for endpoint in cluster.endpoints:
        _, put = send(endpoint, token, "PUT", "/v1/ledgers/ward/tables/beds/documents/1", b"{}")
        _, block = send(endpoint, token, "GET", f"/v1/ledgers/ward/blocks/{put['seq']}")
        assert "user:zoë+1@example.com" in json.dumps(block, ensure_ascii=False)
        assert send(endpoint, token, "PUT", f"/v1/ledgers/other/tables/t/documents/{token[:400]}")[0] == 403
    eventually(lambda: any(send(endpoint, token, "GET", WHOAMI)[0] == 429 for _ in range(50)), "a limit")
    assert send(endpoint, provider.token(groups=["nurses"]), "GET", WHOAMI)[0] == 200
    assert all(any(each.iterdir()) for each in cluster.data_dirs)
    for each in cluster.log_files:
        eventually(lambda log=each: "request denied" in log.read_text(), "the denial is logged")
        assert token.rpartition(".")[2] not in each.read_text()


def test_logs_hide_a_token_wherever_it_is(provider):
    assert without_secrets(f"/a/%20{provider.token()}?b eyJhIjoxfQ") == "/a/%20eyJ...?b eyJhIjoxfQ"


def test_the_rate_limit_forgets_idle_people_only():
    now_s = 0.0
    limit = RateLimit(1, lambda: now_s)
    for number in range(10_000):
        now_s += 0.01
        assert limit.take(f"user:{number}")
        assert not limit.take(f"user:{max(0, number - 50)}")
    assert len(limit._used_until_s) < 2_000


@pytest.mark.parametrize(
    ("settings", "wrong"),
    [
        ({"oidc_issuer": "http://login.example.com"}, "oidc_issuer"),
        ({"oidc_issuer": "http://localhost@login.example.com"}, "oidc_issuer"),
        ({"oidc_issuer": "https://login.example.com:x"}, "oidc_issuer"),
        ({"oidc_issuer": "https://login.example.com?a"}, "oidc_issuer"),
        ({"access_control": False}, "oidc_issuer"),
        ({"oidc_issuer": ""}, "oidc_audiences"),
        ({"oidc_audiences": ()}, "oidc_audiences"),
        ({"oidc_scopes": "email"}, "oidc_scopes"),
    ],
)
def test_wrong_settings_are_named(tmp_path, settings, wrong):
    usual = {"access_control": True, "oidc_issuer": "https://login.example.com/", "oidc_audiences": ("a",)}
    with pytest.raises(ConfigInvalid, match=f"^{wrong}: "):
        Config(node_id="n", data_dir=tmp_path, log_key_file=tmp_path, insecure=True, **usual | settings)


class ReleasedGrant(msgspec.Struct):
    role: Literal["reader", "writer", "auditor", "eraser", "operator", "admin"]


class ReleasedGrants(msgspec.Struct):
    grants: list[ReleasedGrant]


def test_the_role_backup_copies_and_released_clients_still_list_grants(node, admin, tmp_path, monkeypatch):
    token = node.token("nightly", "backup")
    monkeypatch.setenv("STELE_TOKEN", token)
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    assert main.run(["backup", "create", str(tmp_path / "backups")]) == 0
    assert node.send(token, "GET", DOCUMENT).status == 403
    assert ("nightly", "backup") in [(each.principal, each.role) for each in admin.grants()]
    for sender, path in ((node.admin, "/v1/access/grants"), (token, WHOAMI)):
        msgspec.json.decode(node.send(sender, "GET", path).body, type=ReleasedGrants)
    with pytest.raises(Invalid, match="cluster"):
        admin.add_grant("nightly", "backup", ledger="clinic")
