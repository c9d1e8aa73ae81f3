"""Compile SET, REMOVE and INSERT INTO to functions that return an edited copy of a document."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import groupby

from stele.query.bind import checks
from stele.query.bind.binder import two_prefixes
from stele.query.bind.scope import Scope, with_fields
from stele.query.errors import EvaluationFailed
from stele.query.execute.compiler import Compiler
from stele.query.execute.resolution import finder
from stele.query.execute.run import Evaluate, Row, Step
from stele.query.syntax.schema import quoted
from stele.query.syntax.tree import (
    Assign,
    Case,
    Delete,
    Field,
    Index,
    Literal_,
    Name,
    Node,
    Path,
    Put,
    Remove,
    Source,
    Update,
    own_references,
)
from stele.query.values.ion_types import ION, moved
from stele.query.values.model import MISSING, Exact, Value, kind_of, plain
from stele.query.values.names import fold
from stele.query.values.order import order_key
from stele.query.values.timestamps import Timestamp

_Edit = Step
"""A function (document, current row) -> edited document."""

_Place = Step
"""A compiled path step: a function from (object or array, row) to the field name or index to edit."""


class Editor:
    def __init__(self, compiler: Compiler, node: Update | Delete, slot: int, scope: Scope) -> None:
        """Prepare to compile the edits of an UPDATE or DELETE.

        A row is a tuple of variable values. `slot` is the first index after the target document and its key.
        """
        self._compiler = compiler
        self.binder = compiler.binder
        self.dialect = compiler.dialect
        self._failed = compiler.binder.failed
        self._end = None if node.others is None else slot
        """The row position where the read-only variables of joined tables begin; None without a join."""

        self._nested: dict[int, list[tuple[_Place, Node]]] = {}
        """For `FROM t, t.list AS x`: maps the row index of `x` to its compiled path in the document."""
        for each in node.nested if isinstance(node, Update) else ():
            self._nested[slot] = self._places_of_elements(each, slot + 1, scope)
            slot += 2 if each.key is None else 3

    def compile(self, node: Update, scope: Scope, slot: int) -> Callable[[str, Sequence[Row]], Value]:
        """Compile the edits of the document in `slot` to a function of its key and matching rows."""
        self._check_assigned(node, scope)
        edits: list[tuple[_Edit, bool]] = []
        """The edits, each with a flag for removals."""
        for _, group in groupby(node.edits, type):
            together = [*group]
            edits += [(self._edit(each, scope), False) for each in together if not isinstance(each, Remove)]
            removals = [each for each in together if isinstance(each, Remove)]
            edits += [(self._removal(removals, scope), True)] if removals else []
        assigned = [each for each in node.edits if node.nested and isinstance(each, Assign)]
        fixed = [(self._edit(each, scope), each) for each in assigned if self._is_fixed(each, scope)]

        def edited(elements: Sequence[Row]) -> Value:
            document = elements[0][slot]
            for edit, removes in edits:
                for each in reversed(elements) if removes else elements:
                    document = edit(document, each)
            return document

        def checked(name: str, elements: Sequence[Row]) -> Value:
            document = edited(elements if node.others is None else elements[:1])
            others = elements[1:] if node.others is not None else ()
            if any(order_key(edited([each])) != order_key(document) for each in others):
                raise self._failed(f"document {name!r} has several matches, with different values", node)
            for edit, assign in fixed:
                if len({order_key(edit(each[slot], each)) for each in elements}) > 1:
                    raise self._failed(
                        f"document {name!r} has several matches, with different values", assign
                    )
            return document

        return checked

    def assigned(self, node: Update, scope: Scope, slot: int) -> Callable[[Row, Value], Iterator[Value]]:
        """Compile a function from a row and its new document to the top-level fields that SET gives."""
        paths = [self._places(each.target, scope) for each in node.edits if isinstance(each, Assign)]

        def names(row: Row, document: Value) -> Iterator[Value]:
            for path in paths:
                if path:
                    yield plain(path[0][0](plain(row[slot]), row))
                elif isinstance(whole := plain(document), dict):
                    yield from whole

        return names

    def _is_fixed(self, edit: Assign, scope: Scope) -> bool:
        """Whether an edit sets the same field for all elements of a nested collection."""
        if not self.dialect.refuses_ambiguity:
            return False
        return not any(isinstance(_identity(step), Node) for _, step in self._places(edit.target, scope))

    def _check_assigned(self, node: Update, scope: Scope) -> None:
        """Refuse to set a field twice, or both `a` and `a.b`, because one value would be lost."""
        wholes: set[tuple[object, ...]] = set()
        begun: set[tuple[object, ...]] = set()
        for each in node.edits:
            if not isinstance(each, Assign) or not self.dialect.refuses_ambiguity:
                continue
            path = tuple([_identity(step) for _, step in self._places(each.target, scope)])
            beginnings = [path[:end] for end in range(len(path) + 1)]
            if path in begun or not wholes.isdisjoint(beginnings):
                shown = (
                    ".".join("…" if isinstance(step, Node) else str(step) for step in path)
                    or "the whole document"
                )
                raise self.binder.wrong(f"{shown} is set twice, by itself or with a part of it", each)
            wholes.add(path)
            begun.update(beginnings)

    def _places_of_elements(self, node: Source, slot: int, scope: Scope) -> list[tuple[_Place, Node]]:
        """The path from the document to an element of a nested collection.

        The element's index is in `slot`.
        """
        if not isinstance(node.expression, Path):
            raise TypeError("a nested collection has a path")
        return [*self._places(node.expression, scope), (lambda holder, row: row[slot], node)]

    def _removal(self, nodes: Sequence[Remove], scope: Scope) -> _Edit:
        """Compile all targets of one REMOVE."""
        found = [(self._places(node.target, scope), node) for node in nodes]
        checks = [self._check(node, places, scope) for places, node in found]

        def remove(document: Value, row: Row) -> Value:
            for check in checks:
                check(row)

            def place_in_arrays(each: tuple[list[tuple[_Place, Node]], Remove]) -> tuple[list[int], int]:
                steps = [plain(place(MISSING, row)) for place, _ in each[0]]
                return [step for step in steps if type(step) is int], len(steps)

            # Remove the last elements of an array first, so that the indexes of the others remain valid.
            for places, node in sorted(found, key=place_in_arrays, reverse=True):
                path, target = self._follow_path(document, places, row)
                document = self._changed(document, places, row, node, None)
                if path and type(path[-1]) is int and target is not MISSING:
                    document = moved(document, path, -1)
            return document

        return remove

    def _edit(self, node: Assign | Put, scope: Scope) -> _Edit:
        places = self._places(node.target, scope)
        check = self._check(node, places, scope)
        checks.check_text(self.binder, node.value, scope)
        value = self._compiler.single(node.value, scope)
        if isinstance(node, Put):
            place = None if node.place is None else self._compiler.compile(node.place, scope)

            def put(document: Value, row: Row) -> Value:
                check(row)
                given = None if place is None else place(row)
                path, target = self._follow_path(document, places, row)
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
            new = value(row)
            if type(new) is not Timestamp or not new.is_declared:
                new = self.dialect.stored(new)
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
        """For an error, the first MISSING field that `node` reads, or else `node` itself."""
        if isinstance(node, Case):  # A MISSING condition counts as false, so only results matter.
            results = (*[then for _, then in node.branches], node.otherwise)
        else:
            results = (node,)
        for each in own_references(results):
            if self._compiler.single(each, scope)(row) is MISSING:
                return each
        return node

    def _check(
        self, node: Assign | Remove | Put, places: list[tuple[_Place, Node]], scope: Scope
    ) -> Evaluate:
        """As `_target_check`. An edit of a part of a column also reads the column."""
        check = self._target_check(node, scope)
        if len(places) <= (0 if isinstance(node, Put) else 1):
            return check
        return self._compiler.after_reading(places[0][1], scope.levels[0][0], check, scope)

    def _target_check(self, node: Assign | Remove | Put, scope: Scope) -> Callable[[Row], None]:
        """Refuse an ambiguous edit target, and return a per-row check for cases that depend on the data.

        A target is ambiguous if it can mean two fields, or both a field and the whole document.
        """
        root, *steps = (
            (node.target.root, *node.target.steps) if isinstance(node.target, Path) else (node.target,)
        )
        if not isinstance(root, Name):
            raise TypeError("the path of a field begins with a name")
        name, variable = quoted(root.text), scope.variable(root)
        if steps and isinstance(steps[0], Field):
            checks.check_field(self.binder, root, steps[0].name, scope)
        if variable is None:
            holders = with_fields(scope.levels[0])
            if self._end is not None:
                holders = tuple([each for each in holders if each.slot < self._end])
            self.binder.check_single_holder(root, holders)
            return lambda row: None
        if root.scoped or not variable.has_fields or (steps and not variable.is_implied):
            return lambda row: None
        own = f"{name}.{name}"
        whole = (
            f"{name} can mean the whole document or its field {own}: write {own}, or give the document "
            "another name, as in AS x"
        )
        is_field = isinstance(node, Remove) or variable.slot in self.binder.fields_like_tables
        if not steps and variable.is_implied and is_field:
            raise self.binder.wrong(whole, root)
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
            raise self.binder.wrong(f"{root.text!r} is not the table that the statement changes", root)
        elif not variable.has_fields:
            raise self.binder.wrong(f"{root.text!r} is the document's key, which never changes", root)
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
        edited = self.dialect.literals.edited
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
        raise self._failed(f"{kind_of(holder)} has nothing at {at!r}: set the whole value first", step)

    def _follow_path(
        self, document: Value, places: list[tuple[_Place, Node]], row: Row
    ) -> tuple[list[str | int], Value]:
        """Follow a compiled path. Returns (its field names and array indexes, the value there or MISSING).

        Used to update `$ion`, the member that records Ion types. Without that member, the path is empty.
        """
        path: list[str | int] = []
        if self.dialect.has_exact_values or not isinstance(document, dict) or ION not in document:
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
            raise self._failed(f"AT takes a position from 0 to {len(holder)}, the length of the array", node)
        return [*holder[:place], value, *holder[place:]]


def _identity(step: Node) -> object:
    """A key for comparing path steps: the field name or constant index, else the node."""
    match step:
        case Field(name=name):
            return name.text if name.is_quoted else fold(name.text)
        case Index(key=Literal_(value=str() | int() as value)):
            return value
    return step
