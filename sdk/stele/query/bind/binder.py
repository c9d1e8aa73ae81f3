"""Resolve unqualified names that no declaration covers (stele.query.bind.declared_names).

Such a name is a field of the innermost query; fields of an outer query need a prefix. Which table of a join
has the field is decided at run time, because documents have no schema. An ambiguous name is refused.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from enum import Enum, auto
from types import MappingProxyType
from typing import NamedTuple

from stele.query.bind.dialect import Dialect
from stele.query.bind.mistakes import Mistakes
from stele.query.bind.scope import Scope, Variable, with_fields
from stele.query.errors import EvaluationFailed, QueryInvalid, suggestion
from stele.query.syntax.schema import quoted
from stele.query.syntax.tree import Name, Node
from stele.rules.declaration import Declaration


class Role(Enum):
    """What a name is used as, which limits its meanings."""

    VALUE = auto()
    OPERAND = auto()
    """An operand of an operator, a function or SET: neither a whole document nor a table."""

    TERM = auto()
    """Arithmetic within other arithmetic, whose result is not rounded yet."""

    COLUMN = auto()
    """An entire SELECT item or aggregate argument, as in `SUM(a)`. It cannot refer to the outer query."""

    ELEMENT = auto()
    """The entire expression of SELECT VALUE. It is restricted like COLUMN, but is often a whole document."""

    COLLECTION = auto()
    """A place that takes a collection, so the name may be a table."""

    PREFIX = auto()
    """The root of a path, such as `t` in `t.a`. A variable named `t` takes precedence over a field."""


class WholeTable(NamedTuple):
    """A name resolved to a table. `is_collection` means that the context accepts a collection."""

    table: str
    is_collection: bool


class Alias(NamedTuple):
    """The expression that a name stands for: a column of the result in HAVING, or an outer field."""

    expression: Node
    scope: Scope


class Contested(NamedTuple):
    """A name resolved to the variable `row[slot]`, but ambiguous if a document has a field of that name.

    `rivals` lists the documents to check at run time, as (position in the row, error message). With
    `may_agree`, a field whose value equals the variable's is not an error.
    """

    slot: int
    rivals: Sequence[tuple[int, str]]
    may_agree: bool


class BareField(NamedTuple):
    """An unqualified field name, looked up at run time in the FROM variables `holders`.

    `document` is the FROM variable with the same name as the field, if any. If the field is missing, the name
    falls back to its meaning in the enclosing query (`outer`), then to a whole document or table
    (`otherwise`). `if_absent` is the error message if there is still no value.
    """

    name: Name
    holders: Sequence[Variable]
    document: Variable | None
    outer: Meaning | None
    otherwise: Variable | WholeTable | None
    if_absent: str


Meaning = Variable | WholeTable | Alias | Contested | BareField


class Binder:
    """Resolves the names of the statement `text`. `unreadable` tables are write-only."""

    def __init__(
        self,
        text: str,
        dialect: Dialect,
        unreadable: frozenset[str] = frozenset(),
        declarations: Mapping[str, Declaration] = MappingProxyType({}),
        *,
        is_draft: bool = False,
        tables_with_unseen: frozenset[str] = frozenset(),
    ) -> None:
        self.is_draft = is_draft
        """Whether this pass only finds the tables used. Schemas are unknown, so no field is refused."""

        self.declarations = declarations
        """The declarations of the tables that the statement names."""

        self.tables_with_unseen = tables_with_unseen
        """The tables in which PartiQL may miss a column's value: see stele.rules.initial_values."""

        self.text = text
        self.dialect = dialect
        self.unreadable = unreadable
        self.mistakes = Mistakes(text, dialect)
        self.collection_tables: set[str] = set()
        """The tables named in FROM, or elsewhere as a collection."""

        self.fields_like_tables: set[int] = set()
        """The row positions of tables whose name is also used as a field, as in `FROM tag WHERE tag = 1`."""

        self.key_parameters: dict[int, bool] = {}
        """The parameters that are compared with the key of a document; True for a list of keys."""

    def wrong(self, message: str, node: Node) -> QueryInvalid:
        return QueryInvalid(message, self.text, node.at)

    def failed(self, message: str, node: Node) -> EvaluationFailed:
        return EvaluationFailed(message, self.text, node.at)

    def resolve(self, node: Name, scope: Scope, role: Role) -> Meaning:
        """Resolve a name to a variable, table, alias or field. Raises QueryInvalid."""
        table, variable = scope.table(scope.unscoped(node)), scope.variable(node)
        if role is Role.COLLECTION and variable is None:
            self.check_table(node, scope.tables)
            if node.is_query and not node.scoped:
                name, fields = quoted(node.text), fields_of(scope.documents()[0], node)
                message = f"{name} is a query of WITH: write (SELECT * FROM {name})"  # noqa: S608
                raise self.wrong(f"{message}, or {fields} for the field" if fields else message, node)
        # In `FROM Orders AS orders, orders.items` the second name is the first source's variable.
        is_variable = table != node.text and variable is not None and variable.name == node.text
        if table is not None and scope.in_from and not is_variable:
            return WholeTable(table, is_collection=True)
        if scope.is_hidden(node):
            raise self.wrong(not_grouped(node), node)
        if variable is not None:
            inside = scope.documents_within(variable)
            if node.scoped or scope.in_from or role is Role.PREFIX or not (inside or variable.is_implied):
                self._check_single(node, variable, scope)
                return self._variable(node, variable, scope, role)
            if not variable.is_implied:
                return self._outer_variable(node, variable, inside, role)
        for each in scope.columns:
            if each.name is not None and node.matches(each.name.text):
                return Alias(each.expression, replace(scope, columns=()))
        if node.scoped and self.dialect.reports_mistakes and not scope.in_from:
            # In a write, `@name` meant as another database's parameter must not resolve to a table.
            if table is None or (
                self.dialect.refuses_ambiguity and role not in (Role.COLLECTION, Role.PREFIX)
            ):
                raise self.wrong(no_variable(node), node)
            self.check_table(node, scope.tables)
            return WholeTable(table, is_collection=role is not Role.OPERAND)
        found = None if scope.in_from else self._field(node, scope, role)
        if found is not None:
            return found
        if table is not None:
            return WholeTable(table, role is Role.COLLECTION or node.scoped)
        raise self.wrong(self._unknown(node, scope), node)

    def _unknown(self, node: Name, scope: Scope) -> str:
        if node.text in self.unreadable:
            return f"you may write table {node.text!r}, but not read it"
        if scope.grouped is not None:
            return not_grouped(node)
        known = [*scope.tables, *(each.name for level in scope.levels for each in level)]
        hint = suggestion(node.text, known)
        if node.is_quoted and not hint:
            hint = f"; a text is in single quotes, '{node.text}'"
        return f"there is no table {node.text!r}{hint}"

    def _check_single(self, node: Name, variable: Variable, scope: Scope) -> None:
        """Refuse a name that two sources of one FROM have."""
        level = next(each for each in scope.levels if variable in each)
        same = [each for each in level if each.is_named(node)]
        if len(same) > 1 and not variable.is_let and not scope.in_from:
            raise self.wrong(f"{node.text!r} is the name of two variables: rename one with AS or BY", node)

    def _variable(self, node: Name, variable: Variable, scope: Scope, role: Role) -> Meaning:
        """Resolve a name to `variable`, checking for ambiguity with a field of that name."""
        is_document = variable.table is not None
        is_checked = self.dialect.refuses_ambiguity or (is_document and role is Role.OPERAND)
        if node.scoped or scope.in_from or (variable.has_fields and role is Role.PREFIX) or not is_checked:
            return variable
        name = quoted(node.text)
        what = "the whole document" if is_document else "the variable"

        def message(holder: Variable) -> str:
            field = holder.field(node)
            if self.dialect.refuses_ambiguity and holder.key and node.matches(holder.key):
                way_out = f"write @{name}, or give the key another name"
                return f"{name} can mean the key or the field {field}: {way_out}"
            return f"{name} can mean {what} or the field {field}: write {field} or @{name}"

        if self.dialect.refuses_ambiguity and is_document and role in (Role.OPERAND, Role.COLUMN):
            raise self.wrong(message(variable), node)
        beside = with_fields(next(each for each in scope.levels if variable in each))
        return Contested(variable.slot, [(each.slot, message(each)) for each in beside], may_agree=True)

    def _outer_variable(
        self, node: Name, variable: Variable, inside: Sequence[Variable], role: Role
    ) -> Meaning:
        """Resolve a name to an outer query's variable, checking for ambiguity with inner fields."""
        name, own = quoted(node.text), quoted(inside[0].name)
        message = (
            f"{name} can mean the variable of the query around this one, or a field of {own}: write @{name} "
            f"or {own}.{name}"
        )
        if not self.dialect.defers_outer_names or role in (Role.COLUMN, Role.ELEMENT):
            raise self.wrong(message, node)
        return Contested(variable.slot, [(each.slot, message) for each in inside], may_agree=False)

    def _field(self, node: Name, scope: Scope, role: Role) -> Meaning | None:
        """Resolve a name as an unqualified field; None if no documents are in scope."""
        own, around = scope.documents()
        if not own:
            return None
        others = () if around is None else around.documents()[0]
        if scope.grouped is not None:
            hint = f"; for the query around this one, write {fields_of(others, node)}" if others else ""
            raise self.wrong(not_grouped(node) + hint, node)
        if node.outer is not None:
            if_absent = _two_fields(node, (*own, *others)) if self.dialect.refuses_ambiguity else ""
            return BareField(node, own, None, Alias(node.outer, scope), None, if_absent)
        is_column = role in (Role.COLUMN, Role.ELEMENT)
        if self.dialect.refuses_ambiguity:
            self.check_single_holder(node, own, others)
        outer = None
        document = next((each for each in own if each.is_implied and each.is_named(node)), None)
        # A table's name shadows the same name in the outer query.
        if (
            self.dialect.defers_outer_names
            and around
            and not is_column
            and not (document and around.variable(node))
        ):
            outer = self._outer_field(node, around, role)
        if self.dialect.refuses_ambiguity and document is not None and (is_column or role is Role.VALUE):
            name, field = quoted(node.text), document.field(node)
            message = f"{name} can mean the whole document or the field {field}: write {field} or @{name}"
            raise self.wrong(message, node)
        if document is not None and role is Role.OPERAND:
            self.fields_like_tables.add(document.slot)
        otherwise: Variable | WholeTable | None = None if role is Role.OPERAND else document
        if_absent = ""
        if self.dialect.refuses_ambiguity and others and otherwise is None:
            # SQL uses the tables' columns to tell inner from outer fields. Documents have no schema.
            if_absent = _two_fields(node, (*own, *others))
        if otherwise is None and outer is None and (table := scope.table(scope.unscoped(node))) is not None:
            otherwise = WholeTable(table, role is Role.COLLECTION or (node.scoped and is_column))
        if document is not None and document.is_exact:
            node = replace(node, is_quoted=True)
        return BareField(node, own, document, outer, otherwise, if_absent)

    def _outer_field(self, node: Name, around: Scope, role: Role) -> Meaning | None:
        """The meaning of a name in the enclosing query, if it has one."""
        if not around.documents()[0] and around.variable(node) is None:
            return None
        try:
            return self.resolve(node, around, role)
        except QueryInvalid:
            return None

    def check_single_holder(
        self, node: Name, own: Sequence[Variable], others: Sequence[Variable] = ()
    ) -> None:
        """Refuse an unqualified field if a statement that writes has several tables.

        `own` are the query's tables, and `others` those of the outer query.
        """
        if len(own) > 1:
            fields = fields_of((*own, *others), node)
            raise self.wrong(f"{quoted(node.text)} can mean {fields}: write which", node)

    def check_table(self, name: Name, tables: Iterable[str]) -> None:
        """Record that the statement uses table `name`.

        Raises QueryInvalid if the name is ambiguous: `cars`, when the tables are `Cars` and `CARS`.
        """
        same = [each for each in tables if name.matches(each)]
        self.collection_tables.update(same)
        if len(same) > 1 and name.text not in same:
            names = " and ".join(map(quoted, same))
            raise self.wrong(f"tables {names} differ only in case: write the exact name of one", name)


def fields_of(variables: Sequence[Variable], name: Name) -> str:
    """Format the candidates for a field in an error: `a.name or b.name`."""
    return " or ".join(each.field(name) for each in variables)


def _two_fields(node: Name, variables: Sequence[Variable]) -> str:
    return (
        f"{quoted(node.text)} can mean two fields, because a document has none of this name: "
        f"write {fields_of(variables, node)}"
    )


def no_variable(node: Name) -> str:
    return f"there is no variable {quoted(node.text)}; a parameter is a question mark, ?"


def not_grouped(node: Name) -> str:
    return f"{node.text!r} is neither grouped nor within an aggregate such as COUNT"


def two_prefixes(table: Name, field: Name) -> str:
    """The error message for an ambiguous `t.a`, where `t` is both a table and an object field in it."""
    name, part = quoted(table.text), quoted(field.text)
    return (
        f"{name}.{part} can mean the field {part} of the table, or a part of its field {name}: name the "
        f"table, as in {name} AS x, and write x.{part} or x.{name}.{part}"
    )
