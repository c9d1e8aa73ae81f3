"""Choose the implementation and type checks of each operator and function call."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

from stele.format.wording import plural
from stele.query.bind import checks
from stele.query.bind.binder import Binder
from stele.query.bind.inference import element_of
from stele.query.bind.scope import Scope
from stele.query.errors import EvaluationFailed, suggestion
from stele.query.syntax.comparisons import COMPARING, is_row
from stele.query.syntax.expressions import AGGREGATES
from stele.query.syntax.tree import Aggregate, Call, Cast, In, Like, Literal_, Node, Operation, Window
from stele.query.values import like, operators, rows, types
from stele.query.values.arithmetic import SIGNS, nearest
from stele.query.values.decimals import digits_of
from stele.query.values.functions import (
    FUNCTIONS,
    OPTIONED,
    Function,
    aggregate,
    aggregate_function,
)
from stele.query.values.model import (
    MISSING,
    Binary,
    Value,
    as_text,
    as_time,
    as_whole,
    is_number,
    plain,
)
from stele.query.values.number_texts import check_extreme, check_kinds, one_of_each_type
from stele.query.values.order import alike, sort_key
from stele.query.values.static_types import Type
from stele.query.values.string_agg import string_agg
from stele.query.values.wrong_types import (
    Comparisons,
    Members,
    check_numbers,
    check_placeholder,
    check_single,
    refuse_numeric,
    typed,
    way_out_of_cast,
)

_TAKE_COLLECTIONS = frozenset(("EXISTS", "SIZE", "CARDINALITY"))
"""Functions whose argument may be a subquery. The COLL_* functions also take one, but are not listed."""

_OF_TIMES = frozenset(("DATE_ADD", "DATE_DIFF", "DATE_TRUNC", "EXTRACT", "TO_STRING", "TO_TIMESTAMP"))
"""Date and time functions. A wrongly typed literal argument is a compile error instead of giving MISSING."""

_ARITHMETIC = frozenset("+-*/%")
_COMPUTING = frozenset(("SUM", "COLL_SUM", "MOD"))
_CONVERTERS = {"time": as_time, "text": as_text, "whole": as_whole}
"""How to convert a function's arguments, by their type, outside of ledgers of Amazon QLDB."""
_ORDERING = frozenset(("=", "<>", "<", ">", "<=", ">="))


Convert = Callable[[Value], Value] | None


class Overload(NamedTuple):
    """A function, and how to convert each argument before the call."""

    compute: Callable[..., Value]
    conversions: Sequence[Convert]


def takes_query(node: Call) -> bool:
    return node.function in _TAKE_COLLECTIONS or node.function.startswith("COLL_")


def is_arithmetic(node: Node) -> bool:
    return isinstance(node, Operation) and node.operator in _ARITHMETIC


def rounding(binder: Binder, node: Node) -> Convert:
    """The function that rounds the final result of arithmetic; None if `node` needs none."""
    is_computed = is_arithmetic(node) or (
        isinstance(node, Aggregate | Window | Call) and node.function in _COMPUTING
    )
    found = node.inferred
    if not is_computed or binder.dialect.separates_numbers or found.kind in ("INT", "DECIMAL", "DATE"):
        return None
    return partial(nearest, Type(is_cast=True) if binder.dialect.uses_v1_rules else found)


def unary(binder: Binder, node: Operation) -> Callable[[Value], Value]:
    """The implementation of NOT, or of unary `+` or `-`."""
    if node.operator == "NOT":
        return _operator(binder, operators.negate, node)
    return partial(binder.dialect.numeric(_operator(binder, SIGNS[node.operator], node)), 0)


def binary(binder: Binder, node: Operation, scope: Scope) -> Callable[..., Value]:
    """The implementation of a binary operator, with the dialect's type checks."""
    operator = node.operator
    if not binder.dialect.overloads_operators:
        return _operator(binder, operators.BINARY[operator], node)
    if operator in _ORDERING and any(map(is_row, node.operands)):
        return _operator(binder, rows.comparison(operator, binder.dialect.equality()), node)
    if operator == "||" and all(isinstance(each, Literal_) for each in node.operands):
        for each in node.operands:
            if isinstance(each, Literal_) and (type(each.value) is bool or is_number(each.value)):
                raise binder.wrong("|| takes texts: write the whole in quotes", each)
    if operator in checks.COMPARISONS and any(
        wholes := [checks.instead_of_whole(binder, each, scope) for each in node.operands]
    ):
        return _of_values(_operator(binder, operators.OF_JSON[operator], node), max(wholes))
    # PartiQL's own rules cut 19 / 100 off to 0. With a declared table, that would be a wrong amount.
    cuts = not (binder.dialect.refuses_wrong_types or binder.declarations)
    is_constant = (operator == "/" and cuts) and all(
        isinstance(each, Literal_) and type(each.value) is int for each in node.operands
    )
    compute = _operator(binder, (operators.BINARY if is_constant else operators.OF_JSON)[operator], node)
    return binder.dialect.numeric(compute) if operator in _ARITHMETIC else compute


