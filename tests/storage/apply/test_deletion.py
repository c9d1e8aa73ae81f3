"""Deleting a ledger: what it held leaves the node's files, whatever else was going on in it."""

from __future__ import annotations

import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from chaos.checkers.traces import files_with
from storage import keys, rows
from storage.check import fsck
from storage.commands import CreateLedger, DropLedger, Operation, SetLedger, Transact
from storage.database import directory
from storage.database.engine import Batch, Engine
from storage.errors import FilesRemain, LedgerUnknown
from storage.snapshot.outgoing import StoreSnapshots
from storage.store import Store
from storage.upkeep.clearing import Pending, PendingDeletion
from tests.storage.apply.test_erasure import erase
from tests.storage.driver import LEDGER, Driver, committed


def secret_of(driver: Driver) -> str:
    """Text that RocksDB's compression leaves as it is."""
    return "".join(chr(0x4E00 + byte * 64) for byte in driver.random_bytes(24))


def write(driver: Driver, key: str, text: str) -> None:
    committed(driver.one(driver.transact(driver.put("cars", key, {"text": text}), idempotency_key=key)))


def delete(driver: Driver) -> None:
    driver.apply(SetLedger(LEDGER, False), DropLedger(LEDGER))
    assert driver.store.ledger(LEDGER) is None


def clear(driver: Driver, pending: list[Pending]) -> None:
    driver.store.clearing.rewriting(pending)()
    driver.store.clearing.complete(pending, 4711)


def test_what_a_deleted_ledger_held_leaves_the_files(driver: Driver) -> None:
    """With an erasure that was not complete, after a restart, beside a ledger that stays."""
    kept, erased, other = (secret_of(driver) for _ in range(3))
    staying = "staying"
    driver.apply(
        CreateLedger(staying, driver.random_bytes(16), driver.random_bytes(16), driver.tick(), "t", True)
    )
    for n in range(30):
        write(driver, f"k{n}", other)
    write(driver, "k", erased)
    driver.store.engine.flush()
    create = driver.create_table("cars")
    driver.apply(type(create)(staying, "cars", create.tx, create.at, create.by, create.salt))
    put = Operation("put", "cars", "a", b'{"text":"%b"}' % kept.encode(), driver.random_bytes(32))
    committed(driver.one(Transact(staying, driver.random_bytes(16), driver.tick(), "t", (put,))))
    committed(driver.one(erase(driver)))
    committed(driver.one(driver.seal()))
    delete(driver)
    driver.reopen()
    (pending,) = driver.store.clearing.pending()
    assert pending == PendingDeletion(LEDGER, 1, rows.DeletionRow(driver.store.machine.applied_index, LEDGER))
    assert files_with(driver.path, other.encode())
    assert files_with(driver.path, erased.encode())

    clear(driver, [pending])
    assert not files_with(driver.path, other.encode())
    assert not files_with(driver.path, erased.encode())
    assert files_with(driver.path, kept.encode())
    assert driver.store.clearing.pending() == []
    driver.reopen()
    assert driver.store.clearing.pending() == []
    assert driver.store.view(staying).get("cars", "a") is not None


@pytest.mark.parametrize("again", [False, True], ids=["gone", "created-again"])
def test_a_ledger_may_go_while_its_erasure_is_completed(driver: Driver, again: bool) -> None:
    """Before the files are looked at, before they are rewritten, and before that is noted."""
    for gone_before in ("asked", "rewritten", "noted"):
        driver.reopen()
        secret = secret_of(driver)
        write(driver, "k", secret)
        committed(driver.one(erase(driver)))
        (pending,) = driver.store.clearing.pending()

        def go(step: str, gone_before: str = gone_before) -> None:
            if step == gone_before:
                delete(driver)
                if again:
                    driver.create("cars")

        go("asked")
        rewrite = driver.store.clearing.rewriting([pending])
        go("rewritten")
        rewrite()
        go("noted")
        driver.store.clearing.complete([pending], 4711)

        (deletion,) = driver.store.clearing.pending()
        assert isinstance(deletion, PendingDeletion)
        clear(driver, [deletion])
        assert not files_with(driver.path, secret.encode())
        assert driver.store.clearing.pending() == []
        if not again:
            driver.create("cars")
    driver.store.close()
    assert fsck.check(driver.path).findings == []
    driver.store = Store.open(driver.path)


