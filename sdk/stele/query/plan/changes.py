"""Compile INSERT, UPDATE and DELETE to functions that return changed documents.

All expressions see the documents as they were before the statement.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import groupby, islice
from operator import itemgetter
from typing import NamedTuple

from stele.query.bind import checks
from stele.query.bind.scope import Scope, Variable, variables
from stele.query.errors import KeyExists, suggestion
from stele.query.execute.edits import Editor
from stele.query.execute.run import Evaluate, Row, Rows, Table
from stele.query.execute.sorting import ROWS_MAX, ordered, with_order_check
from stele.query.execute.suspects import clearing_suspects
from stele.query.plan.primary_key import inserted_key
from stele.query.plan.rewrites.narrowed_join import narrowed_join
from stele.query.plan.sources import UNNAMED, SourcePlanner
from stele.query.syntax.other_databases import UPSERT
from stele.query.syntax.tree import (
    Column,
    Delete,
    Insert,
    Join,
    Literal_,
    Name,
    Node,
    Select,
    Source,
    Star,
    Update,
    terms_of,
)
from stele.query.values.model import MISSING, Exact, Value, as_whole, kind_of, plain
from stele.query.values.names import COMMITTED
from stele.query.values.order import order_key
from stele.rules.declaration import Field, folded, quoted


class Change(NamedTuple):
    """One write that a statement makes. `document` is the new content, or MISSING for a deletion.

    `key` is None if a new document has no key yet. `returned` holds the RETURNING row, if any.
    `undeclared` has the fields that a declared table lacks, and to which the statement itself gives a value.
    """

    table: str
    key: str | None
    document: Value
    returned: tuple[Value, ...] = ()
    undeclared: tuple[str, ...] = ()


Changes = Callable[[Row], Iterator[Change]]
_Returned = Callable[[Row, Value, Change], Change]
"""A function (current row, old document, change) -> the change with its RETURNING row attached."""


Updated = Callable[[Change, Change], Value]
"""Resolves a conflict: maps the stored and the proposed document to the new one, or null to skip."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Merge(Insert):
    """A PostgreSQL INSERT, with or without ON CONFLICT. `resolve` turns the proposed rows into changes.

    `updated` is the DO UPDATE expression. `excluded` binds the proposed document and its key.
    `target` binds the stored document and its key in DO UPDATE, but the resulting document in RETURNING.
    `related` names the other tables that constraint checks read.
    """

    target: Source
    excluded: Source
    updated: Node
    resolve: Callable[[Iterable[Value], Row, Updated], Iterator[Change]] = field(compare=False)
    related: tuple[Name, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckedUpdate(Update):
    """An UPDATE with constraint checks. `check` validates the changes, and reads the `related` tables."""

    check: Callable[[Iterable[Change], Row], Iterator[Change]] = field(compare=False)
    related: tuple[Name, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckedDelete(Delete):
    """A DELETE with a callback, `check`, that enforces constraints by reading the tables in `related`."""

    check: Callable[[Iterable[Change], Row], Iterator[Change]] = field(compare=False)
    related: tuple[Name, ...]


class ChangeCompiler:
    """Compiles statements that change the tables `targets`."""

    def __init__(self, sources: SourcePlanner, targets: Iterable[str]) -> None:
        self._sources = sources
        self._compiler = sources.compiler
        self.binder = sources.binder
        self.dialect = sources.dialect
        self._failed = sources.binder.failed
        self._targets = tuple(targets)

    def compile(self, node: Insert | Update | Delete, scope: Scope) -> Changes:
        """Compile a write to a function that yields its changes. Raises QueryInvalid."""
        if isinstance(node, Insert):
            return self._merge(node, scope) if isinstance(node, Merge) else self._insert(node, scope)
        changes = self._update(node, scope) if isinstance(node, Update) else self._delete(node, scope)
        if not isinstance(node, CheckedUpdate | CheckedDelete):
            return changes
        check = node.check
        return lambda row: check(changes(row), row)

    def target(self, name: Name, scope: Scope) -> str:
        """The table to change. Raises QueryInvalid, also for a read-only one."""
        self.binder.check_table(name, self._targets)
        found = Scope(self._targets).table(name)
        if found is not None:
            return found
        if scope.table(name) is not None:
            raise self.binder.wrong(f"you may read table {name.text!r}, but not write it", name)
        if name.text.startswith(COMMITTED):
            message = f"{name.text} only shows documents: change {name.text.removeprefix(COMMITTED)}"
            raise self.binder.wrong(message, name)
        hint = suggestion(name.text, [*self._targets, *scope.tables])
        hint = hint or f"; make it with CREATE TABLE {name.text}"
        raise self.binder.wrong(f"there is no table {name.text!r}{hint}", name)

    def _returned(
        self, node: Insert | Update | Delete, inner: Scope, slot: int, key: Name | None = None
    ) -> _Returned:
        """Compile RETURNING for the document `row[slot]`. `key` is the alias of its key, as in `BY k`."""
        returning = node.returning
        if returning is None:
            return lambda row, before, change: change
        columns = returning.columns
        if isinstance(columns, Star):
            variable = next(each.name for each in inner.levels[0] if each.slot == slot)
            named = () if key is None else (Column(replace(key, scoped=True)),)
            columns = (Column(Name(variable, is_quoted=True, text=variable), spread=True), *named)
        query = self._compiler.collection(Select(columns, at=returning.at), inner)
        cleared = clearing_suspects(self.binder, lambda row: [row], inner)

        def returned(row: Row, before: Value, change: Change) -> Change:
            table, key, after = change[:3]
            if after is not MISSING:
                after = row[0].context.as_stored(table, key, after)
            shown, other = (before, after) if returning.is_old else (after, before)
            whole, fields = plain(shown), plain(other)
            if returning.only_modified and isinstance(whole, dict) and isinstance(fields, dict):
                shown = {
                    name: value
                    for name, value in whole.items()
                    if name not in fields or order_key(fields[name]) != order_key(value)
                }
            (row,) = cleared((*row[:slot], shown, *row[slot + 1 :]))
            return change._replace(returned=(query(row)[0],))

        return returned

    def _insert(self, node: Insert, scope: Scope) -> Changes:
        table = self.target(node.table, scope)
        if table not in scope.tables and node.on_conflict == "UPDATE":
            # Checks, indexes and limits see the merged document, so their refusals would disclose it.
            message = (
                f"you may write table {table!r}, but not read it, as UPDATE EXCLUDED does: write the whole "
                "document with REPLACE EXCLUDED"
            )
            raise self.binder.wrong(message, node.table)
        declaration = self.binder.declarations.get(table)
        may_have_key = self.binder.is_draft or (declaration and declaration.primary_key)
        if node.on_conflict and node.key is None and not may_have_key:
            message = f"ON CONFLICT needs AT 'key' before it, or a table with a PRIMARY KEY: {UPSERT}"
            raise self.binder.wrong(message, node)
        own = {folded(each) for each in declaration.primary_key} if declaration else set()
        if node.conflicting and not self.binder.is_draft and {*map(folded, node.conflicting)} != own:
            message = (
                "a conflict is always one of keys: write it without names of fields, or with the PRIMARY KEY"
            )
            raise self.binder.wrong(message, node)
        value = self._compiler.collection(node.value, scope)
        key = None if node.key is None else self._compiler.compile(node.key, scope)
        inner = scope.nested().bound(Variable(table, scope.width, is_implied=True, origin=node.at))
        returned = self._returned(node, inner, scope.width)
        defaulted = [
            each
            for each in (declaration.fields if declaration else ())
            if each.plain_default and not each.notes.identity
        ]
        of_key = [each for each in defaulted if folded(each.name) in own]

        def changes(row: Row) -> Iterator[Change]:
            for each in inserted(row):
                yield returned((*row, None), MISSING, each)

        def inserted(row: Row) -> Iterator[Change]:
            found = value(row)
            documents = plain(found) if isinstance(plain(found), list) else [found]
            if key is not None:
                if len(documents) != 1:
                    raise self._failed(f"AT gives one document its key, and here are {len(documents)}", node)
                given = self.dialect.stored(plain(key(row)))
                yield from self._with_key(
                    given, self._object(documents[0], node), table, row, node, defaulted
                )
                return
            seen: set[str] = set()
            for document in documents:
                each = self._completed(self._object(document, node), of_key, row, node)
                derived = inserted_key(declaration, table, each, row)
                if derived is None:
                    yield Change(table, None, self._completed(each, defaulted, row, node))
                elif derived not in seen:
                    seen.add(derived)
                    yield from self._with_key(derived, each, table, row, node, defaulted)
                elif node.on_conflict != "NOTHING":
                    message = f"the statement has two documents with the primary key {derived!r}"
                    raise KeyExists(message, self.binder.text, node.at)

        return changes

    def _merge(self, node: Merge, scope: Scope) -> Changes:
        self.target(node.table, scope)
        value = self._compiler.collection(node.value, scope)
        inner = scope.nested().bound(*variables(node.target, scope.width))
        updated = self._compiler.single(node.updated, inner.bound(*variables(node.excluded, inner.width)))
        returned = self._returned(node, inner, scope.width)

        def changes(row: Row) -> Iterator[Change]:
            def update(stored: Change, proposed: Change) -> Value:
                return updated((*row, stored.document, stored.key, proposed.document, proposed.key))

            for each in node.resolve(value(row), row, update):
                # A delete is the first half of a change of the key.
                yield each if each.document is MISSING else returned((*row, None, each.key), MISSING, each)

        return changes

    def _with_key(
        self, key: Value, document: Value, table: str, row: Row, node: Insert, defaulted: Sequence[Field]
    ) -> Iterator[Change]:
        """Insert a document with this key, or resolve the conflict with the existing one."""
        if not isinstance(key, str):
            raise self._failed(f"a document's key is a text, and AT gives {kind_of(key)}", node.key or node)
        found = row[0].tables[table]
        existing = [each for _, each in found.document(key)] if isinstance(found, Table) else []
        if node.on_conflict == "NOTHING" and isinstance(found, Table) and key in found.taken_keys:
            return
        if existing and not node.on_conflict:
            message = (
                f"table {table!r} has a document {key!r} already; change it with UPDATE, or add "
                "ON CONFLICT DO NOTHING, REPLACE EXCLUDED or UPDATE EXCLUDED"
            )
            raise KeyExists(message, self.binder.text, (node.key or node).at)
        undeclared = self._undeclared(table)(plain(document))
        if existing and node.on_conflict == "UPDATE":
            if Exact in (type(existing[0]), type(document)):
                raise self._failed(
                    "a document with annotations or repeated names only changes as a whole", node
                )
            yield Change(table, key, {**existing[0], **document}, undeclared=undeclared)
        elif not existing or node.on_conflict != "NOTHING":
            yield Change(table, key, self._completed(document, defaulted, row, node), undeclared=undeclared)

    def _undeclared(self, table: str) -> Callable[[Iterable[Value]], tuple[str, ...]]:
        """Return a function that keeps those names which a table with declared fields lacks."""
        declaration = self.binder.declarations.get(table)
        known = {each.name for each in declaration.fields} if declaration else set()
        return lambda names: tuple(
            [each for each in names if type(each) is str and each not in known] if known else ()
        )

    def _completed(self, document: Value, defaulted: Sequence[Field], row: Row, node: Insert) -> Value:
        """A new document with the defaults of those fields in `defaulted` that it lacks."""
        if not (lacking := tuple([each for each in defaulted if each.name not in plain(document)])):
            return document
        if (defaults := row[0].context.defaults) is None or type(document) is Exact:
            message = (
                f"give field {quoted(lacking[0].name)} a value or NULL: a signed document, or one with "
                "annotations or repeated names, does not get its DEFAULT"
            )
            raise self._failed(message, node)
        return {**document, **defaults(lacking)}

    def _object(self, value: Value, node: Node) -> Value:
        if isinstance(plain(value), dict):
            return value
        raise self._failed(f"a document is an object such as {{'a': 1}}, and this is {kind_of(value)}", node)

    def _delete(self, node: Delete, scope: Scope) -> Changes:
        table, rows, inner, _ = self._matching(node, scope)
        slot, key = scope.width, scope.width + 1
        returned = self._returned(node, inner, slot, node.source.key)

        def changes(row: Row) -> Iterator[Change]:
            # With other tables, there can be several rows per document.
            for name, found in groupby(rows(row), itemgetter(key)):
                each = next(found)
                yield returned(each, each[slot], Change(table, name, MISSING))

        return changes

    def _update(self, node: Update, scope: Scope) -> Changes:
        table, rows, inner, editor = self._matching(node, scope)
        edited = editor.compile(node, inner, scope.width)
        assigned, undeclared = editor.assigned(node, inner, scope.width), self._undeclared(table)
        slot, key = scope.width, scope.width + 1
        returned = self._returned(node, inner, slot, node.source.key)

        def changes(row: Row) -> Iterator[Change]:
            # The join with nested collections or other tables yields several rows per document.
            for name, found in groupby(rows(row), itemgetter(key)):
                elements = [*found]
                document = edited(name, elements)
                change = Change(table, name, document, (), undeclared(assigned(elements[0], document)))
                yield returned(elements[0], elements[0][slot], change)

        return changes

    def _matching(self, node: Update | Delete, scope: Scope) -> tuple[str, Rows, Scope, Editor]:
        """Plan which documents an UPDATE or DELETE changes.

        Returns (table name, matching rows with the document key appended, their scope, compiler of edits).
        """
        source = node.source
        if not isinstance(source.expression, Name):
            raise TypeError("only documents of a table can change")
        table = self.target(source.expression, scope)
        if table not in scope.tables:
            message = f"you may write table {table!r}, but not read it: only INSERT works without reading"
            raise self.binder.wrong(message, source.expression)
        keyed = replace(source, key=source.key or UNNAMED)
        nested = node.nested if isinstance(node, Update) else ()
        joined: Source | Join = keyed
        for each in nested:
            joined = Join("inner", joined, replace(each, place=each.place or UNNAMED), at=each.at)
        if node.others is not None:
            joined = Join("inner", joined, node.others, at=node.others.at)
        limited = node.order if node.limit is not None else ()
        for key in limited:
            if isinstance(key.expression, Literal_):
                message = "ORDER BY takes a field here: a constant would choose arbitrary documents"
                raise self.binder.wrong(message, key.expression)
        terms, is_joined = terms_of(node.where), node.others is not None
        ranged, inner = self._sources.ordered_source(
            joined,
            scope.nested(),
            terms,
            limited,
            may_stop=bool(limited),
            is_fixed=is_joined,
            leads=narrowed_join(self._sources, joined, terms, scope, writes=is_joined),
        )
        rows = ranged.rows
        editor = Editor(self._compiler, node, scope.width + 2, inner)
        where = None if node.where is None else self._compiler.condition(node.where, inner)
        meeting = clearing_suspects(
            self.binder, rows if where is None else lambda row: filter(where, rows(row)), inner
        )
        checks.check_absent(self.binder, node, inner)
        limit = None if node.limit is None else self._compiler.compile(node.limit, scope)
        keys = [self._compiler.sort_key(each.expression, inner, meeting) for each in limited]
        if ranged.is_ordered:
            meeting = with_order_check(meeting, keys, limited)
            keys = []

        def matching(row: Row) -> Iterable[Row]:
            found = meeting(row)
            if limit is None:
                return found
            count = self._count(limit(row), node)
            if node.others is not None:
                documents = groupby(found, itemgetter(scope.width + 1))
                return (each for _, rows_of_one in islice(documents, count) for each in rows_of_one)
            if not keys or not limited:
                return islice(found, count)
            found = self._with_any(found, keys[0], limited[0].expression)
            return ordered(found, lambda each: each, keys, limited, count)

        return table, matching, inner, editor

    def _with_any(self, rows: Iterable[Row], key: Evaluate, node: Node) -> Iterator[Row]:
        """Yield `rows`. Fail if there are several and all lack the sort key, which suggests a typo."""
        count, has_key = 0, False
        for each in rows:
            count, has_key = count + 1, has_key or key(each) is not MISSING
            yield each
        if count > 1 and not has_key and self.dialect.refuses_ambiguity:
            raise self._failed("no matching document has a value for ORDER BY: check the field's name", node)

    def _count(self, value: Value, node: Update | Delete) -> int:
        value = as_whole(value)
        if type(value) is int and value >= 0:
            return min(value, ROWS_MAX)
        raise self._failed(f"LIMIT takes a whole number, and gets {kind_of(value)}", node.limit or node)