def _operator(binder: Binder, compute: Callable[..., Value], node: Operation) -> Callable[..., Value]:
    return binder.dialect.checked(compute, f"{node.operator} does not take values of these types")


def comparisons(binder: Binder, operator: str, node: Operation) -> Comparisons:
    """The implementations of a comparison of single values, or of one bound of BETWEEN."""
    compute = binder.dialect.operators[operator]
    checked = (
        binder.dialect.comparing(compute) if operator in ("=", "<>") else _operator(binder, compute, node)
    )
    return Comparisons(operator, compute, checked)


def compares_values(binder: Binder, node: Operation, scope: Scope) -> bool:
    """Whether `comparisons` implements an operator. Otherwise, `binary` does."""
    return (
        binder.dialect.overloads_operators
        and node.operator in _ORDERING
        and not any(is_row(each) or checks.instead_of_whole(binder, each, scope) for each in node.operands)
    )


def membership(binder: Binder, node: In) -> tuple[Callable[[list[Value]], Any], Binary]:
    """The two functions for IN: one builds the lookup set, and one tests a value against it."""
    if is_row(node.operand) and binder.dialect.compares_rows:
        return rows.RowMembers, partial(rows.RowMembers.has, equal=binder.dialect.equality())
    has = Members.has_of_one_type if binder.dialect.refuses_wrong_types else Members.has
    return binder.dialect.members, has


def matching(binder: Binder, node: Like) -> Overload:
    matches = Function(
        lambda text, pattern, escape=None: like.matcher(pattern, escape)(text), ("text",) * 3, 2
    )
    text = as_text if binder.dialect.formats_as_texts and not isinstance(node.operand, Literal_) else None
    pattern = _without_backslashes if binder.dialect.refuses_ambiguity and node.escape is None else None
    return Overload(binder.dialect.checked(matches, "LIKE takes texts"), (text, pattern, None))


def conversion(binder: Binder, node: Cast) -> Callable[[Value], Value]:
    if node.type in ("NULL", "MISSING"):
        raise binder.wrong(f"nothing can be cast to {node.type}", node)
    if node.type in ("DECIMAL", "NUMERIC") and node.arguments:
        precision, scale = (*node.arguments, 0)[:2]
        if not precision >= 1 or scale > precision:
            raise binder.wrong(f"{node.type} needs a precision of at least 1, and a scale within it", node)
    dialect = binder.dialect
    convert = types.cast(
        node.type,
        node.arguments,
        dialect.literals.fraction,
        separates_numbers=dialect.separates_numbers,
        formats=dialect.formats_as_texts,
    )
    if dialect.refuses_failed_casts or dialect.refuses_wrong_types:
        return typed(convert, f"this is not a valid {node.type}", way_out_of_cast)
    return convert


def check_count(binder: Binder, node: Call | Window, least: int, most: int | None) -> None:
    """Refuse a wrong number of arguments."""
    count = len(node.arguments)
    if count < least or (most is not None and count > most):
        upper = f"to {most}" if most else "or more"
        needed = plural(least, "argument") if least == most else f"{least} {upper} arguments"
        raise binder.wrong(f"{node.function} takes {needed}, and got {count}", node)


def called(binder: Binder, node: Call, function: Function) -> Overload:
    check_count(binder, node, function.least, None if function.any_number else len(function.kinds))
    for place, each in enumerate(node.arguments if node.function in _OF_TIMES else ()):
        if isinstance(each, Literal_) and not function.accepts(place, plain(each.value)):
            hint = "; write CAST(… AS TIMESTAMP)" if isinstance(each.value, str) else ""
            raise binder.wrong(f"{node.function} does not take a value of this type{hint}", each)
    compute = binder.dialect.checked(function, f"{node.function} does not take values of these types")
    if binder.dialect.has_exact_values:
        # Functions such as COALESCE return their arguments, so Exact values stay wrapped.
        return Overload(compute, [None if function.takes_unknown else plain] * len(node.arguments))
    if function.takes_numbers:
        compute = binder.dialect.numeric(compute)
    if node.function in COMPARING:
        # In a query, NULLIF(x, 'n/a') removes a placeholder from values of another type.
        takes_any = node.function == "NULLIF" and not binder.dialect.refuses_ambiguity
        checked = _with_placeholder(compute) if binder.dialect.refuses_wrong_types else compute
        compute = _of_alike(checked if takes_any else binder.dialect.comparing(compute))
    if node.function == "CONCAT":
        return Overload(compute, [as_text] * len(node.arguments))
    conversions = [
        None if isinstance(each, Literal_) else _CONVERTERS.get(function.kind(place))
        for place, each in enumerate(node.arguments)
    ]
    return Overload(compute, conversions)


