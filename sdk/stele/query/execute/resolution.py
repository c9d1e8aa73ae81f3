"""Read the values of resolved names and of paths, and refuse those that a document makes ambiguous."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from operator import is_not, itemgetter
from typing import NamedTuple

from stele.format.limits import TRANSACTION_ROWS_MAX
from stele.query.bind.binder import BareField, Binder, Contested, WholeTable, no_variable, two_prefixes
from stele.query.bind.scope import Scope, Variable
from stele.query.errors import EvaluationFailed
from stele.query.execute.run import UNBOUND, Evaluate, Row, Step, Table, Unbound
from stele.query.syntax.schema import quoted
from stele.query.syntax.tree import (
    Cast,
    Each,
    Field,
    Index,
    Literal_,
    Name,
    Node,
    Parameter,
    Path,
    own_references,
)
from stele.query.values.model import MISSING, Bag, Exact, Value, as_whole, is_known, plain
from stele.query.values.names import fold, in_other_case
from stele.query.values.order import order_key
from stele.query.values.wrong_types import no_such_part
from stele.rules.initial_values import STORE_INITIAL


def finder(name: Name) -> Callable[[dict[str, Value]], Value]:
    """Look up a field by exact name, then in another case unless the name is quoted."""
    text, folded = name.text, fold(name.text)
    if name.is_quoted:
        return lambda value: value.get(text, MISSING)

    def find(value: dict[str, Value]) -> Value:
        found = value.get(text, MISSING)
        return in_other_case(value, folded, MISSING) if found is MISSING else found

    return find


def has_field(name: Name, *, in_any_case: bool = False) -> Callable[[Value], bool]:
    """Build a test for whether a document has the field `name`, to detect ambiguity.

    `in_any_case` enables a full case-insensitive search. By default, for speed, the test tries only the name
    as written and in lower case.
    """
    if in_any_case:
        find = finder(name)
        return lambda value: type(value) is dict and find(value) is not MISSING
    text, folded = name.text, name.text if name.is_quoted else fold(name.text)
    return lambda value: type(value) is dict and (text in value or folded in value)


def table_value(binder: Binder, node: Name, meaning: WholeTable) -> Evaluate:
    """Compile a table name used as a value. It fails unless a collection is allowed there."""
    table, is_collection = meaning

    def compute(row: Row) -> Value:
        # Tests may pass any value as a table, such as a number.
        if not is_collection and isinstance(row[0].tables[table], Table):
            message = f"{quoted(table)} is a table, not a value: name a field, or write a subquery"
            raise binder.failed(no_variable(node) if node.scoped else message, node)
        return _whole_table(binder, node, table, row)

    return compute


def _whole_table(binder: Binder, node: Name, table: str, row: Row) -> Value:
    """A table's documents. They have no static type, so `stored_only` could not guard their columns."""
    if table in binder.tables_with_unseen:
        message = (
            "a table with a renamed column or an initial value cannot be a value: write (SELECT * FROM table)"
        )
        raise binder.failed(message, node)
    return row[0].table(table)


def contested_value(binder: Binder, node: Name, meaning: Contested) -> Evaluate:
    own, rivals, may_agree = meaning
    find, is_there = finder(node), has_field(node)

    def compute(row: Row) -> Value:
        found = row[own]
        if found is UNBOUND and may_agree:
            return found
        for slot, message in rivals:
            document = plain(row[slot]) if slot < len(row) else None
            field = find(document) if type(document) is dict else MISSING
            if field is not MISSING and (
                order_key(field) != order_key(found) if may_agree else is_there(document)
            ):
                raise binder.failed(message, node)
        return found

    return compute


class Ranged(NamedTuple):
    """A compiled FROM expression.

    `value` computes the table or collection to iterate. `slots` are the row indexes that `value` reads.
    """

    value: Evaluate
    slots: frozenset[int]


