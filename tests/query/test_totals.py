"""Totals and proved reads of a provable index give the results of a scan."""
# ruff: noqa: S608

from decimal import Decimal
from random import Random

import msgspec
import pytest

from node.query.codec import codec
from stele.format.index_keys import scalars_size_bytes
from stele.query.errors import QueryError
from stele.query.execute.run import RunContext, Table
from stele.query.plan.advice import advise
from stele.query.plan.provable_table import ProvableTable
from stele.query.plan.statement import plan
from stele.query.syntax.schema import CreateIndex, Index, create_index
from stele.query.values.decimals import DeclaredDecimal
from stele.query.values.order import sort_key
from stele.query.values.timestamps import Timestamp
from stele.rules.index_layout import Document
from stele.rules.provable import provable_of
from stele.rules.table import IndexDefinition

DECLARATION = plan(
    "CREATE TABLE t (s STRING, i INT NOT NULL, f FLOAT, b BOOL, d DECIMAL(9, 2), day DATE, ts TIMESTAMP, "
    "cents DECIMAL(38, 2), whole DECIMAL(38, 0), fine DECIMAL(20, 9), n INT)",
    [],
).schema_change.declaration
TIMES = ["2026-03-29T00:00:00.000000Z", "2026-03-29T23:30:00.000001Z", "0001-01-01T00:00:00.000000Z"]
STORED = {
    "s": [
        "",
        "a",
        "a\0",
        "a\1b",
        "ab",
        "b",
        "é",
        "\U0010ffff",
        "9",
        "10",
        "-1",
        "2026-03-30T01:00+02:00",
        *TIMES,
    ],
    "i": [-(2**53) + 1, -1, 0, 1, 2, 2**53 - 1],
    "f": [-0.5, 0, 0.1, 1, 1e-300, 2.5],
    "b": [False, True],
    "d": ["-10.00", "-1.05", "-1.00", "0.00", "0.10", "1.00", "1.05", "10.00"],
    "day": ["0001-01-01", "2026-03-29", "2026-03-30", "9999-12-31"],
    "ts": TIMES,
}
AMOUNTS = {
    "cents": ["0.00", "-1.50", "1.50", "9" * 36 + ".99"],
    "whole": ["0", "100", "-100", "-" + "9" * 38],
    "fine": ["0.000000000", "0.000000001", "-0.000000001"],
    "n": [0, 1, -1, 2**53 - 1],
}
NUMBERS = [
    *(0, -0.0, 1, -1, 0.1, 1.05, 2**53, 2**63 - 1, -(10**400), DeclaredDecimal("1.0")),
    *map(
        Decimal, ["0.1", "1e-400", "-1e200", "0." + "9" * 30, "1." + "0" * 300 + "1", "-1." + "0" * 300 + "1"]
    ),
]
MOMENTS = [
    *map(Timestamp.parse, [*TIMES, "2026T", "2026-03-30T02:00+02:00", "2026-03-29T00:00:00.000000001Z"]),
    "2026-03-29",
]
NEAR = {"s": ["a" * 300, "aa", "2026"], "b": [], "day": MOMENTS, "ts": MOMENTS} | dict.fromkeys(
    "ifd", NUMBERS
)
ODD = [None, None, True, "x", "1", 1, [1], {}, MOMENTS[0], DeclaredDecimal(9)]


class Stored:
    """A table with one provable index. `reads` are the requests for rows."""

    def __init__(self, dice, index, codec_name="json"):
        self.index, self.values, self.documents, self.entries = index, codec(codec_name), {}, []
        provable = provable_of(IndexDefinition("x", 1, index.fields, False, "r", index.sum), DECLARATION)
        for key in sorted(map(str, range(30))):
            document = {name: dice.choice(each) for name, each in (STORED | AMOUNTS).items()}
            null, missing = dice.sample([each for each in STORED if each != "i"], 2)
            document[null] = None
            del document[missing]
            payload = msgspec.json.encode(document)
            self.documents[key] = self.values.document(payload, DECLARATION)
            self.entries.append((*provable.entry(key, Document(payload)), key))
        self.entries.sort()

    def within(self, ranges, step=1):
        assert all((not high or low < high) and max(len(low), len(high)) <= 256 for low, high in ranges)
        return [
            each
            for low, high in ranges
            for each in self.entries[::step]
            if low <= each[0] < (high or b"\xff")
        ]

    def rows(self, read):
        self.reads.append(read)
        found = self.within(read.ranges, -1 if read.descending else 1)[: read.limit]
        return [(key, self.documents[key]) for _, _, key in found]

    def total(self, index, ranges):
        found = self.within(ranges)
        return len(found), sum(units for _, units, _ in found)

    def subtotals(self, index, ranges, fields):
        return [(key[: scalars_size_bytes(key, fields)], 1, units) for key, units, _ in self.within(ranges)]

    def scan(self):
        self.reads.append(None)
        return iter(self.documents.items())

    def answer(self, text, parameters=(), *, way="totals", strict=False):
        self.reads, context = [], RunContext()
        total, subtotals = (self.total, self.subtotals) if way == "totals" else [lambda *_: None] * 2
        table = ProvableTable(DECLARATION, self.rows, total, self.scan, None, subtotals)
        table, indexes = (Table(self.scan, None), []) if way == "scan" else (table, [self.index])
        planned = plan(
            text,
            ["t"],
            None,
            {"t": indexes},
            self.values.literals,
            strict=strict,
            declarations={"t": DECLARATION},
        )
        try:
            return [*planned.rows({"t": table}, parameters, context)], context.warnings
        except QueryError as error:
            # Which of several wrong documents is named depends on the order of reading.
            return str(error).partition(": document ")[0], []


