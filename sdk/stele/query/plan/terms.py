"""Find terms of WHERE and ON that the keys or an index of a table can answer.

Such a term compares a field with a value known before the documents are read: a literal, a parameter, or a
value of an earlier source. It may find too many documents, but never too few: every condition is evaluated
again on the documents.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from stele.query.bind.dialect import Rewrite
from stele.query.bind.inference import type_of
from stele.query.bind.scope import Scope, Variable, holders, key_slot
from stele.query.errors import EvaluationFailed
from stele.query.execute.compiler import Compiler
from stele.query.execute.run import UNBOUND, Evaluate, Row
from stele.query.execute.type_checks import may_misorder
from stele.query.syntax.schema import COMPUTED, computed_path
from stele.query.syntax.tree import (
    Call,
    Collection,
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
    chain,
)
from stele.query.values import like, ranges, types
from stele.query.values.decimals import NUMBER_TYPES, DeclaredDecimal, as_number
from stele.query.values.indexed import NUMBER_TEXTS, IndexField, Matches
from stele.query.values.model import Value, as_time, is_known, plain
from stele.query.values.number_texts import is_number_text
from stele.query.values.order import MIRRORED, TAKING_TEXTS
from stele.query.values.ranges import Span
from stele.query.values.rows import rows_in
from stele.query.values.static_types import NUMBERS, TIMES, coercion
from stele.query.values.timestamps import Timestamp
from stele.query.values.wrong_types import UNKNOWN_TYPES

KEY: tuple[str, ...] = ()
"""The path that represents a document's key."""

Spans = Callable[[Row, IndexField], list[Span]]
Steps = tuple[tuple[str, bool], ...]
"""The names on a path, each with whether it is quoted."""


class Condition(NamedTuple):
    """A condition that every row must meet, with its scope."""

    node: Node
    scope: Scope


class FieldPath(NamedTuple):
    """A reference, in a condition, to a field of the table being planned.

    `is_exact` is false if, where a document lacks the field, the name may mean something else, like a table.
    """

    names: tuple[str, ...]
    is_exact: bool = True
    may_be_elsewhere: bool = False
    """Whether the reference may resolve to another FROM item's field if this document lacks the field."""
    steps: Steps = ()
    """The path as (name, is_quoted) pairs. Quoted names are case-sensitive, although indexes ignore case."""


Tuples = Callable[[Row], list[list[Value]]]


class TupleColumn(NamedTuple):
    """A column of a list of `tuples`, which all its columns share. `term` is its equality in one tuple."""

    tuples: Tuples
    term: Callable[[Sequence[Value]], Term]


class Term(NamedTuple):
    """An indexable condition on one field.

    `values` computes the lookup values of an equality, and `spans` the intervals of a range condition.
    `slots` are the row positions of the previously joined values that these functions read.

    A statement with `WHERE a = 5` must fail if some `a` is a string, so it also reads the index intervals of
    incomparable types. `others` computes these intervals for an equality; `spans` includes them for a range.
    """

    path: tuple[str, ...]
    text: str
    slots: frozenset[int]
    values: Callable[[Row, IndexField], Matches] | None = None
    spans: Spans | None = None
    others: Spans = lambda row, held: []
    is_single: bool = False
    """Whether the condition fixes the field to one value. An index may hold that value in several forms."""
    column: TupleColumn | None = None
    is_listed: bool = False
    """Whether each value is looked up, however many there are."""


_FITTING: dict[str, frozenset[type]] = {
    **dict.fromkeys(NUMBERS, UNKNOWN_TYPES | NUMBER_TYPES),
    **dict.fromkeys(TIMES, UNKNOWN_TYPES | {Timestamp}),
    "STRING": UNKNOWN_TYPES | {str},
    "BOOL": UNKNOWN_TYPES | {bool},
}
"""By the static type of a field, the types with which all its values can be compared."""

ALTERNATIVES_MAX = 50
"""Maximum sides of an OR for which indexes are considered."""


