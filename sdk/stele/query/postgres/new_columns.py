"""Find the columns that a migration's statement fills in every row, and compute the values of new rows."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, NamedTuple, cast

import msgspec
from msgspec.structs import replace

from stele.query.execute import run
from stele.query.postgres import zones
from stele.query.postgres.columns import constant
from stele.query.postgres.default_times import as_defined
from stele.query.postgres.definitions import DefinitionParser
from stele.query.postgres.expression_parser import ExpressionParser
from stele.query.postgres.identity import with_identity
from stele.query.postgres.schema_steps import FILLING
from stele.query.postgres.statement import PostgresPlan, plan
from stele.query.postgres.syntax import Identifier
from stele.query.postgres.table_draft import TableDraft
from stele.query.syntax.schema import Table
from stele.query.values.answers import Encoded
from stele.query.values.model import Value
from stele.rules.declaration import Declaration, Field

_DEFAULT_PLANS_CACHED = 256


class NewColumns(NamedTuple):
    """The columns that a statement adds with a default."""

    table: str
    fields: tuple[Field, ...]
    nullable_text: str
    """The statement without the NOT NULL of these columns."""
    marker: str
    """The start of the name of the check that marks their unfinished fill.

    It does not depend on the defaults, because Django writes the current time into each attempt.
    """


def new_columns(text: str, time_zone: str) -> NewColumns | None:
    """Read an ALTER TABLE without knowing its table. None if it adds no default. Raises QueryInvalid."""
    with zones.planning_in(time_zone):
        return _ColumnFinder(text).columns()


class _ColumnFinder(DefinitionParser):
    def __init__(self, text: str) -> None:
        super().__init__(text, ())
        self._fields: list[Field] = []
        self._varying: set[int] = set()
        """The places of the tokens in which a repeated statement may differ."""
        self._of_not_nulls: set[int] = set()

    def columns(self) -> NewColumns | None:
        if not self.take_all("ALTER", "TABLE"):
            return None
        self.take_all("IF", "EXISTS")
        self.take("ONLY")
        draft = TableDraft(Table.new(self.table_name().text), {})
        self.listed(lambda: self._action(draft))
        if not self._fields:
            return None
        text, omitted = self.text[: self.token.at], self._varying | self._of_not_nulls
        for each in [self.tokens[place] for place in self._of_not_nulls]:
            if each.word == "NOT":  # Spaces keep the positions in errors.
                text = text[: each.at] + " " * len(each.word) + text[each.at + len(each.word) :]
        shape = [self.tokens[place].value for place in range(self.place) if place not in omitted]
        digest = hashlib.sha256(msgspec.json.encode(shape)).hexdigest()[:12]
        return NewColumns(draft.table.name, tuple(self._fields), text, f"{FILLING}{digest}_")

    def _action(self, draft: TableDraft) -> None:
        if self.take("ADD") and (self.take("COLUMN") or self.next_is_name()):
            first = self.place
            self.take_all("IF", "NOT", "EXISTS")
            self._varying.update(range(first, self.place))
            self._note_column(draft, self.name())
        depth = 0
        while self.token.kind != "end" and (depth or not self.next_is(",", ";")):
            word = self.advance().word
            depth += (word == "(") - (word == ")")

    def _note_column(self, draft: TableDraft, name: Identifier) -> None:
        first, depth = self.place, 0
        field = self._column(draft, name)
        if not field.plain_default:
            return
        self._fields.append(replace(field, name=name.text))
        for place in range(first, self.place):
            word = self.tokens[place].word
            depth += (word == "(") - (word == ")")
            if not depth and (word, self.tokens[place + 1].word) == ("NOT", "NULL"):
                self._of_not_nulls |= {place, place + 1}

    def _default(self) -> str:
        first = self.place
        found = super()._default()
        self._varying.update(range(first, self.place))
        return found


def filled_nulls(
    text: str, declarations: Mapping[str, Declaration], time_zone: str
) -> tuple[str, Field] | None:
    """Read a valid `UPDATE t SET c = constant WHERE c IS NULL`; None for any other UPDATE.

    Returns the table, and the column with the constant as its default.
    """
    with zones.planning_in(time_zone):
        reader = ExpressionParser(text)
        reader.need("UPDATE")
        table = reader.table_name().text if not reader.next_is("ONLY") else ""
        if not (reader.take("SET") and reader.next_is("=", ahead=1)):
            return None
        name, _ = reader.name().text, reader.advance()
        first = reader.token.at
        if reader.next_is("DEFAULT") or constant(reader.expression()) is None:
            return None
        value = text[first : reader.token.at].strip()
        if not (reader.take("WHERE") and reader.next_is_name() and reader.name().text == name):
            return None
        if not reader.take_all("IS", "NULL") or reader.token.kind != "end":
            return None
        fields = [each for each in declarations.get(table, Declaration()).fields if each.name == name]
        return (table, as_defined(fields[0].with_default(value))) if fields else None


def default_values(
    fields: Sequence[Field], context: run.RunContext, time_zone: str
) -> Iterator[dict[str, Any]]:
    """Yield what INSERT would store for the columns' defaults, anew for each row. Raises QueryError."""
    while True:
        yield msgspec.json.decode(default_document(tuple(fields), context, time_zone))


def default_document(fields: tuple[Field, ...], context: run.RunContext, time_zone: str = "UTC") -> bytes:
    """The stored form of a row that has the defaults of these columns. Raises QueryError."""
    [change] = _default_insert(fields, time_zone).changed({"t": _empty_table()}, (), context)
    return cast("Encoded", change.document).payload


@lru_cache(_DEFAULT_PLANS_CACHED)
def _default_insert(fields: tuple[Field, ...], time_zone: str) -> PostgresPlan:
    return plan("INSERT INTO t DEFAULT VALUES", [Table.new("t", Declaration(fields))], time_zone=time_zone)


def proposed_rows(
    table: str,
    declaration: Declaration | None,
    insert: str,
    parameters: Sequence[str | None],
    parameter_types: Sequence[str | None],
    time_zone: str,
) -> list[dict[str, Value]]:
    """Evaluate the rows of an INSERT … VALUES without constraints and counters. Raises QueryError."""
    fields = (declaration or Declaration()).fields
    plain = [with_identity(each, None) if each.notes.identity else each for each in fields]
    loose = tuple([replace(each, not_null=False) for each in plain])
    tables = [Table.new(table, Declaration(loose))]
    made = plan(insert, tables, parameter_types=parameter_types, time_zone=time_zone)
    changes = made.changed({table: _empty_table()}, parameters)
    return [each.document if fields else {"key": each.key} for each in changes]


def _empty_table() -> run.Table:
    return run.Table(lambda: iter(()), lambda key: ())
