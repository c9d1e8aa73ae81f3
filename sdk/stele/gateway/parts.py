"""Splits long INSERTs into several commits, and counts the writes, for `stele.commit_in_parts`."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise

from stele.client.errors import counted
from stele.client.queries.postgres import Statement
from stele.client.schema.effects import entry_of
from stele.gateway.errors import Refusal
from stele.gateway.settings import COMMIT_IN_PARTS
from stele.query.postgres import arrays
from stele.query.postgres.constraints import Unique, mark_of, uniques_of
from stele.query.postgres.new_columns import proposed_rows
from stele.query.postgres.sqlstates import Failed, Invalid
from stele.query.postgres.tokens import spans, tokenize
from stele.query.postgres.write_parser import OnConflict
from stele.query.syntax.schema import Index, Table
from stele.wire.ledgers import TableInfo
from stele.wire.postgres import OUTCOME_UNKNOWN, PARTLY_COMMITTED, SERIALIZATION_FAILURE

ADVICE = f"SET {COMMIT_IN_PARTS} = on, which commits in parts"
FAILED_TRANSACTION = "25P02"
PART_ROWS_MAX = 1_000
"""The most rows in one commit of a split write. It equals the server's limit for a transaction."""

_RETRIED = (SERIALIZATION_FAILURE, "57P03")
"""The SQLSTATEs that promise a client that nothing was written."""

_OF_QUERIES = ("select", "table", "order", "limit", "offset", "fetch", "union", "intersect", "except")
"""Keywords that prevent splitting an INSERT: its parts would not give the same rows as the whole."""

_OF_ARRAYS = ") SELECT * FROM UNNEST(("
_CAST = r"(:: (\w+ )+\[ \] )"
_BULK_CREATE = re.compile(
    rf"insert into \S+ \( [^()]+ \) select \* from unnest \( (\( ' {_CAST}?\) {_CAST}(, )?)+\) "  # noqa: S608
    r"((on conflict|returning) ((?!select|table|do update)[^'])*)?"
)
"""The tokens of Django's INSERT of constant arrays, with each string and quoted name reduced to its quote.

An upsert is not split, because two parts could have the same key.
"""

_VERBS = {"INSERT": "inserted", "UPDATE": "updated", "DELETE": "deleted"}


@dataclass
class Tally:
    """Counts write statements, to report how much of a split transaction is committed.

    `counts` has the number of affected rows or of schema changes, by SQL command.
    """

    statements: int = 0
    counts: Counter[str] = field(default_factory=Counter)
    failure: str = ""
    is_uncertain: bool = False
    """Whether a commit had an unknown outcome, so that more may be committed than is counted."""

    def note(self, tag: str) -> None:
        verb, *rest = tag.split()
        command, count = (verb, int(rest[-1])) if verb in _VERBS else (tag, 1)
        if count:
            self.statements += 1
            self.counts[command] += count

    def add(self, other: Tally) -> None:
        self.statements += other.statements
        self.counts += other.counts

    def copy(self) -> Tally:
        return replace(self, counts=self.counts.copy())

    def __str__(self) -> str:
        return ", ".join(
            f"{counted(count, 'row')} {_VERBS[command]}" if command in _VERBS else f"{count} {command}"
            for command, count in self.counts.items()
        )

    def explain(self, refusal: Refusal) -> Refusal:
        """Return the error, extended to say what is already committed. Save its text for a later rollback."""
        if refusal.sqlstate != FAILED_TRANSACTION:
            self.failure = str(refusal)
        self.is_uncertain |= refusal.sqlstate == OUTCOME_UNKNOWN
        if not self.statements:
            return refusal
        sqlstate = PARTLY_COMMITTED if refusal.sqlstate in _RETRIED else refusal.sqlstate
        rest = "the next part may be committed, too" if self.is_uncertain else "the rest has failed"
        return Refusal(sqlstate, f"{self._committed_note}; {rest}: {refusal}", **refusal.fields)

    def check_rolled_back(self) -> None:
        """Raise Refusal if a rollback has not undone all writes."""
        cause = f" after this error: {self.failure}" if self.failure else ""
        if self.is_uncertain:
            kept = (
                f"{self._committed_note}, and the next part"
                if self.statements
                else "a part of the transaction"
            )
            raise Refusal(OUTCOME_UNKNOWN, f"{kept} may be committed; the rest was rolled back{cause}")
        if self.statements:
            raise Refusal(PARTLY_COMMITTED, f"{self._committed_note}; only the rest was rolled back{cause}")

    @property
    def _committed_note(self) -> str:
        return f"the transaction's first parts stay committed ({self})"


