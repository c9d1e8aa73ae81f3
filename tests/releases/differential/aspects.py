"""The aspects in which two outcomes of a statement differ. The wording of messages is not one of them."""

import json
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal, InvalidOperation

FAILS, SUCCEEDS, OTHER_ERROR = "fails", "succeeds", "other error"
FAILS_FOR_WARNING = "fails instead of warning"
VALUES, DIGITS, TYPES, ORDER, COLUMNS = "values", "last digits", "types", "column order", "column types"
MORE_WARNINGS, FEWER_WARNINGS = "more warnings", "fewer warnings"


def aspects_of(old, new, *, is_ordered):
    """An empty set if the outcomes are the same. VALUES and TYPES include what a write has stored."""
    if "error" in old or "error" in new:
        if "error" in old and "error" in new:
            return set() if old == new else {OTHER_ERROR}
        return {SUCCEEDS if "error" in old else FAILS_FOR_WARNING if old["warnings"] else FAILS}
    found = set()
    if old["warnings"] != new["warnings"]:
        found.add(MORE_WARNINGS if new["warnings"] > old["warnings"] else FEWER_WARNINGS)

    def differ(scalar, *, sort_keys=True):
        return _texts(old, scalar, is_ordered, sort_keys) != _texts(new, scalar, is_ordered, sort_keys)

    if differ(_rounded):
        return found | {VALUES}
    if differ(_untyped):
        found.add(DIGITS)
    elif differ(str):
        found.add(TYPES)
    elif differ(str, sort_keys=False):
        found.add(ORDER)
    before, after = old.get("columns", []), new.get("columns", [])
    if sorted(before, key=str) != sorted(after, key=str):
        found.add(COLUMNS)
    if _order(before, after) != _order(after, before):
        found.add(ORDER)
    return found


def _order(columns, others):
    """The names of the columns that both results have."""
    return [name for name, *_ in columns if name in [each[0] for each in others]]


def _texts(outcome, scalar, is_ordered, sort_keys):
    rows, stored = (
        [json.dumps(_mapped(scalar, each), sort_keys=sort_keys) for each in outcome.get(part, ())]
        for part in ("rows", "stored")
    )
    return rows if is_ordered else sorted(rows), sorted(stored)


def _mapped(scalar, value):
    if isinstance(value, dict):
        return {name: _mapped(scalar, each) for name, each in value.items()}
    return [_mapped(scalar, each) for each in value] if isinstance(value, list) else scalar(value)


def _untyped(tagged, digits=100):
    """A scalar without its type: 0 equals "0.00", and a date its midnight."""
    text = tagged.partition(":")[2]
    with suppress(InvalidOperation):
        return f"{Decimal(text):.{digits}e}" if Decimal(text) else "0"
    with suppress(ValueError):
        moment = datetime.fromisoformat(text)
        return str(moment.replace(tzinfo=moment.tzinfo or UTC))
    return text


def _rounded(tagged):
    return _untyped(tagged, digits=12)
