"""Turn the rows of an INSERT into changes, and resolve their conflicts in order, as ON CONFLICT says."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice

from stele.query.execute.run import Row
from stele.query.plan.changes import Change, Updated
from stele.query.postgres import syntax
from stele.query.postgres.checks import condition_of
from stele.query.postgres.constraints import (
    LOOKUPS_AT_ONCE,
    NOT_NULL_VIOLATION,
    Constraints,
    Unique,
    Valid,
    mark_of,
    uniques_of,
)
from stele.query.postgres.identity import numbered
from stele.query.postgres.index_elements import conjuncts
from stele.query.postgres.sqlstates import Failed, unsupported_value
from stele.query.postgres.write_parser import OnConflict
from stele.query.syntax.schema import Table
from stele.query.values.model import MISSING, Value
from stele.query.values.ranges import Range
from stele.rules.declaration import Condition, Declaration, identities_of
from stele.rules.keys import document_key
from stele.rules.labels import columns_by_label

_Stored = tuple[str, Value] | None
_Holders = dict[object, tuple[str, Value]]


def inferred(table: Table, clause: OnConflict, source: syntax.Table) -> list[Unique]:
    """The unique indexes with the columns of an ON CONFLICT, whose conditions it repeats."""
    columns = columns_by_label(table.typed_declaration, table.sql)
    stored = {label: each.name for label, each in columns.items()}
    named = {(stored.get(column.text, column.text), function) for column, function, _ in clause.elements}
    found = [each for each in uniques_of(table) if {*each.elements} == named]
    given: set[Condition] = set()
    if clause.predicate is not None and any(each.computed for each in found):
        given = conjuncts(
            condition_of(clause.predicate, source.alias.name if source.alias else table.label, columns)
        )
    return [
        each
        for each in found
        if all(conjuncts(one.operand) <= given for one in each.computed if one.function == "where")
    ]


@dataclass(frozen=True)
class Insertion:
    """Runs an INSERT's constraint checks and its ON CONFLICT clause.

    `arbiters` are the unique constraints that ON CONFLICT handles. `updates` is true for DO UPDATE.
    """

    constraints: Constraints
    arbiters: Sequence[Unique] = ()
    updates: bool = False

    def changes(self, rows: Iterable[Value], row: Row, updated: Updated) -> Iterator[Change]:
        """Turn inserted rows into checked document changes. Raises Failed.

        Each row has a value per column. If the table has identity columns, a final string lists the positions
        of the columns that need a generated number, such as "0 3".
        """
        table = self.constraints.table
        if table.declaration is not None and identities_of(table.declaration):
            rows = numbered(
                table.name, [each.name for each in table.declaration.fields], rows, row[0].context
            )
        return self.constraints.checked_further(self._resolved(rows, row, updated), row, None)

    def _looked_up(
        self, rows: Iterator[Value], row: Row
    ) -> Iterator[tuple[Change, Valid, _Stored, _Holders]]:
        """Validate rows, and fetch the documents with their keys or their arbiters' values in batches.

        Errors are raised in row order.
        """
        constraints, table = self.constraints, self.constraints.table
        has_key = any(each.is_key for each in constraints.uniques)
        while True:
            group, failure = [], None
            try:
                for key, document in map(self._proposed, islice(rows, LOOKUPS_AT_ONCE)):
                    valid = constraints.valid(document)  # Also a row that is left out must be valid.
                    if has_key and key is None:
                        key = document_key(table.declaration, valid.stored)
                    group.append((Change(table.name, key, document), valid))
            except Failed as error:
                failure = error
            keys = [Range((key,)) for key in sorted({each.key for each, _ in group if each.key is not None})]
            stored = dict(row[0].tables[table.name].within(None, keys, descending=False)) if keys else {}
            holders: _Holders = {}
            for unique in [each for each in self.arbiters if not each.is_key]:
                holders |= constraints.holders(unique, [valid for _, valid in group], row)
            for change, valid in group:
                own = (change.key, stored[change.key]) if change.key and change.key in stored else None
                yield change, valid, own, holders
            if failure is not None:
                raise failure
            if len(group) < LOOKUPS_AT_ONCE:
                return

    def _resolved(
        self, rows: Iterable[Value], row: Row, updated: Updated
    ) -> Iterator[tuple[Change, Valid | None]]:
        constraints, table = self.constraints, self.constraints.table.name
        primary_key = (constraints.table.declaration or Declaration()).primary_key
        keyed = [each for each in constraints.uniques if each.is_key]
        skips_taken = not self.updates and any(each.is_key for each in self.arbiters)
        written: set[object] = set()
        vacated: set[str | None] = set()
        for change, valid, stored, held in self._looked_up(iter(rows), row):
            key = change.key
            if skips_taken and key in row[0].tables[table].taken_keys:
                continue
            if key in vacated:
                raise unsupported_value("a key that another row of the statement has given up")
            marks = {each: key if each.is_key else mark_of(each, valid.typed) for each in constraints.uniques}
            if any(marks[each] in written for each in self.arbiters):
                if self.updates:
                    raise Failed("21000", "ON CONFLICT DO UPDATE command cannot affect row a second time")
                continue
            holders = (stored if each.is_key else held.get(marks[each]) for each in self.arbiters)
            holder = next(filter(None, holders), None)
            if holder is None:
                for each in keyed:
                    if key in written or stored:
                        raise each.violated(constraints.table, valid.typed)
            else:
                new = updated(Change(table, *holder), Change(table, key, valid.typed))
                if new is None or new is MISSING:
                    continue
                if any(new.get(name) != holder[1].get(name) for name in primary_key):
                    vacated.add(holder[0])
                change, marks = Change(table, holder[0], new), {each: marks[each] for each in self.arbiters}
            written.update(each for each in marks.values() if each is not None)
            yield change, valid if holder is None else None

    def _proposed(self, given: Value) -> tuple[str | None, Value]:
        values = [None if each is MISSING else each for each in given]
        declaration = self.constraints.table.declaration
        if declaration is not None and declaration.fields:
            return None, {each.name: value for each, value in zip(declaration.fields, values, strict=True)}
        if None in values:
            raise Failed(NOT_NULL_VIOLATION, 'the columns "key" and "data" cannot be null')
        if not isinstance(values[1], dict):
            raise unsupported_value("a document that is not an object")
        return values[0], values[1]
