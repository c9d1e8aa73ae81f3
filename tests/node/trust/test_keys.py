"""Keys that sign: their files, what the journal says of them, and what happens between two writes."""

from __future__ import annotations

import base64
import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.config import Config
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.trust.keys import key_publishing
from node.trust.keys.key_rotation import (
    KeyRotationFailed,
    add_log_key,
    remove_former,
    retire_replica,
    rotate_log,
    rotate_replica,
)
from node.trust.keys.own_keys import ReplicaKeys
from node.trust.keys.signing_keys import (
    CosignerKeys,
    SigningKeyInvalid,
    create_log_key,
    former_key_file,
    load_log_keys,
    next_key_file,
)
from node.trust.signing import Signing
from stele.client import BlockingClient, Conflict, InProcessMemory, TrustPolicy, VerificationFailed
from stele.common.files import write_private
from stele.format.key_statement import (
    reset_log_text,
    retire_replica_text,
    set_log_text,
    set_replica_text,
)
from stele.format.note import SigningKey, sign_note
from stele.key_files.private_keys import encode_private_key
from stele.verify.key_history import KeyHistory
from stele.verify.note import VerifierKey, open_note, split_note
from storage import keys as storage_keys
from storage.journal.checkpoints import Cosignature
from storage.store import Store
from tests.node.served import Answer, ServedNode
from tests.ports import free_port
from tests.waiting import eventually

pytestmark = pytest.mark.system


NAME = "stele/n0"


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    opened = Store.open(tmp_path / "data")
    yield opened
    opened.close()


def test_a_replica_makes_its_key_once_and_for_its_owner_only(tmp_path: Path, store: Store) -> None:
    path = tmp_path / "cosigner.pem"
    first = ReplicaKeys(NAME, path, store.checkpoints)
    assert path.stat().st_mode & 0o777 == 0o600
    assert ReplicaKeys(NAME, path, store.checkpoints).keys.verifier_keys == first.keys.verifier_keys


def test_a_key_that_an_operator_provides_is_taken(tmp_path: Path, store: Store) -> None:
    path = tmp_path / "cosigner.pem"
    provided = CosignerKeys.generate(NAME, ml_dsa=True)
    provided.write(path)
    assert ReplicaKeys(NAME, path, store.checkpoints).keys.verifier_keys == provided.verifier_keys


@pytest.mark.parametrize("mode", [0o400, 0o440, 0o640])
def test_a_key_that_only_the_groups_of_this_process_can_read_is_taken(tmp_path: Path, mode: int) -> None:
    path = tmp_path / "log.pem"
    create_log_key(path)
    path.chmod(mode)
    assert load_log_keys(path)


def test_a_key_that_another_group_can_read_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "log.pem"
    create_log_key(path)
    path.chmod(0o640)
    try:
        os.chown(path, -1, 54_321)
    except PermissionError:
        pytest.skip("only root can give a file to a group that it is not in")
    with pytest.raises(SigningKeyInvalid, match=f"gid 54321.* can read it; chmod 600 {path}"):
        load_log_keys(path)


def test_keys_that_root_writes_are_left_to_the_user_of_the_node(tmp_path: Path) -> None:
    path = tmp_path / "log.pem"
    create_log_key(path)
    path.chmod(0o440)
    try:
        os.chown(path, 54_321, 54_322)
    except PermissionError:
        pytest.skip("only root can give files away")
    write_private(path, path.read_bytes(), owner_of=path)
    CosignerKeys.generate(NAME).write(tmp_path / "next.pem", owner_of=path)
    for written in (path, tmp_path / "next.pem"):
        found = written.stat()
        assert (found.st_uid, found.st_gid, found.st_mode & 0o777) == (54_321, 54_322, 0o640)


def test_a_key_file_saved_on_windows_keeps_all_its_keys(tmp_path: Path) -> None:
    path = tmp_path / "log.pem"
    create_log_key(path)
    first = path.read_bytes()
    create_log_key(path)
    write_private(path, b"\xef\xbb\xbf" + (first + path.read_bytes()).replace(b"\n", b"\r\n"))
    assert len(load_log_keys(path)) == 2


