"""The memory of fsck and of a snapshot's checks does not follow the size of a ledger."""

import gc
import sqlite3
import sys
from contextlib import closing
from types import FunctionType, ModuleType

import pytest

from stele.format.note import checkpoint_text
from storage import keys, limits, rows
from storage.check import findings, fsck
from storage.check.fsck import records as fsck_records
from storage.check.fsck import revisions as fsck_revisions
from storage.check.fsck import state as fsck_state
from storage.check.fsck.journal import JournalCheck
from storage.commands import CreateLedger
from storage.database.cache_sizes import CacheSizes
from storage.database.engine import Engine
from storage.journal.erased_counts import ErasedTally
from storage.ledger_state import LedgerState
from tests.storage.check.test_fsck import rows_of, store_row
from tests.storage.driver import LEDGER, committed
from tests.storage.index.replica import TABLE
from tests.storage.snapshot import install_in_place
from tests.storage.snapshot.test_missed import erasure, started


@pytest.fixture(autouse=True)
def small_bounds(monkeypatch):
    monkeypatch.setattr(limits, "SEAL_STAGED_ROWS_MAX", 8)
    monkeypatch.setattr(fsck_revisions, "COUNTS_IN_MEMORY_MAX", 16)
    monkeypatch.setattr(fsck_state, "_CACHE_SIZE_BYTES", 0)
    monkeypatch.setattr("storage.snapshot.received.journal._CACHE_SIZE_BYTES", 0)
    monkeypatch.setattr("stele.verify.state_replay.WAITING_CHANGES_MAX", 8)
    monkeypatch.setattr(CacheSizes, "tiles_size_bytes", 0)


def write(driver, documents):
    for n in range(documents):
        put = driver.put(TABLE, f"k{n}", {})
        committed(driver.one(driver.transact(put, idempotency_key=f"i{driver.now}")))


def with_other_ledger(path):
    driver = started(path)
    driver.one(CreateLedger("other", b"i" * 16, b"t" * 16, driver.tick(), "tester", True))
    return driver


def written(path, documents):
    driver = with_other_ledger(path)
    driver.create(TABLE)
    driver.one(driver.create_index(TABLE, "x", "amount"))
    write(driver, documents)
    return driver


def expired(path, documents):
    """A closed store in which all documents were erased before the only seal, and some written after it."""
    driver = written(path, documents)
    for n in range(documents):
        committed(driver.one(erasure(driver, f"k{n}")))
    write(driver, 3)
    committed(driver.one(driver.seal()))
    write(driver, 20)
    note = checkpoint_text("test/sample", 7, driver.store.journal(LEDGER).root(7))
    driver.store.checkpoints.keep([(2, 7, note)])
    driver.store.close()
    return path


def held_size_bytes(check):
    """The size of the objects that a check refers to, without SQLite and the state of the ledger."""
    seen, waiting = {}, [check]
    while waiting:
        each = waiting.pop()
        if id(each) not in seen and not isinstance(
            each, type | ModuleType | FunctionType | LedgerState | sqlite3.Connection
        ):
            seen[id(each)] = each
            waiting += gc.get_referents(each)
    return sum(map(sys.getsizeof, seen.values()))


@pytest.mark.parametrize("checker", ["fsck", "a member without the ledger", "a member with the documents"])
def test_memory_follows_neither_blocks_nor_erasures(tmp_path, monkeypatch, checker):
    sizes, check = {256: [], 768: []}, JournalCheck.check

    def measured(self, seq, stored):
        check(self, seq, stored)
        if seq % 256 == 0:
            sizes[documents].append(held_size_bytes(self))

    monkeypatch.setattr(JournalCheck, "check", measured)
    for documents in sizes:
        path, own = expired(tmp_path / f"leader{documents}", documents), tmp_path / f"member{documents}"
        if checker != "fsck":
            member = written(own, documents) if "documents" in checker else with_other_ledger(own)
            with closing(member.store):
                install_in_place(path, member.store)
            assert sizes[documents]
            assert not list(path.rglob("stele-*"))
        assert fsck.check(path).findings == []
    assert max(sizes[768]) - max(sizes[256]) < 4_000


def test_counts_of_erased_contents_are_written_out(tmp_path, monkeypatch):
    path, held, add = expired(tmp_path, 100), [], ErasedTally.add_span
    monkeypatch.setattr(
        ErasedTally, "add_span", lambda self, *span: held.append(len(self)) or add(self, *span)
    )
    assert fsck.check(path).findings == []
    assert max(held) < 16


def test_a_block_is_read_for_itself_and_for_its_idempotency_key_only(tmp_path, monkeypatch):
    written(tmp_path, 256).store.close()  # The blocks after the last full tile are read once more.
    kinds, get = [], Engine.get
    monkeypatch.setattr(Engine, "get", lambda engine, key: kinds.append(key[:1]) or get(engine, key))
    assert fsck.check(tmp_path).findings == []
    assert kinds.count(b"B") < 2 * 256 + 30


def test_a_revision_without_a_leaf_is_named(tmp_path):
    key, row = rows_of(expired(tmp_path, 1), b"D")[-1]
    store_row(tmp_path, key[: -keys.REVISION_SUFFIX_SIZE_BYTES] + keys.revision_suffix(999, 0), row)
    assert any("999, which has no such leaf" in each.what for each in fsck.check(tmp_path).findings)


@pytest.mark.parametrize("tile", [None, bytes(8192)], ids=["missing", "wrong"])
def test_a_damaged_tile_does_not_discredit_a_checkpoint(tmp_path, tile):
    store_row(expired(tmp_path, 128), keys.tile(2, 0, 0), tile)
    assert {"tile" in each.where for each in fsck.check(tmp_path).findings} == {True}


def test_a_content_that_no_block_erased_is_named(tmp_path):
    key, row = next(each for each in rows_of(expired(tmp_path, 1), b"D") if not rows.is_live(each[1]))
    store_row(tmp_path, key, rows.erased_revision(row, 1 << 255))
    block, revision = fsck.check(tmp_path).findings
    assert block.what == "it erased 1 revisions, but the content of 0 is gone"
    assert revision.where.endswith(f"document 'k0' of '{TABLE}@1', version 0")
    assert f"block {1 << 255} did not" in revision.what


def test_each_long_step_knows_its_total_before_it_ends(tmp_path, monkeypatch):
    for module in (findings, fsck_records):
        monkeypatch.setattr(module, "PROGRESS_EVERY_ROWS", 50)
    written(tmp_path, 200).store.close()
    totals = {}
    fsck.check(tmp_path, lambda what, _, total: totals.setdefault(what, total))
    for step in ("sorting", "blocks", "revisions", "idempotency keys", f"indexes of {TABLE}"):
        assert totals[f"{LEDGER}: {step}"] == pytest.approx(200, rel=0.3)


def test_invalid_text_in_the_row_of_an_erasure_is_a_finding(tmp_path):
    [(key, row)] = rows_of(expired(tmp_path, 1), b"E")
    store_row(tmp_path, key, row.replace(b"k0", b"k\xff"))
    assert "unreadable" in fsck.check(tmp_path).findings[0].what
