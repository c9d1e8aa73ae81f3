"""`steled recover`, as an operator gives it who is not sure that it worked."""

from __future__ import annotations

import json
import secrets
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from consensus.limits import RECOVERY_PROOF_SIZE_BYTES_MAX
from consensus.log.durable_log import DurableLog
from consensus.log.record import Kind
from consensus.membership import Member, Membership, encode
from consensus.raft.recovery import make_only_voter, members_of
from node.cli.main import app as steled
from node.config import ConfigInvalid, Peer
from node.stamps import Stamps
from node.trust.keys.key_rotation import add_log_key, remove_former, rotate_log
from node.trust.keys.signing_keys import SigningKeyInvalid, create_log_key
from node.upkeep.clocks import Clocks
from node.upkeep.recovery import NotRecovered, recover, recovery_proof
from stele.cli.main import run
from stele.client import (
    BlockingClient,
    LedgerReplaced,
    PositionLost,
    SteleError,
    TrustPolicy,
    VerificationFailed,
)
from stele.common.files import write_private
from stele.report.findings import now
from storage import keys
from storage.check import fsck
from storage.commands import CloseTime, Operation, Transact, encode_group
from storage.erasure.retention import DAY_US
from storage.errors import NotAStore, RestoreUnfinished
from storage.store import Store
from tests.node.served import ServedNode
from tests.ports import free_port
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture
def stopped(tmp_path: Path) -> ServedNode:
    """A node that has run."""
    served = ServedNode(tmp_path).start()
    served.ledger("cars")
    served.stop()
    return served


def test_a_recovery_may_be_repeated(stopped: ServedNode) -> None:
    folder = stopped.directory / "restored"
    shutil.copytree(stopped.config.data_dir / "store", folder / "store")
    again = ServedNode(stopped.directory, {"node_id": "n3", "data_dir": folder})
    assert recover(again.config, "a fire", lambda: None).lost == ("n0",)
    assert recover(again.config, "a fire", lambda: None).lost == ()
    again.start()
    assert again.ask("GET", "/v1/ledgers/cars").status == 200
    again.stop()


def test_a_consumer_of_lost_changes_is_told_where_to_go_on(stopped: ServedNode) -> None:
    folder = stopped.directory / "restored"
    shutil.copytree(stopped.config.data_dir / "store", folder / "store")
    node = ServedNode(stopped.directory).start()
    with BlockingClient(node.url) as client:
        cars = client.ledger("cars")
        kept_seq = client.ledger("cars").info().size - 1
        positions = []
        for number in range(3):
            cars.put("cars", f"lost-{number}", {})
            positions.append(next(cars.changes(from_seq=kept_seq + 1 + number)).position)
    node.stop()
    restored = ServedNode(stopped.directory, {"node_id": "n3", "data_dir": folder})
    recover(restored.config, "a fire", lambda: None)
    restored.start()
    with BlockingClient(restored.url) as client:
        cars = client.ledger("cars")
        for _ in range(3):  # Before and after the ledger has other blocks with these numbers.
            cars.put("cars", "new", {})
            for position in positions:
                with pytest.raises(PositionLost, match=f"begin with block {kept_seq + 1}") as lost:
                    next(cars.changes(after=position))
                assert lost.value.kept_seq == kept_seq
        assert next(cars.changes("cars", from_seq=kept_seq + 1)).revisions[0].key == "new"
        client.create_ledger("trucks")
        with pytest.raises(LedgerReplaced, match="begin with block 0"):
            next(client.ledger("trucks").changes(after=positions[0]))
    restored.stop()


def test_a_copy_of_a_whole_directory_needs_a_key_of_its_own(stopped: ServedNode) -> None:
    """The journal refuses a key that was another node's, so that no trust policy could name the new one."""
    folder = stopped.directory / "copied"
    shutil.copytree(stopped.config.data_dir, folder)
    key = folder / "cosigner-key.pem"
    copy = ServedNode(stopped.directory, {"node_id": "n3", "data_dir": folder, "cosigner_key_file": key})
    with pytest.raises(NotRecovered, match=f"{key} is the key of {stopped.config.cluster}/n0"):
        recover(copy.config, "a fire", lambda: None)
    key.unlink()
    assert recover(copy.config, "a fire", lambda: None).lost == ("n0",)


