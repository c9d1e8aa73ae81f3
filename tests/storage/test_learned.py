"""A start reuses the saved results of scans, but only where they hold."""

from contextlib import closing
from unittest.mock import Mock

import pytest

from stele.rules.declaration import Declaration, Field
from storage import keys, limits
from storage.check.fsck import check
from storage.commands import BuildIndex, DropLedger, Erase, SetLedger
from storage.database.engine import Engine
from storage.erasure.erased_ranges import under
from storage.errors import StorageFailed
from storage.learned import Learned, load_learned, save_learned
from storage.store import Store
from tests.storage.counted import CountedReads
from tests.storage.driver import LEDGER, Driver, committed
from tests.storage.snapshot import install_in_place


def state_of(driver):
    return driver.store.machine.ledgers[LEDGER]


def index_of(driver):
    return state_of(driver).tables["cars"].indexes["by_n"]


def save(driver):
    save_learned(driver.store.engine, state_of(driver))


def put(driver, key, value="word"):
    return committed(driver.one(driver.transact(driver.put("cars", key, {"n": value})))).seq


def erase(driver, key):
    command = Erase(LEDGER, "cars", key, None, "asked", driver.random_bytes(16), driver.tick(), "tester")
    return committed(driver.one(command)).seq


def clear(driver, part=slice(None)):
    driver.store.clearing.complete(driver.store.clearing.pending()[part], driver.now)


def add_index(driver):
    committed(driver.one(driver.create_index("cars", "by_n", "n")))


def set_row(driver, key, row):
    batch = driver.store.engine.batch()
    batch.put(key, row)
    driver.store.engine.write(batch)


@pytest.fixture
def other(tmp_path):
    """A second replica of the ledger of `driver`."""
    made = Driver(tmp_path / "other")
    made.create("cars", "people")
    yield made
    made.store.close()


def test_a_start_and_the_first_survey_read_as_much_at_any_size(driver):
    add_index(driver)
    costs = []
    for size in (256, 1_024):  # A start reads the blocks of the last, incomplete tile.
        while (seq := state_of(driver).size) < size:
            erase(driver, f"k{seq - 1}") if seq % 4 == 1 else put(driver, f"k{seq}")
        clear(driver)
        save(driver)
        put(driver, "unsaved")
        with pytest.MonkeyPatch.context() as patch:
            reads = CountedReads(driver.store.engine, patch)
            view = Store(driver.store.engine, None).view(LEDGER)
            assert view.index_survey("cars", "by_n", 1_000).after is None
        costs.append(reads.rows)
        put(driver, "unsaved")
    assert costs[1] <= costs[0] + 3  # One for each tile.


def test_blocks_after_the_save_are_surveyed(driver):
    add_index(driver)
    put(driver, "a", "2026-01-01T10:00Z")
    save(driver)
    seq = put(driver, "b", "12.5")
    driver.one(driver.transact(driver.delete("cars", "b"), driver.put("people", "b", {"N": 1})))
    put(driver, "c")
    erase(driver, "c")
    expected = index_of(driver).survey.contents
    driver.reopen()
    survey = driver.store.view(LEDGER, seq).index_survey("cars", "by_n")
    assert (survey.after, survey.contents) == (None, expected)


def test_an_unfinished_scan_continues_but_not_for_older_views(driver):
    add_index(driver)
    seq = max(put(driver, key, "12") for key in "abc")
    driver.reopen()
    driver.store.view(LEDGER).index_survey("cars", "by_n", 2)
    save(driver)
    put(driver, "c")
    driver.reopen()
    assert index_of(driver).survey.after == "b"
    assert driver.store.view(LEDGER, seq).index_survey("cars", "by_n") is None


def test_documents_that_a_build_read_after_the_save_are_scanned(driver, monkeypatch):
    monkeypatch.setattr(limits, "INDEX_BUILD_DOCUMENTS", 2)
    for key, value in zip("abc", ("x", "y", "12"), strict=True):
        put(driver, key, value)
    add_index(driver)
    save(driver)
    driver.one(BuildIndex(LEDGER, "cars", index_of(driver).number))
    driver.reopen()
    assert index_of(driver).survey.after == "b"
    assert driver.store.view(LEDGER).index_survey("cars", "by_n", 9).contents[0].has_number_texts


