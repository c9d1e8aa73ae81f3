"""Decimals and times: the same rows in the same order with and without an index."""

# ruff: noqa: S608

from __future__ import annotations

from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from random import Random

import pytest
from msgspec.structs import replace

from node.query.codec import codec
from node.query.reading import Tables
from node.service.statement_reads import StatementReads
from stele.query.errors import QueryError
from stele.query.plan.statement import plan
from stele.query.syntax.schema import Index
from stele.query.syntax.tokens import PERMISSIVE
from stele.query.values.decimals import DeclaredDecimal
from stele.query.values.order import sort_key
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Declaration, Field
from tests.query.indexed import Indexed
from tests.query.readers import ReaderOf
from tests.query.test_transactions import _CALL, _VIEWS, Node, Steps, _done
from tests.storage.index.replica import TABLE, Replica

LONG = "75.123456789012345678"
NEW_YEAR = datetime(2026, 1, 1, tzinfo=UTC)
DECLARED = {
    "decimals": Field("DECIMAL", "x", precision=38, scale=18),
    "timestamps": Field("TIMESTAMP", "x"),
    "dates": Field("DATE", "x"),
}


def time(dice, offsets=(0, 0, 2, -5, 23), precisions=("seconds", "microseconds", "milliseconds")):
    at = NEW_YEAR + timedelta(seconds=dice.choice((0.5, 1, 30, 3600, 86_400)) * dice.randint(-3, 3))
    zone = timezone(timedelta(hours=dice.choice(offsets)))
    return at.astimezone(zone).isoformat(timespec=dice.choice(precisions)).replace("+00:00", "Z")


def number(dice):
    return dice.choice((dice.randint(-2, 2), 9.5, 0.1, 75.12345678901235, 100))


def long_number(dice):
    return dice.choice(
        (LONG, f"-{LONG}", "0.100000000000000001", "9007199254740993.", "99.999999999999999999")
    )


VALUES = {
    "decimals": lambda dice: dice.choice((number(dice), str(number(dice)), long_number(dice), "9.50")),
    "timestamps": time,
    "dates": lambda dice: time(dice)[:10],
    "one format": lambda dice: time(dice, (2,), ("milliseconds",)),
    "one zone": lambda dice: time(dice, (0,), ("seconds", "minutes", "microseconds")),
    "zones": time,
    "numbers": lambda dice: dice.choice((number(dice), long_number(dice), "9.50")),
    "anything": lambda dice: dice.choice(
        (
            *(time(dice), time(dice)[:10], time(dice).replace("T", " "), number(dice), long_number(dice)),
            *("2026T", "2025-12T", "2026", "2026-01", "2026-02-30T00:00:00Z", "n/a", "", "-", True),
            [time(dice)],
        )
    ),
}


def documents(dice, kind):
    found = {}
    for place in range(dice.randint(5, 25)):
        value = None if dice.random() < 0.1 else VALUES[kind](dice)
        name = "X" if kind == "anything" and dice.random() < 0.1 else "x"
        document = found[f"k{place:02}"] = {name: value, "g": dice.randint(0, 1)}
        if isinstance(value, str) and "T" not in value and len(value) > 16 and dice.random() < 0.8:
            document["$ion"] = {name: "decimal"}
    return found


def bound(dice, kind):
    value = VALUES[kind if dice.random() < 0.8 else "anything"](dice)
    for convert in dice.sample((Timestamp.parse, Decimal, DeclaredDecimal, None), 4):
        try:
            return convert(str(value)) if convert else value
        except (ValueError, ArithmeticError):
            continue


def statement(dice):
    x = dice.choice(("t.x", "t.x", 't."x"'))
    conditions = [f"{x} {each} ?" for each in ("=", "<", "<=", ">", ">=")]
    conditions += [f"{x} IN (?, ?)", f"{x} BETWEEN ? AND ?", f"{x} LIKE '2026%'", f"{x} IS NULL", "t.g = 1"]
    conditions += [f"({x} = ? OR {x} > ?)"]
    where = " AND ".join(["TRUE", *dice.sample(conditions, dice.randint(0, 2))])
    way = dice.choice(("", " DESC"))
    order = ", ".join(each + way for each in dice.choice(([x], [x, "k"], ["t.g", x], [x, "t.g"])))
    columns, rows = order.replace(" DESC", ""), dice.choice((2, 99))
    return dice.choice(
        (
            f"SELECT VALUE k FROM t BY k WHERE {where} ORDER BY k || ''",
            f"SELECT VALUE [{columns}] FROM t BY k WHERE {where} ORDER BY {order} LIMIT {rows}",
            f"SELECT VALUE {dice.choice(('MIN', 'MAX'))}({x}) FROM t WHERE {where}",
            f"SELECT VALUE [l, k] FROM t AS u BY l, t BY k WHERE l < 'k03' AND {x} = u.x ORDER BY l || k",
            f"DELETE FROM t WHERE {where}",
        )
    )


