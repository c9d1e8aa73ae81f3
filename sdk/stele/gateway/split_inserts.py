"""Takes the text of a long INSERT apart, and checks that its parts mean the same as the whole."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate
from typing import cast

from stele.client.queries.postgres import Statement
from stele.client.schema.effects import entry_of
from stele.gateway import limits
from stele.gateway.errors import Refusal
from stele.gateway.parts import PART_ROWS_MAX
from stele.query.postgres.conflicts import inferred
from stele.query.postgres.constraints import mark_of, uniques_of
from stele.query.postgres.default_rows import proposed_rows
from stele.query.postgres.sqlstates import Failed, Invalid
from stele.query.postgres.statement import parse
from stele.query.postgres.tokens import spans
from stele.query.postgres.write_parser import Insert, OnConflict
from stele.query.syntax.schema import Index, Table
from stele.wire.ledgers import TableInfo

_QUERIES = ("select", "table", "values", "with")


class InsertText:
    """The pieces of an INSERT: its head, its source of rows, and its ON CONFLICT and RETURNING.

    `rows` has the rows of a plain VALUES. Otherwise it is empty, and `query` gives the rows. The text is only
    scanned, because parsing a megabyte takes seconds.
    """

    def __init__(self, text: str) -> None:
        depth, outer, subqueries = 0, list[tuple[str, int, int]](), list[int]()
        for kind, value, at, end in spans(text):
            word = value.lower() if kind in ("name", "mark") else ""
            depth -= word == ")"
            if kind != "space" and not depth:
                outer.append((word, at, end))
            if word in ("select", "table") or (word in _QUERIES and depth):
                subqueries.append(at)
            depth += word == "("
        words = [word for word, _, _ in outer]
        starts = [*[at for _, at, _ in outer], len(text)]
        pairs = [*zip(words, [*words[1:], ""], strict=True)]
        self.is_insert = ("insert", "into") in pairs
        self.is_splittable = self.may_skip_rows = self.is_upsert = False
        if not self.is_insert:
            return
        verb = pairs.index(("insert", "into"))
        later = range(verb + 3, len(words))

        def begins_source(place: int) -> bool:
            if words[place] == "(":
                return any(starts[place] < at < starts[place + 1] for at in subqueries)
            return words[place] in _QUERIES and words[place - 1] not in (".", "default")

        if (first := next(filter(begins_source, later), None)) is None:
            return
        ends = (each for each in later if pairs[each] == ("on", "conflict") or words[each] == "returning")
        last = next(ends, len(words))
        self.head, self._tail = text[starts[verb] : starts[first]], text[starts[last] :]
        self.query = text[: starts[verb]] + text[starts[first] : starts[last]]
        self.rows: list[str] = []
        if words[first] == "values" and {*words[first + 1 : last]} <= {"(", ")", ","}:
            self.rows = [text[starts[each] : outer[each + 1][2]] for each in range(first + 1, last, 3)]
        self.is_splittable = all(at < starts[first if self.rows else last] for at in subqueries)
        self.may_skip_rows, self.is_upsert = ("on", "conflict") in pairs, ("do", "update") in pairs

    def restricted(self, rows: Sequence[str]) -> str:
        return f"{self.head} VALUES {', '.join(rows)} {self._tail}"

    def parsed(self) -> Insert:
        """The statement with a single row of no meaning."""
        return cast("Insert", parse(self.restricted(["(NULL)"])))


def check_keys_differ(upsert: Statement, text: InsertText, rows: Sequence[str], table: TableInfo) -> None:
    """Raise Refusal if two rows of an upsert have equal values in the columns of its ON CONFLICT.

    A node sees only one part at a time.
    """
    conflict = cast("OnConflict", text.parsed().on_conflict)
    indexes = tuple([Index(each.name, tuple(each.fields), each.unique) for each in table.indexes])
    schema = Table(entry_of(table), indexes)
    named = [
        each for each in uniques_of(schema) if conflict.constraint and each.name == conflict.constraint.text
    ]
    seen: set[object] = set()
    done = 0
    while batch := batch_of(rows[done : done + PART_ROWS_MAX]):
        done += len(batch)
        insert = with_text(upsert, f"{text.head} VALUES {', '.join(batch)}")
        try:
            proposed = proposed_rows(table.name, schema.typed_declaration, *insert)
            uniques = named or inferred(schema, conflict, text.parsed().table)
        except (Failed, Invalid) as error:
            raise Refusal(error.sqlstate, str(error)) from error
        marks = [
            mark for each in proposed for unique in uniques if (mark := mark_of(unique, each)) is not None
        ]
        count = len(seen) + len(marks)
        seen.update(marks)
        if len(seen) < count:
            raise Refusal("21000", "ON CONFLICT DO UPDATE command cannot affect row a second time")


def batch_of(rows: Sequence[str]) -> Sequence[str]:
    """The first rows whose texts fit into one statement; at least one."""
    return rows[: max(1, bisect_right([*accumulate(map(len, rows))], limits.BATCH_LENGTH_MAX))]


def with_text(statement: Statement, text: str) -> Statement:
    """A statement with only the parameters that the new text uses."""
    if not statement.parameters:
        return statement._replace(text=text)
    numbers: dict[int, int] = {}
    pieces = [
        f"${numbers.setdefault(int(value[1:]) - 1, len(numbers) + 1)}"
        if kind == "parameter"
        else text[at:end]
        for kind, value, at, end in spans(text)
    ]
    return statement._replace(
        text="".join(pieces),
        parameters=[statement.parameters[place] for place in numbers],
        parameter_types=[statement.parameter_types[place] for place in numbers],
    )
