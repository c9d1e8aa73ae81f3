"""A node whose log key and cosigner key are in a PKCS#11 token."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from node.cli.main import app
from node.trust import hardware
from node.trust.keys.key_rotation import (
    KeyRotationFailed,
    add_log_key,
    remove_former,
    rotate_log,
    rotate_replica,
)
from node.trust.keys.signing_keys import SigningKeyInvalid, create_log_key, load_log_keys, next_key_file
from node.upkeep.recovery import recover
from stele.client import BlockingClient
from stele.common.files import write_private
from stele.hardware import HardwareKey, token
from stele.key_files.private_keys import encode_private_key
from tests.hardware.softhsm import PIN, SoftHsm
from tests.node.guarded import Guarded
from tests.node.qldb.driver import Driver
from tests.node.served import ServedNode
from tests.ports import free_port
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hardware, "TOKEN_CHECK_S", 0.2)
    monkeypatch.setattr(token, "RETRY_S", 0.1)


@pytest.fixture
def label(softhsm: SoftHsm) -> str:
    """Of a token with the keys "log" and "n0"."""
    made = softhsm.token()
    for each in ("log", "n0"):
        HardwareKey.create(softhsm.uri(made, each))
    return made


@pytest.fixture
def node(softhsm: SoftHsm, label: str, tmp_path: Path) -> Iterator[ServedNode]:
    uris = {
        "log_key_file": Path(softhsm.uri(label, "log")),
        "cosigner_key_file": Path(softhsm.uri(label, "n0")),
    }
    served = ServedNode(tmp_path, {**uris, "seal_interval_s": 0.05}).start()
    yield served
    served.stop()


def is_ready(node: ServedNode) -> bool:
    return node.ask("GET", "/readyz").status == 200


def put(node: ServedNode, key: str) -> int:
    return node.ask("PUT", f"/v1/ledgers/cars/tables/cars/documents/{key}", {"n": 1}).status


def restart(node: ServedNode, **settings: Path) -> None:
    node.stop()
    node.settings |= {"http_port": free_port(), "raft_port": free_port(), **settings}
    node.__post_init__()
    node.begin()


def log_keys(node: ServedNode) -> list[str | None]:
    """The labels of the keys in the node's log-key.pem."""
    return [key.uri.label for key in load_log_keys(node.config.log_key_path) if isinstance(key, HardwareKey)]


def signatures(
    node: ServedNode,
) -> tuple[int, int]:
    """The numbers of the log's signatures and of cosignatures on the newest checkpoint."""
    note = node.ask("GET", "/v1/ledgers/cars/checkpoint").body.decode()
    return note.count("— stele/cars "), note.count("— stele/n0 ")


def rotate(softhsm: SoftHsm, node: ServedNode) -> dict[str, Path]:
    """Rotate both keys to "log2" and "m0" of a new token; return the settings that name them."""
    label = softhsm.token()
    log, own = softhsm.uri(label, "log2"), softhsm.uri(label, "m0")
    HardwareKey.create(log)
    HardwareKey.create(own)
    rotate_replica(node.config, ml_dsa=False, uri=own)
    add_log_key(node.config, log)
    rotate_log(node.config)
    eventually(lambda: "cosigner-key-setting" in node.alarms())
    return {"log_key_file": Path(log), "cosigner_key_file": Path(own)}


def check_proved(node: ServedNode, key: str) -> None:
    """The client verifies the log's signature; the node's own has to be there as well."""
    with BlockingClient(node.url) as client:
        assert client.ledger("cars").get("cars", key).key == key
        assert client.ledger("cars").checkpoint(cosignatures=1).size > 0
    assert node.ask("POST", "/v1/ledgers/cars/query/cosigned", {"statement": "1"}).json["rows"] == [1]