def exactly(answer):
    rows, warnings = answer
    return rows if isinstance(rows, str) else [[(type(v), str(v)) for v in row] for row in rows], warnings


def condition(dice, fields):
    parts, parameters = [], []
    used = fields[: dice.randint(1, len(fields))]
    for place, name in enumerate([*used, *dice.choice([[], [], [], used[-1:], [dice.choice([*STORED])]])]):
        forms = ["# = ?", "? = t.#", "# IN (?, ?, ?)", "# IS NULL", '(# = ? OR "#" = ?)']
        if place >= len(used) - 1:
            forms += ["# < ?", "# <= ?", "? < #", "# >= ?", "# <> ?", "# BETWEEN ? AND ?", "# IS NOT NULL"]
            forms += ["(# < ? OR # >= ?)", "NOT # < ?", "# IS MISSING", f"{name.upper()} > ?"]
            forms += {"s": ["# LIKE 'a%'", "# LIKE '%'", "# LIKE 'a_%'"], "b": ["#", "NOT #"]}.get(name, [])
        parts.append(dice.choice(forms).replace("#", name))
        for _ in range(parts[-1].count("?")):
            parameters.append(dice.choice(ODD if dice.random() < 0.1 else STORED[name] + NEAR[name]))
    if dice.random() < 0.15:
        other, more = condition(dice, fields)
        return f"{' AND '.join(parts)} OR {other}", parameters + more
    return " AND ".join(parts), parameters


def random_table(dice, codec_name="json"):
    fields = tuple(dice.sample([*STORED], dice.randint(1, 3)))
    return Stored(dice, Index("x", fields, provable=True, sum=dice.choice([*AMOUNTS])), codec_name)


SEEDS = [10, pytest.param(300, marks=pytest.mark.slow)]


@pytest.mark.system
@pytest.mark.parametrize("seeds", SEEDS)
@pytest.mark.parametrize(
    ("codec_name", "strict"),
    [("json", False), pytest.param("json", True, marks=pytest.mark.extended), ("ion", False)],
)
def test_totals_equal_those_of_a_scan(codec_name, strict, seeds):
    unread = 0
    for seed in range(seeds):
        dice = Random(f"{seed} {codec_name} {strict}")
        table = random_table(dice, codec_name)
        columns = "COUNT(*), SUM(#), AVG(t.#), COUNT(#), COALESCE(SUM(#), 0) + 1".replace(
            "#", table.index.sum
        )
        for _ in range(12):
            where, parameters = condition(dice, table.index.fields)
            where = where.lower() if strict else where  # Rows come from an index only by its own spelling.
            query = f"SELECT VALUE [{columns}] FROM t WHERE {where}", parameters
            found = exactly(table.answer(*query, strict=strict))
            is_total = not table.reads
            unread += is_total
            expected = exactly(table.answer(*query, way="scan", strict=strict))
            if strict and isinstance(expected[0], str):  # Any index spares the documents that it excludes.
                expected = exactly(table.answer(*query, way="rows", strict=strict))
            assert found[0] == expected[0], (seed, table.index, query)
            assert not is_total or found[1] == expected[1], (seed, query)
    assert unread > 3 * seeds


@pytest.mark.system
@pytest.mark.parametrize("seeds", SEEDS)
@pytest.mark.parametrize(
    ("codec_name", "strict"),
    [("json", False), pytest.param("json", True, marks=pytest.mark.extended), ("ion", False)],
)
def test_subtotals_equal_those_of_a_scan(codec_name, strict, seeds):
    unread = 0
    for seed in range(2 * seeds):
        dice = Random(f"{seed} {codec_name} {strict}")
        table = random_table(dice, codec_name)
        fields = table.index.fields
        for _ in range(8):
            where, parameters = condition(dice, fields) if dice.random() < 0.6 else ("", [])
            keys = ", ".join(dice.sample(fields, dice.randint(1, len(fields))))
            text = (
                f"SELECT VALUE [{keys}, COUNT(*), SUM(#), AVG(#)] FROM t {where and 'WHERE'} {where.lower()} "
                f"GROUP BY {keys} {dice.choice(['', 'HAVING COUNT(*) > 1'])}"
            ).replace("#", table.index.sum)
            found = table.answer(text, parameters, strict=strict)
            if not table.reads:
                unread += 1
                expected = table.answer(text, parameters, way="scan", strict=strict)
                if strict and isinstance(
                    expected[0], str
                ):  # Any index spares the documents that it excludes.
                    expected = table.answer(text, parameters, way="rows", strict=strict)
                assert in_any_order(found) == in_any_order(expected), (seed, table.index, text, parameters)
    assert unread > 5 * seeds or strict or codec_name == "ion"


