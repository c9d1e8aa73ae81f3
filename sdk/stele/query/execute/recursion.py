"""Evaluate a query of WITH RECURSIVE, level by level."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from stele.query.errors import EvaluationFailed
from stele.query.values.model import Bag, Value
from stele.query.values.order import Key

RECURSION_LEVELS_MAX = 10_000
"""The maximum number of iterations of a recursive query, not counting its initial rows."""

RECURSION_ROWS_MAX = 1_000_000

_ADVICE = "to end on cycles, write UNION without ALL and without a counter; or limit the depth in WHERE"


def levels(
    first: Iterable[Value],
    step: Callable[[Bag], Iterable[Value]],
    key: Key | None,
    failed: Callable[[str], EvaluationFailed],
) -> Iterator[Value]:
    """The rows of `first`, then those of `step` for each level's rows, until a level is empty.

    With a `key`, repeated rows are dropped. Rows are computed on demand, so LIMIT ends an endless recursion.
    """
    seen: set[object] = set()
    rows, depth, count = first, 0, 0
    while True:
        level = Bag()
        for each in rows:
            if key is not None:
                if (own := key(each)) in seen:
                    continue
                seen.add(own)
            count += 1
            if depth > RECURSION_LEVELS_MAX:
                raise failed(f"a recursive query has at most {RECURSION_LEVELS_MAX} levels: {_ADVICE}")
            if count > RECURSION_ROWS_MAX:
                raise failed(f"a recursive query has at most {RECURSION_ROWS_MAX} rows: {_ADVICE}")
            level.append(each)
            yield each
        if not level:
            return
        rows, depth = step(level), depth + 1
