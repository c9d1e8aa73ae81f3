"""Find terms of WHERE and ON that the keys or an index of a table can answer.

Such a term compares a field with a value known before the documents are read: a literal, a parameter, or a
value of an earlier source. It may find too many documents, but never too few: every condition is evaluated
again on the documents.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Sequence
from dataclasses import fields
from typing import NamedTuple

from stele.query.bind.scope import Scope, Variable, holders, key_slot
from stele.query.errors import EvaluationFailed
from stele.query.execute.compiler import Compiler
from stele.query.execute.run import UNBOUND, Evaluate, Row
from stele.query.syntax.comparisons import is_time
from stele.query.syntax.tree import (
    Field,
    In,
    Index,
    IsType,
    Like,
    Literal_,
    Name,
    Node,
    Operation,
    Path,
    Select,
    SetOperation,
    chain,
)
from stele.query.values import like, ranges, types
from stele.query.values.model import MISSING, Bag, Value, as_time, is_known, plain
from stele.query.values.order import MIRRORED
from stele.query.values.ranges import Span
from stele.query.values.timestamps import Timestamp

KEY: tuple[str, ...] = ()
"""The path that represents a document's key."""


class Condition(NamedTuple):
    """A condition that every row must meet, with its scope."""

    node: Node
    scope: Scope


class FieldPath(NamedTuple):
    """A field of the documents.

    `is_exact`: an index has the same value as the query for every document. Otherwise, the field may be
    missing for one of them only.
    """

    names: tuple[str, ...]
    is_exact: bool = True
    may_be_elsewhere: bool = False
    """In documents without the field, the name may mean another variable's field."""


class Term(NamedTuple):
    """A condition on one field.

    It has either possible `values`, or the `spans` that contain them. Both are computed from `slots` of the
    row of earlier sources.

    In statements that write, a document fails if its value has another type than those of the condition.
    `others` are such values, besides `values`; `spans` contain them.
    """

    path: tuple[str, ...]
    text: str
    slots: frozenset[int]
    values: Callable[[Row], list[Value]] | None = None
    spans: Callable[[Row], list[Span]] | None = None
    others: Callable[[Row], list[Span]] = lambda row: []
    is_single: bool = False
    """There is at most one value."""


ALTERNATIVES_MAX = 50
"""Maximum sides of an OR for which indexes are considered."""

_EXACT_MAX = 1 << 53
"""Integers in documents are exact only below this."""


