"""Check the constraints of a table at each statement, as PostgreSQL does.

The commit checks them again. A constraint that needs a table the client may not read is checked only then.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, NamedTuple

from stele.format.errors import CanonicalError
from stele.query.execute import run
from stele.query.execute.run import Row
from stele.query.plan.changes import Change
from stele.query.postgres import text_forms
from stele.query.postgres.advice import DELETES
from stele.query.postgres.key_names import key_name, properties_of
from stele.query.postgres.quoting import quote_ident
from stele.query.postgres.sqlstates import NOT_SUPPORTED, Failed, Violation
from stele.query.postgres.types import of_field
from stele.query.syntax.schema import Table, path_of
from stele.query.values.answers import Encoded, document_of
from stele.query.values.documents import read
from stele.query.values.model import MISSING, Value
from stele.query.values.order import order_key
from stele.query.values.ranges import Range
from stele.rules.computed_fields import computed_among, inputs_of
from stele.rules.declaration import Declaration, Field, Reference, field_named, quoted
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated
from stele.rules.index_layout import Document, layout_of
from stele.rules.initial_values import with_not_nulls
from stele.rules.keys import check_key, document_key
from stele.rules.references import References, Target, keys_of
from stele.rules.sql import Computed

NOT_NULL_VIOLATION = "23502"
FOREIGN_KEY_VIOLATION = "23503"
UNIQUE_VIOLATION = "23505"
LOOKUPS_AT_ONCE = 256
CHECK_VIOLATION = "23514"


class Unique(NamedTuple):
    """A uniqueness constraint, enforced by a unique index or, if `is_key`, by the document key.

    `columns` include the names of computed fields. `owner` is their table, if there are any.
    """

    name: str
    columns: tuple[str, ...]
    is_key: bool = False
    owner: Table | None = None

    @property
    def computed(self) -> list[Computed]:
        return computed_among(self.owner.sql, self.columns) if self.owner else []

    def values_in(self, document: Mapping[str, Value]) -> list[Value]:
        if self.owner is not None:
            layout = layout_of(tuple(map(quoted, self.columns)), self.owner.declaration, self.owner.sql)
            inputs = {each: document.get(each) for each in inputs_of(layout.computed)}
            found = layout.completed(Document(document_of(inputs, self.owner.typed_declaration)))
            document = {**document, **{each.name: found.value_at((each.name,)) for each in layout.computed}}
        return [*map(document.get, self.columns)]

    @property
    def elements(self) -> list[tuple[str, str | None]]:
        """The column and function of each field, without the condition of a partial index."""
        computed = {each.name: each for each in self.computed if each.function != "length"}
        columns = [self.owner.sql.shown_path((each,))[0] if self.owner else each for each in self.columns]
        return [
            (computed[each].operand.path[0], computed[each].function) if each in computed else (each, None)
            for each in columns
            if each not in computed or computed[each].function != "where"
        ]

    def violated(self, table: Table, document: Mapping[str, Value]) -> Violation:
        fields = {each.name: each for each in (table.declaration or Declaration()).fields}
        duplicate = ""
        if table.may_read and fields:
            names, texts = [], []
            for (column, function), value in zip(self.elements, self.values_in(document), strict=False):
                name, type_ = quote_ident(table.sql.column_label(column)), of_field(fields[column])
                names.append(f"{function}({name}{'::text' * (type_.name != 'text')})" if function else name)
                texts.append(text_forms.writer(type_)(value if function else document.get(column)))
            duplicate = f"Key ({', '.join(names)})=({', '.join(map(str, texts))}) already exists."
        label = table.sql.index_label(self.name)
        message = f'duplicate key value violates unique constraint "{label}"'
        return Violation(UNIQUE_VIOLATION, message, table.label, label, duplicate=duplicate)


class Valid(NamedTuple):
    """A document as it is stored, and as the engine reads it."""

    stored: dict[str, Any]
    typed: dict[str, Value]
    payload: bytes


def uniques_of(table: Table) -> list[Unique]:
    """The unique constraints of a table. The key comes first, if there is one."""
    declaration = table.declaration
    key = ("key",) if declaration is None or not declaration.fields else declaration.primary_key
    found = [Unique(key_name(table.name, declaration), key, is_key=True)] if key else []
    for index in table.indexes:
        if index.unique and (columns := columns_in(index.fields, declaration, table.sql.computed)):
            found.append(
                Unique(index.name, columns, owner=table if computed_among(table.sql, columns) else None)
            )
    return found


def columns_in(
    paths: Iterable[str], declaration: Declaration | None, computed: Iterable[str] = ()
) -> tuple[str, ...]:
    """The column names for an index's paths; empty unless every path is a declared or computed field."""
    fields = [*(declaration or Declaration()).fields, *[Field("STRING", each) for each in computed]]
    found = [field_named(fields, steps[0]) if len(steps) == 1 else None for steps in map(path_of, paths)]
    return () if None in found else tuple([each.name for each in found if each])


