"""The aggregates and window functions of PostgreSQL's dialect.

They become the engine's COUNT, SUM, MIN and MAX where those give the same result, so that indexes and
subtotals apply.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial, reduce
from typing import Any

from stele.query.postgres import floats, intervals, json_texts, jsonb, numeric, texts
from stele.query.postgres.casts import (
    NUMBERS,
    TIMES,
    applied,
    coerce,
    groupable,
    never_failing,
    order_of,
    same,
    settled,
    sortable,
    then,
    unified,
)
from stele.query.postgres.functions import to_json, to_jsonb
from stele.query.postgres.operators import bounded_array, operator
from stele.query.postgres.signatures import chosen, signature, undefined
from stele.query.postgres.sqlstates import Invalid, unsupported
from stele.query.postgres.types import (
    BOOL,
    FLOAT4,
    FLOAT8,
    FLOATS,
    INT4,
    INT8,
    INTERVAL,
    JSON,
    JSONB,
    NUMERIC,
    TEXT,
    UNKNOWN,
    Type,
    Typed,
)
from stele.query.syntax.tree import Aggregate, Case, Literal_, Node, Window, is_among
from stele.query.values.model import Value
from stele.query.values.order import order_key, unique
from stele.query.values.routines import Routine

Order = Sequence[tuple[Typed, bool, bool]]
"""Sort keys as (expression, descending, nulls first)."""

_TRUTHS = {"bool_and": "EVERY", "every": "EVERY", "bool_or": "ANY"}
_SPREADS = ("variance", "var_samp", "var_pop", "stddev", "stddev_samp", "stddev_pop")
_COLLECTING = ("string_agg", "array_agg", "json_agg", "jsonb_agg")
_RANKS = {"row_number": INT8, "rank": INT8, "dense_rank": INT8, "percent_rank": FLOAT8, "cume_dist": FLOAT8}

AGGREGATES = frozenset(("count", "sum", "avg", "min", "max", *_TRUTHS, *_SPREADS, *_COLLECTING))
WINDOW_FUNCTIONS = frozenset((*_RANKS, "ntile", "lag", "lead", "first_value", "last_value", "nth_value"))

_TAKEN = {
    "sum": (*NUMBERS, "interval", "money"),
    "avg": (*NUMBERS, "interval"),
    **dict.fromkeys(
        ("min", "max"), (*NUMBERS, *TIMES, "interval", "text", "bpchar", "time", "inet", "money", "oid")
    ),
    **dict.fromkeys(_TRUTHS, ("bool",)),
    **dict.fromkeys(_SPREADS, NUMBERS),
}
_ADDITIONS: dict[Type, Callable[[Any, Any], Value]] = {
    FLOAT8: floats.ARITHMETIC["+"],
    FLOAT4: lambda left, right: floats.real(float(left) + right),
    INTERVAL: intervals.added,
}


@dataclass(frozen=True)
class _Call:
    """The clauses of an aggregate's call."""

    at: int
    distinct: bool
    order: Order
    where: Node | None
    over: Window | None

    def of_engine(
        self, function: str | Routine, value: Node | None, result: Type, *, distinct: bool
    ) -> Typed:
        name, routine = (function, None) if isinstance(function, str) else (function.name, function)
        if self.where is not None:
            value = Case(None, ((self.where, value or Literal_(1)),), None, at=self.at)
        if self.over is None:
            return Typed(Aggregate(name, value, distinct, routine=routine, at=self.at), result)
        arguments = () if value is None else (value,)
        window = replace(self.over, function=name, arguments=arguments, routine=routine, at=self.at)
        return Typed(window, result)

    def native(self, function: str, value: Typed | None, result: Type) -> Typed:
        return self.of_engine(function, value.node if value else None, result, distinct=self.distinct)

    def of_rows(
        self, name: str, compute: Callable[[list[Any]], Value], values: Sequence[Typed], result: Type
    ) -> Typed:
        """Build an aggregate that calls `compute` with one list of argument values per input row.

        The lists include nulls and follow the call's ORDER BY. The aggregate is null if there are no rows.
        """
        is_keyed = self.distinct and order_of(values[0].type) is not same
        order = self.order or [(values[0], False, False)] * is_keyed
        keys = [Typed(sortable(key), key.type) for key, _, _ in order]
        directions = [each[1:] for each in order]
        width, distinct = len(values), self.distinct
        if distinct:
            sortable(values[0])

        def computed(rows: list[list[Value]]) -> Value:
            if distinct:
                rows = sorted(unique(rows), key=order_key)
            for place, (descending, nulls_first) in reversed([*enumerate(directions, width)]):
                rows = sorted(rows, key=partial(_rank, place, nulls_first == descending), reverse=descending)
            return compute(rows) if rows else None

        row = applied("row", lambda *each: [*each], [*values, *keys], UNKNOWN, self.at, "all")
        routine = Routine(f"{name}({'distinct ' * distinct}{values[0].type} {directions or ''})", computed)
        return self.of_engine(routine, row.node, result, distinct=False)

    def of_known(self, name: str, compute: Callable[[list[Any]], Value], value: Typed, result: Type) -> Typed:
        def computed(rows: list[list[Value]]) -> Value:
            known = [each[0] for each in rows if each[0] is not None]
            return compute(known) if known else None

        return self.of_rows(name, computed, [value], result)

    def of_sum(self, add_up: Callable[[list[Any]], Value], value: Typed, name: str = "sum") -> Typed:
        """Build a left-to-right sum, or the like. Where possible, the engine keeps only a running total."""
        if self.distinct or self.order or self.over is not None:
            return self.of_known(name, add_up, value, value.type)
        routine = Routine(f"{name}({value.type})", lambda values: add_up(values) if values else None)
        routine.fold = lambda values: [add_up(values)]
        return self.of_engine(routine, value.node, value.type, distinct=False)