class Terms:
    """Finds the terms on one source.

    Its variables begin at slot `own`; `key` is that of its key.
    """

    def __init__(
        self,
        compiler: Compiler,
        own: int,
        key: Variable | None,
        *,
        of_revisions: bool = False,
        past_tables: Container[str] = (),
    ) -> None:
        """`of_revisions`: the source has the document as `data`, and its key as `metadata.id`."""
        self._compiler = compiler
        self._past_tables = past_tables
        self._own = own
        self._is_ion = compiler.dialect.is_ion
        self._finds_others = compiler.dialect.refuses_mixed_types
        self._key = key
        self._of_revisions = of_revisions

    def of(self, conditions: Sequence[Condition]) -> list[Term]:
        terms = [term for node, scope in conditions for term in self._terms(node, scope)]
        return [self._of_tested_type(each, conditions) for each in terms] if terms else terms

    def _of_tested_type(self, term: Term, conditions: Sequence[Condition]) -> Term:
        """With `a IS INT AND a = 5`, documents with a text in `a` do not fail, so they need not be read."""
        for node, scope in conditions if self._finds_others else ():
            if not isinstance(node, IsType) or (value := types.example(node.type)) is None:
                continue
            field = self.field(node.operand, scope)
            if field is not None and field.names == term.path and not field.may_be_elsewhere:
                span = ranges.like_type(value)
                spans = None if term.spans is None else _within(term.spans, span)
                return term._replace(spans=spans, others=_within(term.others, span))
        return term

    def alternatives(self, conditions: Sequence[Condition]) -> list[list[list[Term]]]:
        """For each OR, the terms of each of its sides."""
        return [
            [list(self._terms(each, scope)) for each in chain(node)]
            for node, scope in conditions
            if isinstance(node, Operation) and node.operator == "OR" and len(chain(node)) <= ALTERNATIVES_MAX
        ]

    def field(self, node: Node, scope: Scope) -> FieldPath | None:
        """The field of this source that the expression refers to, if any."""
        found = self._field(node, scope)
        if found is None or not self._of_revisions:
            return found
        match found.names:
            case ():  # The variable of BY.
                return found
            case ("metadata", "id"):
                return found._replace(names=KEY)
            case ("data", _, *_):
                return found._replace(names=found.names[1:])
        return None

    def known(self, field: FieldPath) -> Term:
        """The documents in which the field is neither null nor missing."""
        return Term(
            field.names, f"{self._name(field)} IS NOT NULL", frozenset(), spans=lambda row: [ranges.KNOWN]
        )

    def _field(self, node: Node, scope: Scope) -> FieldPath | None:
        root, steps = (node.root, node.steps) if isinstance(node, Path) else (node, ())
        if not isinstance(root, Name):
            return None
        variable = scope.variable(root)
        has_field_name = variable is not None and variable.is_implied and not steps
        if variable is not None and not has_field_name:
            if self._key is not None and variable.slot == self._key.slot and not steps:
                return FieldPath(KEY)
            return _path(steps, FieldPath(())) if variable.slot == self._own and steps else None
        possible = () if key_slot(node, scope) is not None else holders(scope)
        if not possible or possible[0].slot != self._own:
            return None
        is_alone = len(possible) == 1 and scope.table(root) is None
        is_elsewhere = len(possible) > 1 or has_field_name
        return _path((Field(root), *steps), FieldPath((), is_alone and not has_field_name, is_elsewhere))

    def _terms(self, node: Node, scope: Scope) -> Iterator[Term]:
        match node:
            case Operation(operator="AND"):
                for each in chain(node):
                    yield from self._terms(each, scope)
            case Operation(operator="OR"):
                yield from self._alternatives(node, scope)
            case Operation(operator="BETWEEN", operands=(value, low, high)):
                yield from self._terms(Operation(">=", (value, low)), scope)
                yield from self._terms(Operation("<=", (value, high)), scope)
            case Operation(operator="NOT", operands=(operand,)):
                yield from self._comparison("=", operand, Literal_(False), scope)
            case Operation(operator=operator, operands=(left, right)) if operator in MIRRORED:
                yield from self._comparison(operator, left, right, scope)
                yield from self._comparison(MIRRORED[operator], right, left, scope)
            case In():
                yield from self._among(node, scope)
            case Like():
                yield from self._like(node, scope)
            case IsType(type="NULL" | "MISSING"):
                field = self.field(node.operand, scope)
                if field is not None and field.is_exact:
                    text = f"{self._name(field)} IS {node.type}"
                    yield Term(field.names, text, frozenset(), lambda row: [None], is_single=True)
            case Name() | Path():
                yield from self._comparison("=", node, Literal_(True), scope)

    def _comparison(self, operator: str, left: Node, right: Node, scope: Scope) -> Iterator[Term]:
        field = self.field(left, scope)
        operand = None if field is None else self._operand(right, scope)
        if field is None or operand is None:
            return
        evaluate, slots = operand
        text = f"{self._name(field)}{operator}?"
        if operator == "=":
            may_be_times = self._may_have_times(right, scope)
            yield self._equality(
                field, text, slots, lambda row: [evaluate(row)], is_single=True, may_be_times=may_be_times
            )
            return
        if self._is_ion:
            return  # Documents may contain such numbers as strings.
        bound = ranges.above if operator in (">", ">=") else ranges.below
        inclusive = operator in (">=", "<=")

        def spans(row: Row) -> list[Span]:
            value = evaluate(row)
            if type(value) is Timestamp:
                found = ranges.times(value, later=operator in (">", ">="))
                return [*found, *ranges.no_times()] if self._finds_others else found
            if type(value) in (str, int, float, bool):
                found = [bound(value, inclusive=inclusive)]
                moment = as_time(value)
                if type(moment) is Timestamp:
                    found = ranges.union([*found, *ranges.times(moment, later=operator in (">", ">="))])
                return [*found, *ranges.others([value])] if self._finds_others else found
            return [ranges.KNOWN] if self._finds_others and is_known(value) else []

        yield _range(field, text, slots, spans)

    def _among(self, node: In, scope: Scope) -> Iterator[Term]:
        field = self.field(node.operand, scope)
        operand = None if field is None else self._operand(node.collection, scope, self._compiler.candidates)
        if field is not None and operand is not None:
            evaluate, slots = operand

            def values(row: Row) -> list[Value]:
                found = evaluate(row)
                if self._finds_others and not isinstance(found, list):
                    raise EvaluationFailed("IN needs a collection")
                return found if isinstance(found, list) else []

            may_be_times = self._may_have_times(node.collection, scope)
            yield self._equality(field, f"{self._name(field)} IN ?", slots, values, may_be_times=may_be_times)

    def _equality(
        self,
        field: FieldPath,
        text: str,
        slots: frozenset[int],
        candidates: Callable[[Row], list[Value]],
        *,
        is_single: bool = False,
        may_be_times: bool,
    ) -> Term:
        elsewhere = [None] if field.may_be_elsewhere else []
        stored = plain if self._is_ion else _stored
        is_key = not field.names

        def values(row: Row) -> list[Value]:
            given = candidates(row)
            if is_key and any(
                is_known(each) and type(each) is not str if self._finds_others else type(each) is Timestamp
                for each in given
            ):
                raise EvaluationFailed("keys are text")
            found = [stored(each) for each in given if each is not None]
            return [*(each for each in found if each is not MISSING), *elsewhere]

        is_single = is_single and not elsewhere and not may_be_times
        found = Term(field.names, text, slots, values, is_single=is_single)
        if is_key or not (self._finds_others or may_be_times):
            return found

        def others(row: Row) -> list[Span]:
            given = candidates(row)
            if may_be_times and any(type(each) is Timestamp for each in given):
                return _of_times(given, finds_others=self._finds_others)
            return ranges.others(given) if self._finds_others else []

        return found._replace(others=others)

    def _may_have_times(self, node: Node, scope: Scope) -> bool:
        """Whether a value can be a time. Documents have texts for it, but not subqueries and revisions."""
        if self._is_ion:
            return False
        rest: list[object] = [node]
        while rest:
            each = rest.pop()
            root = each.root if isinstance(each, Path) else each
            if isinstance(root, Name):
                variable = scope.variable(root)
                possible = holders(scope) if variable is None or variable.is_implied else (variable,)
                tables = [other.table for other in possible if not other.is_key]
                if any(table is None or table.text in self._past_tables for table in tables):
                    return True
            elif isinstance(each, (Select, SetOperation)) or (isinstance(each, Node) and is_time(each)):
                return True
            elif isinstance(each, tuple):
                rest += each
            elif isinstance(each, Node):
                rest += [getattr(each, part.name) for part in fields(each)]
        return False

    def _like(self, node: Like, scope: Scope) -> Iterator[Term]:
        field = self.field(node.operand, scope)
        if field is None:
            return
        pattern, escape = (
            self._operand(each or Literal_(None), scope) for each in (node.pattern, node.escape)
        )
        if pattern is None or escape is None:
            return
        (of_pattern, slots), (of_escape, others) = pattern, escape
        # Conditions turn numbers into text, or refuse them.
        has_others = not self._is_ion

        def spans(row: Row) -> list[Span]:
            text, character = of_pattern(row), of_escape(row)
            if type(text) is not str:
                if self._finds_others and is_known(text):
                    raise EvaluationFailed("LIKE takes texts")
                return []
            prefix, is_whole = like.prefix(text, character if type(character) is str else None)
            found = ranges.exactly(prefix) if is_whole else ranges.beginning_with(prefix)
            return [found, *ranges.others([text])] if has_others else [found]

        yield _range(field, f"{self._name(field)} LIKE ?", slots | others, spans)

    def _alternatives(self, node: Operation, scope: Scope) -> Iterator[Term]:
        """Find `a = 1 OR a = 2`, with or without other conditions on each side."""
        first, *others = [list(self._terms(each, scope)) for each in chain(node)]
        for one in first:
            same = [next((each for each in terms if each.path == one.path), None) for terms in others]
            if None not in same:
                yield _any_of([one, *(each for each in same if each is not None)])

    def _name(self, field: FieldPath) -> str:
        return ".".join(field.names) or (self._key.name if self._key else "metadata.id")

    def _operand(
        self, node: Node, scope: Scope, compile_: Callable[[Node, Scope], Evaluate] | None = None
    ) -> tuple[Evaluate, frozenset[int]] | None:
        """Compile the other operand. None if it depends on documents of this source, or of later ones."""
        evaluate, uses = self._compiler.tracked(node, scope, compile_)
        if any(self._own <= slot < scope.width for slot in uses.certain):
            return None
        if any(slot >= self._own for slot in uses.possible):
            evaluate = padded(evaluate, scope.width)
        return evaluate, frozenset(slot for slot in uses.possible if slot < self._own)