def test_a_view_kept_over_the_deletion_says_so(driver: Driver) -> None:
    """Missing rows are not taken for damage, which would end the node."""
    write(driver, "k", "text")
    view, journal = driver.store.view(LEDGER), driver.store.journal(LEDGER)
    past = driver.store.view(LEDGER, 1)
    block = journal.block(2)
    delete(driver)
    driver.create("cars")
    for read in (
        lambda: view.get("cars", "k"),
        lambda: view.history("cars", "k", None, 10),
        lambda: view.version("cars", "k", 0),
        lambda: view.scan("cars"),
        lambda: view.successor("cars", "k", 2),
        view.tables,
        past.tables,
        lambda: past.table("cars"),
        lambda: journal.block(0),
        lambda: journal.revisions(block),
        lambda: journal.root(2),
        lambda: journal.tile(0, 0, 1),
        lambda: journal.seq_at(1),
    ):
        with pytest.raises(LedgerUnknown):
            read()


def test_fsck_knows_what_is_left_of_deleted_ledgers(driver: Driver) -> None:
    write(driver, "k", "text")
    delete(driver)
    driver.create("cars")
    driver.store.close()
    assert fsck.check(driver.path).findings == []
    for number, row, what in (
        (1, b"\xff", "unreadable"),
        (2, rows.encode(rows.DeletionRow(1, LEDGER)), "no ledger of that number was deleted"),
        (1, rows.encode(rows.DeletionRow(10_000, LEDGER)), "is applied"),
        (1, rows.encode(rows.DeletionRow(1, "nobody")), "no ledger 'nobody' was deleted"),
    ):
        before = _put(driver.path, number, row)
        assert any(what in finding.what for finding in fsck.check(driver.path).findings), what
        _put(driver.path, number, before)
    assert fsck.check(driver.path).findings == []
    driver.store = Store.open(driver.path)


def _put(path: Path, number: int, row: bytes | None) -> bytes | None:
    engine = Engine(path / directory.STORE)
    before = engine.get(keys.deletion(number))
    batch = Batch()
    if row is None:
        batch.delete(keys.deletion(number))
    else:
        batch.put(keys.deletion(number), row)
    engine.write(batch, sync=True)
    engine.close()
    return before


def test_a_snapshot_does_not_wait_for_files_to_be_rewritten(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node without data waits for the snapshot. The files are rewritten again when it is gone."""
    write(driver, "k", secret_of(driver))
    delete(driver)
    snapshots = StoreSnapshots(driver.store.engine, driver.path)
    compact = driver.store.engine._compact

    def compact_meanwhile(ranges: Sequence[tuple[bytes, bytes]], mode: object) -> None:
        made = ThreadPoolExecutor(1).submit(snapshots.make, threading.Event())
        assert made.result(timeout=200).applied_index == driver.store.machine.applied_index
        compact(ranges, mode)

    monkeypatch.setattr(driver.store.engine, "_compact", compact_meanwhile)
    (pending,) = driver.store.clearing.pending()
    with pytest.raises(FilesRemain, match="checkpoint"):
        driver.store.clearing.rewriting([pending])()
    monkeypatch.undo()
    snapshots.remove()
    clear(driver, [pending])


def test_a_store_can_be_closed_while_files_are_rewritten(driver: Driver) -> None:
    """Which takes minutes for a large one."""
    batch = Batch()
    for n in range(60_000):
        batch.put(keys.block(1 << 20, n), driver.random_bytes(1_000))
    store = driver.store
    store.engine.write(batch)
    store.engine.flush()
    with ThreadPoolExecutor(1) as thread:
        rewriting = thread.submit(store.engine.rewrite, [keys.EVERYTHING])
        while not store.engine._database.property_int_value("rocksdb.num-running-compactions"):
            time.sleep(0.001)
        write(driver, "late", "x")
        store.finish()
        with pytest.raises(FilesRemain, match="closed"):
            rewriting.result(timeout=200)
    driver.reopen()
    assert driver.store.view(LEDGER).get("cars", "late") is not None
    assert driver.store.engine.get(keys.block(1 << 20, 59_999)) is not None
