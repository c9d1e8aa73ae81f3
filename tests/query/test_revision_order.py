"""The newest or oldest revisions of a document cost what they return, and equal a whole sort."""

# ruff: noqa: S608

from __future__ import annotations

from random import Random
from unittest.mock import patch

import pytest

from node import limits
from node.ledger.transaction import Transaction
from node.query import table_reader
from node.query.messages import Postgres, Refusal
from stele.query.plan import sources
from storage.commands import CorrectTime
from tests.query.stored import declare, erase, run, write
from tests.storage.driver import LEDGER, Driver, committed

VERSION, BLOCK, TIME = "h.metadata.version", "h.blockAddress.sequenceNo", "h.metadata.txTime"
OF_K = "SELECT h.data.n FROM history(t) AS h WHERE h.metadata.id = 'k'"


@pytest.fixture
def driver(tmp_path):
    driver = Driver(tmp_path / "store")
    driver.create("t")
    yield driver
    driver.store.close()


def sorting_all(*given, **options):
    with patch.object(sources, "leading_sort", return_value=None):
        return run(*given, **options)


@pytest.mark.parametrize("seed", range(3))
def test_the_first_revisions_equal_a_sort_of_all(driver, monkeypatch, seed):
    monkeypatch.setattr(table_reader, "QUERY_FIRST_PAGE_ROWS", 2)
    monkeypatch.setattr(limits, "QUERY_PAGE_ROWS", 3)
    dice, cheaper = Random(seed), 0
    for turn in range(25):
        documents = [{"n": dice.randrange(4)} if dice.random() < 0.85 else None for _ in range(3)]
        write(driver, *[(dice.choice(["k", "k", "k", "j", "k2"]), each) for each in documents])
        if turn % 8 == 7:
            erase(driver, "k", (dice.randrange(turn),))
        if turn == 12 and seed:
            declare(driver, "n INT")
    last = driver.store.view(LEDGER).seq
    for _ in range(120):
        start, end = sorted(dice.choices(range(last + 1), k=2))
        table = dice.choice(["t", "t", f"t, {start}", f"t, {start}, {end}"])
        key = dice.choice(
            ["id = 'k'", "h.metadata.id = 'k'"] * 4 + ["id IN ('j', 'k')", "id > 'j'", "id = 'z'"]
        )
        bound = f"{VERSION} {dice.choice(['<', '<=', '=', '>', '>='])} "
        bound += str(dice.choice([*range(-1, 50, 4), 7.5, 1e30, "NULL", "'a'"]))
        test = dice.choice([f"{BLOCK} > 9", "h.data.n > 1", "h.data IS MISSING", bound, bound])
        order = f"{dice.choice([VERSION, BLOCK, TIME])} {dice.choice(['ASC', 'DESC', 'DESC NULLS LAST'])}"
        order = dice.choice([order, order, f"id, {order}", f"{order}, h.data.n DESC"])
        columns = dice.choice(["*", f"{VERSION}, h.data", "h.hash, h.data.n + 1", "DISTINCT h.data.n"])
        text = f"SELECT {columns} FROM history({table}) AS h BY id WHERE {key} AND {test} ORDER BY {order}"
        given = f"{text} LIMIT ? OFFSET ?", dice.choice([0, 1, 4, 9, 99]), dice.choice([0, 3])
        seq = dice.choice([None, None, dice.randint(2, last)])
        found, expected = run(driver, *given, seq=seq), sorting_all(driver, *given, seq=seq)
        both_fail = all(isinstance(each.answer, Refusal) for each in (found, expected))  # At any revision.
        assert found.answer == expected.answer or both_fail, (given, seq)
        cheaper += found.documents < expected.documents
    assert cheaper > 10


@pytest.mark.parametrize("size", [40, 120])
def test_the_first_revisions_take_one_page(driver, size):
    declare(driver, "n INT")
    for number in range(size):
        committed(write(driver, ("k", {"n": number})))
    ends = [
        *[f"ORDER BY {each} {way} LIMIT 10" for each in (VERSION, BLOCK, TIME) for way in ("ASC", "DESC")],
        f"AND {VERSION} < 20 ORDER BY {VERSION} DESC LIMIT 10",
        f"AND {VERSION} > 20 ORDER BY {VERSION} LIMIT 10",
        f"AND {VERSION} BETWEEN 3 AND 30 ORDER BY {VERSION} DESC LIMIT 4 OFFSET 2",
    ]
    for end in ends:
        for postgres in [None] if BLOCK in end else [None, Postgres()]:
            found = run(driver, f"{OF_K} {end}", postgres=postgres)
            assert found.answer == sorting_all(driver, f"{OF_K} {end}", postgres=postgres).answer
            assert found.documents == table_reader.QUERY_FIRST_PAGE_ROWS, (end, postgres)


def test_times_are_sorted_after_the_clock_was_set_back(driver):
    year_us = 365 * 86_400_000_000
    driver.now += year_us
    write(driver, ("k", {"n": 0}))
    driver.now -= year_us
    committed(driver.one(CorrectTime(LEDGER, driver.random_bytes(16), "operator", "a wrong clock")))
    committed(write(driver, ("k", {"n": 1})))
    assert run(driver, f"{OF_K} ORDER BY {TIME} DESC LIMIT 1").answer[0] == [b'{"n":0}']


def test_a_condition_on_contents_evaluates_all_revisions(driver):
    for value in ("1", 2, 3):
        write(driver, ("k", {"n": value}))
    text = f"{OF_K} AND h.data.n > 0 ORDER BY {VERSION} DESC LIMIT 1"
    assert isinstance(run(driver, text).answer, Refusal)


@pytest.mark.parametrize(
    ("columns", "condition", "further_sort"),
    [
        ("h.data.n", "AND h.data.n > 0", ""),
        ("h.data.n", f"AND 1 / {VERSION} >= 0", ""),
        ("6 / h.data.d", "", ""),
        ("h.data.n", "", ", 6 / h.data.d"),
    ],
)
def test_a_revision_beyond_the_limit_keeps_its_warning_or_error(driver, columns, condition, further_sort):
    write(driver, ("k", {"n": "1", "d": 0}))
    for _ in range(3):
        write(driver, ("k", {"n": 2, "d": 1}))
    text = (
        f"SELECT {columns} FROM history(t) AS h BY id WHERE id = 'k' {condition} "
        f"ORDER BY {VERSION} DESC{further_sort} LIMIT 1"
    )
    expected = sorting_all(driver, text).answer
    assert isinstance(expected, Refusal) or expected[1]
    assert run(driver, text).answer == expected


def test_a_version_in_quotes_is_refused(driver):
    write(driver, ("k", {"n": 0}))
    assert isinstance(
        run(driver, f"{OF_K} AND {VERSION} > ? ORDER BY {VERSION} LIMIT 1", "5").answer, Refusal
    )


def test_a_transaction_gets_the_same_read_set(driver):
    write(driver, ("k", {"n": 0}))
    text = f"{OF_K} ORDER BY {VERSION} DESC LIMIT 1"
    one, other = (Transaction(driver.store.view(LEDGER)) for _ in range(2))
    write(driver, ("k", {"n": 1}))
    assert run(driver, text, transaction=one) == sorting_all(driver, text, transaction=other)
    assert one.reads.conditions() == other.reads.conditions() != ()
