"""Errors for values of wrong types, in strict mode and in statements that write.

Without these errors, an operator returns MISSING for a wrong type, and `=` returns FALSE. A write would then
silently skip documents, or change the wrong documents if NOT, CASE or COALESCE transforms that result.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from stele.query.errors import EvaluationFailed
from stele.query.values.decimals import DeclaredDecimal, as_number, is_numeric
from stele.query.values.model import MISSING, Value, as_time, is_known, kind_of, plain, shown
from stele.query.values.order import SCALARS, TEXT, order_key
from stele.query.values.timestamps import Timestamp

_Convert = Callable[[Value], Value]
_CONVERTERS: dict[type, _Convert] = {Timestamp: as_time, DeclaredDecimal: as_number}
"""By type, the conversion of a string that is compared with a value of that type."""


def typed(compute: Callable[..., Value], message: str) -> Callable[..., Value]:
    """Wrap an operator or function to raise EvaluationFailed for a wrong type, not return MISSING.

    The error begins with `message`. A MISSING operand can still give a MISSING result.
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


def check_one_type(values: Iterable[Value], *, scalars_only: bool = False) -> None:
    """Raise EvaluationFailed if `values` mix types that can never be equal. Ignores null and MISSING."""
    known = filter(is_known, map(plain, values))
    first = next(known, None)
    for each in known:
        if type(each) is not type(first):
            types = order_key(first)[0], order_key(each)[0]
            if types[0] != types[1] and not (scalars_only and not SCALARS.issuperset(types)):
                raise _never_equal(first, each)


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

    def has_of_one_type(self, value: Value, *, scalars_only: bool) -> Value:
        """Evaluate `value IN members`. Raises EvaluationFailed if nothing matches and a type differs."""
        if (alike := self._alike(value)) is not None:
            return alike[0].has_of_one_type(alike[1], scalars_only=scalars_only)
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
