"""Apply a batch of changes to a Delta table, one file at a time."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from stele.sink.changes import RawChange, RawRevision
from stele.sink.delta.columns import REVISIONS, fields_of, pieces_of, with_typed_columns
from stele.sink.delta.table import DataFile, Stamp, Table

SMALL_FILES_MAX = 8


def rows_by_table(changes: Sequence[RawChange]) -> dict[str, pa.Table]:
    """The revisions as rows with the sink's own columns, by the id of their table."""
    revisions: dict[str, list[RawRevision]] = defaultdict(list)
    places: dict[str, list[int]] = defaultdict(list)
    for place, change in enumerate(changes):
        for revision in change.revisions:
            revisions[revision.table_id].append(revision)
            places[revision.table_id].append(place)
    blocks = _arrays(
        _seq=[each.seq for each in changes],
        _tx=[each.tx for each in changes],
        _at=[each.at for each in changes],
        _principal=[each.principal for each in changes],
        _context=[bytes(each.context) or None for each in changes],
        _context_erased=[each.context_erased for each in changes],
    )
    tables = {}
    for table_id, found in revisions.items():
        indices = pa.array(places[table_id], pa.int32())
        columns = {name: values.take(indices) for name, values in blocks.items()} | _arrays(
            _key=[each.key for each in found],
            _version=[each.version for each in found],
            _op=[each.op for each in found],
            _data=[bytes(each.data) or None for each in found],
            _erased=[each.erased for each in found],
        )
        tables[table_id] = pa.table(columns, schema=REVISIONS)
    return tables


def _arrays(**columns: Sequence[object]) -> dict[str, pa.Array]:
    return {name: pa.array(values, REVISIONS.field(name).type) for name, values in columns.items()}


class Erasures:
    """The erasures of a batch that concern one Delta table."""

    def __init__(self, changes: Sequence[RawChange], table_id: str, *, is_current: bool) -> None:
        self._is_current = is_current
        self.documents: dict[str, list[tuple[int, int, int]]] = defaultdict(list)
        """The erased ranges of each document key, as (first version, last version, erasing block)."""
        self.contexts: dict[str, int] = {}
        for change in changes:
            if (erasure := change.erasure) is None:
                continue
            if erasure.table_id == table_id:
                self.documents[erasure.key] += [(*span, change.seq) for span in erasure.versions]
            elif not is_current and change.erases_context:
                self.contexts.setdefault(erasure.key, change.seq)

    def __bool__(self) -> bool:
        return bool(self.documents or self.contexts)

    def applied(self, rows: pa.Table, schema: pa.Schema) -> Iterator[pa.Table]:
        """The rows without the erased contents."""
        named = pc.or_(_among(rows["_key"], [*self.documents]), _among(rows["_tx"], [*self.contexts]))
        yield rows.filter(pc.invert(named))
        found = rows.filter(named).select([name for name in schema.names if name in REVISIONS.names])
        changed = found.to_pylist()
        for row in changed:
            for first, last, seq in self.documents.get(row["_key"], ()):
                if first <= row["_version"] <= last:
                    row.update(_data=None, _erased=row.get("_erased") or seq)
            if row["_tx"] in self.contexts and row["_context"] is not None:
                row.update(_context=None, _context_erased=self.contexts[row["_tx"]])
        if self._is_current:
            changed = [row for row in changed if row["_data"] is not None]
        yield from with_typed_columns(pa.Table.from_pylist(changed, found.schema), schema)


class Edit:
    """Applies a batch of changes to one Delta table in one commit.

    It adds missing rows, erases, changes the schema, and merges small files. In a table of current documents
    (`is_current`), a row replaces the row with its key, and a delete or erasure removes it, as in queries.
    """

    def __init__(
        self, table: Table, schema: pa.Schema, rows: pa.Table, erasures: Erasures, *, is_current: bool
    ) -> None:
        self._table = table
        self._schema = schema
        self._erasures = erasures
        self._is_altered = fields_of(table.schema) != fields_of(schema)
        self._removed: list[DataFile] = []
        rows = rows.filter(pc.greater(rows["_seq"], table.seq))
        replaced: list[str] = []
        if is_current:
            replaced = rows["_key"].filter(pc.greater(rows["_version"], 0)).unique().to_pylist()
        if replaced:
            newest = {key: place for place, key in enumerate(rows["_key"].to_pylist())}
            rows = rows.take(list(newest.values()))
        self._rows = rows.filter(rows["_data"].is_valid()) if is_current else rows
        self._replaced = pa.array(replaced, pa.string())
        self._sought = {"_key": sorted({*replaced, *erasures.documents}), "_tx": sorted(erasures.contexts)}

    def commit(self, stamp: Stamp) -> None:
        table, pieces, purge = self._table, self._pieces(), bool(self._erasures)
        if purge:
            pieces = (each for piece in pieces for each in self._erasures.applied(piece, self._schema))
        added = list(table.write(pieces))
        if (
            added
            or self._removed
            or self._is_altered
            or table.seq < 0
            or (purge and table.has_unused_files())
        ):
            schema = self._schema if self._is_altered else None
            table.commit(stamp, added, self._removed, schema=schema, purge=purge)

    def _pieces(self) -> Iterator[pa.Table]:
        """Yield the rows to write: the surviving rows of each replaced file, and then the new rows."""
        files = self._table.files()
        merges = sum(each.is_small for each in files) >= SMALL_FILES_MAX
        for file in files:
            rows = self._read(file, in_any_case=self._is_altered or (merges and file.is_small))
            if rows is None:
                continue
            self._removed.append(file)
            rows = rows.filter(pc.invert(pc.is_in(rows["_key"], self._replaced)))
            if self._is_altered:
                yield from with_typed_columns(rows, self._schema)
            else:
                yield from pieces_of(rows.cast(self._schema))
        yield from with_typed_columns(self._rows, self._schema)

    def _read(self, file: DataFile, *, in_any_case: bool) -> pa.Table | None:
        """Read a file's rows if the batch changes any of them, or if `in_any_case`. Otherwise None."""
        columns = [name for name, values in self._sought.items() if file.may_have(name, values)]
        if not columns and not in_any_case:
            return None
        content = self._table.open(file)
        if in_any_case or any(
            pc.any(_among(content.read([name], use_threads=False)[name], self._sought[name])).as_py()
            for name in columns
        ):
            # After a compaction by another program, a file can have other Arrow types, such as string_view.
            schema = self._table.schema
            return content.read(use_threads=False).select(schema.names).cast(schema)
        return None


def _among(column: pa.ChunkedArray, values: list[str]) -> pa.ChunkedArray:
    return pc.is_in(column.cast(pa.string()), pa.array(values, pa.string()))