def inner_or_outer(
    binder: Binder, field: BareField, outer: Evaluate, sources: Mapping[tuple[int | None, int], Ranged]
) -> Evaluate:
    """Read a name as the subquery's field if any of its documents has it, else as the outer field.

    The choice is the same for all documents of the subquery, and does not depend on its conditions.
    `sources` maps a variable's `(origin, slot)` to the planned FROM item that supplies its documents.
    """
    node, is_in = field.name, has_field(field.name, in_any_case=True)
    own = FieldName(binder, field._replace(outer=None, if_absent=""), None).evaluate()

    def is_in_source(holder: Variable, row: Row) -> bool:
        value, slots = sources[holder.origin, holder.slot]
        given = [row[each] for each in slots]
        before, found = row[0].built.get((compute, holder.slot), (None, False))
        if before is None or any(map(is_not, before, given)):
            whole = value(row[: holder.slot])
            if isinstance(whole, Table):
                found = whole.has_field(node, is_in)
            else:
                found = any(map(is_in, each_element(whole, row)))
            row[0].built[compute, holder.slot] = given, found
        return bool(found)

    def compute(row: Row) -> Value:
        found = own(row)
        if is_known(found) or any(is_in(row[each.slot]) for each in field.holders):
            return found
        if not any(is_in_source(each, row) for each in field.holders):
            return outer(row)
        if found is MISSING and field.if_absent:
            raise binder.failed(field.if_absent, node)
        return found

    return compute


class FieldName:
    """Reads an unqualified field. `outer` evaluates the name in the enclosing query."""

    def __init__(self, binder: Binder, field: BareField, outer: Evaluate | None) -> None:
        self._binder = binder
        self._node = field.name
        self._holders = field.holders
        self._outer = outer
        self._document = field.document
        self._otherwise = (
            None if field.otherwise is None else _other_meaning(binder, field.name, field.otherwise)
        )
        self._if_absent = field.if_absent
        self._find = finder(field.name)
        self._is_there = has_field(field.name)
        self._has_meanings = len(field.holders) > 1 or field.otherwise is not None

    def evaluate(self) -> Evaluate:
        is_simple = not self._has_meanings and self._outer is None and self._document is None
        evaluate = resolved_field(self._holders[0], self._node) if is_simple else self._value

        def certain(row: Row) -> Value:
            found = evaluate(row)
            if found is MISSING:
                raise self._binder.failed(self._if_absent, self._node)
            return found

        return certain if self._if_absent else evaluate

    def _value(self, row: Row) -> Value:
        found, provider = MISSING, None
        for holder in self._holders:
            value = plain(row[holder.slot])
            if value is UNBOUND:
                if provider is not None:
                    return found  # Enough for a lookup. The condition is checked again on the full row.
                raise Unbound
            if provider is not None:
                if self._is_there(value):
                    raise self._ambiguous(provider, holder)
            elif type(value) is dict and (field := self._find(value)) is not MISSING:
                found, provider = field, holder
        if provider is not None:
            self._check_meaning(row, provider)
            return found
        if self._document is not None and type(plain(row[self._document.slot])) is not dict:
            return row[self._document.slot]
        if self._outer is not None:
            found = self._outer(row)
            if found is not MISSING:
                return found
        if self._otherwise is not None:
            evaluate, meaning = self._otherwise
            found = evaluate(row)
            if found is not MISSING:
                self._check_meaning(row, meaning)
                return found
        is_unmatched = any(each.may_be_unmatched and row[each.slot] is None for each in self._holders)
        return None if is_unmatched else MISSING

    def _check_meaning(self, row: Row, meaning: Variable | str) -> None:
        """Raise EvaluationFailed if this name resolved to another variable or table in an earlier row."""
        if self._has_meanings:
            before = row[0].built.setdefault(self, meaning)
            if before is not meaning:
                raise self._ambiguous(before, meaning)

    def _ambiguous(self, *meanings: Variable | str) -> EvaluationFailed:
        one, other = [each if isinstance(each, str) else each.field(self._node) for each in meanings]
        return self._binder.failed(
            f"{quoted(self._node.text)} can mean {one} or {other}: write which", self._node
        )


