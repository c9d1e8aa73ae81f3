"""Erasure and snapshots: nobody counts as clean while a copy of what was erased may be in its directory.

The rules stand in docs/internals/storage.md, "Erasure".
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from chaos.checkers.traces import files_with
from storage import keys, limits
from storage.check import fsck
from storage.commands import DropLedger, SetLedger
from storage.errors import FilesRemain
from storage.snapshot.outgoing import StoreSnapshot, StoreSnapshots
from storage.store import Store
from tests.storage.apply.test_erasure import erase
from tests.storage.driver import LEDGER, Driver, committed
from tests.storage.snapshot.test_snapshot import NEVER, made, own, send


@pytest.fixture
def leader(tmp_path: Path) -> Iterator[Driver]:
    driver = Driver(tmp_path / "leader")
    driver.create("cars")
    yield driver
    driver.store.close()


def unique_text(driver: Driver) -> str:
    """What RocksDB's compression leaves as it is."""
    return "".join(chr(0x4E00 + byte * 64) for byte in driver.random_bytes(24))


def write(driver: Driver, text: str) -> None:
    for n in range(3):
        committed(driver.one(driver.transact(driver.put("cars", "k", {"n": n, "text": text}))))
    driver.store.engine.flush()


def complete(driver: Driver, at: int = 4711) -> None:
    pending = driver.store.clearing.pending()
    driver.store.clearing.rewriting(pending)()
    driver.store.clearing.complete(pending, at)


def install(snapshots: StoreSnapshots, snapshot: StoreSnapshot, path: Path) -> Store:
    """On the node in `path`, which has whatever it has."""
    before = Store.open(path)
    received = send(snapshots, snapshot, path)
    received.check(snapshot.applied_index, NEVER)
    received.complete(before, own)
    before.close()
    snapshots.release()
    snapshots.remove()
    return Store.open(path)


def test_a_snapshot_from_before_the_erasure_brings_the_content_and_the_log_takes_it(
    leader: Driver, tmp_path: Path
) -> None:
    text = unique_text(leader)
    write(leader, text)
    snapshots, snapshot = made(leader)
    committed(leader.one(erase(leader)))
    follower = install(snapshots, snapshot, tmp_path / "follower")
    assert follower.clearing.pending() == []
    assert files_with(tmp_path / "follower", text.encode())
    follower.machine.apply(snapshot.applied_index + 1, leader.entries[-1])
    (pending,) = follower.clearing.pending()
    follower.clearing.rewriting([pending])()
    assert files_with(tmp_path / "follower", text.encode()) == []
    follower.close()


def test_a_snapshot_of_a_sender_that_is_not_done_leaves_the_receiver_done(
    leader: Driver, tmp_path: Path
) -> None:
    text = unique_text(leader)
    write(leader, text)
    committed(leader.one(erase(leader)))
    path = tmp_path / "follower"
    follower = Driver(path)
    for entry in leader.entries:
        follower.store.machine.apply(follower.store.machine.applied_index + 1, entry)
    complete(follower)
    assert files_with(path, text.encode()) == []
    follower.store.close()

    snapshots, snapshot = made(leader)
    store = install(snapshots, snapshot, path)
    assert files_with(path, text.encode()) == []  # It has taken the sender's rows, and none of its files.
    assert store.clearing.pending() == []
    store.close()
    assert fsck.check(path).findings == []


def test_a_receiver_that_was_not_done_is_not_done_by_a_snapshot_of_one_that_was(
    leader: Driver, tmp_path: Path
) -> None:
    write(leader, unique_text(leader))
    path = tmp_path / "follower"
    follower = Driver(path)
    for entry in leader.entries:
        follower.store.machine.apply(follower.store.machine.applied_index + 1, entry)
    follower.store.close()
    committed(leader.one(erase(leader)))
    complete(leader)
    store = install(*made(leader), path)
    assert len(store.clearing.pending()) == 1
    store.close()


@pytest.mark.parametrize("missed", ["erasure", "index and erasure", "ledger"])
def test_a_receiver_clears_its_own_files_of_what_the_sender_has_cleared_already(
    leader: Driver, tmp_path: Path, missed: str
) -> None:
    text = unique_text(leader)
    leader.one(leader.create_index("cars", "by_text", "text"))
    write(leader, text)
    path = tmp_path / "follower"
    follower = Driver(path)
    for entry in leader.entries:
        follower.store.machine.apply(follower.store.machine.applied_index + 1, entry)
    follower.store.close()
    assert files_with(path, text.encode())
    if missed == "ledger":
        leader.apply(SetLedger(LEDGER, deletion_protection=False), DropLedger(LEDGER))
    else:
        if missed == "index and erasure":
            committed(leader.one(leader.drop_index("cars", "by_text")))
        committed(leader.one(erase(leader)))
    complete(leader)
    store = install(*made(leader), path)
    pending = store.clearing.pending()
    store.clearing.rewriting(pending)()
    store.clearing.complete(pending, 4712)
    assert files_with(path, text.encode()) == []
    store.close()
    assert fsck.check(path).findings == []


