"""The counts of erased contents equal those of the revisions, as of every block."""

import random
from unittest.mock import patch

import pytest

from storage import keys
from storage.check import fsck
from storage.commands import Erase, Import, ImportedBlock, ImportedRevision
from storage.conversion import format_upgrade
from storage.database.engine import Batch
from storage.journal.erased_counts import ErasedTally, erased_count
from tests.storage.driver import LEDGER, Driver, committed

KEYS = ("a", "ab", "b", "c", "d")


def played(path, seed):
    driver, chance = Driver(path / "store"), random.Random(seed)
    driver.create("t", "u")

    def command():
        table, key = chance.choice("tu"), chance.choice(KEYS)
        if chance.random() < 0.35:
            versions = chance.choice([None, tuple(sorted(chance.sample(range(8), chance.randint(1, 2))))])
            return Erase(LEDGER, table, key, versions, "asked", driver.random_bytes(16), driver.tick(), "ann")
        put, delete = driver.put(table, key, {}), driver.delete(table, key)
        return driver.transact(*chance.choice([[put], [put], [delete], [put, put], [put, delete]]))

    for _ in range(50):
        driver.apply(*[command() for _ in range(chance.randint(1, 7))])
    return driver


def erased(revisions):
    return sum(each is not None and each.op == "put" and each.erased_by is not None for each in revisions)


@pytest.mark.system
@pytest.mark.parametrize("seed", range(4))
def test_counts_follow_the_revisions(tmp_path, seed):
    driver = played(tmp_path, seed)
    driver.reopen()
    assert driver.store.view(LEDGER).erased("t", 0) > 10
    for seq in range(2, driver.store.journal(LEDGER).size):
        view = driver.store.view(LEDGER, seq)
        assert view.erased("t") == erased(view.get("t", key) for key in KEYS)
        for since in (0, seq // 2):
            assert view.erased("t", since) == erased(view.revisions("t", since, limit=1000).revisions)
    driver.store.close()
    assert fsck.check(driver.path).findings == []


def test_a_table_without_erasures_is_counted_from_memory_until_its_first(driver):
    driver.one(driver.transact(driver.put("cars", "a", {})))
    view = driver.store.view(LEDGER)
    assert view.erased("cars") == 0
    with patch.object(driver.store.engine, "get", side_effect=AssertionError):
        assert driver.store.view(LEDGER).erased("cars") == 0
    driver.one(Erase(LEDGER, "cars", "a", None, "asked", driver.random_bytes(16), driver.tick(), "ann"))
    assert view.erased("cars") == 1


@pytest.mark.parametrize("was_interrupted", [False, True])
def test_a_store_of_the_previous_format_gets_its_counts(tmp_path, monkeypatch, was_interrupted):
    driver, batch = played(tmp_path, 9), Batch()
    counts = [*driver.store.engine.scan(b"e", b"f")]
    batch.delete_range(counts[5][0] if was_interrupted else b"e", b"f")
    batch.put(keys.FORMAT, b"stele-store-13")
    driver.store.engine.write(batch)
    monkeypatch.setattr(format_upgrade, "COUNTS_AT_ONCE", 10)
    driver.reopen()
    assert [*driver.store.engine.scan(b"e", b"f")] == counts
    driver.store.close()


@pytest.mark.parametrize("suffix", [b"", b"stray"])
def test_fsck_finds_wrong_counts(tmp_path, suffix):
    driver, batch = played(tmp_path, 9), Batch()
    key, row = driver.store.engine.last(b"e", b"f")
    batch.put(key + suffix, bytes(len(row)))
    driver.store.engine.write(batch)
    driver.store.close()
    assert len(fsck.check(driver.path).findings) == 1


def test_counts_in_a_long_journal(tmp_path):
    store, tally, batch = Driver(tmp_path / "store").store, ErasedTally(1), Batch()
    seqs = [2**power + step for power in range(2, 40) for step in (-1, 0, 1)]
    for seq in seqs:
        tally.begin(1, seq)
    tally.flush(store.engine, batch)
    store.engine.write(batch)
    assert [erased_count(store.engine, 1, 1, seq, seq) for seq in seqs] == [*range(1, len(seqs) + 1)]
    store.close()


def test_an_import_has_the_same_counts_also_across_an_upgrade(tmp_path):
    source, copy, batch = played(tmp_path, 9), Driver(tmp_path / "copy"), Batch()
    journal, blocks = source.store.journal(LEDGER), []
    for block in map(journal.block, range(journal.size)):
        found = journal.revisions(block)
        revisions = [ImportedRevision(leaf, row.salt, row.payload, row.erased_by) for leaf, row in found]
        blocks.append(ImportedBlock(block.header, block.information, tuple(revisions)))
    committed(copy.one(Import(LEDGER, tuple(blocks[:20]))))
    batch.put(keys.FORMAT, b"stele-store-13")
    copy.store.engine.write(batch)
    copy.reopen()
    committed(copy.one(Import(LEDGER, tuple(blocks), finish=True)))
    for seq in range(2, journal.size):
        original, imported = (each.store.view(LEDGER, seq) for each in (source, copy))
        for since in (None, 0, seq // 2):
            assert imported.erased("t", since) == original.erased("t", since)
    assert imported.erased("t", 0) > 10
    source.store.close()
    copy.store.close()
    assert fsck.check(copy.path).findings == []
