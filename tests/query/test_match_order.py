"""A row's matches have one order, whether a join looks them up or has switched to a hash table."""

# ruff: noqa: S608

from contextlib import closing
from unittest.mock import patch

import pytest

from node.query import table_reader
from stele.query.execute.run import Table
from stele.query.syntax.declarations import parse_declaration
from tests.query.test_join_rewrites import compared, put, run
from tests.storage.driver import LEDGER, Driver, committed

FIELDS = {
    "a": ["id INT PRIMARY KEY", "no INT"],
    "b": ["id INT PRIMARY KEY", "n INT", "m INT", "o INT", "amt INT", "rank INT"],
}
INDEXES = {"by_n": ["n"], "by_m": ["m", "rank"], "of_amt": ["amt"]}
CONDITIONS = [
    "b.n = a.id AND b.amt IN (0, 1, 2)",
    "b.m = a.id",
    "b.m = a.id AND b.amt IN (0, 1, 2)",
    "b.o = a.id AND (b.m = a.id OR b.n = a.id)",
]


@pytest.fixture(scope="module")
def driver(tmp_path_factory):
    driver = Driver(tmp_path_factory.mktemp("matches") / "store")
    driver.create(*FIELDS)
    for table, fields in FIELDS.items():
        seq = driver.store.view(LEDGER).seq
        committed(driver.one(driver.declare(table, parse_declaration(fields), checked_seq=seq)))
    for name, fields in INDEXES.items():
        committed(driver.one(driver.create_index("b", name, *fields)))
    put(driver, "a", *[{"id": n, "no": n} for n in range(8)])
    rows = [{"id": n, "amt": -n % 3, "rank": -n % 5} | dict.fromkeys("nmo", n // 6) for n in range(48)]
    put(driver, "b", *rows)
    with closing(driver.store):
        yield driver


@pytest.mark.parametrize("is_partiql", [False, True])
@pytest.mark.parametrize("is_past", [False, True])
@pytest.mark.parametrize("condition", CONDITIONS)
def test_matches_keep_their_order_after_the_switch(driver, condition, is_past, is_partiql):
    moment = f" AS OF SEQ {driver.store.view(LEDGER).seq}" * is_past
    text = f"SELECT a.id AS x, b.id AS y FROM a LEFT JOIN b{moment} b ON {condition}"
    switching = run(driver, text, is_partiql=is_partiql)
    with patch.object(Table, "is_worth_looking_up", return_value=True):
        looked_up = run(driver, text, is_partiql=is_partiql)
    assert switching.documents != looked_up.documents
    assert switching.answer == looked_up.answer
    assert len(switching.answer[0]) >= 48


@pytest.mark.parametrize("condition", CONDITIONS)
def test_a_page_has_the_matches_of_the_whole_join(driver, condition):
    text = f"SELECT a.id, b.id FROM a LEFT JOIN b ON {condition} ORDER BY a.no DESC LIMIT 4"
    found, plain = compared(driver, text)
    assert found.documents < plain.documents


@pytest.mark.parametrize(
    "text",
    [
        "SELECT a.id, b.id FROM a LEFT JOIN b ON b.m IN (a.id, 5, 6) WHERE a.id = 7 LIMIT 9",
        "SELECT a.id, b.id FROM a JOIN b ON b.o = a.id AND b.amt IN (0, 1, 2) WHERE a.id = 7 LIMIT 6",
        "SELECT id FROM b WHERE amt IN (0, 1, 2) ORDER BY n DESC LIMIT 4",
    ],
)
def test_a_long_search_keeps_the_tied_rows_of_a_page(driver, text):
    short = run(driver, text, rewrites=frozenset())
    with (
        patch.multiple(table_reader, LONG_READ_DOCUMENTS=1, QUERY_FIRST_PAGE_ROWS=1),
        patch.object(table_reader.TableReader, "_prefers_scan", return_value=True),
    ):
        assert run(driver, text, prefers_speed=True).answer == short.answer
        assert run(driver, text, prefers_speed=True, rewrites=frozenset()).answer == short.answer


def test_a_table_without_a_size_keeps_the_order_that_receipts_have(driver):
    text = "SELECT b.id FROM a LEFT JOIN b ON b.m = a.id"
    with patch.object(Table, "size", property(lambda table: 0, lambda table, size: None), create=True):
        assert run(driver, text, rewrites=frozenset()).answer == run(driver, text, path="scan").answer
