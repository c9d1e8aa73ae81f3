"""AS OF in a statement: the same rows in the same order with and without indexes, at a bounded cost."""

# ruff: noqa: S608

from __future__ import annotations

from collections import Counter
from itertools import product
from random import Random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from node.ledger.transaction import Transaction
from node.query.codec import codec
from node.query.counted_pages import CountedPages
from node.query.reading import Tables
from node.service import statement_reads
from node.service.statement_reads import StatementReads
from stele.query.errors import EvaluationFailed
from stele.query.plan.statement import plan
from stele.query.syntax.schema import Index
from stele.rules.declaration import Field
from storage.commands import CreateTable, DropTable, Erase
from storage.errors import TableDropped
from storage.index import removed_entries
from storage.journal.blocks import Journal
from storage.outcomes import Committed
from tests.query.readers import ReaderOf
from tests.query.test_index_values import LONG, time
from tests.query.test_transactions import _CALL, _done, _slice
from tests.storage.index.replica import LEDGER, TABLE, Replica

INDEXES = {"by_n": ("n",), "by_x": ("x",), "by_n_x": ("n", "x")}
DECLARATIONS = [(), (Field("DECIMAL", "n", precision=38, scale=18),), (Field("TIMESTAMP", "x"),)]
QUERIES = [
    "SELECT k, c FROM {} AS c BY k WHERE n = 1 ORDER BY k",
    "SELECT k, c FROM {} AS c BY k WHERE n > 1 ORDER BY n DESC, k DESC",
    "SELECT VALUE k FROM {} BY k ORDER BY x, k LIMIT 4",
    'SELECT VALUE k FROM {} AS c BY k WHERE n = 2 ORDER BY c."x" DESC, k DESC',
    "SELECT VALUE k FROM {} BY k WHERE x >= '2026-01-01T00:00:00Z' OR n IS NULL ORDER BY k",
    "SELECT MAX(n) FROM {}",
    "SELECT k, j FROM cars AS a BY k JOIN {} AS b BY j ON b.n = a.n WHERE a.n < 2 ORDER BY k, j",
    "SELECT VALUE k FROM cars BY k WHERE k IN (SELECT VALUE j FROM {} BY j WHERE n IN (0, 3)) ORDER BY k",
    "SELECT VALUE metadata FROM _ql_committed_{} WHERE data.n = 1 ORDER BY metadata.id",
]


def run(replica, text, *, uses_indexes=True, transaction=None, meanwhile=lambda: None):
    """The rows, and the documents read by each index. `meanwhile` runs before each page."""
    store = SimpleNamespace(
        view=lambda _, seq: replica.view(seq), journal=lambda _: Journal(replica.disk, replica.state)
    )
    views = SimpleNamespace(reads=SimpleNamespace(slice=_slice), store=store)
    reads = StatementReads(_CALL, views, transaction.view if transaction else replica.view(), transaction)

    @ReaderOf
    def read(wanted):
        meanwhile()
        return _done(reads.page(wanted))

    with reads.tables() as schema:
        pages = CountedPages(read, lambda: None, None, {}, None, None)
        tables = Tables(schema, pages, codec("json"))
        planned = plan(
            text,
            [TABLE],
            indexes={each.name: each.indexes for each in schema if uses_indexes},
            declarations={each.name: each.declaration for each in schema},
        )
        try:
            rows = list(planned.rows(tables))
        except (TableDropped, EvaluationFailed) as error:
            rows = None if isinstance(error, TableDropped) else "refused"
    return rows, Counter({index: count for (_, index), count in pages.documents_read.items() if count})


def stamps(replica):
    return replica.random.randbytes(16), replica.now, "tester"


def erase(replica, key, versions):
    return Erase(LEDGER, TABLE, key, versions, "a request", *stamps(replica))


def document(dice):
    number = dice.choice([{"n": dice.randrange(4)}] * 6 + [{}, {"N": 1}, {"n": "2.0"}])
    if dice.random() < 0.05:
        number = {"n": LONG, "$ion": {"n": "decimal"}}
    return {**number, dice.choice("xxxxxxX"): time(dice), "other": dice.random()}


def write(replica, dice):
    chosen = dice.sample("abcdefghijkl", dice.randint(1, 3))
    replica.apply(replica.write(*[(key, document(dice) if dice.random() < 0.85 else None) for key in chosen]))


def change(replica, dice):
    kind, name = dice.random(), dice.choice([*INDEXES])
    if kind < 0.72:
        write(replica, dice)
    elif kind < 0.8:
        versions = dice.choice([None, (dice.randrange(4),)])
        replica.apply(erase(replica, dice.choice("abcdefghijkl"), versions))
    elif kind < 0.9:
        replica.apply(replica.drop_index(name), replica.create_index(name, *INDEXES[name]))
    elif kind < 0.94:
        replica.apply(replica.declare(*dice.choice(DECLARATIONS)))
    elif kind < 0.99:
        replica.restart()
    else:
        for command in (DropTable, CreateTable):
            (outcome,) = replica.apply(command(LEDGER, TABLE, *stamps(replica), dice.randbytes(32)))
            assert isinstance(outcome, Committed)
    replica.apply(*[replica.build(each) for each in INDEXES])


