"""Window functions, as in `RANK() OVER (PARTITION BY make ORDER BY year)`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple, cast

from stele.query.bind import overloads
from stele.query.bind.scope import Scope
from stele.query.execute.compiler import Compiler
from stele.query.execute.frames import Frames, Partition, compile_frames, partition
from stele.query.execute.run import Evaluate, Row, Rows
from stele.query.execute.sorting import Keyed, SortKey, check_order, check_values, sort
from stele.query.syntax.expressions import AGGREGATES
from stele.query.syntax.tree import Window
from stele.query.values.arithmetic import mean
from stele.query.values.functions import EXTREMES
from stele.query.values.model import MISSING, Value, is_known, is_number, plain, shown
from stele.query.values.order import order_key
from stele.query.values.routines import Routine

_FRAMED_VALUES_MAX = 50_000_000
"""Maximum values in all distinct frames of a partition, for an aggregate that is not incremental."""

_Compute = Callable[[Partition], Iterable[Value]]
"""The values of a function for each row of a partition."""

_Compile = Callable[[Window, Sequence[Evaluate], Frames, Compiler], _Compute]


class _Function(NamedTuple):
    """A window function's compiler, and its minimum and maximum number of arguments."""

    compile: _Compile
    least: int = 0
    most: int = 0


def windowed(node: Window, rows: Rows, scope: Scope, compiler: Compiler) -> tuple[Rows, Scope]:
    """Append the value of a window function to each row. Raises QueryInvalid."""
    function = _FUNCTIONS[node.function] if node.routine is None else _Function(_routine, 1, 1)
    overloads.check_count(compiler.binder, node, function.least, function.most)
    arguments = [
        compiler.aggregated(node.function, compiler.operand(each, scope), each, scope)
        if node.function in AGGREGATES
        else compiler.compile(each, scope)
        for each in node.arguments
    ]
    compute = function.compile(node, arguments, compile_frames(node, scope, compiler), compiler)
    members_of = [compiler.compile(each, scope) for each in node.partition]
    keys = [compiler.sort_key(each.expression, scope, rows) for each in node.order]
    if node.function in EXTREMES:
        compute = _with_check(compute, compiler.sort_key(node.arguments[0], scope, rows))

    def appended(row: Row) -> Iterator[Row]:
        found = list(rows(row))
        values: list[Value] = [None] * len(found)
        partitions: dict[Any, list[Keyed]] = {}
        for place, each in enumerate(found):
            identity = tuple([order_key(key(each)) for key in members_of])
            keyed = [by.key(by.value(each)) for by in keys], place
            partitions.setdefault(identity, []).append(keyed)
        for members in partitions.values():
            sort(members, node.order)
            check_order(members, keys, row)
            whole = partition([found[place] for _, place in members], [each for each, _ in members])
            for (_, place), value in zip(members, compute(whole), strict=True):
                values[place] = value
        return ((*each, value) for each, value in zip(found, values, strict=True))

    return appended, replace(scope, width=scope.width + 1, windows={**scope.windows, node: scope.width})


def _with_check(compute: _Compute, key: SortKey) -> _Compute:
    """Wrap a windowed MIN or MAX to check the order of the values in the partition."""

    def checked(whole: Partition) -> Iterable[Value]:
        check_values([*map(key, whole.rows)], key, whole.rows[0])
        return compute(whole)

    return compute if key.blame is None else checked


def _row_number(whole: Partition) -> Iterable[Value]:
    return range(1, 1 + len(whole.rows))


def _rank(whole: Partition) -> Iterable[Value]:
    return (1 + whole.groups[group][0] for group in whole.group_of)


def _dense_rank(whole: Partition) -> Iterable[Value]:
    return (1 + group for group in whole.group_of)


def _percent_rank(whole: Partition) -> Iterable[Value]:
    return ((rank - 1) / max(len(whole.rows) - 1, 1) for rank in _rank(whole))


def _cume_dist(whole: Partition) -> Iterable[Value]:
    return (whole.groups[group][1] / len(whole.rows) for group in whole.group_of)


def _whole_number(value: Value, least: int, what: str, node: Window, compiler: Compiler) -> int:
    found = plain(value)
    if type(found) is int and found >= least:
        return found
    message = f"{node.function} takes {what} from {least} on, and got {shown(found)}"
    raise compiler.binder.failed(message, node)


def _ntile(node: Window, arguments: Sequence[Evaluate], frames: Frames, compiler: Compiler) -> _Compute:
    """Divide the rows into parts of equal size. The first ones may have one row more."""

    def compute(whole: Partition) -> Iterator[Value]:
        parts = _whole_number(arguments[0](whole.rows[0]), 1, "a number of parts", node, compiler)
        size, larger = divmod(len(whole.rows), parts)
        for number in range(1, 1 + min(parts, len(whole.rows))):
            yield from [number] * (size + (number <= larger))

    return compute