def _rank(place: int, is_null_greatest: bool, row: Sequence[Value]) -> tuple[Any, ...]:
    return (1 if is_null_greatest else -1,) if row[place] is None else (0, order_key(row[place]))


def aggregate(
    name: str,
    arguments: Sequence[Typed],
    at: int = 0,
    *,
    distinct: bool = False,
    order: Order = (),
    where: Node | None = None,
    over: Window | None = None,
) -> Typed:
    """Resolve an aggregate or a window function. `over` has the window's clauses. Raises Invalid."""
    if over is not None and (distinct or order or (where is not None and name in WINDOW_FUNCTIONS)):
        raise unsupported("DISTINCT, ORDER BY or FILTER in this window function", at)
    if name in WINDOW_FUNCTIONS:
        if over is None:
            raise Invalid("42809", f"window function {name} requires an OVER clause", at)
        arguments, result = _of_window(name, arguments, at)
        nodes = tuple([each.node for each in arguments])
        return Typed(replace(over, function=name.upper(), arguments=nodes, at=at), result)
    call = _Call(at, distinct, order, where, over)
    if name == "count" and len(arguments) <= 1:
        counted = groupable if distinct else settled
        return call.native("COUNT", counted(arguments[0]) if arguments else None, INT8)
    if len(arguments) != 1 + (name == "string_agg") or name not in AGGREGATES:
        raise undefined(name, arguments, at)
    if name in _COLLECTING:
        return _collected(name, arguments, call)
    value = arguments[0]
    if name not in ("min", "max") or not (value.type.is_array or value.type.enum):
        (taken,) = chosen(
            name, [signature(f"{each} -> {each}", None) for each in _TAKEN[name]], [value], at
        ).parameters
        # The padding of a character(n) depends on its modifier.
        value = value if value.type.name == "bpchar" else coerce(value, taken)
    if name in ("min", "max"):
        sortable(value)
        if (key := order_of(value.type)) is not same:
            pick = partial(min if name == "min" else max, key=then(key, order_key))
            return call.of_sum(pick, value, name)
        return call.native(name.upper(), value, value.type)
    if name in _TRUTHS:
        return call.native(_TRUTHS[name], value, BOOL)
    if name == "sum":
        return _sum(value, call)
    is_float = value.type.name in FLOATS
    value = coerce(value, FLOAT8) if is_float else value
    if name == "avg" and is_float:
        return call.of_known(name, floats.mean, value, FLOAT8)
    if name == "avg":
        total = _sum(value, call)
        total = coerce(total, NUMERIC) if total.type == INT8 else total
        return never_failing(operator("/", (total, call.native("COUNT", value, INT8)), at))
    variance = floats.variance if is_float else numeric.variance
    compute = partial(variance, is_sample=not name.endswith("pop"), is_root=name.startswith("stddev"))
    return call.of_known(name, compute, value, FLOAT8 if is_float else NUMERIC)