def mark_of(unique: Unique, document: Mapping[str, Value]) -> object:
    """A document's hashable key in a unique index; None if it has a null, which never conflicts."""
    values = unique.values_in(document)
    return None if None in values else (unique.name, *map(order_key, values))


class Constraints:
    """Checks a statement's changes against the constraints of one table."""

    def __init__(self, table: Table, tables: Iterable[Table]) -> None:
        self.table = table
        self.uniques = uniques_of(table)
        self._declaration = with_not_nulls(table.declaration or Declaration(), table.entry.sql)
        self._references = References(each.entry for each in tables if each.may_read)
        keys = [properties_of(table.declaration, each) for each in keys_of(table)]
        self._deferrable = {each.name for each in keys if each.deferrable}
        """The leader checks these keys, when the transaction's SET CONSTRAINTS say so."""
        referrers = self._references.referrers.get(table.name, ())
        self._refusing = [each for each in referrers if isinstance(each[1], Reference)]
        """The keys to this table that refuse deletes. The leader runs the actions of the others."""

    @property
    def related(self) -> list[str]:
        """The targets of this table's foreign keys, and the first table that refers to this table."""
        referrers = self._references.referrers.get(self.table.name, ())[:1]
        return [*[each.table for each in keys_of(self.table)], *[each.name for each, _ in referrers]]

    def valid(self, document: Value) -> Valid:
        """Encode a document and check its types, NOT NULL and CHECK constraints. Raises Failed."""
        try:
            payload = document_of(document, self._declaration)
            stored = rules_of(self._declaration).check_payload(payload)
            return Valid(stored, read(payload, self._declaration), payload)
        except CanonicalError as error:
            if error.code == "number-out-of-range":
                message = (
                    "a document cannot hold a number between 2^53 and 1e21 as a float: use a numeric column"
                )
                raise Failed(NOT_SUPPORTED, message) from None
            raise Failed(NOT_SUPPORTED, f"a document cannot hold this value: {error}") from None
        except ConstraintViolated as error:
            raise self._failed(error) from None

    def _failed(self, error: ConstraintViolated) -> Failed:
        relation = f'relation "{self.table.label}"'
        if error.rule == "not-null":
            column = self.table.sql.column_label(error.field.strip('"'))
            message = f'null value in column "{column}" of {relation} violates not-null constraint'
            return Violation(NOT_NULL_VIOLATION, message, self.table.label, column=column)
        if any(each.name == error.rule for each in self._declaration.checks):
            message = f'new row for {relation} violates check constraint "{error.rule}"'
            return Violation(CHECK_VIOLATION, message, self.table.label, error.rule)
        return Failed(NOT_SUPPORTED, f"{relation} cannot hold this row: {error.fact}")

    def holders(self, unique: Unique, rows: Iterable[Valid], row: Row) -> dict[object, tuple[str, Value]]:
        """The stored (key, document) pairs that new rows duplicate in a unique index, by `mark_of`."""
        documents: run.Table = row[0].tables[self.table.name]
        marked = {mark: each.typed for each in rows if (mark := mark_of(unique, each.typed)) is not None}
        if not marked or not self.table.may_read:
            return {}
        wanted = [Range(tuple(unique.values_in(typed))) for typed in marked.values()]
        found = documents.within(unique.name, wanted, descending=False)
        return {mark: each for each in found if (mark := mark_of(unique, each[1])) in marked}

    def _with_holders(
        self, changes: Iterator[tuple[Change, Valid | None]], uniques: Sequence[Unique], row: Row
    ) -> Iterator[tuple[Change, Valid | None, Valid | None, Mapping[object, tuple[str, Value]]]]:
        """Add each change's valid document, and the holders of its unique values, which are read in batches.

        Errors are raised in row order.
        """
        at_once = LOOKUPS_AT_ONCE if uniques else 1
        while True:
            group, failure, holders = [], None, dict[object, tuple[str, Value]]()
            try:
                for change, known in islice(changes, at_once):
                    valid = None if change.document is MISSING else known or self.valid(change.document)
                    group.append((change, known, valid))
            except Failed as error:
                failure = error
            for unique in uniques:
                holders |= self.holders(unique, [valid for _, _, valid in group if valid is not None], row)
            for each in group:
                yield *each, holders
            if failure is not None:
                raise failure
            if len(group) < at_once:
                return

    def checked(
        self, changes: Iterable[Change], row: Row, columns: Collection[str] | None
    ) -> Iterator[Change]:
        """Check and yield each change. `columns` are the assigned columns; None means all. Raises Failed."""
        return self.checked_further(((each, None) for each in changes), row, columns)

    def checked_further(
        self, changes: Iterable[tuple[Change, Valid | None]], row: Row, columns: Collection[str] | None
    ) -> Iterator[Change]:
        """Yield the changes to write, checking each against the table's constraints.

        Each input change is paired with the result of `valid` for its document, or None to compute it here.
        """

        def is_set(names: Iterable[str]) -> bool:
            return columns is None or any(each in columns for each in names)

        uniques = [
            each
            for each in self.uniques
            if not each.is_key and is_set([*each.columns, *inputs_of(each.computed)])
        ]
        marks: set[object] = set()
        written: set[tuple[str, str | None]] = set()
        targets: dict[Target, None] = {}
        for change, known, valid, holders in self._with_holders(iter(changes), uniques, row):
            if valid is None:
                self._check_deleted()
                yield change
                continue
            # A new row has its key already. A key that does not fit is reported next.
            key = change.key if known else document_key(self._declaration, valid.stored) or change.key
            self._check_key(key, valid)
            if self._declaration.primary_key and (change.table, key) in written:
                raise self.uniques[0].violated(self.table, valid.typed)
            if key != change.key:
                self._check_moved(key, valid, row)
            for unique in uniques:
                holder = holders.get(mark := mark_of(unique, valid.typed))
                # An earlier row of the statement may have given up its values.
                is_held = holder and holder[0] != change.key and (change.table, holder[0]) not in written
                if is_held or (mark is not None and mark in marks):
                    raise unique.violated(self.table, valid.typed)
                marks.add(mark)
            written.add((change.table, key))
            if put := self._references.referring(self.table.entry, "", valid.stored):
                targets |= {each: None for each in put.targets if is_set(path[0] for path in each[2].fields)}
            if key != change.key:
                yield Change(change.table, change.key, MISSING)
            yield Change(change.table, key, Encoded(change.document, valid.payload), change.returned)
        for table, target, reference in targets:
            if reference.name in self._deferrable:
                continue
            if (table, target) not in written and not (target and row[0].tables[table].has_key(target)):
                what = f'insert or update on table "{self.table.label}"'
                message = f'{what} violates foreign key constraint "{reference.name}"'
                raise Violation(FOREIGN_KEY_VIOLATION, message, self.table.label, reference.name)

    def _check_key(self, key: str | None, valid: Valid) -> None:
        try:
            check_key(self._declaration, key or "", valid.stored)
        except ConstraintViolated as error:
            raise self._failed(error) from None

    def _check_moved(self, key: str | None, valid: Valid, row: Row) -> None:
        """Check an update of a row's primary key, which becomes a delete and an insert."""
        if self._refusing:
            raise Failed(NOT_SUPPORTED, f"the primary key of a referenced table cannot be updated; {DELETES}")
        if any(row[0].tables[self.table.name].document(key)):
            raise self.uniques[0].violated(self.table, valid.typed)
        row[0].context.warn(
            f"a row of {self.table.label} has a new key; its history, holds and files stay under the old key"
        )

    def _check_deleted(self) -> None:
        for entry, reference in self._refusing:
            if (key := properties_of(entry.declaration, reference)).deferred and key.on_delete != "restrict":
                continue  # The commit refuses it. A program may catch an earlier error, and lose its writes.
            raise Violation(
                FOREIGN_KEY_VIOLATION,
                f'delete on table "{self.table.label}" violates foreign key constraint "{reference.name}" on '
                f'table "{entry.label}": this key refuses all deletes; {DELETES}',
                entry.label,
                reference.name,
            )