def _other_meaning(binder: Binder, node: Name, meaning: Variable | WholeTable) -> tuple[Evaluate, str]:
    """Compile a name as a variable or a table, for documents that have no field of that name.

    Returns (the function that reads the value, a description for error messages).
    """
    if isinstance(meaning, Variable):
        return itemgetter(meaning.slot), f"the document, x in FROM {quoted(meaning.name)} AS x"
    table, is_collection = meaning

    # Tests may pass any value as a table, such as a number.
    def of_table(row: Row) -> Value:
        is_meant = is_collection or not isinstance(row[0].tables[table], Table)
        return _whole_table(binder, node, table, row) if is_meant else MISSING

    return of_table, f"table {quoted(table)}"


DeadEnd = Callable[[Value, Row, bool], Value]
"""The result of a path step on a value of a wrong type. The flag tells a field from an element."""


def nothing(value: Value, row: Row, is_field: bool) -> Value:
    return MISSING


def refusing(binder: Binder, node: Path, scope: Scope) -> DeadEnd:
    """Build the DeadEnd that fails, unless the value is null or missing."""

    def refuse(value: Value, row: Row, is_field: bool) -> Value:
        if not is_known(value):
            return MISSING
        raise binder.failed(f"{field_read(node, scope, row)}{no_such_part(value, is_field=is_field)}", node)

    return refuse


def resolved_field(variable: Variable, name: Name, dead_end: DeadEnd = nothing) -> Evaluate:
    """Compile a read of `variable.name`, without checks for ambiguity."""
    slot, may_be_unmatched, find = variable.slot, variable.may_be_unmatched, finder(name)
    text = name.text

    def of_one(row: Row) -> Value:
        value = row[slot]
        if type(value) is dict:
            return value[text] if text in value else find(value)
        if type(value) is Exact and type(value.plain) is dict:
            return find(value.plain)
        if value is UNBOUND:
            raise Unbound
        return None if value is None and may_be_unmatched else dead_end(value, row, True)

    return of_one


def table_prefix(binder: Binder, root: Evaluate, node: Path, variable: Variable) -> Evaluate:
    """Wrap `root`, which evaluates the `t` of `t.a`, to fail if the path is ambiguous.

    The path is ambiguous if a document of table `t` itself has a field `t` that contains `a`.
    """
    table, first = node.root, node.steps[0]
    if not isinstance(table, Name) or not isinstance(first, Field) or variable.is_named(first.name):
        return root
    table = replace(table, is_quoted=table.is_quoted or variable.is_exact)
    is_there, find = has_field(table, in_any_case=binder.dialect.refuses_ambiguity), finder(table)
    has_part = has_field(first.name, in_any_case=binder.dialect.refuses_ambiguity)

    def compute(row: Row) -> Value:
        value = root(row)
        document = plain(value)
        if is_there(document) and has_part(plain(find(document))):
            raise binder.failed(two_prefixes(table, first.name), node)
        return value

    return compute


def index_step(binder: Binder, node: Index, key: Evaluate, dead_end: DeadEnd) -> Step:
    # Other expressions index only arrays, so that the kind of step does not depend on the data.
    names_field = isinstance(node.key, (Literal_, Parameter, Cast))
    if not isinstance(node.key, Literal_):
        key = converted(key, as_whole)

    def at(value: Value, row: Row) -> Value:
        place = key(row)
        if type(value) is dict and type(place) is str and names_field:
            return value.get(place, MISSING)
        if type(value) is list and type(place) is int:
            return value[place] if 0 <= place < len(value) else MISSING
        if (
            binder.dialect.refuses_wrong_types
            and not names_field
            and type(value) in (dict, list)
            and is_known(place)
        ):
            message = "an array takes a whole number in […], an object a text: write [CAST(… AS STRING)]"
            raise binder.failed(message, node)
        return dead_end(value, row, type(place) is str) if is_known(place) else MISSING

    return at


def stored_only(binder: Binder, node: Node, step: Step) -> Step:
    """Wrap a path step to fail where it would take a renamed column, or an initial value, for MISSING."""
    reasons = {name: _why_unseen(name, stored) for name, stored in node.inferred.unseen}

    def checked(value: Value, row: Row) -> Value:
        found = step(value, row)
        if found is MISSING and type(value) is dict and (reason := step(reasons, row)) is not MISSING:
            raise binder.failed(reason, node)
        return found

    return checked if reasons else step


