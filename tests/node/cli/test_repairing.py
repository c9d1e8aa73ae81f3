"""The time of `steled repair` does not follow the size of the store."""

import math

import pytest

from node.cli import repairing
from storage import keys
from storage.check.fsck import journal as fsck_journal
from storage.database.engine import Engine
from tests.storage.driver import Driver, committed

BLOCKS = 20


@pytest.fixture
def data(tmp_path, monkeypatch):
    driver = Driver(tmp_path / "data")
    driver.create("cars")
    for number in range(BLOCKS):
        committed(driver.one(driver.transact(driver.put("cars", f"k{number}", {}))))
    driver.store.close()
    monkeypatch.setattr(repairing, "fault_of_log", lambda rows, applied_index: None)  # The driver has no log.
    monkeypatch.setattr(fsck_journal, "PROGRESS_EVERY_REVISIONS", 1)
    return driver.path


@pytest.fixture
def checked(monkeypatch):
    """The numbers of the blocks that fsck has checked."""
    seqs, check = [], fsck_journal.JournalCheck.check
    monkeypatch.setattr(
        fsck_journal.JournalCheck, "check", lambda self, seq, row: seqs.append(seq) or check(self, seq, row)
    )
    return seqs


def repair(data, *, force):
    return repairing.repair(data, force=force, progress=lambda *_: None)


def test_the_search_ends_at_the_first_damage(data, checked):
    engine = Engine(data / "store")
    batch = engine.batch()
    batch.delete(keys.block(1, 5))
    engine.write(batch)
    engine.close()
    aside, text = repair(data, force=False)
    assert aside.name.startswith("damaged-")
    assert "block 5" in text
    assert max(checked) <= 6


def test_a_damaged_log_ends_the_search_before_the_journal(data, checked, monkeypatch):
    monkeypatch.setattr(repairing, "fault_of_log", lambda rows, applied_index: "entry 7 is torn")
    assert repairing.diagnose(data, math.inf).is_damaged
    assert not checked


def test_only_a_forced_repair_gives_up_the_search_and_says_so(data, checked, monkeypatch):
    monkeypatch.setattr(repairing, "FORCED_SEARCH_S", 0)
    with pytest.raises(repairing.NothingDamaged):
        repair(data, force=False)
    assert max(checked) > BLOCKS
    checked.clear()
    aside, text = repair(data, force=True)
    assert aside.name.startswith("kept-")
    assert "not checked" in text
    assert not checked
