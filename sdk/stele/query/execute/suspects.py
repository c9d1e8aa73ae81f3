"""Drop the warning of a possibly misspelt field once a row has that field."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from stele.query.bind.binder import Binder
from stele.query.bind.scope import Scope
from stele.query.execute.resolution import finder
from stele.query.execute.run import Row, Rows
from stele.query.syntax.tree import Name
from stele.query.values.model import MISSING, Value


def clearing_suspects(binder: Binder, rows: Rows, scope: Scope) -> Rows:
    """Wrap `rows` to drop each warning of a possibly misspelt field as soon as a row has that field."""
    suspects = binder.mistakes.suspects
    own = [
        (variable.slot, each) for variable in scope.levels[0] for each in suspects.get(variable.origin, ())
    ]

    def cleared(row: Row) -> Iterator[Row]:
        warnings = row[0].context.warnings
        for found in rows(row):
            for slot, (names, warning) in own:
                if warning in warnings and _has(found[slot], names):
                    warnings.remove(warning)
            yield found

    return cleared if own else rows


def _has(value: Value, names: Sequence[Name]) -> bool:
    """Whether a value has the field at this path, in any element of the arrays on the way."""
    if names and isinstance(value, list):
        return any(_has(each, names) for each in value)
    if not names or type(value) is not dict:
        return not names and value is not MISSING
    return _has(finder(names[0])(value), names[1:])
