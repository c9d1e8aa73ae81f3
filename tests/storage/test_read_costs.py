"""What a read costs follows what it answers, not what is stored."""

from __future__ import annotations

import pytest

from storage import limits
from tests.storage.counted import CountedReads
from tests.storage.driver import LEDGER, Driver, committed


def revise(driver: Driver, key: str, count: int, *, per_block: int = 1) -> None:
    for start in range(0, count, per_block * 50):
        driver.apply(
            *(
                driver.transact(*(driver.put("cars", key, {"n": n + m}) for m in range(per_block)))
                for n in range(start, min(start + per_block * 50, count), per_block)
            )
        )


@pytest.mark.parametrize("per_block", [1, 20])
def test_one_version_of_many_is_found_and_not_looked_for(
    driver: Driver, monkeypatch: pytest.MonkeyPatch, per_block: int
) -> None:
    revise(driver, "k", 4_000, per_block=per_block)
    view = driver.store.view(LEDGER)
    counted = CountedReads(driver.store.engine, monkeypatch)
    for version in (0, 1, 19, 20, 21, 1_999, 3_998, 3_999):
        counted.reset()
        found = view.version("cars", "k", version)
        assert found is not None
        assert (found.version, found.payload) == (version, b'{"n":%d}' % version)
        assert counted.rows < 40
    assert view.version("cars", "k", 4_000) is None
    counted.reset()
    late = view.history("cars", "k", 100, 10)
    assert [revision.version for revision in late] == list(range(99, 89, -1))
    assert counted.rows < 50
    assert view.history("cars", "k", 0, 10) == []


def test_pages_end_where_their_size_does(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> None:
    for n in range(30):
        committed(driver.one(driver.transact(driver.put("cars", f"k{n:02}", {"x": "a" * 100_000}))))
        committed(driver.one(driver.transact(driver.put("cars", "long", {"x": "a" * 100_000}))))
    view = driver.store.view(LEDGER)
    counted = CountedReads(driver.store.engine, monkeypatch)
    page = view.scan("cars", "k", "", 30, 500_000)
    assert ([revision.key for revision in page.revisions], page.after) == (
        ["k00", "k01", "k02", "k03"],
        "k03",
    )
    assert counted.size_bytes < 700_000
    counted.reset()
    assert len(view.history("cars", "long", None, 30, 500_000)) == 4
    assert counted.size_bytes < 700_000
    assert len(view.scan("cars", "k", "", 30, 1).revisions) == 1, "one is always answered"


def test_a_scan_over_deleted_documents_is_answered_in_pieces(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "SCAN_ROWS_MAX", 100)
    names = [f"k{n:04}" for n in range(1_000)]
    for start in range(0, 1_000, 500):
        driver.apply(driver.transact(*(driver.put("cars", name, {}) for name in names[start : start + 500])))
    before = driver.store.view(LEDGER).seq
    for start in range(0, 1_000, 500):
        driver.apply(driver.transact(*(driver.delete("cars", name) for name in names[start : start + 500])))
    committed(driver.one(driver.transact(driver.put("cars", "last", {}))))
    counted = CountedReads(driver.store.engine, monkeypatch)
    for view, expected in (
        (driver.store.view(LEDGER), ["last"]),
        (driver.store.view(LEDGER, before), names),
        (driver.store.view(LEDGER, 2), []),  # All of it came later.
    ):
        shown: list[str] = []
        after: str | None = ""
        while after is not None:
            counted.reset()
            page = view.scan("cars", "", after, 60)
            assert counted.rows < 250
            assert page.after is None or page.after > after
            shown += [revision.key for revision in page.revisions]
            after = page.after
        assert shown == expected


def test_tables_come_in_pages(driver: Driver) -> None:
    names = sorted([*(f"t{n:02}" for n in range(40)), "cars", "people"])
    for name in names:
        driver.one(driver.create_table(name))
    view = driver.store.view(LEDGER)
    found: list[str] = []
    after: str | None = ""
    while after is not None:
        tables, after = view.tables(after, 10)
        found += [table.name for table in tables]
    assert found == names


@pytest.mark.parametrize("text", ["\0", "a\0", "a\0\0zz", "\x01", "a\x1fz", "\x7f", "é\0", "/", "\U0010ffff"])
def test_positions_that_no_key_can_have_are_positions_all_the_same(driver: Driver, text: str) -> None:
    names = ["Z", "a", "aa", "b", "é", "éa"]
    driver.apply(driver.transact(*(driver.put("cars", name, {}) for name in [*names, "a"])))
    view = driver.store.view(LEDGER)
    assert view.scan("cars", text).revisions == []
    after = [revision.key for revision in view.scan("cars", "", text).revisions]
    assert after == [name for name in names if name > text]


def test_indexes_cost_nothing_while_there_is_nothing_to_clear(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each node looks for erased data and dropped indexes several times a second."""
    for n in range(16):
        driver.one(driver.create_index("cars", f"i{n}", f"f{n}"))
    driver.one(driver.drop_index("cars", "i3"))
    for _ in range(2):
        counted = CountedReads(driver.store.engine, monkeypatch)
        assert len(driver.store.clearing.pending()) == 1
        assert counted.rows < 3
        driver.reopen()
    driver.store.clearing.complete(driver.store.clearing.pending(), 1)
    assert driver.store.clearing.pending() == []
    driver.reopen()
    assert driver.store.clearing.pending() == []