def test_a_restored_cluster_starts_only_with_its_data(stopped: ServedNode) -> None:
    folder, ports = stopped.directory / "restored", (free_port(), free_port())
    settings = {
        "node_id": "n3",
        "data_dir": folder,
        "http_port": ports[0],
        "raft_port": ports[1],
        "join": True,
        "peers": (Peer.parse(f"n3,z,127.0.0.1:{ports[1]},http://127.0.0.1:{ports[0]}"),),
    }

    def check_refused(error: type[Exception], said: str) -> None:
        node = ServedNode(stopped.directory, settings)
        with pytest.raises(error, match=said):
            node.begin()
        node.halt()

    check_refused(ConfigInvalid, "steled restore first")
    with pytest.raises(NotAStore, match="run steled restore"):
        recover(ServedNode(stopped.directory, settings).config, "a fire", lambda: None)
    assert not folder.exists()
    (folder / "restoring").mkdir(parents=True)
    check_refused(RestoreUnfinished, "repeat stele backup restore")
    node = ServedNode(stopped.directory, settings)
    with pytest.raises(RestoreUnfinished):
        recover(node.config, "a fire", lambda: None)
    assert not (folder / "store").exists()
    (folder / "restoring").rmdir()
    shutil.copytree(stopped.config.data_dir / "store", folder / "store")
    check_refused(ConfigInvalid, "steled recover first")
    store = Store.open(folder)
    identity = store.id_of("$system").hex()
    store.close()
    assert recover(node.config, "a fire", lambda: None).lost == ("n0",)
    node.start()
    assert node.ask("GET", "/v1/ledgers/cars").status == 200
    # By this id, stele backup create knows the place of its earlier backups.
    assert node.ask("GET", "/v1/ledgers/$system").json["id"] == identity
    node.stop()


def test_a_survivor_without_its_key_is_told_what_it_lacks(stopped: ServedNode) -> None:
    key = stopped.config.cosigner_key_path
    key.unlink()
    with pytest.raises(NotRecovered, match=f"restore its cosigner key: {key}"):
        recover(stopped.config, "lightning", lambda: None)


def test_a_wrong_name_of_the_cluster_is_said(stopped: ServedNode) -> None:
    other = ServedNode(stopped.directory, {"cluster": "wrong"})
    with pytest.raises(NotRecovered, match=f"of cluster {stopped.config.cluster}, not wrong"):
        recover(other.config, "lightning", lambda: None)


@contextmanager
def running_n1(stopped: ServedNode) -> Iterator[int]:
    """The replication port of a node that does not know n0."""
    folder = stopped.directory / "n1"
    folder.mkdir()
    with ServedNode(folder, {"node_id": "n1"}) as n1:
        yield n1.config.raft_port


def test_a_node_is_not_recovered_while_others_run(stopped: ServedNode) -> None:
    with running_n1(stopped) as port:
        store = Store.open(stopped.config.data_dir)
        log = DurableLog(store.raft_rows)
        other = Member("n1", "z", "127.0.0.1", port)
        known = members_of(store.raft_rows).with_learner(other)
        log.append_new(log.current_term, Kind.MEMBERSHIP, encode(known))
        log.sync()
        store.close()
        with pytest.raises(NotRecovered, match="n1 still runs"):
            recover(stopped.config, "a mistake", lambda: None)
    assert recover(stopped.config, "a fire", lambda: None).lost == ("n1",)
    with pytest.raises(NotRecovered, match="reason"):
        recover(stopped.config, " ", lambda: None)


def log_key_of(node: ServedNode) -> str:
    return str(node.ask("GET", "/v1/ledgers/cars").json["verifier_key"])


@pytest.fixture
def rotated(stopped: ServedNode) -> tuple[ServedNode, bytes, str]:
    """A copy from before a rotation, with the new log key; the old key's file, and its verifier key."""
    folder = stopped.directory / "restored"
    shutil.copytree(stopped.config.data_dir / "store", folder / "store")
    key_file = stopped.config.log_key_path
    retired = key_file.read_bytes()
    node = ServedNode(stopped.directory).start()
    verifier_key = log_key_of(node)
    assert add_log_key(node.config)
    rotate_log(node.config)
    assert remove_former(node.config) == [str(key_file)]
    node.stop()
    return ServedNode(stopped.directory, {"node_id": "n3", "data_dir": folder}), retired, verifier_key


