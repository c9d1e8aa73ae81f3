"""Compile INSERT, UPDATE and DELETE to functions that return changed documents.

All expressions see the documents as they were before the statement.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from difflib import get_close_matches
from itertools import groupby, islice
from operator import itemgetter
from typing import NamedTuple

from stele.query.compiler import Row
from stele.query.errors import EvaluationFailed
from stele.query.ion_types import ION, moved
from stele.query.names import COMMITTED, fold
from stele.query.operators import as_whole, stored
from stele.query.resolution import finder, two_prefixes
from stele.query.run import Table
from stele.query.schema import quoted
from stele.query.scope import Scope, Variable, with_fields
from stele.query.sorting import ROWS_MAX, ordered
from stele.query.sources import UNNAMED, SourceCompiler
from stele.query.tree import (
    Assign,
    Case,
    Column,
    Delete,
    Field,
    Index,
    Insert,
    IsType,
    Join,
    Literal_,
    Name,
    Node,
    Operation,
    Path,
    Put,
    Remove,
    Select,
    Source,
    Star,
    Update,
    chain,
    own_references,
    terms_of,
)
from stele.query.values import MISSING, Exact, Value, kind_of, order_key, plain


class Change(NamedTuple):
    """A changed document: MISSING when deleted.

    `key` is None for a new document without one. `returned` has the row of RETURNING, if there is one.
    """

    table: str
    key: str | None
    document: Value
    returned: tuple[Value, ...] = ()


Changes = Callable[[Row], Iterator[Change]]
_Edit = Callable[[Value, Row], Value]
"""Returns the edited document, for a row."""

_Returned = Callable[[Row, Value, Value], tuple[Value, ...]]
"""Returns the row of RETURNING for a document before and after the change."""

_Place = Callable[[Value, Row], Value]
"""Resolves one step of a path to the name or index in the value that it is applied to."""


class ChangeCompiler:
    """Compiles statements that change the tables `targets`."""

    def __init__(self, compiler: SourceCompiler, targets: Iterable[str]) -> None:
        self._compiler = compiler
        self._targets = tuple(targets)
        self._nested: dict[int, list[tuple[_Place, Node]]] = {}
        """The positions of elements in nested collections, by the slot of their variable."""

        self._end: int | None = None
        """The slot at which the variables of other tables begin, which cannot be edited."""

    def compile(self, node: Insert | Update | Delete, scope: Scope) -> Changes:
        """Raises QueryInvalid."""
        self._compiler.is_writing = not self._compiler.are_exact
        if isinstance(node, Insert):
            return self._insert(node, scope)
        return self._update(node, scope) if isinstance(node, Update) else self._delete(node, scope)

    def target(self, name: Name, scope: Scope) -> str:
        """The table to change. Raises QueryInvalid, also for a read-only one."""
        self._compiler.check_table(name, self._targets)
        found = Scope(self._targets).table(name)
        if found is not None:
            return found
        if scope.table(name) is not None:
            raise self._compiler.wrong(f"you may read table {name.text!r}, but not write it", name)
        if name.text.startswith(COMMITTED):
            message = f"{name.text} only shows documents: change {name.text.removeprefix(COMMITTED)}"
            raise self._compiler.wrong(message, name)
        near = get_close_matches(name.text, [*self._targets, *scope.tables], 1)
        hint = f"; did you mean {near[0]}?" if near else f"; make it with CREATE TABLE {name.text}"
        raise self._compiler.wrong(f"there is no table {name.text!r}{hint}", name)

    def _returned(
        self, node: Insert | Update | Delete, inner: Scope, slot: int, key: Name | None = None
    ) -> _Returned:
        """`slot` is that of the document, whose key has the name `key`."""
        returning = node.returning
        if returning is None:
            return lambda row, before, after: ()
        columns = returning.columns
        if isinstance(columns, Star):
            variable = next(each.name for each in inner.levels[0] if each.slot == slot)
            named = () if key is None else (Column(replace(key, scoped=True)),)
            columns = (Column(Name(variable, is_quoted=True, text=variable), spread=True), *named)
        query = self._compiler.collection(Select(columns, at=returning.at), inner)

        def returned(row: Row, before: Value, after: Value) -> tuple[Value, ...]:
            shown, other = (before, after) if returning.is_old else (after, before)
            whole, fields = plain(shown), plain(other)
            if returning.only_modified and isinstance(whole, dict) and isinstance(fields, dict):
                shown = {
                    name: value
                    for name, value in whole.items()
                    if name not in fields or order_key(fields[name]) != order_key(value)
                }
            return (query((*row[:slot], shown, *row[slot + 1 :]))[0],)

        return returned

    def _failed(self, message: str, node: Node) -> EvaluationFailed:
        return EvaluationFailed(message, self._compiler.text, node.at)

    def _insert(self, node: Insert, scope: Scope) -> Changes:
        table = self.target(node.table, scope)
        if table not in scope.tables and node.on_conflict == "UPDATE" and node.returning is not None:
            message = f"you may write table {table!r}, but not read it: leave out RETURNING"
            raise self._compiler.wrong(message, node.returning)
        value = self._compiler.collection(node.value, scope)
        key = None if node.key is None else self._compiler.compile(node.key, scope)
        inner = scope.nested().bound(Variable(table, scope.width, is_implied=True))
        returned = self._returned(node, inner, scope.width)

        def changes(row: Row) -> Iterator[Change]:
            for each in inserted(row):
                yield each._replace(returned=returned((*row, None), MISSING, each.document))

        def inserted(row: Row) -> Iterator[Change]:
            found = value(row)
            documents = plain(found) if isinstance(plain(found), list) else [found]
            if key is not None:
                if len(documents) != 1:
                    raise self._failed(f"AT gives one document its key, and here are {len(documents)}", node)
                given = plain(key(row)) if self._compiler.are_exact else stored(key(row))
                yield from self._with_key(given, self._object(documents[0], node), table, row, node)
                return
            for each in documents:
                yield Change(table, None, self._object(each, node))

        return changes

    def _with_key(self, key: Value, document: Value, table: str, row: Row, node: Insert) -> Iterator[Change]:
        """Insert a document with this key, or resolve the conflict with the existing one."""
        if not isinstance(key, str):
            raise self._failed(f"a document's key is a text, and AT gives {kind_of(key)}", node.key or node)
        found = row[0].tables[table]
        existing = [each for _, each in found.document(key)] if isinstance(found, Table) else []
        if existing and not node.on_conflict:
            message = (
                f"table {table!r} has a document {key!r} already; change it with UPDATE, or add "
                "ON CONFLICT DO NOTHING, REPLACE EXCLUDED or UPDATE EXCLUDED"
            )
            raise self._failed(message, node.key or node)
        if existing and node.on_conflict == "UPDATE":
            if Exact in (type(existing[0]), type(document)):
                raise self._failed(
                    "a document with annotations or repeated names only changes as a whole", node
                )
            document = {**existing[0], **document}
        if not existing or node.on_conflict != "NOTHING":
            yield Change(table, key, document)

    def _object(self, value: Value, node: Node) -> Value:
        if isinstance(plain(value), dict):
            return value
        raise self._failed(f"a document is an object such as {{'a': 1}}, and this is {kind_of(value)}", node)

    def _delete(self, node: Delete, scope: Scope) -> Changes:
        table, rows, inner = self._matching(node, scope)
        slot, key = scope.width, scope.width + 1
        returned = self._returned(node, inner, slot, node.source.key)

        def changes(row: Row) -> Iterator[Change]:
            # With other tables, there can be several rows per document.
            for name, found in groupby(rows(row), itemgetter(key)):
                each = next(found)
                yield Change(table, name, MISSING, returned(each, each[slot], MISSING))

        return changes

    def _update(self, node: Update, scope: Scope) -> Changes:
        table, rows, inner = self._matching(node, scope)
        self._check_assigned(node, inner)
        edits: list[tuple[_Edit, bool]] = []
        """The edits, each with a flag for removals."""
        for _, group in groupby(node.edits, type):
            together = [*group]
            edits += [(self._edit(each, inner), False) for each in together if not isinstance(each, Remove)]
            removals = [each for each in together if isinstance(each, Remove)]
            edits += [(self._removal(removals, inner), True)] if removals else []
        slot, key = scope.width, scope.width + 1
        returned = self._returned(node, inner, slot, node.source.key)

        assigned = [each for each in node.edits if node.nested and isinstance(each, Assign)]
        fixed = [(self._edit(each, inner), each) for each in assigned if self._is_fixed(each, inner)]

        def edited(elements: Sequence[Row]) -> Value:
            document = elements[0][slot]
            for edit, removes in edits:
                for each in reversed(elements) if removes else elements:
                    document = edit(document, each)
            return document

        def changes(row: Row) -> Iterator[Change]:
            # The join with nested collections or other tables yields several rows per document.
            for name, found in groupby(rows(row), itemgetter(key)):
                elements = [*found]
                document = edited(elements if node.others is None else elements[:1])
                others = elements[1:] if node.others is not None else ()
                if any(order_key(edited([each])) != order_key(document) for each in others):
                    raise self._failed(f"document {name!r} has several matches, with different values", node)
                for edit, assign in fixed:
                    if len({order_key(edit(each[slot], each)) for each in elements}) > 1:
                        raise self._failed(
                            f"document {name!r} has several matches, with different values", assign
                        )
                yield Change(table, name, document, returned(elements[0], elements[0][slot], document))

        return changes

    def _is_fixed(self, edit: Assign, scope: Scope) -> bool:
        """Whether an edit sets the same field for all elements of a nested collection."""
        if self._compiler.are_exact:
            return False
        return not any(isinstance(_identity(step), Node) for _, step in self._places(edit.target, scope))

    def _check_assigned(self, node: Update, scope: Scope) -> None:
        """Refuse to set a field twice, or with a part of it, because one of the values would be lost."""
        wholes: set[tuple[object, ...]] = set()
        begun: set[tuple[object, ...]] = set()
        for each in node.edits:
            if not isinstance(each, Assign) or self._compiler.are_exact:
                continue
            path = tuple([_identity(step) for _, step in self._places(each.target, scope)])
            beginnings = [path[:end] for end in range(len(path) + 1)]
            if path in begun or not wholes.isdisjoint(beginnings):
                shown = (
                    ".".join("…" if isinstance(step, Node) else str(step) for step in path)
                    or "the whole document"
                )
                raise self._compiler.wrong(f"{shown} is set twice, by itself or with a part of it", each)
            wholes.add(path)
            begun.update(beginnings)

    def _matching(
        self, node: Update | Delete, scope: Scope
    ) -> tuple[str, Callable[[Row], Iterable[Row]], Scope]:
        """The table, its matching documents, and the scope for edits.

        The rows have the document's key appended.
        """
        source = node.source
        if not isinstance(source.expression, Name):
            raise TypeError("only documents of a table can change")
        table = self.target(source.expression, scope)
        if table not in scope.tables:
            message = f"you may write table {table!r}, but not read it: only INSERT works without reading"
            raise self._compiler.wrong(message, source.expression)
        keyed = replace(source, key=source.key or UNNAMED)
        nested = node.nested if isinstance(node, Update) else ()
        joined: Source | Join = keyed
        for each in nested:
            joined = Join("inner", joined, replace(each, place=each.place or UNNAMED), at=each.at)
        if node.others is not None:
            joined = Join("inner", joined, node.others, at=node.others.at)
            self._end = scope.width + 2
        limited = node.order if node.limit is not None else ()
        for key in limited:
            if isinstance(key.expression, Literal_):
                message = "ORDER BY takes a field here: a constant would choose arbitrary documents"
                raise self._compiler.wrong(message, key.expression)
        ranged, inner = self._compiler.ordered_source(
            joined,
            scope.nested(),
            terms_of(node.where),
            limited,
            may_stop=bool(limited),
            is_fixed=node.others is not None,
        )
        rows = ranged.rows
        slot = scope.width + 2
        for each in nested:
            self._nested[slot] = self._places_of_elements(each, slot + 1, inner)
            slot += 2 if each.key is None else 3
        where = None if node.where is None else self._compiler.condition(node.where, inner)
        if self._compiler.is_writing:
            self._check_absent(node, inner)
        limit = None if node.limit is None else self._compiler.compile(node.limit, scope)
        sorts = () if ranged.is_ordered else limited
        keys = [self._compiler.compile(each.expression, inner) for each in sorts]

        def matching(row: Row) -> Iterable[Row]:
            found = rows(row) if where is None else filter(where, rows(row))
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

        return table, matching, inner

    def _with_any(self, rows: Iterable[Row], key: Callable[[Row], Value], node: Node) -> Iterator[Row]:
        """The rows. Fails if there are several and all lack the sort key, whose name may be misspelt."""
        count, has_key = 0, False
        for each in rows:
            count, has_key = count + 1, has_key or key(each) is not MISSING
            yield each
        if count > 1 and not has_key and self._compiler.is_writing:
            raise self._failed("no matching document has a value for ORDER BY: check the field's name", node)

    def _check_absent(self, node: Update | Delete, scope: Scope) -> None:
        """Refuse `x.y IS NULL` without the table before it, unless the statement sets `x`.

        It is true for all documents if `x` was meant to be a table. The error does not tell whether there is
        one, because the sender may not be allowed to read it.
        """
        edited: list[Name] = []
        for edit in node.edits if isinstance(node, Update) else ():
            path = edit.target if isinstance(edit.target, Path) else Path(edit.target, ())
            root, first = path.root, path.steps[0] if path.steps else None
            if isinstance(root, Name):
                is_variable = scope.variable(root) is not None
                edited.append(first.name if is_variable and isinstance(first, Field) else root)
        for each in _tested_for_absence(node.where):
            root, first = each.root, each.steps[0]
            if not isinstance(root, Name) or not isinstance(first, Field) or scope.variable(root) is not None:
                continue
            if not any(root.matches(name.text) for name in edited):
                name, field = quoted(root.text), quoted(first.name.text)
                own = quoted(scope.levels[0][0].name)
                message = f"{name} is no table in FROM; for a field {name}, write {own}.{name}.{field}"
                raise self._compiler.wrong(message, root)

    def _places_of_elements(self, node: Source, slot: int, scope: Scope) -> list[tuple[_Place, Node]]:
        """The path from the document to an element of a nested collection.

        The element's index is in `slot`.
        """
        if not isinstance(node.expression, Path):
            raise TypeError("a nested collection has a path")
        return [*self._places(node.expression, scope), (lambda holder, row: row[slot], node)]

    def _count(self, value: Value, node: Update | Delete) -> int:
        value = as_whole(value)
        if type(value) is int and value >= 0:
            return min(value, ROWS_MAX)
        raise self._failed(f"LIMIT takes a whole number, and gets {kind_of(value)}", node.limit or node)

    # Edits of one document.

    def _removal(self, nodes: Sequence[Remove], scope: Scope) -> _Edit:
        """Compile all targets of one REMOVE."""
        found = [(self._places(node.target, scope), node) for node in nodes]
        checks = [self._target_check(node, scope) for node in nodes]

        def remove(document: Value, row: Row) -> Value:
            for check in checks:
                check(row)

            def place_in_arrays(each: tuple[list[tuple[_Place, Node]], Remove]) -> tuple[list[int], int]:
                steps = [plain(place(MISSING, row)) for place, _ in each[0]]
                return [step for step in steps if type(step) is int], len(steps)

            # Remove the last elements of an array first, so that the indexes of the others remain valid.
            for places, node in sorted(found, key=place_in_arrays, reverse=True):
                path, target = self._found(document, places, row)
                document = self._changed(document, places, row, node, None)
                if path and type(path[-1]) is int and target is not MISSING:
                    document = moved(document, path, -1)
            return document

        return remove

    def _edit(self, node: Assign | Put, scope: Scope) -> _Edit:
        places = self._places(node.target, scope)
        check = self._target_check(node, scope)
        self._compiler.check_text(node.value, scope)
        value = self._compiler.single(node.value, scope)
        if isinstance(node, Put):
            place = None if node.place is None else self._compiler.compile(node.place, scope)

            def put(document: Value, row: Row) -> Value:
                check(row)
                given = None if place is None else place(row)
                path, target = self._found(document, places, row)
                document = self._changed(
                    document, places, row, node, lambda holder: self._put(holder, value(row), given, node)
                )
                if path and isinstance(target, list):
                    at = plain(given)
                    document = moved(document, [*path, len(target) if at is None else at], 1)
                return document

            return put

        def assign(document: Value, row: Row) -> Value:
            check(row)
            new = value(row) if self._compiler.are_exact else stored(value(row))
            name = node.target
            if isinstance(name, Name) and not places and not isinstance(plain(new), dict):
                raise self._failed(
                    f"{name.text} is the whole document here, an object, and this is {kind_of(new)}; its "
                    f"field of that name is {name.text}.{name.text}",
                    node,
                )
            if new is MISSING:
                error = EvaluationFailed(
                    "the value to set is missing: a field of the right side does not exist, or has a wrong "
                    "type. Leave such documents out with WHERE, or give COALESCE(…, NULL)"
                )
                raise self._compiler.placed(error, self._missing_part(node.value, scope, row), scope, row)
            return self._changed(document, places, row, node, lambda _: new)

        return assign

    def _missing_part(self, node: Node, scope: Scope, row: Row) -> Node:
        """The first field that makes a value missing, or else all of the expression."""
        if isinstance(node, Case):  # A missing condition is not true, which makes no value missing.
            results = (*[then for _, then in node.branches], node.otherwise)
        else:
            results = (node,)
        for each in own_references(results):
            if self._compiler.single(each, scope)(row) is MISSING:
                return each
        return node

    def _target_check(self, node: Assign | Remove | Put, scope: Scope) -> Callable[[Row], None]:
        """Refuses a target that can mean two fields, or a field and the whole document."""
        root, *steps = (
            (node.target.root, *node.target.steps) if isinstance(node.target, Path) else (node.target,)
        )
        if not isinstance(root, Name):
            raise TypeError("the path of a field begins with a name")
        name, variable = quoted(root.text), scope.variable(root)
        if steps and isinstance(steps[0], Field):
            self._compiler.check_field(root, steps[0].name, scope)
        if variable is None:
            holders = with_fields(scope.levels[0])
            if self._end is not None:
                holders = tuple([each for each in holders if each.slot < self._end])
            self._compiler.check_single_holder(root, holders)
            return lambda row: None
        if root.scoped or not variable.has_fields or (steps and not variable.is_implied):
            return lambda row: None
        own = f"{name}.{name}"
        whole = (
            f"{name} can mean the whole document or its field {own}: write {own}, or give the document "
            "another name, as in AS x"
        )
        is_field = isinstance(node, Remove) or variable.slot in self._compiler.fields_like_tables
        if not steps and variable.is_implied and is_field:
            raise self._compiler.wrong(whole, root)
        first = steps[0] if steps else None
        if first is not None and (not isinstance(first, Field) or variable.is_named(first.name)):
            return lambda row: None
        find = finder(replace(root, is_quoted=root.is_quoted or variable.is_exact))

        def unlike_table(row: Row) -> None:
            document = plain(row[variable.slot])
            inner = find(document) if type(document) is dict else MISSING
            if first is None and inner is not MISSING:
                raise self._failed(whole, root)
            if isinstance(first, Field) and type(plain(inner)) is dict:
                raise self._failed(two_prefixes(root, first.name), root)

        return unlike_table

    def _places(self, target: Name | Path, scope: Scope) -> list[tuple[_Place, Node]]:
        """The path to the target of an edit. The name of the table means the document itself."""
        root = target.root if isinstance(target, Path) else target
        steps: tuple[Node, ...] = target.steps if isinstance(target, Path) else ()
        if not isinstance(root, Name):
            raise TypeError("the path of a field begins with a name")
        variable = scope.variable(root)
        if variable is None:
            steps = (Field(root, at=root.at), *steps)
        elif self._end is not None and variable.slot >= self._end:
            raise self._compiler.wrong(f"{root.text!r} is not the table that the statement changes", root)
        elif not variable.has_fields:
            raise self._compiler.wrong(f"{root.text!r} is the document's key, which never changes", root)
        before = [] if variable is None else self._nested.get(variable.slot, [])
        return [*before, *[(self._place(each, scope), each) for each in steps]]

    def _place(self, step: Node, scope: Scope) -> _Place:
        if isinstance(step, Field):
            name = step.name

            def named(holder: Value, row: Row) -> Value:
                if isinstance(holder, dict) and name.text not in holder:
                    return next((each for each in holder if name.matches(each)), name.text)
                return name.text

            return named
        if not isinstance(step, Index):
            raise TypeError(f"nothing can be changed at {type(step).__name__}")
        key = self._compiler.compile(step.key, scope)
        return lambda holder, row: key(row)

    def _changed(
        self,
        holder: Value,
        places: list[tuple[_Place, Node]],
        row: Row,
        node: Assign | Remove | Put,
        edit: Callable[[Value], Value] | None,
    ) -> Value:
        """Copy `holder` with `edit` applied at the end of the path.

        None removes the target. Missing objects on the path are created. If a value on the path is neither
        object nor array, a removal has no effect, and any other edit raises an error.
        """
        edited = self._compiler.edited
        if edited and type(holder) is Exact and (places or isinstance(node, Put)):
            before = holder.plain
            if isinstance(before, dict | list):
                after = self._changed(before, places, row, node, edit)
                try:
                    return holder if after is before else edited(holder.whole, before, after)
                except EvaluationFailed as error:
                    raise self._failed(str(error), node) from None
        if not places:
            return MISSING if edit is None else edit(holder)
        (place, step), *rest = places
        if holder is MISSING and edit is not None:
            holder = {}
        at = plain(place(holder, row))
        if isinstance(holder, dict) and isinstance(at, str):
            if edit is None and at not in holder:
                return holder
            new = self._changed(holder.get(at, MISSING), rest, row, node, edit)
            if new is MISSING:
                return {name: value for name, value in holder.items() if name != at}
            return {**holder, at: new}
        if isinstance(holder, list) and type(at) is int and 0 <= at < len(holder):
            new = self._changed(holder[at], rest, row, node, edit)
            return [*holder[:at], *([] if new is MISSING else [new]), *holder[at + 1 :]]
        if edit is None:
            return holder
        if isinstance(holder, list) and type(at) is int:
            raise self._failed(
                f"the array has {len(holder)} elements, and no [{at}]; INSERT INTO adds one", step
            )
        raise self._failed(f"{kind_of(holder)} has nothing at {at!r}: set the whole of it first", step)

    def _found(
        self, document: Value, places: list[tuple[_Place, Node]], row: Row
    ) -> tuple[list[str | int], Value]:
        """The names and indexes on a path, and the value at its end; nothing for documents without `$ion`."""
        path: list[str | int] = []
        if self._compiler.are_exact or not isinstance(document, dict) or ION not in document:
            return path, MISSING
        found: Value = document
        for place, _ in places:
            at = place(found, row)
            path.append(at)
            if isinstance(found, dict) and isinstance(at, str):
                found = found.get(at, MISSING)
            elif isinstance(found, list) and type(at) is int and 0 <= at < len(found):
                found = found[at]
            else:
                return path, MISSING
        return path, found

    def _put(self, holder: Value, value: Value, place: Value, node: Put) -> Value:
        """Copy `holder` with one more element or field."""
        place = plain(place)
        if value is MISSING:
            raise self._failed("the value to insert is missing", node)
        if isinstance(holder, dict) and isinstance(place, str):
            if place in holder:
                raise self._failed(f"there is a field {place!r} already; change it with SET", node)
            return {**holder, place: value}
        if holder is MISSING:
            holder = []
        if not isinstance(holder, list):
            needed = "an object takes AT 'name'" if isinstance(holder, dict) else "SET it to an array first"
            raise self._failed(f"INSERT INTO adds to an array, and this is {kind_of(holder)}: {needed}", node)
        if place is None:
            place = len(holder)
        if type(place) is not int or not 0 <= place <= len(holder):
            raise self._failed(f"AT takes a place from 0 to {len(holder)}, the length of the array", node)
        return [*holder[:place], value, *holder[place:]]


def _tested_for_absence(condition: Node | None, *, is_negated: bool = False) -> Iterator[Path]:
    """The paths for which a condition can be true because they are missing."""
    match condition:
        case Operation(operator="AND" | "OR"):
            for each in chain(condition):
                yield from _tested_for_absence(each, is_negated=is_negated)
        case Operation(operator="NOT", operands=(operand,)):
            yield from _tested_for_absence(operand, is_negated=not is_negated)
        case IsType(operand=Path() as path, type="NULL" | "MISSING") if not is_negated:
            yield path
        case Operation(operator="IS DISTINCT FROM", operands=operands) if not is_negated:
            yield from (each for each in operands if isinstance(each, Path))


def _identity(step: Node) -> object:
    """What tells a step of a path from others."""
    match step:
        case Field(name=name):
            return name.text if name.is_quoted else fold(name.text)
        case Index(key=Literal_(value=str() | int() as value)):
            return value
    return step
