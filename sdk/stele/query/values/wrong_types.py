"""Errors for values of wrong types, in strict mode and in statements that write.

Otherwise, an operator returns MISSING for them, and `=` returns FALSE. Statements would then silently skip
documents, or change others: NOT, CASE and COALESCE turn that into another value.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from stele.query.errors import EvaluationFailed
from stele.query.values.model import MISSING, Value, as_time, is_known, kind_of, plain, shown
from stele.query.values.order import SCALARS, TEXT, TIME, order_key
from stele.query.values.timestamps import Timestamp
from stele.query.values.types import is_numeric


def typed(compute: Callable[..., Value], message: str) -> Callable[..., Value]:
    """Wrap an operator or function: it fails with `message` for values of a wrong type.

    Otherwise, it would return MISSING. It may still do so if an operand is MISSING.
    """

    way_out = "Convert values with CAST(… AS …), or leave out such documents"

    def certain(*values: Value) -> Value:
        found = compute(*values)
        if found is MISSING and compute(*[None if each is MISSING else each for each in values]) is MISSING:
            given = [f"{shown(plain(each))} is {kind_of(each)}" for each in values if is_known(plain(each))]
            raise EvaluationFailed(f"{message}: {', '.join(given)}. {way_out}")
        return found

    return certain


def numeric(compute: Callable[..., Value]) -> Callable[..., Value]:
    """Wrap an operator or function of numbers: it fails for a text that is a number, as of an SDK's Decimal.

    The result would be MISSING, and COALESCE(SUM(price * count), 0) plausible but wrong.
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


def ordering(compare: Callable[..., Value]) -> Callable[..., Value]:
    """Wrap `<`, `>`, `<=` or `>=`: it fails where characters mislead, as in '100' < '50'."""

    def certain(left: Value, right: Value) -> Value:
        found = compare(left, right)
        are_numbers = type(left) is str and type(right) is str and is_numeric(left) and is_numeric(right)
        if are_numbers and found != compare(float(left), float(right)):
            raise EvaluationFailed(
                f"{shown(left)} and {shown(right)} are texts, whose characters are in another order than "
                "their numbers: write CAST(… AS DECIMAL) on both sides to compare numbers, or "
                "CAST(… AS STRING) on one to compare characters"
            )
        return found

    return certain


def check_one_type(values: Iterable[Value], *, scalars_only: bool = False) -> None:
    """Raise EvaluationFailed for known values of several types, which are never equal."""
    known = filter(is_known, map(plain, values))
    first = next(known, None)
    for each in known:
        if type(each) is not type(first):
            types = order_key(first)[0], order_key(each)[0]
            if types[0] != types[1] and not (scalars_only and not SCALARS.issuperset(types)):
                raise _never_equal(first, each)


def check_single(left: Value, right: Value, message: str) -> None:
    """Raise EvaluationFailed with `message` if one of two known values is a scalar, but not the other."""
    kinds = order_key(left)[0], order_key(right)[0]
    if is_known(left) and is_known(right) and (kinds[0] in SCALARS) != (kinds[1] in SCALARS):
        raise EvaluationFailed(message)


class Members:
    """The elements of a collection, for IN. `have_texts`: documents have times as texts."""

    def __init__(self, elements: list[Value], *, have_texts: bool = False) -> None:
        self.elements = elements
        self._have_texts = have_texts
        self._as_times: Members | None = None
        known = [each for each in elements if plain(each) is not None and each is not MISSING]
        self._keys = frozenset(map(order_key, known))
        self._types = frozenset(key[0] for key in self._keys)
        self._absent: Value = False if len(known) == len(elements) else None

    def has(self, value: Value) -> Value:
        if value is None or value is MISSING:
            return None if self.elements else False
        if order_key(value) in self._keys:
            return True
        if self._compares_times(value):
            return self._with_times().has(as_time(value))
        return self._absent

    def _compares_times(self, value: Value) -> bool:
        """Whether a text is compared with a time."""
        other = TEXT if type(value) is Timestamp else TIME if type(value) is str else None
        return self._have_texts and other in self._types

    def _with_times(self) -> Members:
        """These elements, with texts as times."""
        if self._as_times is None:
            self._as_times = Members([*map(as_time, self.elements)])
        return self._as_times

    def has_of_one_type(self, value: Value, *, scalars_only: bool) -> Value:
        """As `has`, but fail for a known value if it is absent and an element has another type."""
        if self._compares_times(value):
            return self._with_times().has_of_one_type(as_time(value), scalars_only=scalars_only)
        found = self.has(value)
        if found is not True and is_known(value):
            type_ = order_key(value)[0]
            others = self._types - {type_}
            if scalars_only:
                others = others & SCALARS if type_ in SCALARS else frozenset()
            if others:
                raise _never_equal(
                    value, next(each for each in self.elements if order_key(each)[0] in others)
                )
        return found


def _never_equal(left: Value, right: Value) -> EvaluationFailed:
    are_scalars = SCALARS.issuperset((order_key(left)[0], order_key(right)[0]))
    way_out = (
        "convert one of them with CAST(… AS …), or compare with IS DISTINCT FROM"
        if are_scalars
        else "compare single values, such as fields"
    )
    return EvaluationFailed(
        f"{kind_of(left)} never equals {kind_of(right)}, and {shown(plain(left))} is compared with "
        f"{shown(plain(right))}: {way_out}"
    )
