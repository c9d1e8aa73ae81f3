"""Documents, indexes and queries at random. Fields hold few values, of all types, so that many match."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random
from typing import Any

from stele.query.syntax.schema import Index
from stele.query.values.model import MISSING

TIMES = ("2026T", "2026-01T", "2025-12T", "2025-12-31T23:30:00-01:00", "2026-01-01T00:10:00.5Z", "2026-01-02")
VALUES = (
    0,
    1,
    2,
    -1,
    1.5,
    "a",
    "b",
    "ab",
    "",
    None,
    True,
    False,
    [1],
    {"x": 1},
    MISSING,
    *TIMES[::2],
    TIMES[3],
)
RARE: tuple[Any, ...] = (
    2**53 - 1,
    1 - 2**53,
    0.1,
    -1.5,
    1e300,
    5e-324,
    "ä",
    "Ä",
    "a\0",
    "a\x01b",
    "\uffff",
    "\U0001f600",
    "\U0010ffff",
    [],
    {},
    [None, 1],
    ["a", ["a"]],
    {"x": None},
    {"x": "a", "y": [1]},
)
INDEXED = ("x", "y", "z.x")
FIELDS = (*INDEXED, "X", '"x"', "z['x']", "z", "ä", "z.ä")
LITERALS = (
    "0",
    "1",
    "2",
    "1.5",
    "'a'",
    "'b'",
    "'ab'",
    "true",
    "NULL",
    "[1]",
    "9007199254740993",
    "-9007199254740993",
    "1e300",
    "0.1",
    "'ä'",
    "'\U0001f600'",
    "{}",
    "{'x': 1}",
    "[]",
    "<<1>>",
    "MISSING",
    "'2026-01T'",
)
MOMENTS = ("2026-01-01 00:00:00", "2026-01-01 12:00:00", "2025-12-31 23:59:59", "2026-06-30 00:00:00")
AS_TIME = "COALESCE({}, DATE '2026-01-02')"
OPERATORS = ("=", "=", "=", "=", "<", ">", "<=", ">=", "<>")
SORTED = ("", "", " DESC", " DESC", " NULLS FIRST", " DESC NULLS LAST")
JOINS = (",", ",", "JOIN", "JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN")


KEYS = (*"abcdefghijkl", "ab", "B", "ä", "\U0001f600")
FUNCTIONS = ("COUNT(*)", "COUNT({})", "COUNT(DISTINCT {})", "SUM({})", "MIN({})", "MAX({})", "AVG({})")
TABLES = ("a", "b")
PAST = ("_ql_committed_a", "a AS OF SEQ 1", "history(b)", "_ql_committed_b AS OF SEQ 1")


def documents(dice: Random) -> dict[str, Any]:
    values = few(dice)
    return {key: _document(dice, values) for key in dice.sample(KEYS, dice.randint(0, 10))}


def few(dice: Random) -> Sequence[Any]:
    """Some values, so that many documents have the same."""
    return [dice.choice(VALUES if dice.randint(0, 5) else RARE) for _ in range(dice.randint(1, 8))]


def parameter(dice: Random, documents: Iterable[dict[str, Any]]) -> Any:
    """Mostly a value of a document, or some."""
    possible = [value for each in documents for value in each.values()]
    possible += few(dice)
    values = [None if each is MISSING else each for each in dice.choices(possible, k=3)]
    return values if not dice.randint(0, 3) else values[0]


def _document(dice: Random, values: Sequence[Any]) -> dict[str, Any]:
    made = {name: dice.choice(values) for name in ("x", "y")}
    made["z"] = _object({"x": dice.choice(values)}) if dice.randint(0, 4) else dice.choice(values)
    if not dice.randint(0, 9):
        made[dice.choice(("X", "ä", "Ä"))] = dice.choice(values)
    return _object(made)


def _object(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not MISSING}


def indexes(dice: Random) -> list[Index]:
    fields = [dice.sample((*INDEXED, "ä"), dice.randint(1, 3)) for _ in range(dice.randint(0, 4))]
    return [Index(f"i{number}", tuple(each), not dice.randint(0, 3)) for number, each in enumerate(fields)]


class Queries:
    def __init__(self, dice: Random, tables: Sequence[str] = TABLES) -> None:
        self.dice = dice
        self.tables = tables
        self.inside: dict[str, str] = {}
        """Where a source has the fields of documents: in revisions within `data`."""

    def one(self) -> tuple[str, int]:
        """Its rows are arrays, which end with what they are ordered by; and how many values that are."""
        dice = self.dice
        names = "tuv"[: dice.choice((1, 1, 2, 3))]
        source = self.source("t")
        for count, name in enumerate(names[1:], start=2):
            kind = dice.choice(JOINS)
            if kind == "," and not dice.randint(0, 3):
                # A collection in the documents: its elements have no key.
                other = dice.choice(names[: count - 1])
                of = f"{other}.{self.inside.get(other, '')}{dice.choice(INDEXED)}"
                source += f", {dice.choice(('', 'UNPIVOT '))}{of} AS {name} AT {name}_key"
                continue
            source += f" {kind} {self.source(name)}"
            source += "" if kind == "," else f" ON {self.condition(names[:count], 1)}"
        where = self.condition(names, dice.choice((0, 1, 2))) if dice.randint(0, 4) else "true"
        if not dice.randint(0, 5):
            # The name hides the fields of this name.
            source += f" LET {self.operand(names)} AS {dice.choice('xyz')}"
        if not dice.randint(0, 4):
            return self.grouped(names, source, where)
        order = [self.field(names) for _ in range(dice.randint(0, 2))]
        row = f"[{', '.join([*(f'{each}_key' for each in names), *order])}]"
        text = _select(row, source, where)
        if order:
            text += f" ORDER BY {', '.join(each + dice.choice(SORTED) for each in order)}"
        return text, len(order)

    def change(self) -> str:
        """An UPDATE or DELETE."""
        where = f"WHERE {self.condition('t', self.dice.choice((0, 1, 2)))}"
        if not self.dice.randint(0, 2):
            return f"DELETE FROM a AS t BY t_key {where}"  # noqa: S608
        edits = [f"SET {name} = COALESCE({self.operand('t')}, 0)" for name in self.dice.sample(("x", "w"), 1)]
        return f"UPDATE a AS t BY t_key {' '.join(edits)} {where}"

    def grouped(self, names: str, source: str, where: str) -> tuple[str, int]:
        dice = self.dice
        keys = [self.field(names) for _ in range(dice.randint(0, 2))]
        totals = [dice.choice(FUNCTIONS).format(self.field(names)) for _ in range(dice.randint(1, 3))]
        grouped = [f"k{number}" for number, _ in enumerate(keys)]
        text = _select(f"[{', '.join([*totals, *grouped])}]", source, where)
        if keys:
            text += " GROUP BY " + ", ".join(
                f"{key} AS {name}" for key, name in zip(keys, grouped, strict=True)
            )
        if not dice.randint(0, 2):
            text += f" HAVING {dice.choice(totals)} > 1"
        if grouped:
            text += f" ORDER BY {', '.join(each + dice.choice(SORTED) for each in grouped)}"
        return text, len(keys)

    def source(self, name: str) -> str:
        if not self.dice.randint(0, 7):
            self.inside[name] = ""
            columns = f"s.x AS x, {AS_TIME.format('s.y')} AS y, s.z AS z"
            table = f"{self.dice.choice(TABLES)} AS s"
            return f"(SELECT {columns} FROM {table}) AS {name} BY {name}_key"  # noqa: S608
        table = self.dice.choice(self.tables)
        self.inside[name] = "data." if "_" in table or "(" in table else ""
        return f"{table} AS {name} BY {name}_key"

    def field(self, names: str) -> str:
        """Of a source with one of these names."""
        name = self.dice.choice(names)
        match self.dice.randint(0, 9):
            case 0:
                return f"{name}_key"
            case 1 | 2:
                return self.inside.get(name, "") + self.dice.choice(INDEXED)
        return f"{name}.{self.inside.get(name, '')}{self.dice.choice(FIELDS)}"

    def operand(self, names: str) -> str:
        match self.dice.randint(0, 9):
            case 0 | 1 | 2:
                return self.field(names)
            case 3 | 6 | 7:
                return "?"
            case 5:
                return f"TIMESTAMP '{self.dice.choice(MOMENTS)}'"
            case 4:
                query = _select(self.field("s"), "b AS s BY s_key", self.condition("s", 0))
                return f"COLL_MAX({query})"
        return self.dice.choice(LITERALS)

    def condition(self, names: str, depth: int) -> str:
        dice = self.dice
        if depth and dice.randint(0, 2):
            operator = dice.choice(("AND", "OR"))
            return f"({self.condition(names, depth - 1)} {operator} {self.condition(names, depth - 1)})"
        field = self.field(names)
        match dice.randint(0, 16):
            case 0:
                return f"{field} BETWEEN {self.operand(names)} AND {self.operand(names)}"
            case 1 | 2:
                return f"{field} IN ({', '.join(self.operand(names) for _ in range(dice.randint(1, 4)))})"
            case 3:
                return f"{field} LIKE {dice.choice(('?', *map(repr, ('a%', '%', 'a', '_b', '1%', 'f_'))))}"
            case 4:
                return f"{field} IS {dice.choice(('', 'NOT '))}{dice.choice(('NULL', 'MISSING'))}"
            case 5:
                return f"{dice.choice(('', 'NOT '))}{field}"
            case 6 if depth:
                value = dice.choice(("{}", "{}", AS_TIME)).format(self.field("s"))
                query = _select(value, "b AS s BY s_key", self.condition("s", 0))
                return f"{field} IN ({query})"
            case 7 if depth:
                query = _select("s", "b AS s BY s_key", self.condition(f"s{names}", 0))
                return f"EXISTS({query})"
            case 8:
                return f"{self.operand(names)} {dice.choice(OPERATORS)} {field}"
            case 9:
                return f"{field} {dice.choice(('', 'NOT '))}IN ?"
            case 10:
                return f"{field} IS {dice.choice(('', 'NOT '))}DISTINCT FROM {self.operand(names)}"
        return f"{field} {dice.choice(OPERATORS)} {self.operand(names)}"


def _select(value: str, source: str, where: str) -> str:
    return " ".join(("SELECT VALUE", value, "FROM", source, "WHERE", where))