@pytest.mark.system
@pytest.mark.parametrize(
    "seed", [each if each in (0, 3) else pytest.param(each, marks=pytest.mark.extended) for each in range(4)]
)
def test_indexes_show_the_past_as_a_scan_does(seed, monkeypatch):
    monkeypatch.setattr("node.query.table_reader.QUERY_FIRST_PAGE_ROWS", 2)
    if seed % 4 == 3:
        monkeypatch.setattr(removed_entries, "DEPARTURES_SIZE_BYTES_MAX", 4_000)
        monkeypatch.setattr(statement_reads, "FORMER_INDEX_COST_AT_ONCE", 10)
    dice, replica, searches = Random(seed), Replica(seed), 0
    replica.apply(replica.write(("a", {"n": "too large for an index" * 100})))
    for _ in range(8):
        write(replica, dice)
    replica.apply(replica.write(("a", document(dice))))
    replica.apply(*[replica.create_index(name, *fields) for name, fields in INDEXES.items()])
    for _ in range(90):
        change(replica, dice)
        transaction = Transaction(replica.view()) if dice.random() < 0.3 else None
        if transaction is not None:
            transaction.write(TABLE, "own", b'{"n":1}')
            write(replica, dice)
        for query, hint in product(dice.sample(QUERIES, 2), ("", "/*+ permissive */ ")):
            text = hint + query.format(f"cars AS OF SEQ {dice.randrange(1, replica.state.size)}")
            expected, _ = run(replica, text, uses_indexes=False, transaction=transaction)
            meanwhile = (lambda: write(replica, dice)) if dice.random() < 0.1 else lambda: None
            rows, read = run(replica, text, transaction=transaction, meanwhile=meanwhile)
            assert rows == expected, text
            searches += bool(read) and None not in read
    assert searches > 10


def accounts():
    """A replica with 200 documents, 10 of each `n`, and their block. The index is younger."""
    replica = Replica()
    replica.apply(replica.write(*[(f"{each:03}", {"n": each % 20}) for each in range(200)]))
    seq = replica.state.size - 1
    replica.apply(replica.create_index("by_n", "n"))
    replica.apply(replica.build("by_n"))
    return replica, f"SELECT COUNT(*) AS c FROM cars AS OF SEQ {seq} WHERE n = 7"


def test_only_the_first_statement_reads_later_blocks(monkeypatch):
    replica, text = accounts()
    replica.apply(replica.write(("007", {"n": 8}), ("027", None), ("008", {"n": 7}), ("new", {"n": 7})))
    for each in range(30):
        replica.apply(replica.write(("001", {"n": 100 + each})))
    assert run(replica, text) == ([{"c": 10}], {"by_n": 10})
    assert "USING INDEX by_n" in run(replica, f"EXPLAIN {text}")[0][0]["step"]
    monkeypatch.delattr(removed_entries, "stored_block")
    assert run(replica, text) == ([{"c": 10}], {"by_n": 10})


def test_a_table_that_only_grows_needs_no_later_block(monkeypatch):
    replica, text = accounts()
    replica.apply(replica.write(("new", {"n": 7})))
    monkeypatch.delattr(removed_entries, "stored_block")
    assert run(replica, text) == ([{"c": 10}], {"by_n": 10})


def test_a_write_once_table_needs_no_later_block(monkeypatch):
    replica, _ = accounts()
    replica.apply(replica.write(("007", {"n": 8})))
    assert isinstance(replica.apply(replace(replica.declare(), write_once=True))[0], Committed)
    text = f"SELECT COUNT(*) AS c FROM cars AS OF SEQ {replica.state.size - 1} WHERE n = 7"
    replica.apply(replica.write(("new", {"n": 7})))
    monkeypatch.delattr(removed_entries, "stored_block")
    assert run(replica, text) == ([{"c": 9}], {"by_n": 9})


def test_an_index_that_reads_the_past_counts_as_used():
    planned = plan("SELECT * FROM t AS OF SEQ 1 WHERE n = 1", ["t"], indexes={"t": [Index("i", ("n",))]})
    assert [each.access.index.name for each in planned.readings if each.table == "t"] == ["i"]


def test_statements_scan_until_they_have_read_the_later_blocks(monkeypatch):
    monkeypatch.setattr(statement_reads, "FORMER_INDEX_COST_AT_ONCE", 10)
    replica, text = accounts()
    for each in range(50):
        replica.apply(replica.write(("007", {"n": 100 + each})))
    assert run(replica, text) == ([{"c": 10}], {None: 200})
    assert run(replica, text) == ([{"c": 10}], {"by_n": 10})


def test_an_erasure_of_a_later_revision_hides_no_earlier_one():
    replica, text = accounts()
    replica.apply(replica.write(("007", {"n": 7, "note": "private"})))
    assert run(replica, text) == ([{"c": 10}], {"by_n": 10})
    assert isinstance(replica.apply(erase(replica, "007", (1,)))[0], Committed)
    assert run(replica, text) == ([{"c": 10}], {"by_n": 10})
    assert isinstance(replica.apply(erase(replica, "007", (0,)))[0], Committed)
    assert run(replica, text) == ([{"c": 9}], {"by_n": 9})
