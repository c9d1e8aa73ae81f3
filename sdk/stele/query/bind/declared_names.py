"""Resolve names and paths using table schemas and the columns of subqueries.

An unqualified declared field is qualified: `a` becomes `t.a`. Other names are left to
stele.query.bind.binder, which has them looked up in each document at run time.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from stele.query.bind import checks
from stele.query.bind.binder import Binder, Role
from stele.query.bind.inference import member, type_of
from stele.query.bind.mistakes import misspelt
from stele.query.bind.scope import Scope, Variable, key_slot, with_fields
from stele.query.errors import suggestion
from stele.query.syntax.schema import quoted
from stele.query.syntax.tree import Each, Field, Index, Literal_, Name, Node, Parameter, Path
from stele.query.values.names import fold
from stele.query.values.static_types import ANY, Type
from stele.rules.declaration import ION


class DeclaredNames:
    def __init__(self, binder: Binder) -> None:
        self._binder = binder
        self._is_outer: dict[int, bool] = {}
        """Maps a compared name's offset in the SQL to True for an outer field, False for an inner field."""

    def note_comparison(self, operands: Sequence[Node], scope: Scope) -> None:
        """Record whether the names in a subquery's comparison mean inner or outer fields.

        Call this before resolving them. The inner table may have an undeclared field named like an outer
        field. In `a = outer.a`, `a` must be the inner field. In `a = b`, a name that only the outer table
        declares means the outer field, because an index lookup needs the value before it reads a document.
        """
        if len(scope.levels) < 2 or not self._binder.declarations:
            return
        for each in checks.unclear_names(self._binder, operands, scope):
            self._is_outer[each.at] = True
        for name, path in (operands, operands[::-1]) if len(operands) == 2 else ():
            is_pair = isinstance(name, Name) and isinstance(path, Path) and path.steps == (Field(name),)
            if is_pair:
                self._is_outer[name.at] = False

    def name(self, node: Name, scope: Scope, role: Role) -> Node:
        """Resolve a name using the tables' schemas.

        Raises QueryInvalid for an unknown field if the tables are closed (allow only declared fields).
        """
        variable = scope.variable(node)
        if role is Role.PREFIX and (hidden := scope.hidden(node)) is not None:
            return replace(node, inferred=hidden.type)
        if node.scoped or scope.in_from or (variable is not None and role is Role.PREFIX):
            return node if variable is None else replace(node, inferred=variable.type)
        for column in scope.columns if variable is None else ():
            if column.name is not None and node.matches(column.name.text):
                return replace(node, inferred=type_of(column.expression))
        if self._binder.is_draft and role is not Role.COLLECTION and any(each for _, each in _levels(scope)):
            is_field = variable is None or variable.is_implied
            return Parameter(0, at=node.at) if is_field else replace(node, scoped=True)
        passed: list[Sequence[Variable]] = []
        for level, holders in _levels(scope):
            found = [(each, type_) for each in holders if (type_ := member(each.type, node))]
            # A declared field takes precedence over a table's name, and over its own GROUP BY key's name.
            is_key = variable is not None and len(found) == 1 and bool(self._binder.declarations)
            is_key = is_key and key_slot(_path(node, *found[0]), scope) is not None
            if variable is not None and variable in level and not (is_key or (variable.is_implied and found)):
                if passed and (variable.is_implied or not self._binder.declarations):
                    return node
                return replace(node, scoped=bool(passed), inferred=variable.type)
            are_known = all(each.type.knows_fields for each in holders)
            if len(found) == 1 and (are_known or not passed):
                holder, type_ = found[0]
                if are_known and self._binder.declarations:
                    if (
                        passed
                        and role in (Role.COLUMN, Role.ELEMENT)
                        and not self._allows_column(node, passed[0])
                    ):
                        return node
                    return self._field(node, holder, type_, passed, scope)
                return node if passed else replace(node, inferred=type_)
            if found or not are_known:
                break
            passed += [holders] if holders else []
        if passed and variable is None and scope.table(node) is None:
            self._unknown(passed[0], (node,), [each.type for each in passed[0]])
        return node

    def _allows_column(self, node: Name, own: Sequence[Variable]) -> bool:
        """Whether a subquery may select an outer field without qualifying it. If so, add a warning.

        It is often a mistake: `id IN (SELECT id FROM t)` is always true if `t` has no field `id`.
        """
        if self._binder.dialect.refuses_ambiguity:
            return False
        message = f"no matching document has a field {quoted(node.text)}, so it may mean the outer query's"
        self._binder.mistakes.suspect([each.origin for each in own], (node,), message)
        return True

    def _field(
        self, node: Name, holder: Variable, type_: Type, passed: Sequence[Sequence[Variable]], scope: Scope
    ) -> Node:
        """Bind a name to the field that the FROM variable `holder` declares.

        `passed` has the variables of the nested queries that were searched first. They do not declare the
        name, but their documents may have such a field, so the name may be left to resolve at run time.
        """
        path = _path(node, holder, type_)
        if not passed or all(each.type.is_closed for each in passed[0]):
            return path
        is_outer = self._is_outer.get(node.at)
        if is_outer is False or self._binder.dialect.defers_outer_names:
            return node
        is_grouped = scope.grouped is not None or key_slot(path, scope) is not None
        return path if is_outer or is_grouped else replace(node, outer=path, inferred=type_)

    def path(self, node: Path, root: Node, steps: Sequence[Node], scope: Scope) -> Path:
        """Build a typed path from bound parts. Raises QueryInvalid for a field that a closed table lacks."""
        type_, is_many = type_of(root), False
        before: Sequence[Node] = ()
        if isinstance(root, Path) and isinstance(node.root, Name) and key_slot(root, scope) is None:
            before, root = root.steps, root.root
        variable = scope.variable(root) or scope.hidden(root)
        names = [each.name for each in before if isinstance(each, Field)]
        for step in steps:
            before = (*before, _within(type_, step))
            match step:
                case Field():
                    names.append(step.name)
                    type_ = self._member(type_, () if variable is None else (variable,), tuple(names))
                case Index(key=Literal_(value=str() as text)):
                    names.append(Name(text, is_quoted=True, text=text))
                    type_ = type_.fields.get(text, ANY)
                case Index() | Each(of_object=False):
                    type_ = type_.items or ANY
                case _:
                    type_, variable = ANY, None
            is_many |= isinstance(step, Each)
        inferred = Type("ARRAY", items=type_) if is_many else type_
        return Path(root, tuple(before), at=node.at, inferred=inferred)

    def _member(self, holder: Type, variables: Sequence[Variable], names: tuple[Name, ...]) -> Type:
        found = member(holder, names[-1])
        if found is None and holder.knows_fields:
            self._unknown(variables, names, [holder])
        elif found is None and holder.is_declared and holder.kind != "OBJECT":
            advice = ": name the array in FROM, or an element as in [0]" if holder.kind == "ARRAY" else ""
            consequence = f"and has no field {quoted(names[-1].text)}{advice}"
            self._binder.mistakes.wrong_type(holder, consequence, names[-1])
        return found or ANY

    def _unknown(
        self, variables: Sequence[Variable], names: tuple[Name, ...], holders: Sequence[Type]
    ) -> None:
        """Report an undeclared field: an error in closed tables, a warning if it looks misspelt."""
        name = names[-1]
        if name.matches(ION) or not self._binder.declarations:
            return
        if all(each.is_closed and each.is_declared for each in holders):
            hint = suggestion(name.text, [text for each in holders for text in each.fields])
            raise self._binder.wrong(f"the table is closed, and has no field {quoted(name.text)}{hint}", name)
        origins = [each.origin for each in variables if each.origin is not None]
        if origins and (message := misspelt(name, holders)):
            self._binder.mistakes.suspect(origins, names, message)


def _path(node: Name, holder: Variable, type_: Type) -> Path:
    root = Name(fold(holder.name), scoped=True, text=holder.name, origin=holder.origin, at=node.at)
    return Path(root, (_within(holder.type, Field(node, at=node.at)),), at=node.at, inferred=type_)


def _within(holder: Type, step: Node) -> Node:
    """Give a path step the type of the object that it reads, if PartiQL may miss values in it."""
    return replace(step, inferred=holder) if holder.unseen and not isinstance(step, Each) else step


def _levels(scope: Scope) -> Iterator[tuple[Sequence[Variable], Sequence[Variable]]]:
    """Yield (visible variables, pre-GROUP BY variables that have fields) per query, innermost first."""
    hidden = {len(group.levels): before.levels[0] for group, _, before in scope.groups()}
    for number, level in enumerate(scope.levels):
        yield level, with_fields(hidden.get(len(scope.levels) - number, level))