def test_a_new_node_clears_only_what_the_sender_has_not_cleared(leader: Driver, tmp_path: Path) -> None:
    cleared, left, path = unique_text(leader), unique_text(leader), tmp_path / "new"
    leader.one(leader.create_index("cars", "by_text", "text"))
    write(leader, cleared)
    committed(leader.one(erase(leader)))
    complete(leader)
    write(leader, left)
    seq = committed(leader.one(erase(leader))).seq
    store = install(*made(leader), path)
    pending = store.clearing.pending()
    assert [each.seq for each in pending] == [seq]
    assert files_with(path, cleared.encode()) == []
    store.clearing.rewriting(pending)()
    assert files_with(path, left.encode()) == []
    store.close()


def test_done_on_both_is_done_and_keeps_the_receivers_own_time(leader: Driver, tmp_path: Path) -> None:
    write(leader, unique_text(leader))
    committed(leader.one(erase(leader)))
    path = tmp_path / "follower"
    follower = Driver(path)
    for entry in leader.entries:
        follower.store.machine.apply(follower.store.machine.applied_index + 1, entry)
    complete(follower, at=17)
    follower.store.close()
    complete(leader, at=99)
    committed(leader.one(leader.transact(leader.put("cars", "later", {}))))
    store = install(*made(leader), path)
    assert store.clearing.pending() == []
    seq = store.journal(LEDGER).size - 2
    known = store.erasure(LEDGER, seq)
    assert known is not None
    assert known.completed_at == 17
    store.close()


def test_a_snapshot_in_flight_keeps_both_ends_from_being_done(leader: Driver, tmp_path: Path) -> None:
    text = unique_text(leader)
    write(leader, text)
    snapshots, snapshot = made(leader)
    committed(leader.one(erase(leader)))
    (pending,) = leader.store.clearing.pending()
    with pytest.raises(FilesRemain, match="checkpoint"):
        leader.store.clearing.rewriting([pending])()
    path = tmp_path / "follower"
    follower = Driver(path)
    for entry in leader.entries:
        follower.store.machine.apply(follower.store.machine.applied_index + 1, entry)
    received = send(snapshots, snapshot, path)
    (its_own,) = follower.store.clearing.pending()
    with pytest.raises(FilesRemain, match="received"):
        follower.store.clearing.rewriting([its_own])()
    # Both give up the copy, the follower because its log has gone further by itself.
    received.discard()
    snapshots.release()
    snapshots.remove()
    for driver in (leader, follower):
        complete(driver)
        assert files_with(driver.path, text.encode()) == []
    follower.store.close()


@pytest.mark.parametrize("keys_used", [3, limits.ERASURE_ANSWERS_APART_MAX + 4])
def test_digests_of_erased_requests_leave_the_files_and_others_are_not_touched(
    leader: Driver, keys_used: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A few first answers are rewritten one by one, many as a whole; either way no digest is left."""
    digests = [leader.random_bytes(32) for _ in range(keys_used)]
    # Compression may take the first and last bytes of random ones together with what is beside them.
    cores = [digest[4:-4] for digest in digests]
    for n, digest in enumerate(digests):
        put = leader.put("cars", "k", {"n": n})
        committed(leader.one(leader.transact(put, idempotency_key=f"key-{n}", digest=digest)))
    committed(leader.one(leader.transact(leader.put("cars", "o", {}), idempotency_key="o", digest=b"o" * 32)))
    leader.store.engine.flush()
    assert all(files_with(leader.path, core) for core in cores)
    committed(leader.one(erase(leader)))
    ranges: list[tuple[bytes, bytes]] = []
    rewrite = leader.store.engine.rewrite

    def watched(found: list[tuple[bytes, bytes]]) -> None:
        ranges.extend(found)
        rewrite(found)

    monkeypatch.setattr(leader.store.engine, "rewrite", watched)
    complete(leader)
    assert not any(files_with(leader.path, core) for core in cores)
    number = leader.store.machine.ledgers[LEDGER].number
    whole = keys.of_ledger(b"I", number)
    answers = [each for each in ranges if each[0].startswith(b"I")]
    if keys_used <= limits.ERASURE_ANSWERS_APART_MAX:
        assert sorted(end for _, end in answers) == sorted(keys.end_of(start) for start, _ in answers)
        assert len(answers) == keys_used
    else:
        assert answers == [(whole, keys.end_of(whole))]
