"""Query results as Arrow batches and Parquet files."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, BinaryIO

import msgspec

from stele.common.extras import install_advice

try:
    import pyarrow as pa
    import pyarrow.parquet
except ImportError as error:
    raise ImportError(f"Arrow and Parquet need pyarrow: {install_advice('parquet')}") from error

from stele.client.results.arrow_types import arrow_type
from stele.client.results.column_types import as_decimal, holds_anything
from stele.client.results.table import ResultTable
from stele.common.cells import exact_json
from stele.rules.declaration import Field

_CONVERTED = ("DECIMAL", "OBJECT", "ARRAY")


def arrow_reader(table: ResultTable) -> pa.RecordBatchReader:
    """Convert a result to Arrow batches. The schema's metadata `erased` counts erased documents, if any."""
    columns = table.columns
    metadata = {"erased": str(table.erased)} if table.erased else None
    schema = pa.schema([(each.name, arrow_type(each)) for each in columns], metadata)

    def batches() -> Iterator[pa.RecordBatch]:
        for rows, values in table.batches():
            if columns:
                yield pa.record_batch([_array(values[each.name], each) for each in columns], schema=schema)
            else:
                yield pa.RecordBatch.from_struct_array(pa.array([{}] * rows))

    return pa.RecordBatchReader.from_batches(schema, batches())


def write_parquet(table: ResultTable, file: BinaryIO) -> None:
    """Write the rows to a file, which may be a pipe."""
    reader = arrow_reader(table)
    with pa.parquet.ParquetWriter(file, reader.schema) as writer:
        for batch in reader:
            writer.write_batch(batch)


def _array(values: list[Any], field: Field) -> pa.Array:
    if field.type in _CONVERTED:
        values = [_converted(each, field) for each in values]
    return pa.array(values, arrow_type(field))


def _converted(value: Any, field: Field) -> Any:
    if value is None or field.type not in _CONVERTED:
        return value
    if field.type == "DECIMAL":
        return as_decimal(value)
    if holds_anything(field):
        return msgspec.json.encode(exact_json(value)).decode()
    if field.items is not None:
        return [_converted(each, field.items) for each in value]
    return {each.name: _converted(value.get(each.name), each) for each in field.fields}
