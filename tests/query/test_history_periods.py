"""A history that is bounded by blocks or times costs what it returns, and equals a scan."""

# ruff: noqa: S608

from random import Random
from unittest.mock import patch

import pytest

from node import limits
from node.ledger.transaction import Transaction
from node.query import table_reader
from node.service import written_revisions
from stele.format.times import format_time
from storage.commands import CorrectTime
from storage.journal.blocks import Journal
from storage.view import View
from tests.query.stored import declare, erase, run, write
from tests.query.test_tuples import DIALECTS, POSTGRES, assert_same
from tests.storage.driver import LEDGER, Driver, committed

BLOCK, TIME = 'h."blockAddress".sequenceNo', "h.metadata.txTime"


@pytest.fixture
def driver(tmp_path):
    driver = Driver(tmp_path / "store")
    driver.create("t", "u")
    yield driver
    driver.store.close()


def write_elsewhere(driver):
    committed(driver.one(driver.transact(driver.put("u", "k", {}))))


def revisions_read(driver, text, postgres):
    """The rows of a query, and the number of revisions that the node has read for it."""
    pages, read = [], View.revisions
    with patch.object(
        View, "revisions", lambda *given, **more: pages.append(read(*given, **more)) or pages[-1]
    ):
        rows = run(driver, text, postgres=postgres).answer[0]
    return len(rows) - bool(postgres), sum(len(each.revisions) for each in pages)


@pytest.mark.parametrize(
    "seed", [0, 1, *(pytest.param(each, marks=pytest.mark.extended) for each in range(2, 12))]
)
def test_a_period_equals_a_scan(driver, monkeypatch, seed):
    monkeypatch.setattr(table_reader, "QUERY_FIRST_PAGE_ROWS", 2)
    monkeypatch.setattr(limits, "QUERY_PAGE_ROWS", 3)
    monkeypatch.setattr(written_revisions, "SEARCH_COST_MIN", 15)
    monkeypatch.setattr(written_revisions, "COST_AT_ONCE", 4)
    dice, cheaper, times = Random(seed), 0, []
    for turn in range(20):
        with patch.object(driver, "tick", (lambda: driver.now) if dice.random() < 0.4 else driver.tick):
            write(
                driver, *[(dice.choice("abcdefg"), dice.choice([{"n": turn}] * 5 + [None])) for _ in range(3)]
            )
        times.append(f"'{format_time(driver.now)}'")
        if dice.random() < 0.3:
            write_elsewhere(driver)
        if turn % 8 == 7:
            erase(driver, "a", (0,))
        if turn == 12 and seed % 2:
            declare(driver, "n INT")
    last = driver.store.view(LEDGER).seq
    for _ in range(70):
        start, end = sorted(dice.choices(range(last + 1), k=2))
        table = dice.choice(["t", "t", f"t, {start}", f"t, {start}, {end}"])
        tests = []
        for _ in range(dice.randrange(3)):
            field, values = dice.choice([(BLOCK, [*range(last + 2), 7.5]), (TIME, times)])
            one, other = dice.choices([*values, "NULL", "'a'"], k=2)
            bound = f"{field} {dice.choice(['<', '<=', '=', '>', '>='])} {one}"
            others = [
                f"{field} BETWEEN {one} AND {other}",
                f"{field} IN ({one}, {other})",
                "h.metadata.version > 1",
            ]
            tests.append(dice.choice([bound, bound, bound, *others]))
        order = dice.choice([f"{BLOCK} DESC", f"{TIME} DESC", f"{TIME} DESC, h.metadata.version", TIME])
        text = f"SELECT h.metadata.id, h.metadata.version, h.data, h.hash FROM history({table}) AS h"
        text += f" WHERE {' AND '.join(tests)}" * bool(tests)
        text += dice.choice(["", *[f" ORDER BY {order} LIMIT {dice.choice([0, 1, 4, 99])} OFFSET 1"] * 3])
        seq = dice.choice([None, None, dice.randint(3, last)])
        cheaper += assert_same(driver, text, seq=seq, postgres=dice.choice([None, POSTGRES]))
    assert cheaper > 15


@DIALECTS
@pytest.mark.parametrize("size", [200, 600])
def test_the_cost_does_not_follow_the_table(driver, size, postgres):
    declare(driver, "n INT")
    first = committed(write(driver, ("first", {"n": 0}))).seq
    seq = committed(write(driver, *[(str(n), {"n": n}) for n in range(size)])).seq
    time = format_time(driver.now)
    for number in range(5):
        write(driver, (str(number), {"n": -1}))
    for source, count in (
        (f"history(t) h WHERE {BLOCK} > {seq}", 5),
        (f"history(t) h WHERE {TIME} > '{time}' AND h.data.n < 0", 5),
        (f"history(t, 0, {first}) h", 1),
        (f"history(t) h ORDER BY {TIME} DESC LIMIT 3", 3),
        (f"history(t) h WHERE {BLOCK} < {seq + 5} ORDER BY {BLOCK} DESC LIMIT 3", 3),
    ):
        rows, revisions = revisions_read(driver, f"SELECT * FROM {source}", postgres)
        assert rows == count <= revisions <= 2 * count, source
        assert (
            b"USING JOURNAL"
            in run(driver, f"EXPLAIN SELECT * FROM {source}", postgres=postgres).answer[0][bool(postgres)]
        )


def test_a_quiet_table_in_a_busy_ledger_is_scanned(driver):
    write(driver, ("a", {}))
    for _ in range(100):
        write_elsewhere(driver)
    write(driver, ("b", {}))
    for end in (f"WHERE {BLOCK} > 1", f"ORDER BY {BLOCK} DESC LIMIT 2"):
        with patch.object(Journal, "block", autospec=True, side_effect=Journal.block) as block:
            assert len(run(driver, f"SELECT h.metadata.id FROM history(t) h {end}").answer[0]) == 2
        assert block.call_count <= written_revisions.SEARCH_COST_MIN + 1


def test_times_are_compared_after_the_clock_was_set_back(driver):
    year_us, time = 365 * 86_400_000_000, format_time(driver.now + 10**9)
    driver.now += year_us
    write(driver, ("a", {}))
    driver.now -= year_us
    committed(driver.one(CorrectTime(LEDGER, driver.random_bytes(16), "operator", "a wrong clock")))
    committed(write(driver, ("b", {})))
    for end in (f"WHERE {TIME} > '{time}'", f"ORDER BY {TIME} DESC LIMIT 1"):
        assert run(driver, f"SELECT VALUE h.metadata.id FROM history(t) h {end}").answer[0] == [b'"a"']


def test_a_transaction_reads_the_history_of_its_own_view(driver):
    write(driver, ("a", {}))
    transaction = Transaction(driver.store.view(LEDGER))
    write(driver, ("b", {}))
    text = f"SELECT VALUE h.metadata.id FROM history(t) h ORDER BY {BLOCK} DESC LIMIT 1"
    assert run(driver, text, transaction=transaction).answer[0] == [b'"a"']
