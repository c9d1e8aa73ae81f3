"""Errors for values of wrong types.

Without these errors, an operator returns MISSING for a wrong type, and `=` returns FALSE. A statement would
then silently skip documents, or take the wrong documents if NOT, CASE or COALESCE transforms that result.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterable

from stele.query.errors import EvaluationFailed
from stele.query.values.decimals import NUMBER_TYPES, DeclaredDecimal, as_number, is_numeric
from stele.query.values.model import MISSING, Binary, Missing, Value, as_time, is_known, kind_of, plain, shown
from stele.query.values.order import NUMBER, SCALARS, TEXT, equals, order_key, sort_key
from stele.query.values.timestamps import Timestamp

_Convert = Callable[[Value], Value]
_CONVERTERS: dict[type, _Convert] = {Timestamp: as_time, DeclaredDecimal: as_number}
"""By type, the conversion of a string that is compared with a value of that type."""

UNKNOWN_TYPES = frozenset((type(None), Missing))
_OF_PYTHON: dict[str, Binary] = {
    "=": operator.eq,
    "<>": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
    "<=": operator.le,
    ">=": operator.ge,
}

_LEAVE_OUT = "leave out such documents first, as in x IS [NOT] STRING AND … or x IS DISTINCT FROM 'n/a' AND …"


def way_out(*values: Value) -> str:
    """The advice for values that an operation does not take. A numeric string is not to be left out."""
    if any(type(each) is str and is_numeric(each) for each in values):
        return "Convert such texts with CAST(… AS DECIMAL)"
    return f"Convert the values with CAST(… AS …), or {_LEAVE_OUT}"


def way_out_of_cast(value: Value) -> str:
    if isinstance(value, list):
        return "Search arrays with IN, as in x IS LIST AND ? IN x OR x IS NOT LIST AND CAST(x AS STRING) = ?"
    if type(value) is str and is_numeric(value):
        return "To read a number in a text, write CAST(… AS DECIMAL)"
    return f"Correct the value, or clean it as with REPLACE(x, ',', ''), or {_LEAVE_OUT}"


def no_such_part(value: Value, *, is_field: bool) -> EvaluationFailed:
    """The error for a path that takes a field, or else an element, of a value that cannot have one."""
    if not is_field:
        advice = "Read one value or many with x[*], or leave out such documents with x IS LIST AND …"
    elif isinstance(value, list):
        advice = "Search its elements, as in ? IN x[*].id, which also reads a single object"
    else:
        advice = "Test the type first, as in x IS STRING AND x = ? OR x IS NOT STRING AND ? IN x[*].id"
    part = "a field" if is_field else "an element"
    return EvaluationFailed(f"the path takes {part} of {kind_of(value)}. {advice}")


class WrongValue(EvaluationFailed):
    """An aggregate or a sort has met a wrong value, whose `order_key` or `sort_key` is `key`."""

    def __init__(self, message: str, key: tuple[Value, ...]) -> None:
        super().__init__(message)
        self.key = key


class Comparisons(dict[tuple[type, type], Binary]):
    """The functions of one comparison, by the types of its operands. Types that always fit need no check."""

    def __init__(self, symbol: str, unchecked: Binary, checked: Binary) -> None:
        self._symbol, self._unchecked, self._checked = symbol, unchecked, checked

    def __missing__(self, types: tuple[type, type]) -> Binary:
        left, right = types
        if left is right and (left in (int, float) or (left is str and self._symbol in ("=", "<>"))):
            found = _OF_PYTHON[self._symbol]
        elif types == (Timestamp, str):
            found = self._of_time_and_text
        elif NUMBER_TYPES.issuperset(types) or UNKNOWN_TYPES.intersection(types):
            found = self._unchecked
        else:
            found = self._unchecked if left is right and left in (str, bool, Timestamp) else self._checked
        self[types] = found
        return found

    def _of_time_and_text(self, left: Timestamp, right: str) -> Value:
        time = as_time(right)
        if type(time) is not Timestamp:
            return self._checked(left, right)
        return _OF_PYTHON[self._symbol](left.instant_ns, time.instant_ns)


def typed(
    compute: Callable[..., Value], message: str, advice: Callable[..., str] = way_out
) -> Callable[..., Value]:
    """Wrap an operator or function to raise EvaluationFailed for a wrong type, not return MISSING.

    The error begins with `message`. A MISSING operand can still give a MISSING result.
    """

    def certain(*values: Value) -> Value:
        found = compute(*values)
        if found is MISSING and compute(*[None if each is MISSING else each for each in values]) is MISSING:
            given = [f"{shown(plain(each))} is {kind_of(each)}" for each in values if is_known(plain(each))]
            raise EvaluationFailed(f"{message}: {', '.join(given)}. {advice(*values)}")
        return found

    return certain


def numeric(compute: Callable[..., Value]) -> Callable[..., Value]:
    """Wrap arithmetic to fail on numeric strings, such as a Decimal that an SDK stored.

    Otherwise `price * count` would be MISSING, and `COALESCE(SUM(price * count), 0)` silently wrong.
    """

    def certain(*values: Value) -> Value:
        found = compute(*values)
        if found is MISSING:
            refuse_numeric(values)
        return found

    return certain


def refuse_numeric(values: Iterable[Value]) -> None:
    """Raise EvaluationFailed if one of the values is a text that is a number."""
    for each in values:
        if type(each) is str and is_numeric(each):
            raise EvaluationFailed(f"{each!r} is a text: convert it to a number with CAST(… AS DECIMAL)")


def check_one_type(values: Iterable[Value]) -> None:
    """Raise EvaluationFailed if `values` mix types that can never be equal. Ignores null and MISSING."""
    known = filter(is_known, map(plain, values))
    first = next(known, None)
    for each in known:
        if type(each) is not type(first) and order_key(first)[0] != order_key(each)[0]:
            raise _never_equal(first, each)


def check_placeholder(value: Value, placeholder: Value) -> None:
    """Raise EvaluationFailed if NULLIF would keep a value only because one of two equal numbers is a text."""
    if (type(value) is str) != (type(placeholder) is str) and equals(
        as_number(value), as_number(placeholder)
    ) is True:
        raise _never_equal(value, placeholder)


def check_numbers(function: str, values: Iterable[Value]) -> None:
    """Raise WrongValue for the first of the known `values` that is not a number."""
    for each in values:
        if type(each) not in NUMBER_TYPES:
            message = f"{function} takes numbers, and {shown(each)} is {kind_of(each)}. {way_out(each)}"
            raise WrongValue(message, sort_key(each))


def check_single(left: Value, right: Value, message: str) -> None:
    """Raise EvaluationFailed if a scalar is paired with a non-scalar. Null and MISSING always pass."""
    kinds = order_key(left)[0], order_key(right)[0]
    if is_known(left) and is_known(right) and (kinds[0] in SCALARS) != (kinds[1] in SCALARS):
        raise EvaluationFailed(message)


class Members:
    """The right side of IN, as a hash set.

    `have_texts`: strings can equal times and declared decimals.
    """

    def __init__(self, elements: list[Value], *, have_texts: bool = False) -> None:
        self.elements = elements
        self._have_texts = have_texts
        self._converted: dict[_Convert, Members] = {}
        known = [each for each in elements if plain(each) is not None and each is not MISSING]
        self._keys = frozenset(map(order_key, known))
        self._types = frozenset(key[0] for key in self._keys)
        self._absent: Value = False if len(known) == len(elements) else None
        self._typed = [each for each in known if type(each) in _CONVERTERS] if have_texts else []

    def has(self, value: Value) -> Value:
        if value is None or value is MISSING:
            return None if self.elements else False
        if order_key(value) in self._keys:
            return True
        found = self._alike(value) if self._typed or type(value) in _CONVERTERS else None
        return self._absent if found is None else found[0].has(found[1])

    def _alike(self, value: Value) -> tuple[Members, Value] | None:
        """Parse the strings of an IN test that are compared with timestamps or decimals.

        Returns (converted IN list, converted `value`), or None if no conversion is needed.
        """
        if type(value) is str:
            convert = _CONVERTERS[type(self._typed[0])] if self._typed else None
        else:
            convert = _CONVERTERS.get(type(value)) if self._have_texts and TEXT in self._types else None
        if convert is None:
            return None
        if convert not in self._converted:
            self._converted[convert] = Members([*map(convert, self.elements)])
        return self._converted[convert], convert(value)

    def has_of_one_type(self, value: Value) -> Value:
        """Evaluate `value IN members`. Raises EvaluationFailed if nothing matches and a type differs."""
        if value is None or value is MISSING:
            return self.has(value)
        key = order_key(value)
        if key in self._keys:
            return True
        if len(self._types) == (key[0] in self._types):  # No member has another type.
            return self._absent
        if (alike := self._alike(value)) is not None:
            return alike[0].has_of_one_type(alike[1])
        others = (each for each in self.elements if is_known(each) and order_key(each)[0] != key[0])
        raise _never_equal(value, next(others))


def _never_equal(left: Value, right: Value) -> EvaluationFailed:
    kinds = {order_key(left)[0], order_key(right)[0]}
    if not SCALARS.issuperset(kinds):
        advice = "Instead, compare single values, or find an element with x IN array"
    elif kinds == {NUMBER, TEXT} and is_numeric(left if type(left) is str else str(plain(right))):
        advice = "Compare them as numbers with CAST(… AS DECIMAL), or as texts with CAST(… AS STRING)"
    else:
        advice = way_out()
    return EvaluationFailed(
        f"{kind_of(left)} never equals {kind_of(right)}, and {shown(plain(left))} is compared with "
        f"{shown(plain(right))}. {advice}"
    )