def answer(node, text, parameters=(), indexes=None, context=None):
    found = plan(text, ["t"], indexes=node.indexes if indexes is None else indexes)
    if found.changes is not None:
        return sorted(each.key for each in found.changed(node.tables, parameters))
    return list(found.rows(node.tables, parameters, context))


@pytest.mark.system
@pytest.mark.parametrize("kind", VALUES)
def test_indexes_change_no_row_and_no_order(kind):
    for seed in range(60):
        dice = Random(seed)
        indexes = {"t": [Index("i", dice.choice((("x",), ("g", "x"), ("x", "g"))))]}
        declaration = Declaration((DECLARED[kind],)) if kind in DECLARED else None
        node = Indexed({"t": documents(dice, kind)}, indexes, "json", declaration, dice.random() < 0.8)
        text = statement(dice)
        parameters = [bound(dice, kind) for _ in range(text.count("?"))]
        try:
            expected = answer(node, text, parameters, {})
        except QueryError:
            continue
        assert sort_key(answer(node, text, parameters)) == sort_key(expected), (seed, text, parameters)


def by_x(values, **options):
    found = {f"{place:04}": {"x": each} for place, each in enumerate(values)}
    return Indexed({"t": found}, {"t": [Index("i", ("x",))]}, **options)


def test_pages_have_each_time_once():
    times = ["T09:00:00Z", "T09:00:00.500000Z", "T11:00:00.7+02:00", "T09:00:01Z", "T04:30:00-05:00"]
    times = [f"2026-03-29{each}" for each in times]
    node, found = by_x(times), [""]
    for _ in range(len(times) + 1):
        found += answer(node, "SELECT VALUE x FROM t WHERE x > ? ORDER BY x LIMIT 1", found[-1:])
    assert found[1:] == times


@pytest.mark.parametrize("declaration", [None, Declaration((DECLARED["timestamps"],))])
@pytest.mark.parametrize("precision", ["seconds", "auto"])
@pytest.mark.parametrize(
    "rest", ["ORDER BY x DESC", 'ORDER BY t."x" DESC', "WHERE x > '2026-01-01T00:01:00Z' ORDER BY x"]
)
def test_a_page_of_times_reads_few_documents(rest, precision, declaration):
    times = [NEW_YEAR + timedelta(seconds=1.5 * each) for each in range(100)]
    node = by_x([each.isoformat(timespec=precision) for each in times], declaration=declaration)
    assert len(answer(node, f"SELECT VALUE x FROM t {rest} LIMIT 2")) == 2
    assert node.documents_read <= 6


def run(replica, text):
    reads = StatementReads(_CALL, _VIEWS, replica.view())
    with reads.tables() as schema:
        tables = Tables(schema, ReaderOf(lambda wanted: _done(reads.page(wanted))), codec("json"))
        return list(plan(text, [TABLE], indexes={each.name: each.indexes for each in schema}).rows(tables))


@pytest.mark.parametrize("restarts", [False, True])
def test_a_node_knows_the_contents_of_its_indexes(restarts):
    replica = Replica()
    replica.apply(replica.create_index("by_x", "x"), replica.create_index("by_n", "n"))
    replica.apply(replica.write(*[(f"{each:03}", {"x": "2026-01-01T09:00:00Z"}) for each in range(300)]))
    replica.apply(
        replica.write(("z", {"x": "2026-01-01T08:00:00-05:00", "n": LONG, "$ion": {"n": "decimal"}}))
    )
    if restarts:
        replica.restart()
    assert run(replica, "SELECT VALUE k FROM cars BY k WHERE n > 50") == ["z"]
    assert run(replica, "SELECT VALUE k FROM cars BY k ORDER BY x DESC LIMIT 1") == ["z"]


@pytest.mark.parametrize(
    ("rest", "written"),
    [
        ("WHERE x > '2026-01-01T12:00:00Z'", {"x": "2026-01-01T08:00:00-05:00"}),
        ("ORDER BY x DESC LIMIT 1", {"x": "2026-01-01T08:00:00-05:00"}),
        ("WHERE x > 50", {"x": LONG, "$ion": {"x": "decimal"}}),
    ],
)
def test_a_transaction_conflicts_with_a_new_kind_of_value_in_its_result(rest, written):
    node = Node(Random(1))
    node.apply(replace(node.create_index("i", "x"), table="a"))
    first = Steps(node.view(), dict(node.tables))
    for each in range(40):
        first.write("a", f"{each}", {"x": f"2026-01-01T09:{each:02}:00Z"})
    node.commit(first.transaction, first.written)
    reader, writer = (Steps(node.view(), dict(node.tables)) for _ in range(2))
    for steps in (reader, writer):
        assert "new" not in steps.run(f"{PERMISSIVE} SELECT VALUE k FROM a BY k {rest}", [])
    writer.write("a", "new", written)
    assert writer.run(f"{PERMISSIVE} SELECT VALUE k FROM a BY k {rest}", []) == ["new"]
    assert node.commit(writer.transaction, writer.written)
    reader.write("b", "other", {})
    assert not node.commit(reader.transaction, reader.written)