def parts_of(insert: Statement) -> list[Statement]:
    """Split an INSERT whose given rows exceed a transaction's row limit. Empty for other statements."""
    text, depth, is_in_values = insert.text, 0, False
    starts, ends = list[int](), list[int]()
    if _OF_ARRAYS in text and (parts := _parts_of_arrays(insert)):
        return parts
    if text.count("(") <= PART_ROWS_MAX:
        return []
    for kind, value, at, end in spans(text):
        word = value.lower() if kind in ("name", "mark") else ""
        if word in _OF_QUERIES:
            return []
        depth += (word == "(") - (word == ")")
        if is_in_values and (word, depth) == ("(", 1):
            starts.append(at)
        elif is_in_values and (word, depth) == (")", 0):
            ends.append(end)
        elif depth == 0 and kind != "space" and word != ",":
            is_in_values = word == "values" and not starts
    step = PART_ROWS_MAX
    if len(starts) <= step or len(starts) != len(ends):
        return []
    head, tail = text[: starts[0]], text[ends[-1] :]
    return [
        _with_text(insert, head + text[starts[first] : ends[first : first + step][-1]] + tail)
        for first in range(0, len(starts), step)
    ]


def may_fit_whole(insert: Statement) -> bool:
    """Whether an INSERT with parts must first be tried whole, because it may skip most of its rows.

    Earlier releases ran Django's `ignore_conflicts` in the transaction, so a rollback must still undo it.
    """
    return _OF_ARRAYS in insert.text and "ON CONFLICT" in insert.text.rpartition("'")[2].upper()


def _parts_of_arrays(insert: Statement) -> list[Statement]:
    try:
        tokens = tokenize(insert.text)
        shape = " ".join({"text": "'", "quoted": '"'}.get(each.kind, each.value) for each in tokens)
        if not _BULK_CREATE.fullmatch(shape):
            return []
        columns = {each.at: list(arrays.elements(each.value)) for each in tokens if each.kind == "text"}
    except (Failed, Invalid):
        return []  # The node reports the mistake.

    def part(first: int) -> Statement:
        pieces = {each.at: insert.text[each.at : following.at] for each, following in pairwise(tokens)}
        for at, column in columns.items():
            pieces[at] = "'" + arrays.literal(column[first : first + PART_ROWS_MAX]).replace("'", "''") + "'"
        return insert._replace(text="".join(pieces.values()))

    rows = max(map(len, columns.values()))
    return [part(first) for first in range(0, rows, PART_ROWS_MAX)] if rows > PART_ROWS_MAX else []


def check_keys_differ(parts: Sequence[Statement], conflict: OnConflict, table: TableInfo) -> None:
    """Raise Refusal if two rows of a split upsert have equal values in the columns of its ON CONFLICT."""
    indexes = tuple([Index(each.name, tuple(each.fields), each.unique) for each in table.indexes])
    uniques = uniques_of(Table(entry_of(table), indexes))
    named = [each for each in uniques if conflict.constraint and each.name == conflict.constraint.text]
    unique = named[0] if named else Unique("", tuple([each.text for each in conflict.columns]))
    seen: set[object] = set()
    for part in parts:
        ons = [at for kind, value, at, _ in spans(part.text) if (kind, value.lower()) == ("name", "on")]
        insert = _with_text(part, part.text[: ons[0]])
        try:
            rows = proposed_rows(table.name, table.declaration, *insert)
        except (Failed, Invalid) as error:
            raise Refusal(error.sqlstate, str(error)) from error
        marks = {mark_of(unique, each) for each in rows} - {None}
        if marks & seen:
            raise Refusal("21000", "ON CONFLICT DO UPDATE command cannot affect row a second time")
        seen |= marks


def _with_text(statement: Statement, text: str) -> Statement:
    """A statement with only the parameters that the new text uses."""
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