def padded(evaluate: Evaluate, width: int) -> Evaluate:
    """Evaluate with a row that lacks later variables.

    Raises Unbound if one of them is needed.
    """
    return lambda row: evaluate((*row, *[UNBOUND] * (width - len(row))))


def _of_times(given: Sequence[Value], *, finds_others: bool) -> list[Span]:
    """The strings that may equal a time among these values, and in statements that write all that fail."""
    found: list[Span] = ranges.no_times() if finds_others else []
    for each in given:
        moment = as_time(each)
        if type(moment) is Timestamp:
            found += ranges.same_time(moment)
    return ranges.union(found)


def _path(steps: Sequence[Node], found: FieldPath) -> FieldPath | None:
    names: list[str] = []
    is_exact = found.is_exact
    for step in steps:
        match step:
            case Field(name=name):
                is_exact = is_exact and not name.is_quoted
                names.append(name.text)
            case Index(key=Literal_(value=str() as text)):
                is_exact = False
                names.append(text)
            case _:
                return None
    return FieldPath(tuple(names), is_exact, found.may_be_elsewhere)


def _within(find: Callable[[Row], list[Span]], span: Span) -> Callable[[Row], list[Span]]:
    return lambda row: ranges.intersection(find(row), [span])


def _range(field: FieldPath, text: str, slots: frozenset[int], spans: Callable[[Row], list[Span]]) -> Term:
    if field.may_be_elsewhere:
        return Term(field.names, text, slots, spans=lambda row: [*spans(row), ranges.exactly(None)])
    return Term(field.names, text, slots, spans=spans)