def _why_unseen(name: str, stored: str) -> str:
    if name != stored:
        return f"PartiQL knows column {quoted(name)} only by its stored name: write {quoted(stored)}"
    return (
        f"a document lacks column {quoted(name)}, whose initial value PartiQL does not see. Use "
        f"PostgreSQL's dialect, or test the column with IS MISSING in this query, or {STORE_INITIAL}, "
        f"for at most {TRANSACTION_ROWS_MAX:,} rows at a time"
    )


def followed(node: Path, root: Evaluate, steps: Sequence[Step], absent: Value) -> Evaluate:
    """Build the evaluator of a path such as `a.b[0]` from its compiled `root` (a) and `steps` (.b, [0]).

    A null root gives `absent`. A path with a wildcard gives a bag of all matches.
    """
    first_each = next((n for n, each in enumerate(node.steps) if isinstance(each, Each)), len(steps))
    before, behind = steps[:first_each], list(zip(node.steps, steps, strict=True))[first_each:]

    def one(row: Row) -> Value:
        value = root(row)
        if value is None and before:
            return absent
        for step in before:
            value = step(value, row)
        return value

    def many(row: Row) -> Value:
        values = [one(row)]
        for each, step in behind:
            if isinstance(each, Each):
                values = [inner for value in values for inner in step(value, row)]
            else:
                values = [step(value, row) for value in values]
        return Bag(values)

    return many if behind else one


def through(step: Step) -> Step:
    """Wrap a path step to first unwrap its input, which may be an Ion value in an `Exact` wrapper."""
    return lambda value, row: step(plain(value), row)


def each_element(value: Value, row: Row) -> Value:
    """Evaluate the path step `[*]`: a list's elements, or any other value as a list of one."""
    return value if isinstance(value, list) else [value]


def each_field(value: Value, row: Row) -> Value:
    """Evaluate the path step `.*`: an object's values, nothing for MISSING, or else the value itself."""
    if type(value) is dict:
        return value.values()
    return [] if value is MISSING else [value]


def field_read(node: Node, scope: Scope, row: Row) -> str:
    """An error prefix like "document 'k', field a.b: " for the documents that `node` reads; "" if unknown."""
    keys = _keys_in(scope, row)
    found: dict[int, str] = {}
    references = [*own_references(node)]
    for each in references:
        root, steps = (each.root, each.steps) if isinstance(each, Path) else (each, ())
        variable = scope.variable(root)
        if variable is None and isinstance(root, Name):
            holders, has = scope.documents()[0], has_field(root, in_any_case=True)
            having = [one for one in holders if one.slot < len(row) and has(row[one.slot])]
            variable, steps = next(iter(having or holders), None), (Field(root), *steps)
        if variable is not None and variable.slot in keys and steps:
            names = [quoted(step.name.text) if isinstance(step, Field) else "…" for step in steps]
            found.setdefault(variable.slot, f"document {keys[variable.slot]!r}, field {'.'.join(names)}")
    if found:
        return f"{' and '.join(found.values())}: "
    return document_read(scope, row) if references else ""  # An element of an array, or a value of LET.


def document_read(scope: Scope, row: Row) -> str:
    """An error prefix like "document 'k': " for the first document of a row; "" if it has none."""
    return next((f"document {key!r}: " for key in _keys_in(scope, row).values()), "")


def _keys_in(scope: Scope, row: Row) -> dict[int, str]:
    """The keys of a row's documents, by the slots of the documents."""
    return {
        each.slot: row[each.key_slot]
        for level in (scope.levels if scope.grouped is None else ())
        for each in level
        if each.key_slot is not None and each.key_slot < len(row) and type(row[each.key_slot]) is str
    }


def converted(evaluate: Evaluate, convert: Callable[[Value], Value] | None) -> Evaluate:
    return evaluate if convert is None else lambda row: convert(evaluate(row))
