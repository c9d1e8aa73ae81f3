"""Three nodes with TLS and access control, some of whose keys are in a PKCS#11 token."""

from __future__ import annotations

import shutil
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest

from node import certificates
from node.config import Peer
from node.trust.keys.key_rotation import recorded_history, rotate_replica
from stele.client import BlockingClient
from stele.hardware import HardwareKey
from tests.hardware.softhsm import SoftHsm
from tests.node.guarded import Guarded
from tests.ports import free_port
from tests.waiting import eventually

pytestmark = pytest.mark.system

NODES = ("n0", "n1", "n2")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[list[Guarded]]:
    """The nodes, not started yet."""
    folder = tmp_path / "certificates"
    folder.mkdir()
    certificates.create(folder, "stele", NODES, days=1)
    ports = {node_id: (free_port(), free_port()) for node_id in NODES}
    peers = tuple(
        Peer(id=each, zone=each, raft_host="127.0.0.1", raft_port=raft, http_url=f"https://127.0.0.1:{http}")
        for each, (http, raft) in ports.items()
    )
    nodes: list[Guarded] = []
    for node_id, (http, raft) in ports.items():
        files = certificates.credential_files(folder, node_id)
        settings = {
            "node_id": node_id,
            "data_dir": tmp_path / node_id,
            "peers": peers,
            "http_port": http,
            "raft_port": raft,
            "access_control": True,
            "seal_interval_s": 0.05,
            "http_certificate_file": files.certificate,
            "http_key_file": files.key,
            "http_ca_file": files.authority,
            "http_client_ca_file": files.authority,
        }
        nodes.append(Guarded(tmp_path, settings, tls=ssl.create_default_context(cafile=files.authority)))
    yield nodes
    for node in nodes:
        if node.running:
            node.stop()


def configure(node: Guarded, **uris: str) -> None:
    node.settings |= {name: Path(uri) for name, uri in uris.items()}
    node.__post_init__()


def start(cluster: list[Guarded]) -> None:
    for node in cluster:
        node.begin()
    for node in cluster:
        node.until_ready()
    eventually(
        lambda: all(len(recorded_history(each.config).replicas) == len(NODES) for each in cluster), "keys"
    )


@pytest.mark.parametrize("in_hardware", [pytest.param(("n0",), marks=pytest.mark.extended), ("n1", "n2")])
def test_nodes_with_the_log_key_in_different_forms_authenticate_each_other(
    softhsm: SoftHsm, cluster: list[Guarded], tmp_path: Path, in_hardware: tuple[str, ...]
) -> None:
    uri = softhsm.import_key(softhsm.token(), "log", tmp_path / "log-key.pem")
    for node in cluster:
        if node.config.node_id in in_hardware:
            configure(node, log_key_file=uri)
    start(cluster)
    folder = tmp_path / "certificates"
    tls = ssl.create_default_context(cafile=folder / "ca.pem")
    tls.load_cert_chain(certificates.create_client(folder, "stele", "admin", days=1))
    for node in cluster:
        with BlockingClient(node.url, tls=tls) as client:
            client.create_ledger(node.config.node_id)
        for other in cluster:
            forwarder = node.node.services.forwarder
            assert node.run(forwarder.get(other.config.node_id, "/v1/access/whoami", 30.0)) is not None


@pytest.mark.extended
def test_the_corrected_setting_replaces_a_former_cosigner_key_after_the_loss_of_a_disk(
    softhsm: SoftHsm, cluster: list[Guarded]
) -> None:
    token = softhsm.token()
    former, current = softhsm.uri(token, "former"), softhsm.uri(token, "current")
    for each in (former, current):
        HardwareKey.create(each)
    node = cluster[2]
    configure(node, cosigner_key_file=former)
    start(cluster)

    rotate_replica(node.config, ml_dsa=False, uri=current)
    node.stop()
    shutil.rmtree(node.config.data_dir)
    configure(node)
    node.begin()
    eventually(lambda: "cosigner-key-unrecorded" in node.alarms(), "an alarm")

    node.stop()
    configure(node, cosigner_key_file=current)
    node.begin()
    node.until_ready()
    eventually(lambda: "cosigner" not in "".join(node.alarms()), "no alarm")
    with BlockingClient(node.url, tls=node.tls, token=node.admin) as client:
        client.create_ledger("cars")
        client.ledger("cars").create_table("cars")
        assert client.ledger("cars").checkpoint(cosignatures=3).size > 0


@pytest.mark.extended
def test_the_cosigner_key_of_another_node_is_an_alarm_until_it_is_rotated(
    softhsm: SoftHsm, cluster: list[Guarded]
) -> None:
    token = softhsm.token()
    used, new = softhsm.uri(token, "used"), softhsm.uri(token, "new")
    for each in (used, new):
        HardwareKey.create(each)
    for node in cluster[1:]:
        configure(node, cosigner_key_file=used)
    for node in cluster:
        node.begin()
    for node in cluster:
        node.until_ready()

    def alarmed() -> list[Guarded]:
        way_out = b"steled keys create, and run steled keys rotate-replica --uri"
        return [each for each in cluster if way_out in each.send(each.admin, "GET", "/readyz").body]

    eventually(lambda: bool(alarmed()), "an alarm")
    (second,) = alarmed()
    rotate_replica(second.config, ml_dsa=False, uri=new)
    with BlockingClient(second.url, tls=second.tls, token=second.admin) as client:
        client.create_ledger("cars")
        client.ledger("cars").create_table("cars")
        assert client.ledger("cars").checkpoint(cosignatures=3).size > 0
    assert alarmed() == []