@pytest.mark.parametrize("mode", [0o644, 0o604, 0o660, 0o601])
def test_a_key_that_others_can_read_is_refused(tmp_path: Path, store: Store, mode: int) -> None:
    path = tmp_path / "cosigner.pem"
    ReplicaKeys(NAME, path, store.checkpoints)
    path.chmod(mode)
    with pytest.raises(SigningKeyInvalid, match=r"open to others .* chmod 600"):
        ReplicaKeys(NAME, path, store.checkpoints)
    create_log_key(tmp_path / "log.pem")
    (tmp_path / "log.pem").chmod(mode)
    with pytest.raises(SigningKeyInvalid, match="log_key_file"):
        load_log_keys(tmp_path / "log.pem")


def test_a_key_that_is_missing_or_another_one_is_refused(tmp_path: Path, store: Store) -> None:
    path = tmp_path / "cosigner.pem"
    ReplicaKeys(NAME, path, store.checkpoints)
    CosignerKeys.generate(NAME).write(path)
    with pytest.raises(SigningKeyInvalid, match="another key"):
        ReplicaKeys(NAME, path, store.checkpoints)
    path.unlink()
    with pytest.raises(SigningKeyInvalid, match="is missing"):
        ReplicaKeys(NAME, path, store.checkpoints)


def test_the_data_of_another_node_is_named(tmp_path: Path, store: Store) -> None:
    """Its keys are right, and nobody must be told to throw them or the data away."""
    path = tmp_path / "cosigner.pem"
    ReplicaKeys(NAME, path, store.checkpoints)
    for name in ("stele/n1", "bank/n0"):
        with pytest.raises(SigningKeyInvalid, match=f"data is that of {NAME}.*those of {name}"):
            ReplicaKeys(name, path, store.checkpoints)


