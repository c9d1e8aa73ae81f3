"""How values of SQLAlchemy's types become parameters, and how results get their Python classes."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

from sqlalchemy import types

from stele.client.results.column_types import as_decimal
from stele.rules.value_types import with_types

Processor = Callable[[Any], Any]


class Nested(types.JSON):
    """A JSON type that passes dicts and lists to and from the driver without serializing them."""

    def bind_processor(self, dialect: Any) -> Processor:
        return lambda value: None if value is self.NULL else value

    def result_processor(self, dialect: Any, coltype: Any) -> None:
        return None


class Path(types.JSON.JSONPathType):
    """Writes `("a", 0)` as `['a'][0]`."""

    def literal_processor(self, dialect: Any) -> Processor:
        step = super().literal_processor(dialect)
        return lambda path: "".join(f"[{step(each)}]" for each in path)


class Date(types.Date):
    """Parses computed dates, which nodes send as plain texts."""

    def result_processor(self, dialect: Any, coltype: Any) -> Processor:
        return lambda value: with_types(value, "date") if isinstance(value, str) else value


class DateTime(types.DateTime):
    """The dialect's type for timestamps.

    Without `timezone`, a time without a zone counts as UTC. Results always have a zone.
    """

    def bind_processor(self, dialect: Any) -> Processor:
        return self._stored

    def literal_processor(self, dialect: Any) -> Processor:
        return lambda value: f"TIMESTAMP '{self._stored(value).isoformat()}'"

    def result_processor(self, dialect: Any, coltype: Any) -> Processor:
        return self._returned

    def _stored(self, value: Any) -> Any:
        is_naive = isinstance(value, datetime) and value.utcoffset() is None
        return value.replace(tzinfo=UTC) if is_naive and not self.timezone else value

    def _returned(self, value: Any) -> Any:
        return with_types(value, "timestamp") if isinstance(value, str) else value  # A computed time.


class Integer(types.Integer):
    """Converts whole numbers to int: a computed column, such as FLOOR(n / 2), is FLOAT or DECIMAL."""

    def result_processor(self, dialect: Any, coltype: Any) -> Processor | None:
        if coltype == "INT":
            return None
        return lambda value: int(value) if type(value) in (float, Decimal) and value == int(value) else value


class Numeric(types.Numeric[Any]):
    """Converts numeric results to Decimal without rounding, or to float if `asdecimal` is off.

    The driver returns only declared decimals as Decimal.
    """

    def result_processor(self, dialect: Any, coltype: Any) -> Processor:
        return self._decimal if self.asdecimal else lambda value: None if value is None else float(value)

    def _decimal(self, value: Any) -> Any:
        if type(value) not in (int, float, Decimal):
            return value
        sign, digits, exponent = as_decimal(value).as_tuple()
        zeros = max(0, int(exponent) + (self.scale or 0))
        return Decimal((sign, digits + (0,) * zeros, int(exponent) - zeros))


class DeclaredDecimal(Numeric, types.DECIMAL[Any]):
    """A DECIMAL column type that always returns Decimal, although pandas asks reflected tables for floats."""

    def result_processor(self, dialect: Any, coltype: Any) -> Processor:
        return self._decimal


ADAPTED: dict[type[types.TypeEngine[Any]], type[types.TypeEngine[Any]]] = {
    types.JSON: Nested,
    types.JSON.JSONPathType: Path,
    types.Date: Date,
    types.DateTime: DateTime,
    types.Integer: Integer,
    types.Numeric: Numeric,
    types.Float: types.Float,  # In SQLAlchemy 2.0, it is a Numeric.
}