def test_a_copy_without_its_log_key_is_refused_unchanged(rotated: tuple[ServedNode, bytes, str]) -> None:
    copy, retired, verifier_key = rotated
    with pytest.raises(SigningKeyInvalid, match="lacks the key") as refused:
        recover(copy.config, "a fire", lambda: None)
    assert verifier_key.rpartition("+")[2] in str(refused.value)
    assert "--reset-log-key" in str(refused.value)
    write_private(copy.config.log_key_path, retired)
    found = recover(copy.config, "a fire", lambda: None, reset_log_key=True)
    assert (found.lost, found.log_key_reset) == (("n0",), False), "the key is not lost"
    copy.start()
    assert log_key_of(copy) == verifier_key
    copy.stop()


def test_a_lost_log_key_is_reset_and_only_who_trusts_the_new_one_follows(
    rotated: tuple[ServedNode, bytes, str],
) -> None:
    copy, _, old = rotated
    assert recover(copy.config, "a fire", lambda: None, reset_log_key=True).log_key_reset
    assert recover(copy.config, "a fire", lambda: None).lost == (), "the log names the new key already"
    create_log_key(copy.config.log_key_path)
    with pytest.raises(SigningKeyInvalid, match="lacks the key"):
        recover(copy.config, "a fire", lambda: None)
    assert recover(copy.config, "a fire", lambda: None, reset_log_key=True).log_key_reset
    copy.start()
    new = log_key_of(copy)
    assert new != old
    assert copy.ask("PUT", "/v1/ledgers/cars/tables/cars/documents/a", {"n": 1}).status == 201
    with BlockingClient(copy.url, trust=TrustPolicy(new)) as client:
        assert client.ledger("cars").get("cars", "a").data == {"n": 1}
    with (
        BlockingClient(copy.url, trust=TrustPolicy(old)) as client,
        pytest.raises(VerificationFailed, match="no trusted key signed"),
    ):
        client.ledger("cars").get("cars", "a")
    # The new key signs later statements, and rotates as usual.
    assert add_log_key(copy.config)
    rotate_log(copy.config)
    copy.stop()


