"""Sort rows by document key for order-sensitive aggregates, so that using an index cannot change results.

These are the aggregates of PostgreSQL's dialect that collect values, or that round after each addition.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from operator import itemgetter

from stele.query.bind.scope import Scope
from stele.query.execute.run import Evaluate, Row, Rows
from stele.query.syntax.tree import Aggregate, Window
from stele.query.values.model import Value, is_known

Place = Callable[[Row], tuple[int | str, ...]]
"""Returns the sort key that restores a row's table scan order: its document keys, in FROM order.

The function may number the rows, so call it on them in the order in which they are produced.
"""

Compute = Callable[[list[Value], Row], Value]


def depends_on_order(calls: Iterable[Aggregate | Window]) -> bool:
    return any(call.routine is not None for call in calls)


def place_of(scope: Scope) -> Place | None:
    """Build the sort key that restores scan order; None if FROM binds no document keys."""
    own = scope.levels[0]
    slots = [each.key_slot for each in own if each.key_slot is not None]

    def keys(row: Row) -> tuple[str, ...]:
        return tuple([key if type(key := row[slot]) is str else "" for slot in slots])

    def after_first(row: Row) -> tuple[int | str, ...]:
        """A row's sort key when the first FROM item is not a table, and so has no document keys.

        The key is the sequence number of that item's element, followed by the joined documents' keys.
        """
        before, number = row[0].built.get(after_first, (None, 0))
        number += row[own[0].slot] is not before
        row[0].built[after_first] = row[own[0].slot], number
        return number, *keys(row)

    return None if not slots else after_first if own[0].key_slot is None else keys


def in_key_order(rows: Rows, place: Place) -> Rows:
    return lambda row: sorted(rows(row), key=place)


def aggregated_in_key_order(compute: Compute, argument: Evaluate, place: Place) -> tuple[Compute, Evaluate]:
    """Wrap an aggregate and its argument so that values are aggregated in scan order.

    Sorting the values takes less memory than sorting whole rows.
    """

    def computed(placed: list[Value], row: Row) -> Value:
        return compute([value for _, value in sorted(placed, key=itemgetter(0))], row)

    return computed, lambda row: (place(row), value) if is_known(value := argument(row)) else None