@pytest.mark.parametrize("change", ["types", "index", "revision"])
def test_a_survey_that_cannot_be_continued_is_ignored(driver, change):
    add_index(driver)
    save(driver)
    if change == "types":
        committed(driver.one(driver.declare("cars", Declaration((Field("TIMESTAMP", "n"),)))))
    elif change == "index":
        driver.one(driver.drop_index("cars", "by_n"))
        add_index(driver)
    else:
        stem = state_of(driver).tables["cars"].revisions_prefix + b"a\0"
        set_row(driver, stem + keys.revision_suffix(put(driver, "a"), 0), b"damaged")
    driver.reopen()
    assert index_of(driver).survey.after == ""


def test_a_row_that_is_damaged_or_of_another_history_is_ignored(driver, other):
    for each, value in ((driver, "word"), (other, "12")):
        add_index(each)
        put(each, "a", value)
        save(each)
    key = keys.learned(state_of(driver).number)
    row, forked = (each.store.engine.get(key) for each in (driver, other))
    put(other, "b")
    save(other)
    cut = [row[:at] for at in range(len(row))]
    flipped = [row[:at] + bytes([row[at] ^ 1]) + row[at + 1 :] for at in range(len(row))]
    for each in (row, forked, other.store.engine.get(key), *cut, *flipped):
        set_row(driver, key, each)
        assert (load_learned(driver.store.engine, state_of(driver)) != Learned()) == (each == row)


@pytest.mark.parametrize("apart_max", [1, 100])
def test_no_pending_erasure_is_skipped(driver, monkeypatch, apart_max):
    for key in "abcd":
        put(driver, key)
    with monkeypatch.context() as patch:
        patch.setattr(limits, "ERASURES_APART_MAX", apart_max)
        seqs = [erase(driver, key) for key in "abc"]
    clear(driver, slice(0, 3, 2))
    save(driver)
    later = erase(driver, "d")
    driver.reopen()
    assert list(state_of(driver).erasures) == [seqs[1], later]
    clear(driver)
    save(driver)
    assert load_learned(driver.store.engine, state_of(driver)).cleared_size == later + 1


@pytest.mark.parametrize("has_data", [True, False])
def test_a_snapshot_keeps_the_row_that_belongs_to_the_files(driver, other, tmp_path, has_data):
    for each in (driver, other):
        add_index(each)
        put(each, "a")
        save(each)
    put(driver, "b", "12")
    seq = erase(driver, "a")
    clear(driver)
    save(driver)
    driver.store.close()
    with closing(Store.open(tmp_path / "empty")) as empty:
        install_in_place(driver.path, other.store if has_data else empty)
    driver.store = Store.open(driver.path)
    assert list(state_of(driver).erasures) == [seq] * has_data
    assert index_of(driver).survey.after is None
    assert index_of(driver).survey.contents[0].has_number_texts


def test_fsck_accepts_the_row(driver):
    add_index(driver)
    save(driver)
    driver.store.close()
    assert not check(driver.path).findings
    driver.store = Store.open(driver.path)


def test_the_row_is_deleted_with_its_ledger(driver):
    add_index(driver)
    save(driver)
    driver.apply(SetLedger(LEDGER, deletion_protection=False), DropLedger(LEDGER))
    assert not list(driver.store.engine.scan(*under(keys.LEARNED)))


def test_a_block_that_was_not_written_does_not_spoil_the_row(driver, monkeypatch):
    add_index(driver)
    save(driver)
    with monkeypatch.context() as patch:
        patch.setattr(Engine, "write", Mock(side_effect=StorageFailed("the disk is full")))
        with pytest.raises(StorageFailed):
            put(driver, "a")
    save(driver)
    driver.reopen()
    assert index_of(driver).survey.after is None


def test_a_finished_survey_does_not_serve_views_from_before_its_scan(driver):
    add_index(driver)
    seq = put(driver, "a", "12")
    put(driver, "a")
    driver.reopen()
    assert driver.store.view(LEDGER).index_survey("cars", "by_n", 9).after is None
    save(driver)
    driver.reopen()
    assert index_of(driver).survey.after is None
    assert driver.store.view(LEDGER, seq).index_survey("cars", "by_n") is None
