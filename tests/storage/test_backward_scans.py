"""A scan backwards shows the documents of a scan forwards, and reads only its page."""

from __future__ import annotations

import random
from itertools import product

import pytest

from storage import limits
from storage.database.engine import FrozenRows
from tests.storage.driver import LEDGER, Driver

KEYS = ("a", "a b", "aa", "ab", "abc", "b", "bä", "z", "\U0001f600")


@pytest.mark.parametrize(("rows_max", "size_bytes_max"), [(1, 1_000), (2_000, 1), (2_000, 1_000)])
def test_pages_reverse_a_scan_as_of_each_block(
    driver: Driver, monkeypatch: pytest.MonkeyPatch, rows_max: int, size_bytes_max: int
) -> None:
    chance, first_seq = random.Random(1), driver.store.view(LEDGER).seq
    for number in range(30):
        key = chance.choice(KEYS)
        write = driver.put("cars", key, {"n": number}) if number % 4 else driver.delete("cars", key)
        driver.apply(driver.transact(write))
    views = [driver.store.view(LEDGER, seq) for seq in range(first_seq, driver.store.view(LEDGER).seq + 1, 3)]
    forwards = [view.scan("cars").revisions for view in views]
    assert len(forwards[-1]) > 3
    monkeypatch.setattr(limits, "SCAN_ROWS_MAX", rows_max)
    for view, revisions in zip(views, forwards, strict=True):
        for prefix, before in product(("", "a", "ab", "x", "a\0"), ("", "a", "ab", "ab\0", "c")):
            page = view.scan_backwards("cars", prefix, before, 2, size_bytes_max)
            shown = page.revisions
            while page.after is not None:
                page = view.scan_backwards("cars", prefix, page.after, 2, size_bytes_max)
                shown += page.revisions
            matching = [row for row in revisions if row.key.startswith(prefix)]
            assert shown[::-1] == [row for row in matching if not before or row.key < before]


def test_a_page_steps_over_its_own_documents_only(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> None:
    driver.apply(driver.transact(*(driver.put("cars", f"k{number:03}", {}) for number in range(500))))
    seeks, steps, backwards = [], [], FrozenRows.scan_backwards

    def counted(rows, start, end):
        seeks.append(end)
        for row in backwards(rows, start, end):
            steps.append(row)
            yield row

    monkeypatch.setattr(FrozenRows, "scan_backwards", counted)
    monkeypatch.setattr(FrozenRows, "scan", None)
    page = driver.store.view(LEDGER).scan_backwards("cars", "", "k400", 3, 1_000)
    assert [row.key for row in page.revisions] == ["k399", "k398", "k397"]
    assert (len(seeks), len(steps)) == (1, 5)