def _sum(value: Typed, call: _Call) -> Typed:
    if value.type in _ADDITIONS:
        return call.of_sum(partial(reduce, _ADDITIONS[value.type]), value)
    if value.type == INT8:
        return coerce(call.native("SUM", value, INT8), NUMERIC)
    return call.native("SUM", value, value.type if value.type.name in ("numeric", "money") else INT8)


def _joined(rows: list[list[Value]]) -> str | None:
    parts = [part for text, before, *_ in rows if text is not None for part in (before or "", text)]
    return texts.joined("", parts[1:]) if parts else None


def _collected(name: str, arguments: Sequence[Typed], call: _Call) -> Typed:
    value = arguments[0]
    nodes = [argument.node for argument in arguments]
    if call.distinct and not all(is_among(key.node, nodes) for key, _, _ in call.order):
        message = "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list"
        raise Invalid("42P10", message, call.at)
    if name == "string_agg":
        taken = chosen(name, [signature("text text -> text", None)], arguments, call.at).parameters
        return call.of_rows(name, _joined, [*map(coerce, arguments, taken)], TEXT)
    if value.type == UNKNOWN:
        raise Invalid("42725", f"function {name}(unknown) is not unique: add a cast", call.at)
    if name == "array_agg":
        result = (value.type if value.type.name == "bpchar" else value.type.bare).array
        return call.of_rows(name, lambda rows: bounded_array([each[0] for each in rows]), [value], result)
    convert = (to_json if name == "json_agg" else to_jsonb)(value.type)

    def as_json(rows: list[list[Value]]) -> Value:
        first, *rest = [None if each[0] is None else convert(each[0]) for each in rows]
        before = "\n " * value.type.is_array
        return json_texts.array([first, *[each and before + each for each in rest]])

    def as_jsonb(rows: list[list[Value]]) -> Value:
        return jsonb.checked([None if each[0] is None else convert(each[0]) for each in rows])

    if name == "json_agg":
        return call.of_rows(name, as_json, [value], JSON)
    return call.of_rows(name, as_jsonb, [value], JSONB)


def _of_window(name: str, arguments: Sequence[Typed], at: int) -> tuple[Sequence[Typed], Type]:
    """Type-check a window function. Return its coerced arguments and its result type."""
    match name, arguments:
        case _, [] if name in _RANKS:
            return (), _RANKS[name]
        case "ntile", [parts]:
            return [coerce(parts, INT4)], INT4
        case ("first_value" | "last_value" | "lag" | "lead", [value]) if value.type != UNKNOWN:
            found = [value]
        case ("nth_value" | "lag" | "lead", [value, count]) if value.type != UNKNOWN:
            found = [value, coerce(count, INT4)]
        case "lag" | "lead", [value, count, default]:
            value, default = unified([value, default], name)
            found = [value, coerce(count, INT4), default]
        case _:
            raise undefined(name, arguments, at)
    return found, value.type if value.type.element.name == "bpchar" else value.type.bare