def in_any_order(answer):
    rows, warnings = exactly(answer)
    return sorted(map(repr, rows)), warnings


@pytest.mark.system
@pytest.mark.parametrize("seeds", SEEDS)
def test_pages_equal_those_of_a_scan_and_take_one_request(seeds):
    limited = 0
    for seed in range(2 * seeds):
        dice = Random(seed)
        table = random_table(dice)
        fields = table.index.fields
        for _ in range(10):
            where, parameters = condition(dice, fields)
            direction = dice.choice(["", " DESC"])
            order = [*fields[dice.randint(0, 1) :], "id"][: dice.randint(1, 4)]
            text = (
                f"SELECT VALUE [{', '.join(order)}] FROM t BY id WHERE {where} ORDER BY "
                f"{', '.join(each + direction for each in order)} "
                f"LIMIT {dice.randint(1, 9)} OFFSET {seed % 2}"
            )
            expected, _ = table.answer(text, parameters, way="scan")
            found, _ = table.answer(text, parameters)
            assert sort_key(found) == sort_key(expected), (seed, fields, text, parameters)
            (read,) = table.reads or [None]  # A wrong type is refused before any read.
            limited += read is not None and read.limit is not None
    assert limited > 2 * seeds


@pytest.mark.parametrize(
    ("text", "reads"),
    [
        ("SELECT SUM(cents), COUNT(1), COUNT(i) FROM t", False),
        (
            "SELECT SUM(CENTS) AS total FROM t WHERE i IN (1, 1.0, 2) HAVING COUNT(*) > 0 ORDER BY total",
            False,
        ),
        ("SELECT VALUE (SELECT SUM(cents) FROM t WHERE i <= o.k) FROM [{'k': 0}, {'k': 2}] AS o", False),
        ("SELECT SUM(cents) FROM t WHERE i = 1 AND s LIKE 'a%'", False),
        (
            "SELECT VALUE (SELECT COUNT(*) FROM t WHERE i IN (0, 1, 2) AND s = 'a') FROM [{'s': 'a'}] AS o",
            False,
        ),
        ("SELECT SUM(cents) FROM t WHERE i = 1 AND s < '2027'", True),
        ("SELECT SUM(cents) FROM t WHERE i = n", True),
        ("SELECT SUM(cents) FROM t WHERE i = 1 / 0", True),
        ("SELECT SUM(cents) FROM t LET 1 AS i WHERE i = 1", True),
        ("SELECT SUM(cents) FROM t GROUP BY i ORDER BY i", False),
        ("SELECT i FROM t GROUP BY 1 HAVING COUNT(*) > 4 ORDER BY SUM(cents) DESC, i LIMIT 2", False),
        ("SELECT s, COUNT(*) FROM t WHERE i IN (0, 1) GROUP BY s ORDER BY s", False),
        ("SELECT COUNT(*) FROM t WHERE i = 7 GROUP BY i", False),
        ("SELECT s, COUNT(*) FROM t GROUP BY s", True),
        ("SELECT COUNT(*) FROM t GROUP BY i + 1", True),
        ("SELECT COUNT(*) FROM t GROUP BY i, b", True),
        ("SELECT MAX(cents) FROM t GROUP BY i", True),
        ("SELECT COUNT(*), g FROM t GROUP BY i GROUP AS g", True),
        ("SELECT SUM(t.cents) FROM t, [1, 2] AS twice", True),
        ("SELECT SUM(DISTINCT cents) FROM t", True),
        ("SELECT SUM(cents), MAX(cents) FROM t", True),
        ('SELECT SUM("CENTS") FROM t', True),
        ("SELECT SUM(n) FROM t", True),
        ("SELECT SUM(1) FROM t", True),
        ("SELECT COUNT(s) FROM t", True),
        ("SELECT COUNT(NULL) FROM t", True),
    ],
)
def test_which_queries_read_documents(text, reads):
    table = Stored(Random(1), Index("x", ("i", "s"), provable=True, sum="cents"))
    assert table.answer(text, way="scan") == table.answer(text)
    assert bool(table.reads) == reads


def test_the_statement_reserves_no_word():
    text = "CREATE UNIQUE PROVABLE INDEX IF NOT EXISTS provable ON provable (provable) SUM (sum)"
    expected = CreateIndex("provable", "provable", ("provable",), True, True, "sum", True)
    assert plan(text, ["provable"]).schema_change == expected
    change = plan(create_index("t", ["from"], provable=True, sum='"a.b".c'), ["t"]).schema_change
    assert (change.fields, change.provable, change.sum) == (("from",), True, '"a.b".c')
    assert change.name != plan(create_index("t", ["from"]), ["t"]).schema_change.name


def test_advice_keeps_a_provable_index():
    indexes = [Index("plain", ("a",)), Index("proved", ("a",), provable=True)]
    assert [(each.kind, each.statement) for each in advise([], {"t": indexes}, "")] == [
        ("redundant", "DROP INDEX plain ON t")
    ]
