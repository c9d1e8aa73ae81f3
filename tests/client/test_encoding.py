"""What Python programs hold is written as it is, or refused with its place and the way out."""

from __future__ import annotations

import enum
import json
import math
import numbers
from collections import OrderedDict, UserDict, UserString, deque, namedtuple
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from types import MappingProxyType, SimpleNamespace
from typing import Any
from uuid import UUID

import attrs
import pytest

from stele.client import BulkLine, Invalid, Put
from stele.client.encoding import encode_json, parameter_members


class SafeString(str):
    """As Django's."""

    def __str__(self) -> str:
        return self


class Float64(float):
    """As numpy.float64."""


class Scalar:
    """As numpy's other scalars: no subclass of a Python type."""

    def __init__(self, value: Any, kind: str = "i") -> None:
        self._value = value
        self.dtype = SimpleNamespace(kind=kind)

    def item(self) -> Any:
        return self._value

    tolist = item


class Int64(Scalar):
    def __index__(self) -> int:
        return int(self._value)


class Record(Scalar):
    """As numpy's, which has `__float__` only in its type."""

    def __float__(self) -> float:
        raise TypeError


class BareInt64:
    def __index__(self) -> int:
        return 7

    def item(self) -> int:
        return 7


numbers.Integral.register(Int64)


class Series:
    """As pandas'."""

    def to_dict(self) -> dict[str, int]:
        return {"a": 1}

    def __iter__(self) -> Iterator[int]:
        return iter([1])


class IonPyText(str):
    ion_type = SimpleNamespace(name="STRING")


class IonPyInt(int):
    ion_type = SimpleNamespace(name="INT")


class IonPyBool(int):
    """bool has no subclasses."""

    ion_type = SimpleNamespace(name="BOOL")


class IonPyNull:
    ion_type = SimpleNamespace(name="STRING")


class IonPySymbol(tuple[str, int]):
    ion_type = SimpleNamespace(name="SYMBOL")
    text = "symbol"


class IonPyDict(UserDict[str, Any]):
    ion_type = SimpleNamespace(name="STRUCT")


class Color(enum.Enum):
    RED = "red"


class Level(enum.IntEnum):
    HIGH = 3


@dataclass
class Owner:
    name: str
    cars: list[Any]


Point = namedtuple("Point", "x y")
NEW_YORK = timezone(timedelta(hours=-5))


@pytest.mark.parametrize(
    ("value", "written"),
    [
        (SafeString("a"), "a"),
        (UserString("a"), "a"),
        (Float64(1.5), 1.5),
        (Int64(2**53 - 1), 2**53 - 1),
        (BareInt64(), 7),
        (Scalar(True, "b"), True),
        (Scalar(0.5, "f"), 0.5),
        (Scalar([1, [2.5]], "f"), [1, [2.5]]),
        (IonPyDict({"a": IonPyText("x"), "b": IonPyInt(3)}), {"a": "x", "b": 3}),
        (IonPyBool(1), True),
        (IonPyNull(), None),
        (IonPySymbol(("symbol", 1)), "symbol"),
        (OrderedDict(a=SafeString("b")), {"a": "b"}),
        (MappingProxyType({SafeString("k"): 1}), {"k": 1}),
        (deque([1, (2,)]), [1, [2]]),
        (range(3), [0, 1, 2]),
        (Point(1, Float64(2.5)), [1, 2.5]),
        (Color.RED, "red"),
        (Level.HIGH, 3),
        (Owner("Ada", [Owner("x", [])]), {"name": "Ada", "cars": [{"name": "x", "cars": []}]}),
        (datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC), "2026-01-02T03:04:05.000000Z"),
        (datetime(2026, 1, 2, 3, 4, 5, 6, tzinfo=NEW_YORK), "2026-01-02T03:04:05.000006-05:00"),
        (date(2026, 1, 2), "2026-01-02"),
        (Decimal("99999999999999.990"), "99999999999999.990"),
        ([Decimal("1E+3"), None, Decimal("-0.00")], ["1E+3", None, "-0.00"]),
        (UUID(int=1), "00000000-0000-0000-0000-000000000001"),
        (Fraction(1, 2), 0.5),
        ({1: "a"}, {"1": "a"}),
        ({"a": None, "b": [None, 1.5]}, {"a": None, "b": [None, 1.5]}),
    ],
)
def test_values_are_taken_for_what_they_are(value: Any, written: Any) -> None:
    found = json.loads(encode_json({"v": value, "plain": [1]}))["v"]
    assert (type(found), found) == (type(written), written)
    line = BulkLine(key="k", data={"deep": [{"v": value}]})
    assert json.loads(encode_json(line)) == {"key": "k", "data": {"deep": [{"v": written}]}}
    operations = json.loads(encode_json({"operations": [Put("t", "k", {"v": value})]}))["operations"]
    assert operations == [{"op": "put", "table": "t", "key": "k", "data": {"v": written}}]


@pytest.mark.parametrize(
    ("value", "way_out"),
    [
        (math.nan, "None"),
        (Float64("inf"), "None"),
        (Scalar(math.nan, "f"), "None"),
        (Decimal("NaN"), "None"),
        (b"a", "base64"),
        (bytearray(b"a"), "base64"),
        (memoryview(b"a"), "base64"),
        ({1, 2}, "sorted"),
        (datetime(2026, 1, 2), "time zone"),
        (Scalar(5, "M"), "time zone"),
        (Fraction(1, 3), "str"),
        (Series(), "to_dict"),
        ((n for n in (1, 2)), "list"),
        (object(), "text"),
        (Record((1, 2.0), "V"), "members"),
        (1j, "text"),
        ("\ud800", "Unicode"),
        ({None: 1}, "str"),
        ({Decimal(1): 1}, "str"),
        (Decimal("-Infinity"), "None"),
    ],
)
def test_what_json_cannot_hold_is_refused_with_its_place(value: Any, way_out: str) -> None:
    document = {"items": [1, 2, {"n": None}, {"price": value}]}
    with pytest.raises(Invalid, match=way_out) as refused:
        encode_json(document, "data")
    assert "data.items[3].price" in str(refused.value)
    with pytest.raises(Invalid, match=r"data\.items\[3\]\.price"):
        encode_json(BulkLine(data=document))
    with pytest.raises(Invalid, match=r"operations\[1\]\.data\.items\[3\]\.price"):
        encode_json({"operations": [Put("t", "k", {}), Put("t", "k", document)]})


def test_a_value_within_itself_is_refused() -> None:
    cycle: dict[str, Any] = {}
    cycle["self"] = [cycle]
    with pytest.raises(Invalid, match="contains itself"):
        encode_json(cycle, "data")


def test_only_decimal_parameters_need_a_new_node() -> None:
    earlier = [1, date(2026, 3, 29), {"price": Decimal("9.50")}]
    assert parameter_members(earlier) == {"parameters": earlier}
    assert parameter_members(("a", Decimal(9), [1, Decimal(9)]))["types"] == {
        "1": "decimal",
        "2": {"1": "decimal"},
    }


def test_attrs_objects_and_names_that_have_one_text_are_written():
    car = attrs.make_class("Car", ["price", "_cache"])(Decimal("9.50"), 1)
    written = {"2026-01-02": {"price": "9.50"}, "00000000-0000-0000-0000-000000000001": 1}
    assert encode_json({date(2026, 1, 2): car, UUID(int=1): 1}) == encode_json(written)