@pytest.mark.parametrize(
    "content", [b"", b"secret", b"-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"]
)
def test_a_file_without_a_key_is_refused_and_not_shown(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "cosigner.pem"
    write_private(path, content)
    with pytest.raises(SigningKeyInvalid) as refused:
        CosignerKeys.read(NAME, path)
    assert "secret" not in str(refused.value)
    write_private(path, 2 * encode_private_key(Ed25519PrivateKey.generate()))
    with pytest.raises(SigningKeyInvalid, match="second key"):
        CosignerKeys.read(NAME, path)


def rotated_history(old: CosignerKeys, new: CosignerKeys) -> KeyHistory:
    log = SigningKey(f"stele/{SYSTEM_LEDGER}", Ed25519PrivateKey.generate())
    history = KeyHistory()
    history.apply(sign_note(set_log_text(log.verifier_key()), log))
    history.apply(sign_note(set_replica_text("n0", old.verifier_keys), log, old.plain))
    history.apply(sign_note(set_replica_text("n0", new.verifier_keys), log, old.plain, new.plain))
    return history


def test_a_rotation_that_is_cut_short_anywhere_is_finished(
    tmp_path: Path, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "cosigner.pem"
    own = ReplicaKeys(NAME, path, store.checkpoints)
    old, new = own.keys, CosignerKeys.generate(NAME)
    new.write(next_key_file(path))
    history = rotated_history(old, new)

    # Before the store knows: the old key is still the one expected, and then taken up.
    again = ReplicaKeys(NAME, path, store.checkpoints)
    assert again.keys.verifier_keys == old.verifier_keys

    def cut(source: object, target: object) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(os, "replace", cut)
        with pytest.raises(KeyboardInterrupt):
            again.named_in("n0", history)
    # Between the store and the file.
    finished = ReplicaKeys(NAME, path, store.checkpoints)
    assert finished.keys.verifier_keys == new.verifier_keys
    assert finished.named_in("n0", history)
    assert not next_key_file(path).exists()
    assert CosignerKeys.read(NAME, path).verifier_keys == new.verifier_keys


def test_a_key_that_the_journal_does_not_name_is_not_signed_with(tmp_path: Path, store: Store) -> None:
    own = ReplicaKeys(NAME, tmp_path / "cosigner.pem", store.checkpoints)
    assert not own.named_in("n0", KeyHistory())
    assert not own.named_in("n0", rotated_history(own.keys, CosignerKeys.generate(NAME)))


# On a running node.


@pytest.fixture
def node(tmp_path: Path) -> Iterator[ServedNode]:
    """Rotations change it, so each test has its own."""
    served = ServedNode(tmp_path, {"seal_interval_s": 0.05}).start()
    yield served
    served.stop()


def keys_of(node: ServedNode) -> dict[str, list[str]]:
    """The active keys of each replica, from statements that the reader has checked himself."""
    history = KeyHistory()
    for each in node.ask("GET", "/v1/cluster/keys").json["statements"]:
        history.apply(each["statement"])
    return {node_id: [str(key) for key in keys] for node_id, keys in history.replicas.items()}


def checkpoint(node: ServedNode, ledger: str, required: int = 1) -> str:
    answer = node.ask("GET", f"/v1/ledgers/{ledger}/checkpoint?cosignatures={required}")
    assert answer.status == 200, answer.body
    return answer.body.decode()


def log_key(node: ServedNode, ledger: str) -> VerifierKey:
    return VerifierKey.parse(node.ask("GET", f"/v1/ledgers/{ledger}").json["verifier_key"])


def test_the_keys_are_provable_like_any_document(node: ServedNode) -> None:
    listed = node.ask("GET", "/v1/cluster/keys").json
    (replica,) = listed["replicas"]
    assert (replica["node"], replica["state"]) == ("n0", "active")
    assert keys_of(node)["n0"] == replica["verifier_keys"]
    path = f"/v1/ledgers/{SYSTEM_LEDGER}/tables/keys/documents/replica:n0?proof=true"
    answer = node.ask("GET", path).json
    assert answer["data"]["statement"] == listed["statements"][-1]["statement"]
    assert "checkpoint" in answer["proof"]
    assert (
        node.ask("GET", f"/v1/ledgers/{SYSTEM_LEDGER}/blocks/{listed['statements'][0]['seq']}").status == 200
    )
    assert node.ask("GET", "/v1/ledgers").json == {"ledgers": []}


@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("PUT", ""),
        ("DELETE", ""),
        ("PUT", "/tables/more"),
        ("DELETE", "/tables/keys"),
        ("PUT", "/tables/keys/documents/log"),
        ("DELETE", "/tables/keys/documents/log"),
        ("POST", "/tables/keys/documents"),
        ("POST", "/transactions"),
        ("POST", "/bulk"),
    ],
)
def test_nobody_writes_to_the_system_ledger(kept: ServedNode, method: str, path: str) -> None:
    before = kept.size(SYSTEM_LEDGER)
    for name in (SYSTEM_LEDGER, "%24system"):
        answer = kept.ask(method, f"/v1/ledgers/{name}{path}", {})
        assert (answer.status, answer.slug) == (403, "system-ledger")
    assert kept.ask("GET", "/v1/ledgers/$other").slug == "invalid-name"
    assert kept.size(SYSTEM_LEDGER) == before


@pytest.fixture(scope="module")
def kept(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServedNode]:
    served = ServedNode(tmp_path_factory.mktemp("kept")).start()
    yield served
    served.stop()


def post(node: ServedNode, note: str) -> Answer:
    return node.ask("POST", "/v1/cluster/keys", note.encode())


def test_statements_that_may_not_be_made_are_refused(kept: ServedNode) -> None:
    before = kept.ask("GET", "/v1/cluster/keys").json
    log = SigningKey(f"stele/{SYSTEM_LEDGER}", load_log_keys(kept.config.log_key_file)[0])
    foreign = SigningKey(f"stele/{SYSTEM_LEDGER}", Ed25519PrivateKey.generate())
    thief = CosignerKeys.generate(NAME)
    for note in (
        "nonsense",
        sign_note(set_replica_text("n0", thief.verifier_keys), log, thief.plain),
        sign_note(set_replica_text("n0", thief.verifier_keys), foreign, thief.plain),
        sign_note(set_log_text(foreign.verifier_key()), foreign),
        sign_note(reset_log_text(foreign.verifier_key()), foreign),
        sign_note(retire_replica_text("n0", before["replicas"][0]["verifier_keys"]), foreign),
        before["statements"][-1]["statement"],
    ):
        answer = post(kept, note)
        assert (answer.status, answer.slug) == (409, "key-statement-refused"), answer.body
    assert kept.ask("POST", "/v1/cluster/keys", b"\xff").slug == "invalid-utf8"
    assert kept.ask("GET", "/v1/cluster/keys").json == before