def test_a_removed_token_is_an_alarm_and_the_node_goes_on(softhsm: SoftHsm, node: ServedNode) -> None:
    node.ledger("cars")
    assert put(node, "a") == 201
    check_proved(node, "a")
    with softhsm.taken_out():
        eventually(lambda: not is_ready(node))
        refused = node.ask("GET", "/readyz")
        assert refused.slug == "log-key-missing"
        assert "the token was not found" in refused.json["detail"]
        assert put(node, "b") == 201
        restart(node)
        eventually(lambda: put(node, "c") == 201)
    eventually(lambda: is_ready(node))
    eventually(lambda: not node.ask("GET", "/readyz").json.get("alarms"))
    check_proved(node, "c")


def test_a_token_that_hangs_holds_up_no_request(
    softhsm: SoftHsm, node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.ledger("cars")
    monkeypatch.setattr(token, "CALL_TIMEOUT_S", 3_600.0)  # A request that waits for the token would hang.
    with softhsm.hanging():
        for _ in range(3):
            assert put(node, "a") in (200, 201)
            node.advance(1.0)  # A seal is due, and its checkpoint must be signed.
            eventually(lambda: node.node.services.store.sealed("cars"), "it has a first seal")
            eventually(
                lambda: node.node.services.store.sealed("cars").size == node.size("cars"), "it is sealed"
            )
    eventually(lambda: is_ready(node))


def test_keys_move_from_files_into_hardware(softhsm: SoftHsm, label: str, tmp_path: Path) -> None:
    served = ServedNode(tmp_path, {"seal_interval_s": 0.05}).start()
    try:
        served.ledger("cars")
        add_log_key(served.config, softhsm.uri(label, "log"))
        log = rotate_log(served.config)
        [own] = rotate_replica(served.config, ml_dsa=False, uri=softhsm.uri(label, "n0"))
        assert put(served, "a") == 201
        keys = served.ask("GET", "/v1/cluster/keys").json
        assert (keys["log"], own in json.dumps(keys["replicas"])) == (log, True)
        check_proved(served, "a")
        with pytest.raises(KeyRotationFailed, match="in hardware"):
            rotate_replica(served.config, ml_dsa=False)
    finally:
        served.stop()


def test_a_former_log_key_does_not_return_from_the_settings(
    softhsm: SoftHsm, label: str, node: ServedNode
) -> None:
    node.ledger("cars")
    settings = rotate(softhsm, node)
    remove_former(node.config)
    restart(node)
    node.until_ready()
    assert log_keys(node) == ["log2"]
    assert put(node, "a") == 201
    eventually(lambda: signatures(node) == (1, 1))
    with softhsm.taken_out(label):
        restart(node)
        node.until_ready()
        assert put(node, "b") == 201
        check_proved(node, "b")
        assert "'log2'" in node.alarms()["log-key-setting"]
        restart(node, **settings)
        node.until_ready()
        assert node.alarms() == {}


@pytest.mark.extended
def test_the_setting_replaces_a_lost_file_of_log_keys(softhsm: SoftHsm, node: ServedNode) -> None:
    node.ledger("cars")
    settings = rotate(softhsm, node)
    node.config.log_key_path.unlink()
    restart(node)
    eventually(lambda: "set the URI of the current key" in node.ask("GET", "/readyz").json.get("detail", ""))
    restart(node, **settings)
    node.until_ready()
    assert log_keys(node) == ["log2"]


def test_a_key_that_the_cluster_has_used_is_no_next_key(
    softhsm: SoftHsm, label: str, node: ServedNode
) -> None:
    with pytest.raises(KeyRotationFailed, match="create a new key"):
        add_log_key(node.config, softhsm.uri(label, "n0"))
    with pytest.raises(KeyRotationFailed, match="create a new key"):
        rotate_replica(node.config, ml_dsa=False, uri=softhsm.uri(label, "log"))
    rotate(softhsm, node)
    assert log_keys(node) == ["log", "log2"]


@pytest.mark.extended
def test_former_keys_are_skipped_while_their_token_is_away(
    softhsm: SoftHsm, label: str, node: ServedNode
) -> None:
    node.ledger("cars")
    rotate(softhsm, node)
    with softhsm.taken_out(label):
        eventually(lambda: "'log'" in node.alarms().get("hsm-failed", ""))
        assert put(node, "a") == 201
        eventually(lambda: signatures(node) == (1, 1))
        check_proved(node, "a")
        assert "'n0'" in node.alarms().get("hsm-failed", "")
    eventually(lambda: signatures(node) == (2, 2))


@pytest.mark.extended
def test_qldb_clients_retry_on_a_node_that_started_without_its_token(
    softhsm: SoftHsm, label: str, tmp_path: Path
) -> None:
    node = Guarded(
        tmp_path, {"access_control": True, "log_key_file": Path(softhsm.uri(label, "log"))}
    ).start()
    try:
        assert node.send(node.admin, "PUT", "/v1/ledgers/cars").status == 201
        key = node.send(node.admin, "GET", "/v1/access/aws-key").json
        credentials = {"key_id": key["access_key_id"], "secret": key["secret_access_key"]}
        with softhsm.taken_out():
            restart(node)
            eventually(lambda: node.send(node.admin, "GET", "/v1/ledgers/cars").status == 200)
            with pytest.raises(ClientError, match=r"CapacityExceededException.*hardware token"):
                Driver(node.url, "cars", **credentials)
            with pytest.raises(ClientError, match="UnrecognizedClientException"):
                Driver(node.url, "cars")
            assert node.send(node.admin, "GET", "/v1/access/aws-key").slug == "log-key-missing"
        eventually(lambda: node.send(node.admin, "GET", "/v1/access/aws-key").status == 200)
        Driver(node.url, "cars", **credentials).run("CREATE TABLE Cars")
    finally:
        node.stop()


def test_steled_init_takes_a_log_key_in_hardware(
    softhsm: SoftHsm, label: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    init = ["init", "--out", str(tmp_path / "restored"), "n3,zone-a,127.0.0.1", "--log-key"]
    assert app([*init, softhsm.uri("absent", "log")]) == 2
    assert "steled keys find" in capsys.readouterr().err
    assert app([*init, softhsm.uri(label, "log")]) == 0
    [key] = load_log_keys(tmp_path / "restored" / "log-key.pem")
    assert key.public_key() == HardwareKey.open(softhsm.uri(label, "log")).public_key()


def test_steled_creates_and_finds_keys(
    softhsm: SoftHsm, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("STELE_PIN", PIN)
    uri = softhsm.uri(softhsm.token(), "log", "env:STELE_PIN")
    assert app(["keys", "create", uri]) == 0
    made = capsys.readouterr()
    assert made.out.startswith("pkcs11:token=")
    assert app(["keys", "find", uri]) == 0
    assert capsys.readouterr().out == made.out
    assert app(["keys", "create", uri]) == 1
    refused = capsys.readouterr()
    assert "the key already exists" in refused.err
    assert PIN not in made.out + made.err + refused.err


def test_a_log_key_whose_token_is_lost_is_reset(softhsm: SoftHsm, tmp_path: Path) -> None:
    lost = softhsm.token()
    old, new = softhsm.uri(lost, "log"), softhsm.uri(softhsm.token(), "log")
    for each in (old, new):
        HardwareKey.create(each)
    node = ServedNode(tmp_path, {"log_key_file": Path(old), "seal_interval_s": 0.05}).start()
    node.ledger("cars")
    assert put(node, "a") == 201
    node.stop()
    with softhsm.taken_out(lost):
        with pytest.raises(SigningKeyInvalid, match="URI of a new one"):
            recover(node.config, "a dead token", lambda: None, reset_log_key=True)
        node.settings |= {"log_key_file": Path(new)}
        node.__post_init__()
        assert recover(node.config, "a dead token", lambda: None, reset_log_key=True).log_key_reset
        node.begin()
        try:
            eventually(lambda: is_ready(node))
            check_proved(node, "a")
            remove_former(node.config)
            restart(node)
            eventually(lambda: is_ready(node) and not node.alarms())
        finally:
            node.stop()


@pytest.mark.extended
def test_a_setting_that_names_an_unused_key_in_hardware_is_an_alarm(
    softhsm: SoftHsm, label: str, tmp_path: Path
) -> None:
    node, uri = ServedNode(tmp_path).start(), softhsm.uri(label, "n0")
    try:
        restart(node, cosigner_key_file=Path(uri))
        eventually(lambda: any(code.endswith("-key-setting") for code in node.alarms()))
        rotate_replica(node.config, ml_dsa=False, uri=uri)
        eventually(lambda: is_ready(node) and not node.alarms())
    finally:
        node.stop()


@pytest.mark.extended
def test_the_settings_move_the_same_keys_to_another_token(softhsm: SoftHsm, tmp_path: Path) -> None:
    old, new = softhsm.token(), softhsm.token()
    files = {"log_key_file": tmp_path / "log.pem", "cosigner_key_file": tmp_path / "own.pem"}
    for path in files.values():
        create_log_key(path)
    before, after = (
        {field: Path(softhsm.import_key(each, field, path)) for field, path in files.items()}
        for each in (old, new)
    )
    node = ServedNode(tmp_path, {**before, "seal_interval_s": 0.05}).start()
    try:
        node.ledger("cars")
        with softhsm.taken_out(new):
            restart(node, **after)
            eventually(
                lambda: is_ready(node) and any(code.endswith("-key-setting") for code in node.alarms())
            )
        with softhsm.taken_out(old):
            restart(node)
            eventually(lambda: is_ready(node) and not node.alarms())
            assert put(node, "a") == 201
            check_proved(node, "a")
    finally:
        node.stop()


def test_a_uri_does_not_overwrite_a_private_key(softhsm: SoftHsm, tmp_path: Path) -> None:
    node = ServedNode(tmp_path).start()
    try:
        path = node.config.cosigner_key_path
        content = path.read_bytes()
        restart(node, cosigner_key_file=Path(softhsm.import_key(softhsm.token(), "n0", path)))
        eventually(lambda: "cosigner-key-setting" in node.alarms())
        assert path.read_bytes() == content
        assert "move that file away" in node.alarms()["cosigner-key-setting"]
        node.ledger("cars")
        assert put(node, "a") == 201
        path.rename(tmp_path / "away.pem")
        restart(node)
        eventually(lambda: is_ready(node) and not node.alarms())
        check_proved(node, "a")
    finally:
        node.stop()


@pytest.mark.parametrize("waiting_is_lost", [True, pytest.param(False, marks=pytest.mark.extended)])
def test_a_reset_takes_the_key_of_the_setting_and_not_a_waiting_one(
    softhsm: SoftHsm, tmp_path: Path, *, waiting_is_lost: bool
) -> None:
    lost, healthy = softhsm.token(), softhsm.token()
    old, new = softhsm.uri(lost, "log"), softhsm.uri(healthy, "new")
    waiting = softhsm.uri(lost if waiting_is_lost else healthy, "waiting")
    for each in (old, new, waiting):
        HardwareKey.create(each)
    node = ServedNode(tmp_path, {"log_key_file": Path(old)}).start()
    add_log_key(node.config, waiting)
    node.stop()
    node.settings |= {"log_key_file": Path(new)}
    node.__post_init__()
    with softhsm.taken_out(lost):
        assert recover(node.config, "a dead token", lambda: None, reset_log_key=True).log_key_reset
        node.begin()
        try:
            eventually(lambda: is_ready(node))
            remove_former(node.config)
            assert log_keys(node) == ["new"]
        finally:
            node.stop()


@pytest.mark.extended
def test_a_reset_from_a_file_needs_exactly_one_new_key_that_signs(softhsm: SoftHsm, tmp_path: Path) -> None:
    lost = softhsm.token()
    keys = [HardwareKey.create(softhsm.uri(each, "log")) for each in (lost, softhsm.token())]
    node = ServedNode(tmp_path).start()
    node.ledger("cars")
    add_log_key(node.config)  # Waits until the journal has the log's key.
    node.stop()
    write_private(node.config.log_key_path, b"".join(map(encode_private_key, keys)))
    with pytest.raises(SigningKeyInvalid, match="has 2 keys"):
        recover(node.config, "a dead token", lambda: None, reset_log_key=True)
    with softhsm.taken_out(lost):
        assert recover(node.config, "a dead token", lambda: None, reset_log_key=True).log_key_reset


@pytest.mark.extended
def test_a_uri_in_place_of_a_cosigner_key_file_must_be_set_back(
    softhsm: SoftHsm, label: str, tmp_path: Path
) -> None:
    path = tmp_path / "own.pem"
    node = ServedNode(tmp_path, {"cosigner_key_file": path}).start()
    node.stop()
    node.settings |= {"cosigner_key_file": Path(softhsm.uri(label, "n0"))}
    node.__post_init__()
    with pytest.raises(SigningKeyInvalid, match="if you changed cosigner_key_file, set it back"):
        node.begin()
    ServedNode(tmp_path, {"cosigner_key_file": path}).start().stop()


def test_a_waiting_log_key_is_replaced_only_if_it_cannot_sign(
    softhsm: SoftHsm, label: str, node: ServedNode
) -> None:
    lost = softhsm.token()
    waiting, new = softhsm.uri(lost, "waiting"), softhsm.uri(label, "new")
    for each in (waiting, new):
        HardwareKey.create(each)
    assert add_log_key(node.config, waiting)
    assert not add_log_key(node.config, waiting)
    with pytest.raises(KeyRotationFailed, match="rotate-log first"):
        add_log_key(node.config, new)
    with softhsm.taken_out(lost):
        with pytest.raises(KeyRotationFailed, match="replace it with --uri"):
            add_log_key(node.config)
        assert add_log_key(node.config, new)
        assert log_keys(node) == ["log", "new"]
        rotate_log(node.config)


@pytest.mark.extended
def test_a_waiting_cosigner_key_does_not_override_a_uri(
    softhsm: SoftHsm, label: str, node: ServedNode
) -> None:
    waiting, new = HardwareKey.create(softhsm.uri(label, "waiting")), softhsm.uri(label, "new")
    HardwareKey.create(new)
    path = next_key_file(node.config.cosigner_key_path)
    write_private(path, encode_private_key(waiting))
    with pytest.raises(KeyRotationFailed, match="delete the file"):
        rotate_replica(node.config, ml_dsa=False, uri=new)
    node.ledger("cars")
    assert put(node, "a") == 201
    path.unlink()
    [own] = rotate_replica(node.config, ml_dsa=False, uri=new)
    assert own in json.dumps(node.ask("GET", "/v1/cluster/keys").json["replicas"])
    check_proved(node, "a")


@pytest.mark.extended
@pytest.mark.parametrize("way", ["rotate-log first", "remove its entry, the last one"])
def test_a_waiting_log_key_makes_way(softhsm: SoftHsm, label: str, node: ServedNode, way: str) -> None:
    waiting, new = softhsm.uri(label, "waiting"), softhsm.uri(label, "new")
    for each in (waiting, new):
        HardwareKey.create(each)
    node.ledger("cars")
    assert put(node, "a") == 201
    add_log_key(node.config, waiting)
    with pytest.raises(KeyRotationFailed, match=way):
        add_log_key(node.config, new)
    if way == "rotate-log first":
        rotate_log(node.config)
    else:
        path = node.config.log_key_path
        write_private(path, b"".join(map(encode_private_key, load_log_keys(path)[:-1])))
    assert add_log_key(node.config, new)
    assert rotate_log(node.config) == node.ask("GET", "/v1/cluster/keys").json["log"]
    assert (log_keys(node)[0], log_keys(node)[-1]) == ("log", "new")
    check_proved(node, "a")