class Terms:
    """Finds the indexable conditions on one FROM item.

    `own` is the index of the item's document in the row tuple. `key` is the variable for the document's key.
    """

    def __init__(
        self,
        compiler: Compiler,
        own: int,
        key: Variable | None,
        *,
        of_revisions: bool = False,
    ) -> None:
        """Prepare to find conditions on the document at row index `own`, or on its key variable `key`.

        Set `of_revisions` if rows are revisions: the document is `data`, and its key `metadata.id`.
        """
        self._compiler = compiler
        self._own = own
        self._dialect = compiler.dialect
        self._finds_others = compiler.dialect.refuses_wrong_types
        self._key = key
        self.sort_key = compiler.dialect.sort_key
        self._of_revisions = of_revisions

    def of(self, conditions: Sequence[Condition]) -> list[Term]:
        terms = [term for node, scope in conditions for term in self._terms(node, scope)]
        terms.sort(key=lambda each: each.column is None)  # Of two lists on a field, the first is looked up.
        return [self._of_tested_type(each, conditions) for each in terms] if terms else terms

    def _of_tested_type(self, term: Term, conditions: Sequence[Condition]) -> Term:
        """Narrow an index lookup to the type that an IS condition requires.

        A statement with `a = 5` also reads the entries where `a` is not a number, to raise a type error.
        With `a IS INT AND a = 5`, no such error is possible.
        """
        for node, scope in conditions if self._finds_others else ():
            if not isinstance(node, IsType) or (value := types.example(node.type)) is None:
                continue
            field = self.field(node.operand, scope)
            if field is not None and field.names == term.path and not field.may_be_elsewhere:
                spans = None if term.spans is None else _of_type(term.spans, value)
                return term._replace(spans=spans, others=_of_type(term.others, value))
        return term

    def alternatives(self, conditions: Sequence[Condition]) -> list[list[list[Term]]]:
        """List the indexable conditions in each branch of each OR, as `result[or_number][branch]`."""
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

    def may_misorder(self, operands: Sequence[Node], scope: Scope) -> bool:
        return may_misorder(self._compiler.binder, operands, scope)

    def may_dead_end(self, node: Node, field: FieldPath) -> bool:
        """Whether reading the field `node` fails if its path crosses an array or a scalar."""
        return self._finds_others and len(field.names) > 1 and not type_of(node).is_declared

    def _dead_ends(self, node: Node, field: FieldPath) -> Callable[[IndexField], list[Span]]:
        """Compile the index intervals in which the path of the field `node` may fail."""
        return (lambda held: held.dead_ends()) if self.may_dead_end(node, field) else lambda held: []

    def _others(self, node: Node) -> Callable[[IndexField, list[Value]], list[Span]]:
        """Compile the index intervals in which the field `node` may not be comparable with some values."""
        if not self._finds_others:
            return lambda held, values: []
        may_be_inner = isinstance(node, Name) and node.outer is not None  # Its type is the outer field's.
        fitting = UNKNOWN_TYPES if may_be_inner else _FITTING.get(type_of(node).kind, UNKNOWN_TYPES)
        return lambda held, values: [] if fitting.issuperset(map(type, values)) else held.others(values)

    def known(self, node: Node, field: FieldPath) -> Term:
        """The term for `field IS NOT NULL`, which also excludes missing fields."""
        dead_ends = self._dead_ends(node, field)
        return Term(
            field.names,
            f"{self._name(field)} IS NOT NULL",
            frozenset(),
            spans=lambda row, held: [ranges.KNOWN, *dead_ends(held)],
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
            case In(operand=Collection(is_row=True, items=columns)):
                yield from self._row_among(columns, node.collection, scope)
            case In():
                yield from self._among(node, scope)
            case Like():
                yield from self._like(node, scope)
            case IsType(type="NULL" | "MISSING"):
                field = self.field(node.operand, scope)
                if field is not None and field.is_exact:
                    text = f"{self._name(field)} IS {node.type}"
                    yield Term(field.names, text, frozenset(), _absent(field), is_single=True)
            case Name() | Path():
                yield from self._comparison("=", node, Literal_(True), scope)

    def _in_one_case(self, node: Node, scope: Scope) -> FieldPath | None:
        """The computed field for PostgreSQL's lower() or upper() of a column."""
        if isinstance(node, Call) and node.function in ("lower(text) text", "upper(text) text"):
            found = self.field(node.arguments[0], scope)
            if found is not None and found.names:  # A document's key has no names.
                return FieldPath(computed_path(node.function.partition("(")[0], found.names))
        return None

    def _comparison(self, operator: str, left: Node, right: Node, scope: Scope) -> Iterator[Term]:
        field = self.field(left, scope) or (self._in_one_case(left, scope) if operator == "=" else None)
        operand = None if field is None else self.operand(right, scope)
        if field is None or operand is None:
            return
        evaluate, slots = operand
        text = f"{self._name(field)}{operator}?"
        if operator == "=":
            yield self._equality(left, field, text, slots, lambda row: [evaluate(row)], is_single=True)
            return
        if not self._dialect.searches_ranges:
            return
        others, checks_texts = self._others(left), self.may_misorder((left, right), scope)

        def spans(row: Row, held: IndexField) -> list[Span]:
            value = held.taken(evaluate(row))
            if not self._dialect.converts_texts and type(value) is str:
                return [ranges.compared(operator, value)]
            found = held.compared(operator, value)
            if not self._finds_others:
                return found
            if isinstance(value, (list, dict)):
                return [ranges.KNOWN]
            may_fail = checks_texts and is_number_text(value) and held.contents(False).may_misorder(value)
            return [*found, *others(held, [value]), *[NUMBER_TEXTS] * may_fail]

        yield self._range(left, field, text, slots, spans)

    def _among(self, node: In, scope: Scope) -> Iterator[Term]:
        field = self.field(node.operand, scope)
        operand = None if field is None else self.operand(node.collection, scope, self._compiler.candidates)
        if field is not None and operand is not None:
            evaluate, slots = operand

            def values(row: Row) -> list[Value]:
                found = evaluate(row)
                if self._finds_others and is_known(found) and not isinstance(found, list):
                    raise EvaluationFailed("IN needs a collection")
                return found if isinstance(found, list) else []

            yield self._equality(node.operand, field, f"{self._name(field)} IN ?", slots, values)

    def _row_among(self, columns: Sequence[Node], collection: Node, scope: Scope) -> Iterator[Term]:
        """The terms of `(a, b) IN …`. It fails at any row with a wrong type, even one that is not listed."""
        types = [*map(type_of, columns)] if self._finds_others else []
        if Rewrite.TUPLE_SET not in self._dialect.rewrites or not all(each.is_declared for each in types):
            return
        if not any(self.field(each, scope) for each in columns):
            return
        if (operand := self.operand(collection, scope, self._compiler.candidates)) is None:
            return
        evaluate, slots = operand
        checks = [(_FITTING.get(each.kind, UNKNOWN_TYPES), coercion(each) or plain) for each in types]

        def tuples(row: Row) -> list[list[Value]]:
            found = rows_in(given) if isinstance(given := evaluate(row), list) else [[]]
            for each in found:
                fit = (
                    type(taken(value)) in fitting
                    for value, (fitting, taken) in zip(each, checks, strict=False)
                )
                if len(each) != len(columns) or not all(fit):
                    raise EvaluationFailed("IN needs rows of the same length and types")
            return found

        yield from self._columns(columns, tuples, " IN ?", slots, scope)

    def _columns(
        self, columns: Sequence[Node], tuples: Tuples, test: str, slots: frozenset[int], scope: Scope
    ) -> Iterator[Term]:
        """Yield an equality for each column of a list of tuples that is a field of this source."""

        def term_of(place: int, field: FieldPath) -> Term:
            equality = partial(self._equality, columns[place], field, f"{self._name(field)}{test}", slots)
            column = TupleColumn(tuples, lambda values: equality(lambda row: [values[place]]))
            return equality(lambda row: [each[place] for each in tuples(row)])._replace(column=column)

        for place, each in enumerate(columns):
            if (field := self.field(each, scope)) is not None:
                yield term_of(place, field)

    def _equality(
        self,
        node: Node,
        field: FieldPath,
        text: str,
        slots: frozenset[int],
        candidates: Callable[[Row], list[Value]],
        *,
        is_single: bool = False,
    ) -> Term:
        elsewhere = [None] if field.may_be_elsewhere else []
        is_key = not field.names
        plain_types = (str,) if is_key else (str, int)  # These need no conversion.

        def values(row: Row, held: IndexField) -> Matches:
            given = candidates(row)
            if len(given) == 1 and type(given[0]) in plain_types and not (elsewhere or held.declared):
                return held.equal(given[0])
            given = [held.taken(each) for each in given if is_known(plain(each))]
            if is_key and any(
                type(each) is not str if self._finds_others else type(each) in TAKING_TEXTS for each in given
            ):
                raise EvaluationFailed("keys are text")
            # If one value of IN is a time or a declared decimal, all its strings are coerced to that type.
            for kind, convert in ((Timestamp, as_time), (DeclaredDecimal, as_number)):
                if kind in map(type, given):
                    given += [convert(each) for each in given if type(each) is str]
            return _all_of([*map(held.equal, given), Matches(elsewhere, [])])

        found = Term(field.names, text, slots, values, is_single=is_single and not elsewhere)
        if is_key or not self._finds_others:
            return found
        others, dead_ends = self._others(node), self._dead_ends(node, field)
        return found._replace(
            others=lambda row, held: [*others(held, [*map(held.taken, candidates(row))]), *dead_ends(held)]
        )

    def _like(self, node: Like, scope: Scope) -> Iterator[Term]:
        field = self.field(node.operand, scope)
        if field is None:
            return
        pattern, escape = (
            self.operand(each or Literal_(None), scope) for each in (node.pattern, node.escape)
        )
        if pattern is None or escape is None:
            return
        (of_pattern, slots), (of_escape, others) = pattern, escape
        # LIKE formats numbers as text, or refuses them, so other types must be read too.
        has_others = self._dialect.formats_as_texts

        def spans(row: Row, held: IndexField) -> list[Span]:
            text, character = plain(of_pattern(row)), plain(of_escape(row))
            if type(text) is not str:
                if self._finds_others and is_known(text):
                    raise EvaluationFailed("LIKE takes texts")
                return []
            prefix, is_whole = like.prefix(text, character if type(character) is str else None)
            found = ranges.exactly(prefix) if is_whole else ranges.beginning_with(prefix)
            return [found, *ranges.others([text])] if has_others else [found]

        yield self._range(node.operand, field, f"{self._name(field)} LIKE ?", slots | others, spans)

    def _range(self, node: Node, field: FieldPath, text: str, slots: frozenset[int], spans: Spans) -> Term:
        dead_ends, elsewhere = self._dead_ends(node, field), [ranges.exactly(None)] * field.may_be_elsewhere
        return Term(
            field.names,
            text,
            slots,
            spans=lambda row, held: [*spans(row, held), *elsewhere, *dead_ends(held)],
        )

    def _alternatives(self, node: Operation, scope: Scope) -> Iterator[Term]:
        """Yield one combined index condition for each field that every branch of an OR restricts.

        For example, `(a = 1 AND b = 3) OR a = 2` yields the equivalent of `a IN (1, 2)`.
        """
        if (listed := self._compiler.tuple_set(chain(node), scope)) is not None:
            tuples = listed.values(partial(self._compiler.compile, scope=scope))
            yield from self._columns(listed.columns, tuples, "=?", frozenset(), scope)
            return
        first, *others = [list(self._terms(each, scope)) for each in chain(node)]
        for one in first:
            same = [next((each for each in terms if each.path == one.path), None) for terms in others]
            if None not in same:
                yield _any_of([one, *(each for each in same if each is not None)])

    def _name(self, field: FieldPath) -> str:
        if COMPUTED in field.names:
            return "{1}({2})".format(*field.names)
        return ".".join(field.names) or (self._key.name if self._key else "metadata.id")

    def operand(
        self, node: Node, scope: Scope, compile_: Callable[[Node, Scope], Evaluate] | None = None
    ) -> tuple[Evaluate, frozenset[int]] | None:
        """Compile the value that a field is compared with, and return the slots that it uses.

        None if the value depends on documents of this source, or of later sources.
        """
        evaluate, uses = self._compiler.tracked(node, scope, compile_)
        if any(self._own <= slot < scope.width for slot in uses.certain):
            return None
        if any(slot >= self._own for slot in uses.possible):
            evaluate = padded(evaluate, scope.width)
        return evaluate, frozenset(slot for slot in uses.possible if slot < self._own)


def padded(evaluate: Evaluate, width: int) -> Evaluate:
    """Wrap `evaluate` to accept a partly joined row, by padding the row to `width` with UNBOUND.

    The wrapper raises Unbound if the expression reads a padded position.
    """
    return lambda row: evaluate((*row, *[UNBOUND] * (width - len(row))))


def _path(steps: Sequence[Node], found: FieldPath) -> FieldPath | None:
    names: list[tuple[str, bool]] = []
    for step in steps:
        match step:
            case Field(name=name):
                names.append((name.text, name.is_quoted))
            case Index(key=Literal_(value=str() as text)):
                names.append((text, True))
            case _:
                return None
    return found._replace(names=tuple([name for name, _ in names]), steps=tuple(names))


def is_quoted(steps: Steps) -> bool:
    return any(each for _, each in steps)


def _absent(field: FieldPath) -> Callable[[Row, IndexField], Matches]:
    """The index lookup for `field IS NULL` and `field IS MISSING`."""

    def values(row: Row, held: IndexField) -> Matches:
        is_anywhere = is_quoted(field.steps) and held.contents(True).has_other_case
        return Matches([None], [ranges.KNOWN] * is_anywhere)

    return values


def _of_type(find: Spans, example: Value) -> Spans:
    """Wrap `find`, which computes index intervals, to cover only values of the same type as `example`."""

    def spans(row: Row, held: IndexField) -> list[Span]:
        return ranges.intersection(find(row, held), held.like_type(example))

    return spans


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
            lambda row, held: _all_of([find(row, held) for find in values]),
            others=lambda row, held: [each for term in terms for each in term.others(row, held)],
        )
    return Term(
        terms[0].path,
        text,
        slots,
        spans=lambda row, held: [each for term in terms for each in spans_of(term, row, held)],
    )


def _all_of(found: Sequence[Matches]) -> Matches:
    spans = ranges.union(span for each in found for span in each.spans)
    return Matches([value for each in found for value in each.values], spans)


def spans_of(term: Term, row: Row, held: IndexField) -> list[Span]:
    if term.values is None:
        return [] if term.spans is None else term.spans(row, held)
    values, spans = term.values(row, held)
    return [*map(ranges.exactly, values), *spans, *term.others(row, held)]