def test_a_replica_key_rotates_and_old_checkpoints_keep_their_cosignature(node: ServedNode) -> None:
    node.ledger("cars")
    old = VerifierKey.parse(keys_of(node)["n0"][0])
    signed_by_old = checkpoint(node, "cars")
    made = rotate_replica(node.config, ml_dsa=True)
    assert keys_of(node)["n0"] == made
    new = [VerifierKey.parse(key) for key in made]
    # What is newest is cosigned again at once, with the new keys.
    until_signed_by(node, "cars", new)
    assert open_note(checkpoint(node, "cars"), [old]).signatures_by == (old,)
    # The old key signs beside them until the next rotation, or until its file is removed.
    node.ask("PUT", "/v1/ledgers/cars/tables/cars/documents/a", {})
    until_signed_by(node, "cars", [*new, old])
    assert remove_former(node.config) == [str(former_key_file(node.config.cosigner_key_path))]
    node.ask("PUT", "/v1/ledgers/cars/tables/cars/documents/b", {})
    until_signed_by(node, "cars", new, but_not=old)
    assert open_note(signed_by_old, [old]).signatures_by == (old,)
    assert not next_key_file(node.config.cosigner_key_path).exists()


def test_commands_right_after_the_start_wait_until_the_keys_are_recorded(tmp_path: Path) -> None:
    served = ServedNode(tmp_path, {"seal_interval_s": 0.05})
    served.begin()
    assert add_log_key(served.config)
    served.stop()