def _neighbour(sign: int) -> _Compile:
    """Build the compiler of `LAG(value, distance, default)` if `sign` is -1, or of LEAD if it is 1."""

    def compile_(node: Window, arguments: Sequence[Evaluate], frames: Frames, compiler: Compiler) -> _Compute:
        value = arguments[0]
        distance = arguments[1] if len(arguments) > 1 else lambda row: 1
        default = arguments[2] if len(arguments) > 2 else lambda row: None

        def compute(whole: Partition) -> Iterator[Value]:
            for place, row in enumerate(whole.rows):
                other = place + sign * _whole_number(distance(row), 0, "a distance", node, compiler)
                yield value(whole.rows[other]) if 0 <= other < len(whole.rows) else default(row)

        return compute

    return compile_


def _value_at(place_of: Callable[[int, int, int], int]) -> _Compile:
    """Build FIRST_VALUE, LAST_VALUE or NTH_VALUE. `place_of(start, end, n)` picks the frame's row."""

    def compile_(node: Window, arguments: Sequence[Evaluate], frames: Frames, compiler: Compiler) -> _Compute:
        value = arguments[0]
        number = arguments[1] if len(arguments) > 1 else lambda row: 1

        def compute(whole: Partition) -> Iterator[Value]:
            for row, (start, end) in zip(whole.rows, frames(whole), strict=True):
                place = place_of(start, end, _whole_number(number(row), 1, "a row", node, compiler))
                yield value(whole.rows[place]) if start <= place < end else None

        return compute

    return compile_


def _aggregate(node: Window, arguments: Sequence[Evaluate], frames: Frames, compiler: Compiler) -> _Compute:
    (argument,) = arguments or [lambda row: 1]
    name = node.function
    add = overloads.aggregating(compiler.binder, "SUM" if name == "AVG" else name, node, distinct=False)
    # Frames that end with the partition grow toward its beginning.
    is_backwards = node.frame is not None and node.frame.end.distance is None

    def compute(whole: Partition) -> Iterable[Value]:
        values = [argument(row) for row in whole.rows]
        found: list[Value] = [None] * len(values)
        spans = frames(whole)
        count, seen = 0, (0, 0)
        total: Value = None
        for place in reversed(range(len(values))) if is_backwards else range(len(values)):
            start, end = spans[place]
            # A frame that has only grown adds to the previous total.
            if start == seen[0] and end >= seen[1]:
                added = values[seen[1] : end]
            elif end == seen[1] and start <= seen[0]:
                added = values[start : seen[0]]
            else:
                count, total, added = 0, None, values[start:end]
            seen = start, end
            known = [value for value in added if value is not None and value is not MISSING]
            count += len(known)
            if name == "COUNT":
                total = count
            elif known:
                total = add(known if total is None else [total, *known])
            if name == "AVG" and is_number(total):
                found[place] = mean(compiler.dialect.dividend(total), count)
            else:
                found[place] = total
        return found

    return compute


def _routine(node: Window, arguments: Sequence[Evaluate], frames: Frames, compiler: Compiler) -> _Compute:
    """Compile a Routine as a window aggregate, computed anew for each distinct frame."""
    routine = cast("Routine", node.routine)

    def compute(whole: Partition) -> Iterable[Value]:
        values, spans = [*map(arguments[0], whole.rows)], frames(whole)
        if sum(end - start for start, end in set(spans)) > _FRAMED_VALUES_MAX:
            message = f"the frames of {routine.name} have more than {_FRAMED_VALUES_MAX} values"
            raise compiler.binder.failed(f"{message}: use smaller ones", node)
        found = {span: routine.compute([*filter(is_known, values[slice(*span)])]) for span in set(spans)}
        return [found[span] for span in spans]

    return compute


def _fixed(compute: _Compute) -> _Function:
    return _Function(lambda node, arguments, frames, compiler: compute)


_FUNCTIONS = {
    "ROW_NUMBER": _fixed(_row_number),
    "RANK": _fixed(_rank),
    "DENSE_RANK": _fixed(_dense_rank),
    "PERCENT_RANK": _fixed(_percent_rank),
    "CUME_DIST": _fixed(_cume_dist),
    "NTILE": _Function(_ntile, 1, 1),
    "LAG": _Function(_neighbour(-1), 1, 3),
    "LEAD": _Function(_neighbour(1), 1, 3),
    "FIRST_VALUE": _Function(_value_at(lambda start, end, number: start), 1, 1),
    "LAST_VALUE": _Function(_value_at(lambda start, end, number: end - 1), 1, 1),
    "NTH_VALUE": _Function(_value_at(lambda start, end, number: start + number - 1), 2, 2),
    **dict.fromkeys(AGGREGATES, _Function(_aggregate, 1, 1)),
    "COUNT": _Function(_aggregate, 0, 1),
}
