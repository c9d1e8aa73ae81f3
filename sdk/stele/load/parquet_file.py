"""Read Parquet with pyarrow, a batch at a time. Values are converted to text without rounding."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any, BinaryIO
from uuid import UUID

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq

from stele.common.errors import InputError, UsageError
from stele.format.wording import plural
from stele.load.cells import EMPTY_TEXT
from stele.load.columns import ColumnType
from stele.load.inference import ROWS_AT_ONCE
from stele.load.options import LoadOptions
from stele.load.tables import Table, listed, names_of
from stele.rules.declaration import PRECISION_MAX, Field

_BUFFER_SIZE_BYTES = 256 * 1024
_BATCH_SIZE_BYTES = 16 * 1024 * 1024
_EPOCH = datetime(1970, 1, 1)
_DECIMALS = {"s": 0, "ms": 3, "us": 6, "ns": 9}
_EXTENSIONS = {"arrow.uuid", "arrow.bool8", "arrow.json"}
"""The Arrow extension types that the loader understands. Others are loaded as their storage type."""
_NOT_FINITE = {"nan": "NaN", "-nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}

_Convert = Callable[[Any], Any]


def read_parquet(file: BinaryIO, name: str, options: LoadOptions) -> Table:
    """Open a Parquet file as a table. Raises InputError and UsageError."""
    try:
        # Spark's INT96 times overflow as nanoseconds, such as the last day of 9999.
        parquet = pq.ParquetFile(
            file, buffer_size=_BUFFER_SIZE_BYTES, pre_buffer=False, coerce_int96_timestamp_unit="us"
        )
        schema = parquet.schema_arrow
    except (pa.ArrowException, OSError) as error:
        raise InputError(f"{name} is a Parquet file that cannot be read: {error}") from error
    names, _ = names_of(schema.names, options, name)
    if len(names) != len(schema):
        raise UsageError(f"--columns names {plural(len(names), 'column')}, and {name} has {len(schema)}")
    columns = [_Column(each, field.type, options) for each, field in zip(names, schema, strict=True)]
    for each, field in zip(names, schema, strict=True):
        unknown = sorted(set(_extensions(field)) - _EXTENSIONS)
        if unknown and each not in options.column_types():
            raise InputError(
                f"{name}: column {each!r} has the type {listed(unknown)}, whose stored values may mean "
                "something else; convert it to a plain type, or load those values with --text or --number"
            )
    return Table(
        name=name,
        names=names,
        rows=_rows(parquet, columns, name),
        types={each.name: each.type for each in columns},
        fields={each.name: each.field for each in columns if each.field is not None},
        has_schema=True,
    )


def _extensions(field: Any) -> Iterator[str]:
    """The extension types in a field. Those that pyarrow does not know are only in the metadata."""
    kind = field.type
    if isinstance(kind, pa.BaseExtensionType):
        yield kind.extension_name
    elif name := (field.metadata or {}).get(b"ARROW:extension:name"):
        yield name.decode(errors="replace")
    else:
        for place in range(kind.num_fields):
            yield from _extensions(kind.field(place))


def _rows(parquet: Any, columns: list[_Column], name: str) -> Iterator[list[str]]:
    try:
        for group in range(parquet.num_row_groups):
            about = parquet.metadata.row_group(group)
            rows = _BATCH_SIZE_BYTES * about.num_rows // max(about.total_byte_size, 1)
            for batch in parquet.iter_batches(max(1, min(rows, ROWS_AT_ONCE)), [group], use_threads=False):
                cells = [each.cells(array, name) for each, array in zip(columns, batch.columns, strict=True)]
                yield from map(list, zip(*cells, strict=True))
    except (pa.ArrowException, OSError) as error:
        raise InputError(f"{name} is a Parquet file that cannot be read: {error}") from error


class _Column:
    """Converts one column.

    Arrow first casts numbers to texts and times to integers: Python's types would change their digits.
    """

    def __init__(self, name: str, kind: Any, options: LoadOptions) -> None:
        self.name, self._nulls = name, options.null
        self._cast, self._convert = self._reader(kind)
        self.type, self.field = _type_of(kind.value_type if pa.types.is_dictionary(kind) else kind)

    def cells(self, array: Any, file: str) -> list[str]:
        try:
            values = [_unless_null(self._convert, each) for each in array.cast(self._cast).to_pylist()]
        except (pa.ArrowException, OverflowError, ValueError) as error:
            raise InputError(
                f"{file}: column {self.name!r} has a value that cannot be loaded: {error}"
            ) from error
        return list(map(_cell, values))

    def _reader(self, kind: Any) -> tuple[Any, _Convert]:
        """For Arrow type `kind`, return (type to cast the column to, converter of cast values to JSON)."""
        types = pa.types
        if isinstance(kind, pa.BaseExtensionType):
            if kind.extension_name == "arrow.uuid":
                return kind.storage_type, lambda value: str(UUID(bytes=value))
            if kind.extension_name == "arrow.bool8":
                return kind.storage_type, bool
            return self._reader(kind.storage_type)
        if types.is_dictionary(kind):
            return self._reader(kind.value_type)
        if types.is_nested(kind):
            return self._nested_reader(kind)
        if types.is_floating(kind) or types.is_decimal(kind):
            return pa.string(), self._number
        if types.is_timestamp(kind):
            return pa.int64(), lambda value: _time(value, _DECIMALS[kind.unit], "Z" if kind.tz else "")
        if types.is_duration(kind):
            return pa.int64(), lambda value: _duration(value, _DECIMALS[kind.unit])
        if types.is_date(kind) or types.is_time(kind):
            return pa.string(), str
        if "binary" in str(kind):
            return kind, lambda value: b64encode(value).decode()
        return kind, lambda value: value

    def _nested_reader(self, kind: Any) -> tuple[Any, _Convert]:
        if pa.types.is_struct(kind):
            members = {each.name: self._reader(each.type) for each in kind}
            return pa.struct([(name, cast) for name, (cast, _) in members.items()]), lambda value: {
                name: _unless_null(convert, value[name]) for name, (_, convert) in members.items()
            }
        if pa.types.is_map(kind):
            (keys, key_of), (items, item_of) = self._reader(kind.key_type), self._reader(kind.item_type)

            def convert_map(pairs: list[tuple[Any, Any]]) -> dict[str, Any]:
                found = {_text(key_of(key)): _unless_null(item_of, item) for key, item in pairs}
                if len(found) != len(pairs):
                    raise ValueError("a map has a duplicate key")
                return found

            return pa.map_(keys, items), convert_map
        cast, convert = self._reader(kind.value_type)
        return pa.large_list(cast), lambda values: [_unless_null(convert, each) for each in values]

    def _number(self, text: str) -> msgspec.Raw | None:
        text = _NOT_FINITE.get(text, text)
        if text in _NOT_FINITE.values():
            if text in self._nulls:
                return None
            raise ValueError(f"JSON has no {text}; give --null={text} to load it as an empty cell")
        return msgspec.Raw((f"{Decimal(text):f}" if "E" in text else text).encode())


def _type_of(kind: Any) -> tuple[ColumnType, Field | None]:
    """Map an Arrow type to a column type for undeclared tables, and a field to propose.

    The field is only given for DECIMAL and FLOAT, which the values alone do not reveal.
    """
    types = pa.types
    if types.is_decimal(kind):
        fits = 0 <= kind.scale <= kind.precision <= PRECISION_MAX
        return "number", Field("DECIMAL", precision=kind.precision, scale=kind.scale) if fits else None
    if types.is_floating(kind):
        return "number", Field("FLOAT")
    if types.is_integer(kind):
        return "integer", None
    if types.is_boolean(kind) or getattr(kind, "extension_name", None) == "arrow.bool8":
        return "boolean", None
    if types.is_timestamp(kind):
        return "time", None
    return "json" if types.is_nested(kind) else "text", None


def _unless_null(convert: _Convert, value: Any) -> Any:
    return None if value is None else convert(value)


def _text(value: Any) -> str:
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()


def _cell(value: Any) -> str:
    return "" if value is None else _text(value) or EMPTY_TEXT


def _time(count: int, decimals: int, zone: str) -> str:
    """Format a Unix time, given in 10**-decimals seconds, as RFC 3339 with six or nine decimals."""
    seconds, fraction = divmod(count * 10 ** (9 - decimals), 10**9)
    whole = (_EPOCH + timedelta(seconds=seconds)).isoformat(timespec="seconds")
    return f"{whole}.{f'{fraction:09}'.removesuffix('000')}{zone}"


def _duration(count: int, decimals: int) -> str:
    """Format a duration, given in 10**-decimals seconds, as ISO 8601."""
    return f"{'-' if count < 0 else ''}PT{Decimal(abs(count)).scaleb(-decimals).normalize():f}S"