def test_a_rotation_waits_until_the_last_one_is_cosigned(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def leave_at_once(*_: object) -> None:
        """As when the answer to the last one came after the few seconds that it waits."""

    monkeypatch.setattr(Signing, "keys_cosigned", leave_at_once)
    served = ServedNode(tmp_path, {"seal_interval_s": 1.0}).start()
    made = [rotate_replica(served.config, ml_dsa=False) for _ in range(2)]
    assert keys_of(served)["n0"] == made[-1]
    served.stop()


def test_the_key_of_a_node_that_joined_rotates(node: ServedNode) -> None:
    """Its peers are members that it may ask for the log, and not itself."""
    founder = replace(node.config.peers[0], id="n7")
    made = rotate_replica(replace(node.config, join=True, peers=(founder,)), ml_dsa=False)
    assert keys_of(node)["n0"] == made


def test_a_key_signs_until_its_successor_is_replaced_too(node: ServedNode) -> None:
    first = VerifierKey.parse(keys_of(node)["n0"][0])
    node.ledger("cars")
    second = VerifierKey.parse(rotate_replica(node.config, ml_dsa=False)[0])
    until_signed_by(node, "cars", [second])
    third = VerifierKey.parse(rotate_replica(node.config, ml_dsa=False)[0])
    node.ask("PUT", "/v1/ledgers/cars/tables/cars/documents/a", {})
    until_signed_by(node, "cars", [second, third], but_not=first)
    retire_replica(node.config, "n0")
    states = {
        each["verifier_keys"][0]: each["state"]
        for each in node.ask("GET", "/v1/cluster/keys").json["replicas"]
    }
    assert states == {str(each): "retired" for each in (first, second, third)}


def until_signed_by(
    node: ServedNode, ledger: str, keys: list[VerifierKey], but_not: VerifierKey | None = None
) -> None:
    """Waits for a newest checkpoint with the signatures of `keys`, and without that of `but_not`."""
    wanted = {(key.name, key.key_id) for key in keys}
    unwanted = set() if but_not is None else {(but_not.name, but_not.key_id)}
    eventually(lambda: signers(checkpoint(node, ledger, required=0)) & (wanted | unwanted) == wanted)


def signers(note: str) -> set[tuple[str, bytes]]:
    """(name, key id) on each signature line."""
    lines = [line.split(" ") for line in split_note(note)[1]]
    return {(name, base64.b64decode(encoded)[:4]) for _, name, encoded in lines}


def test_the_log_key_rotates_and_the_old_one_signs_beside_it_for_as_long_as_it_is_there(
    node: ServedNode,
) -> None:
    node.ledger("cars")
    old = log_key(node, "cars")
    signed_by_old = checkpoint(node, "cars")
    with pytest.raises(KeyRotationFailed, match="no new key"):
        rotate_log(node.config)
    assert add_log_key(node.config)
    assert not add_log_key(node.config), "one waits already"
    assert log_key(node, "cars") == old
    rotate_log(node.config)
    new = log_key(node, "cars")
    assert new != old
    both = checkpoint(node, "cars")
    assert open_note(both, [new, old]).signatures_by == (new, old)
    # Without the old key in the file, nothing new is signed with it.
    assert remove_former(node.config) == [str(node.config.log_key_file)]
    assert remove_former(node.config) == [], "an operator may repeat it"
    restarted(node)
    node.ask("PUT", "/v1/ledgers/cars/tables/cars/documents/a", {})
    until_signed_by(node, "cars", [new], but_not=old)
    assert open_note(signed_by_old, [old]).signatures_by == (old,)


def test_who_trusts_an_old_log_key_follows_it_to_the_present_one(node: ServedNode) -> None:
    node.ledger("cars")
    node.ask("PUT", "/v1/ledgers/cars/tables/cars/documents/a", {"n": 1})
    old = str(log_key(node, "cars"))
    seen = InProcessMemory()
    with BlockingClient(node.url, trust=TrustPolicy(old), memory=seen) as client:
        client.ledger("cars").checkpoint()
    assert add_log_key(node.config)
    rotate_log(node.config)
    keys = load_log_keys(node.config.log_key_file)
    write_private(node.config.log_key_file, encode_private_key(keys[1]))
    restarted(node)
    node.ask("PUT", "/v1/ledgers/cars/tables/cars/documents/b", {"n": 2})
    pinned = InProcessMemory()
    pinned.pin([node.url], "cars", old)
    for trust, memory in (
        (TrustPolicy(old), None),
        (TrustPolicy(old), seen),
        (TrustPolicy.on_first_use(), pinned),
    ):
        with BlockingClient(node.url, trust=trust, memory=memory) as client:
            cars = client.ledger("cars")
            assert cars.checkpoint().verified
            assert cars.get("cars", "b").data == {"n": 2}
            assert cars.verifier_key() == str(log_key(node, "cars"))
    stranger = SigningKey("stele/cars", Ed25519PrivateKey.generate()).verifier_key()
    with (
        BlockingClient(node.url, trust=TrustPolicy(stranger)) as client,
        pytest.raises(VerificationFailed, match="no trusted key signed") as refused,
    ):
        client.ledger("cars").get("cars", "b")
    assert len(str(refused.value)) < 400, "whole checkpoints are not for people"


def test_an_old_policy_needs_only_the_journal(node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """A node that has only the journal serves clients whose policies name removed keys."""
    monkeypatch.setattr(key_publishing, "KEY_CHECK_S", 0.2)
    node.ledger("cars")
    node.ask("PUT", "/v1/ledgers/cars/tables/cars/documents/a", {"n": 1})
    first = keys_of(node)["n0"][0]
    until_signed_by(node, SYSTEM_LEDGER, [VerifierKey.parse(first)])
    policy = TrustPolicy.parse(f"log {log_key(node, 'cars')}\nwitness n0 {first}\nquorum n0\n")
    assert add_log_key(node.config)
    rotate_log(node.config)
    for _ in range(3):
        replaced, following = keys_of(node)["n0"][0], rotate_replica(node.config, ml_dsa=False)[0]
        until_signed_by(node, SYSTEM_LEDGER, [VerifierKey.parse(replaced), VerifierKey.parse(following)])
    until_recorded(node)
    remove_former(node.config)
    node.stop()
    forget_checkpoints(node.config)
    started_again(node)
    with BlockingClient(node.url, trust=policy, memory=InProcessMemory()) as client:
        assert client.ledger("cars").get("cars", "a").data == {"n": 1}


def test_an_old_policy_is_followed_while_the_cluster_writes(node: ServedNode) -> None:
    """New blocks have no signatures of the keys that it names, because their files were removed."""
    node.ledger("cars")
    first = VerifierKey.parse(keys_of(node)["n0"][0])
    until_signed_by(node, SYSTEM_LEDGER, [first])
    policy = TrustPolicy.parse(f"log {log_key(node, 'cars')}\nwitness n0 {first}\nquorum n0\n")
    second = VerifierKey.parse(rotate_replica(node.config, ml_dsa=False)[0])
    until_signed_by(node, SYSTEM_LEDGER, [first, second])
    remove_former(node.config)
    for key in "ab":  # The first block after it may have been cosigned before.
        node.ask("PUT", f"/v1/ledgers/cars/tables/cars/documents/{key}", {"n": 1})
        until_signed_by(node, "cars", [second], but_not=first)
    asked = node.ask("GET", f"/v1/ledgers/cars/checkpoint?cosigners={first.key_id.hex()}")
    assert asked.slug == "cosigners-unknown"
    with BlockingClient(node.url, trust=policy, memory=InProcessMemory(), timeout_s=4) as client:
        cars = client.ledger("cars")
        assert cars.get("cars", "b").data == {"n": 1}
        assert cars.trusted_signers(cars.checkpoint().note) == ("stele/cars", "stele/n0")


def until_recorded(node: ServedNode, signer: str = "") -> int:
    """Wait until $system has a checkpoint that covers the last change of keys, by this signer; its size."""
    path = f"/v1/ledgers/{SYSTEM_LEDGER}/tables/checkpoints/documents?consistency=snapshot"
    changed = node.ask("GET", "/v1/cluster/keys").json["statements"][-1]["seq"]

    def recorded_size():
        for each in node.ask("GET", path).json.get("documents", []):
            if int(each["key"]) > changed and signer in each["data"]["checkpoint"]:
                return int(each["key"])

    return eventually(recorded_size, "a checkpoint is recorded")


def test_cosignatures_that_come_late_are_recorded_too(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(key_publishing, "KEY_CHECK_S", 0.2)
    rotate_replica(node.config, ml_dsa=False)
    size, store = until_recorded(node), node.node.services.store
    info = store.ledger(SYSTEM_LEDGER)
    assert info is not None
    line = f"\u2014 witness.example/w1 {base64.b64encode(bytes(76)).decode()}\n"
    late = Cosignature(info.number, size, bytes(4), "witness.example/w1", line)
    store.checkpoints.keep_cosignatures([late])
    until_recorded(node, "witness.example/w1")


def forget_checkpoints(config: Config) -> None:
    """Delete the signatures that a stopped node has stored beside the journal of $system."""
    store = Store.open(config.data_dir)
    info = store.ledger(SYSTEM_LEDGER)
    assert info is not None
    batch = store.engine.batch()
    for kind in (b"K", b"Q"):
        prefix = storage_keys.of_ledger(kind, info.number)
        batch.delete_range(prefix, storage_keys.end_of(prefix))
    store.engine.write(batch, sync=True)
    store.close()


def test_who_trusts_nobody_is_told_that_cosigners_are_unknown(kept: ServedNode) -> None:
    kept.ledger("cars")
    with (
        BlockingClient(kept.url) as client,
        pytest.raises(Conflict, match="signs with the keys 00000000"),
    ):
        client.ledger("cars").checkpoint(cosigners="00000000")


def restarted(node: ServedNode) -> None:
    node.stop()
    started_again(node)


def started_again(node: ServedNode) -> None:
    """The same object with the same files, run again."""
    node.settings = {**node.settings, "http_port": free_port(), "raft_port": free_port()}
    node.__post_init__()
    node.start()


def test_a_node_without_the_log_key_that_the_journal_names_is_not_ready(node: ServedNode) -> None:
    node.ledger("cars")
    present = load_log_keys(node.config.log_key_file)[0]
    add_log_key(node.config)
    rotate_log(node.config)
    checkpoint(node, "cars")
    write_private(node.config.log_key_file, encode_private_key(present))
    node.stop()
    node.settings = {**node.settings, "http_port": free_port(), "raft_port": free_port()}
    node.__post_init__()
    node.begin()
    eventually(lambda: node.ask("GET", "/readyz").slug == "log-key-missing")
    assert node.ask("GET", "/v1/ledgers/cars/checkpoint").slug == "log-key-missing"


def test_a_running_node_keeps_its_log_key_when_the_file_has_others(node: ServedNode) -> None:
    node.ledger("cars")
    present = load_log_keys(node.config.log_key_file)[0]
    other = Ed25519PrivateKey.generate()
    write_private(node.config.log_key_file, encode_private_key(other))
    held = node.ask("GET", "/v1/cluster/keys/held").json["log"]
    assert held == [other.public_key().public_bytes_raw().hex()]
    node.ledger("trucks")
    assert checkpoint(node, "trucks")
    assert node.ask("GET", "/readyz").status == 200
    write_private(node.config.log_key_file, encode_private_key(present))


def test_a_retired_key_is_an_alarm_until_it_is_rotated(node: ServedNode) -> None:
    node.ledger("cars")
    retire_replica(node.config, "n0")
    assert keys_of(node) == {}
    ready = node.ask("GET", "/readyz").json
    assert (ready["status"], ready["alarm_codes"]) == ("ok", ["cosigner-key-unrecorded"])
    assert "retired" in ready["alarms"][0]
    with pytest.raises(KeyRotationFailed, match="no key"):
        retire_replica(node.config, "n0")
    made = rotate_replica(node.config, ml_dsa=False)
    assert keys_of(node)["n0"] == made
    until_signed_by(node, "cars", [VerifierKey.parse(made[0])])
    assert "alarms" not in node.ask("GET", "/readyz").json


def test_the_log_key_as_a_cosigner_key_is_an_alarm_until_it_is_rotated(tmp_path: Path) -> None:
    served = ServedNode(tmp_path, {"cosigner_key_file": tmp_path / "cosigner.pem"})
    CosignerKeys(NAME, [*load_log_keys(served.config.log_key_path)]).write(tmp_path / "cosigner.pem")
    served.begin()
    try:
        eventually(lambda: "cosigner-key-unrecorded" in served.alarms(), "an alarm")
        assert rotate_replica(served.config, ml_dsa=False) == keys_of(served)["n0"]
        eventually(lambda: not served.alarms(), "no alarm")
    finally:
        served.stop()


def test_a_voter_whose_key_is_not_recorded_has_an_alarm(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(key_publishing, "KEY_OVERDUE_S", 0.0)
    served = ServedNode(tmp_path)
    try:
        with monkeypatch.context() as refusing:
            refusing.setattr(key_publishing, "set_replica_text", lambda *_: "no statement\n")
            served.begin()
            eventually(lambda: "cosigner-key-unrecorded" in served.alarms(), "an alarm")
        eventually(lambda: not served.alarms(), "no alarm")
        assert "n0" in keys_of(served)
    finally:
        served.stop()


def test_a_rotation_that_nobody_answers_changes_nothing(tmp_path: Path) -> None:
    create_log_key(tmp_path / "log-key.pem")
    config = Config(
        node_id="n0",
        data_dir=tmp_path / "data",
        log_key_file=tmp_path / "log-key.pem",
        http_port=free_port(),
        insecure=True,
    )
    with pytest.raises(KeyRotationFailed, match="does not answer"):
        rotate_log(config)
    assert [path.name for path in tmp_path.iterdir()] == ["log-key.pem"]