def function_of(binder: Binder, node: Call) -> Function:
    if node.function in OPTIONED:
        return OPTIONED[node.function](node.option)
    if node.function in FUNCTIONS:
        return binder.dialect.functions[node.function]
    name = node.function.removeprefix("COLL_")
    if name in AGGREGATES and name != node.function:
        checks_texts = all(element_of(each).kind != "STRING" for each in node.arguments)
        compute = aggregating(binder, name, node, distinct=node.option == "DISTINCT")
        return aggregate_function(with_checks(binder, name, compute, checks_texts=checks_texts))
    hint = suggestion(node.function, [*FUNCTIONS, *OPTIONED, *AGGREGATES, "STRING_AGG"])
    raise binder.wrong(f"there is no function {node.function}{hint}", node)


def aggregating(
    binder: Binder, function: str, node: Node, *, distinct: bool
) -> Callable[[list[Value]], Value]:
    """The implementation of an aggregate, for non-null values."""
    if isinstance(node, Aggregate) and function == "STRING_AGG":
        return partial(_joined_texts, binder, node)
    compute = partial(aggregate, function, distinct=distinct, key=binder.dialect.sort_key)
    if binder.dialect.keeps_last_extreme and function in ("MIN", "MAX"):
        return lambda values: compute(values[::-1])
    if binder.dialect.separates_numbers and function == "AVG":
        return lambda values: compute([binder.dialect.dividend(plain(each)) for each in values])
    if binder.dialect.separates_numbers and function == "SUM":
        return lambda values: _checked_sum(binder, node, compute, [*map(digits_of, values)])
    if function in ("SUM", "AVG") and not binder.dialect.refuses_wrong_types:
        return partial(_checked_sum, binder, node, compute)
    return compute


def with_checks(
    binder: Binder, function: str, compute: Callable[[list[Value]], Value], *, checks_texts: bool
) -> Callable[[list[Value]], Value]:
    """Wrap an aggregate to raise WrongValue. `checks_texts`: also for misordered numeric strings."""

    def summed(values: list[Value]) -> Value:
        found = compute(values)
        if found is MISSING:
            check_numbers(function, values)
        return found

    def extreme(values: list[Value]) -> Value:
        found = compute(values)
        check_kinds(map(sort_key, one_of_each_type(values)))
        if checks_texts:
            check_extreme(found, values, is_greatest=function == "MAX")
        return found

    checked = {"SUM": summed, "AVG": summed, "MIN": extreme, "MAX": extreme}
    return checked.get(function, compute) if binder.dialect.refuses_wrong_types else compute


def _joined_texts(binder: Binder, node: Aggregate, rows: list[Value]) -> Value:
    try:
        return string_agg(rows, node.order, binder.dialect.sort_key, distinct=node.distinct)
    except EvaluationFailed as error:
        raise binder.failed(str(error), node) from None


def _checked_sum(binder: Binder, node: Node, compute: Callable[..., Value], values: list[Value]) -> Value:
    found = compute(values)
    if found is MISSING:  # Fail instead if numeric strings are the cause.
        check_at(binder, node, refuse_numeric, values)
    return found


def check_at(binder: Binder, node: Node, check: Callable[[list[Value]], None], values: list[Value]) -> None:
    """Run a check of values, and give its error the position of `node`."""
    try:
        check(values)
    except EvaluationFailed as error:
        raise binder.failed(str(error), node) from None


def _without_backslashes(pattern: Value) -> Value:
    """Refuse a backslash before `_` or `%` in LIKE: it escapes in PostgreSQL and MySQL, but not here."""
    if type(pattern) is str and ("\\_" in pattern or "\\%" in pattern):
        raise EvaluationFailed("a backslash is an ordinary character here: write LIKE … ESCAPE '\\'")
    return pattern


def _of_values(compute: Callable[..., Value], message: str) -> Callable[..., Value]:
    """Wrap a comparison to fail with `message` if only one operand is a scalar."""

    def compare(left: Value, right: Value) -> Value:
        check_single(left, right, message)
        return compute(left, right)

    return compare


def _with_placeholder(null_if: Binary) -> Binary:
    def compute(value: Value, placeholder: Value) -> Value:
        check_placeholder(value, placeholder)
        return null_if(value, placeholder)

    return compute


def _of_alike(compute: Callable[..., Value]) -> Callable[..., Value]:
    """Wrap a function such as GREATEST to parse strings if another argument is a time or declared decimal."""
    return lambda *values: compute(*alike(*values))