def _any_of(terms: Sequence[Term]) -> Term:
    """The union of several terms on the same field."""
    text = " OR ".join(dict.fromkeys(each.text for each in terms))
    slots = frozenset().union(*(each.slots for each in terms))
    values = [each.values for each in terms if each.values is not None]
    if len(values) == len(terms):
        return Term(
            terms[0].path,
            text,
            slots,
            lambda row: [each for find in values for each in find(row)],
            others=lambda row: [each for term in terms for each in term.others(row)],
        )
    spans = [_spans_of(each) for each in terms]
    return Term(terms[0].path, text, slots, spans=lambda row: [each for find in spans for each in find(row)])


def _spans_of(term: Term) -> Callable[[Row], list[Span]]:
    if term.spans is not None:
        return term.spans
    values = term.values or (lambda row: [])
    return lambda row: [*map(ranges.exactly, values(row)), *term.others(row)]


def _stored(value: Value) -> Value:
    """The equal value as stored in a document; MISSING if there is none."""
    if type(value) is list:
        items = [None if each is MISSING else _stored(each) for each in value]
        return MISSING if MISSING in items else items
    if type(value) is dict:
        fields = {name: _stored(each) for name, each in value.items()}
        return MISSING if MISSING in fields.values() else fields
    if type(value) is int and abs(value) >= _EXACT_MAX:
        try:
            inexact = float(value)
        except OverflowError:
            return MISSING
        return inexact if inexact == value else MISSING
    return MISSING if isinstance(value, (Timestamp, Bag)) else value
