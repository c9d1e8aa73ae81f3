"""A whole result with fixed columns, for data frames, Arrow and cursors.

The last document can add a column or widen its type, so all rows arrive before the first is used. They wait
in a temporary file, which also frees the node from a slow reader.
"""

from __future__ import annotations

import pickle
import weakref
from collections.abc import Iterable, Iterator, Mapping, Sequence
from tempfile import SpooledTemporaryFile
from typing import Any, NamedTuple

from stele.client.results.column_types import ColumnSurvey
from stele.client.results.rows import Rows
from stele.rules.declaration import Field

IN_MEMORY_SIZE_BYTES_MAX = 32 << 20
BATCH_SIZE_BYTES = 4 << 20
BATCH_CELLS = 1_000_000
"""A batch of rows ends at BATCH_SIZE_BYTES or at BATCH_CELLS, whichever comes first."""


class Batch(NamedTuple):
    """Some rows, as the values of each column. A missing field is None."""

    rows: int
    columns: dict[str, list[Any]]


class ResultTable:
    """A statement's whole result, readable by column. `declared` has the columns known in advance.

    `complete`: it is proved that no row is missing as of block `read_seq`. `erased` counts the erased
    documents in the tables read, and `erased_proved` says whether that count is proved.
    """

    complete: bool = False
    erased: int | None = None
    erased_proved: bool = False
    read_seq: int | None = None

    def __init__(self, declared: Mapping[str, Field | None], rows: Iterable[Any] = ()) -> None:
        self.declared = declared
        self._surveys = {name: ColumnSurvey(field) for name, field in declared.items()}
        self._rows = 0
        # The file has no name, so only this object writes what it unpickles.
        self._file = SpooledTemporaryFile(IN_MEMORY_SIZE_BYTES_MAX)  # noqa: SIM115
        self._size_bytes = 0
        weakref.finalize(self, self._file.close)
        self.add(rows)

    def __len__(self) -> int:
        return self._rows

    def add(self, rows: Iterable[Any]) -> None:
        """Append rows. A row that is not an object goes into the column `_1`."""
        if isinstance(rows, Rows):
            self.complete, self.read_seq = rows.complete, rows.read_seq
            self.erased, self.erased_proved = rows.erased, rows.erased_proved
        items = [row if isinstance(row, dict) else {"_1": row} for row in rows]
        if not items:
            return
        for name in dict.fromkeys(name for item in items for name in item):
            self._surveys.setdefault(name, ColumnSurvey(None)).add([item.get(name) for item in items])
        self._file.seek(self._size_bytes)
        self._size_bytes += self._file.write(pickle.dumps(items))
        self._rows += len(items)

    @property
    def columns(self) -> Sequence[Field]:
        """The name of each column, and a type that holds all its values."""
        return [survey.field(name) for name, survey in self._surveys.items()]

    def batches(self) -> Iterator[Batch]:
        """All rows in order, in parts of bounded size."""
        offset_bytes = 0
        while offset_bytes < self._size_bytes:
            self._file.seek(offset_bytes)
            end_bytes = min(self._size_bytes, offset_bytes + BATCH_SIZE_BYTES)
            items: list[dict[str, Any]] = []
            while offset_bytes < end_bytes and len(items) * len(self._surveys) < BATCH_CELLS:
                items += pickle.load(self._file)  # noqa: S301
                offset_bytes = self._file.tell()
            yield Batch(len(items), {name: [item.get(name) for item in items] for name in self._surveys})