def test_a_report_says_that_a_recovery_may_have_lost_writes(
    rotated: tuple[ServedNode, bytes, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    copy, _, _ = rotated
    recover(copy.config, "a <fire>", lambda: None, reset_log_key=True)
    copy.start()
    begin = now()  # The recovery is before the period.
    copy.ledger("trucks")

    def reported(ledger: str) -> tuple[list[dict[str, str]], str]:
        stem = tmp_path / ledger
        command = ["report", "create", ledger, "--endpoints", copy.url, "--begin", begin, "--file", str(stem)]
        assert run(command) == 0
        keys = json.loads(stem.with_suffix(".json").read_text())["keys"]
        return keys["recoveries"]["events"], stem.with_suffix(".html").read_text()

    (recovery,), html = reported("cars")
    assert recovery["reason"] == "a <fire>"
    assert recovery["what"].startswith(
        "node n3 became the only member; lost members: n0; key of the log reset"
    )
    assert log_key_of(copy).rpartition("+")[2] in recovery["what"]
    first_page, _, rest = html.partition("What was verified")
    assert "<strong>Verified</strong>" in first_page
    assert (
        f"Writes acknowledged before {recovery['at'][:19].replace('T', ' ')} UTC may be missing."
        in first_page
    )
    assert "No block is missing" not in html
    assert "a &lt;fire&gt;" in rest
    none, html = reported("trucks")  # Created after the recovery.
    assert none == []
    assert "No block is missing" in html
    assert "may be missing" not in html
    copy.stop()


def test_a_node_that_waited_for_its_cluster_has_nothing_to_recover(tmp_path: Path) -> None:
    peers = tuple(Peer.parse(f"{each},z,127.0.0.1:{free_port()},http://127.0.0.1:1") for each in ("n0", "n1"))
    node = ServedNode(tmp_path, {"join": True, "peers": peers, "raft_port": peers[0].raft_port})
    node.begin()
    node.stop()
    with pytest.raises(NotRecovered, match="is an empty database: move it away"):
        recover(node.config, "a fire", lambda: None)


def test_only_the_log_key_proves_that_a_recovery_gave_a_node_up() -> None:
    key = Ed25519PrivateKey.generate()
    proof = recovery_proof(key, "n0", "n1")
    assert proof == recovery_proof(key, "n0", "n1") != b""
    assert len(proof) <= RECOVERY_PROOF_SIZE_BYTES_MAX
    others = [recovery_proof(key, "n0", "n2"), recovery_proof(Ed25519PrivateKey.generate(), "n0", "n1")]
    assert proof not in others
    assert recovery_proof(None, "n0", "n1") == b"", "it proves nothing"


def test_one_damaged_ledger_does_not_keep_the_others_from_being_recovered(
    stopped: ServedNode, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = stopped.directory / "restored"
    shutil.copytree(stopped.config.data_dir / "store", folder / "store")
    store = Store.open(folder)
    batch, view = store.engine.batch(), store.view("cars")
    batch.delete(
        keys.transaction(store.machine.ledgers["cars"].number, view.revisions("$tables", 0).revisions[0].tx)
    )
    store.engine.write(batch, sync=True)
    store.close()
    command = ["recover", "--reason=a fire", "--node-id=n3", f"--data-dir={folder}", "--insecure"]
    command += [f"--log-key-file={stopped.config.log_key_file}"]
    assert steled(command) == 2
    assert "--unchecked-ledger" in capsys.readouterr().err
    assert steled([*command, "--unchecked-ledger=cars"]) == 0


def test_a_damaged_file_of_an_unchecked_ledger_is_not_read(stopped: ServedNode) -> None:
    node = ServedNode(stopped.directory).start()
    for number in range(30):
        path = f"/v1/ledgers/cars/tables/cars/documents/{number}"
        assert node.ask("PUT", path, {"noise": secrets.token_hex(20_000)}).status == 201
    node.stop()
    store = Store.open(node.config.data_dir)
    store.engine.flush()
    name = max(store.engine._database.live_files(), key=lambda each: each["size"])["name"]  # pyright: ignore[reportPrivateUsage]
    store.close()
    file = node.config.data_dir / "store" / name.lstrip("/")
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 1
    file.write_bytes(content)
    assert fsck.check(node.config.data_dir).findings
    assert fsck.check(node.config.data_dir, unchecked=["cars"]).findings == []


def test_contents_survive_an_erasure_that_was_dated_ahead(
    stopped: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ServedNode(stopped.directory).start()
    with BlockingClient(node.url, timeout_s=1) as client, monkeypatch.context() as patch:
        ledger = client.ledger("cars")
        ledger.set_retention("cars", keep_days=200)
        ledger.put("cars", "kept", {"n": 1})
        patch.setattr(Clocks, "entry_time_us", lambda _: time.time_ns() // 1000 + 201 * DAY_US)
        with pytest.raises(SteleError):
            ledger.erase("cars", "kept", "all", reason="an attack")
        eventually(lambda: bool(node.fatal), "the node refuses the erasure")
    node.fatal.clear()
    node.stop()
    with pytest.raises(NotRecovered, match="--discard-future-entries"):
        recover(node.config, "an attack", lambda: None)
    recover(node.config, "an attack", lambda: None, discard_future=True)
    node = ServedNode(stopped.directory).start()
    with BlockingClient(node.url) as client:
        assert client.ledger("cars").get("cars", "kept").data == {"n": 1}
        (recorded,) = client.ledger("$system").scan("recoveries")
        assert "discarded" in str(recorded.data)
    node.stop()


def test_a_node_whose_removal_is_uncommitted_is_recovered_under_a_new_id(stopped: ServedNode) -> None:
    store = Store.open(stopped.config.data_dir)
    log = DurableLog(store.raft_rows)
    without = Membership((Member("n1", "b", "127.0.0.1", free_port()),), ("n0",))
    log.append_new(log.current_term, Kind.MEMBERSHIP, encode(without))
    log.sync()
    store.close()
    with pytest.raises(NotRecovered, match="to a node with a new id"):
        recover(stopped.config, "an attack", lambda: None)
    folder = stopped.directory / "copied"
    shutil.copytree(stopped.config.data_dir / "store", folder / "store")
    copy = ServedNode(stopped.directory, {"node_id": "n3", "data_dir": folder})
    done = recover(copy.config, "a fire", lambda: next(map(str, fsck.check(folder).findings), None))
    assert done.lost == ("n0", "n1")
    copy.start()
    assert copy.ask("PUT", "/v1/ledgers/cars/tables/cars/documents/a", {"n": 1}).status == 201
    assert [each["id"] for each in copy.ask("GET", "/v1/cluster").json["members"]] == ["n3"]
    copy.stop()
    assert fsck.check(folder).findings == []


def test_an_uncommitted_removal_does_not_hide_a_running_member(stopped: ServedNode) -> None:
    with running_n1(stopped) as port:
        store = Store.open(stopped.config.data_dir)
        alone, log = members_of(store.raft_rows), DurableLog(store.raft_rows)
        both = alone.with_learner(Member("n1", "z", "127.0.0.1", port))
        for each in (both, Membership(alone.members, ("n1",))):
            log.append_new(log.current_term, Kind.MEMBERSHIP, encode(each))
        log.sync()
        store.close()
        with pytest.raises(NotRecovered, match="n1 still runs"):
            recover(stopped.config, "a mistake", lambda: None)
    assert recover(stopped.config, "a fire", lambda: None).lost == ("n1",)
    assert recover(stopped.config, "a fire", lambda: None).lost == ()


def test_a_log_that_ends_before_the_applied_entry_is_damage(
    stopped: ServedNode, capsys: pytest.CaptureFixture[str]
) -> None:
    assert steled(["fsck", str(stopped.config.data_dir)]) == 0
    store = Store.open(stopped.config.data_dir)
    log = DurableLog(store.raft_rows)
    log.truncate_from(store.machine.applied_index)
    log.sync()
    store.close()
    assert steled(["fsck", str(stopped.config.data_dir)]) == 1
    assert "Raft log: the state machine applied" in capsys.readouterr().out
    with pytest.raises(NotRecovered, match="damaged: Raft log: the state machine applied"):
        recover(stopped.config, "a fire", lambda: None)


def test_a_consumer_is_not_told_to_keep_blocks_that_the_recovered_node_had_not_committed(
    stopped: ServedNode,
) -> None:
    folder = stopped.directory / "restored"
    shutil.copytree(stopped.config.data_dir / "store", folder / "store")
    store, stamps = Store.open(folder), Stamps()
    kept_seq, at = store.journal("cars").size - 1, stamps.now_us()
    put = Operation("put", "cars", "uncommitted", b"{}", stamps.salt())
    entry = encode_group([Transact("cars", stamps.transaction_id(at), at, "root", (put,))], at)
    make_only_voter(store.raft_rows, members_of(store.raft_rows).members[0], entry)
    store.close()
    node = ServedNode(stopped.directory).start()
    with BlockingClient(node.url) as client:
        cars = client.ledger("cars")
        seqs = [cars.put("cars", f"lost-{number}", {}).seq for number in range(2)]
        positions = [next(cars.changes(from_seq=seq)).position for seq in seqs]
    node.stop()
    restored = ServedNode(stopped.directory, {"node_id": "n3", "data_dir": folder})
    recover(restored.config, "a fire", lambda: None)
    restored.start()
    with BlockingClient(restored.url) as client:
        cars = client.ledger("cars")
        assert cars.get("cars", "uncommitted") is not None
        for position in positions:
            with pytest.raises(PositionLost) as lost:
                next(cars.changes(after=position))
            assert lost.value.kept_seq == kept_seq
    restored.stop()


def test_new_nodes_do_not_replay_the_log_from_before_a_recovery(stopped: ServedNode) -> None:
    """One that did, and then needed a snapshot, would take the new copy ids for an attack."""
    folder = stopped.directory / "restored"
    shutil.copytree(stopped.config.data_dir / "store", folder / "store")
    restored = ServedNode(stopped.directory, {"node_id": "n3", "data_dir": folder})
    recover(restored.config, "a fire", lambda: None)
    restored.start()
    replica = restored.node.services.replica
    eventually(
        lambda: replica.status().first_index > replica.membership.recovered_at + 1, "it compacts", within_s=30
    )
    restored.stop()


@pytest.mark.parametrize("entry", [b"no group", encode_group([CloseTime("cars", 2**62)], 1)])
def test_entries_that_stop_every_node_can_be_discarded(stopped: ServedNode, entry: bytes) -> None:
    store = Store.open(stopped.config.data_dir)
    make_only_voter(store.raft_rows, members_of(store.raft_rows).members[0], entry)
    store.close()
    node = ServedNode(stopped.directory)
    recover(node.config, "an attack", lambda: None, discard_unapplied=True)
    node.start()
    assert node.ask("PUT", "/v1/ledgers/cars/tables/cars/documents/k", {}).status == 201
    node.stop()


def test_a_received_snapshot_does_not_outlast_a_recovery(stopped: ServedNode) -> None:
    folder = stopped.directory / "restored"
    for name in ("store", "received/files"):
        shutil.copytree(stopped.config.data_dir / "store", folder / name)
    recover(
        ServedNode(stopped.directory, {"node_id": "n3", "data_dir": folder}).config, "a fire", lambda: None
    )
    assert not (folder / "received").exists()
