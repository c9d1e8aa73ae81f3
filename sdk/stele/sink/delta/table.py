"""One Delta table, changed by replacing whole files.

deltalake keeps the log. Its MERGE and UPDATE are not used, because their memory grows with the table.
"""

from __future__ import annotations

import json
import time
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, NamedTuple
from uuid import uuid4

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from deltalake import CommitProperties, DeltaTable, Transaction
from deltalake.transaction import AddAction, RemoveAction

from stele.sink.delta.columns import INDEXED
from stele.sink.delta.folders import Folder
from stele.sink.errors import DestinationRefused

FILE_SIZE_BYTES = 16 << 20
"""The target size of a data file, measured in memory. Files under half of it may be merged."""

KEEP_REPLACED_S = 600.0
"""How long replaced files stay for running queries, unless something is erased."""

POSITION = "stele.position"
"""The key in a Delta commit's `commitInfo` that holds the change stream position reached by that commit."""
VERSIONED = "stele.versioned"
"""The catalogue's URL if its bucket ever had versioning. A copy in another bucket has no old versions."""

_APPLICATION = "stele"
_COMMITS_SEARCHED = 100
_SMALL = "small"
_SETTINGS = {
    "delta.dataSkippingNumIndexedCols": str(len(INDEXED)),
    "delta.logRetentionDuration": "interval 1 days",
    "delta.deletedFileRetentionDuration": "interval 1 hours",
}


class Stamp(NamedTuple):
    """What the sink records in a Delta commit: the last ledger block, and entries for `commitInfo`."""

    seq: int
    metadata: Mapping[str, str]


class DataFile(NamedTuple):
    name: str
    statistics: Mapping[str, Any]

    @property
    def is_small(self) -> bool:
        return self.name.startswith(_SMALL)

    def may_have(self, column: str, ordered: Sequence[str]) -> bool:
        """Whether one of the values is in the file's range."""
        low, high = self.statistics.get(f"min.{column}"), self.statistics.get(f"max.{column}")
        first = bisect_left(ordered, low or "")
        return first < len(ordered) and (high is None or ordered[first] <= high)


class Table:
    """A version of a table. A commit fails if another process has committed since; then open it again."""

    def __init__(self, folder: Folder) -> None:
        self._folder = folder
        self._delta = DeltaTable(folder.url)
        self._swept_at_s = 0.0
        if self._delta.protocol().min_reader_version > 1:
            raise DestinationRefused(f"another program has enabled features of Delta Lake in {folder.url}")

    @classmethod
    def ensure(cls, folder: Folder, schema: pa.Schema) -> Table:
        """Open the table, or create an empty one."""
        if not folder.has_log():
            if folder.data_files():
                raise DestinationRefused(f"{folder.url} has other Parquet files: use a new folder")
            DeltaTable.create(folder.url, schema, configuration=_SETTINGS)
            folder.sync(_log_file(0))
        return cls(folder)

    @property
    def version(self) -> int:
        return self._delta.version()

    @property
    def seq(self) -> int:
        """The last block of the sink's newest commit; -1 if there is none."""
        seq = self._delta.transaction_version(_APPLICATION)
        return -1 if seq is None else seq

    def seq_of_table(self, name: str) -> int:
        """The last ledger block copied to another Delta table, `name`, according to this table's log.

        Returns -1 if the log has no record of it.
        """
        seq = self._delta.transaction_version(f"{_APPLICATION}/{name}")
        return -1 if seq is None else seq

    @property
    def schema(self) -> pa.Schema:
        return pa.schema(self._delta.schema().to_arrow())

    def metadata(self, name: str) -> str | None:
        """The value of `name` in the `commitInfo` of the newest recent commit that has it."""
        for actions in self._recent_commits():
            for action in actions:
                if value := action.get("commitInfo", {}).get(name):
                    return str(value)
        return None

    def foreign_file_actions(self) -> Iterator[dict[str, Any]]:
        """The additions and removals of files by other programs since the sink's last commit."""
        for actions in self._recent_commits():
            if any(POSITION in each.get("commitInfo", {}) for each in actions):
                return
            yield from (each[kind] for each in actions for kind in ("add", "remove") if kind in each)

    def _recent_commits(self) -> Iterator[list[dict[str, Any]]]:
        """The actions of each commit, newest first."""
        # DeltaTable.history finds nothing under some paths with special characters.
        for version in range(self.version, 0, -1)[:_COMMITS_SEARCHED]:
            try:
                lines = self._folder.read(_log_file(version)).splitlines()
            except FileNotFoundError:  # The older part of the log has expired.
                return
            yield [json.loads(line) for line in lines]

    def keeps_versions(self) -> bool:
        """Whether the bucket had versioning at the newest commit."""
        return self._folder.keeps_versions(_log_file(self.version))

    def kept_versions(self) -> bool:
        """Whether the bucket had versioning at the first or the newest commit, or a sink has seen it."""
        if self.keeps_versions() or self._folder.keeps_versions(_log_file(0)):
            return True
        return self.metadata(VERSIONED) == self._folder.url

    def files(self) -> list[DataFile]:
        return _files(self._delta)

    def open(self, file: DataFile) -> pq.ParquetFile:
        # A compaction by Spark writes INT96 times. As nanoseconds, they overflow outside 1678 to 2261.
        content = pa.BufferReader(self._folder.read(file.name))
        return pq.ParquetFile(content, coerce_int96_timestamp_unit="us")

    def write(self, pieces: Iterable[pa.Table]) -> Iterator[AddAction]:
        """Write rows to new files, which are not part of the table until they are committed."""
        held, size_bytes = [], 0
        for piece in filter(len, pieces):
            held.append(piece)
            size_bytes += piece.nbytes
            if size_bytes >= FILE_SIZE_BYTES:
                yield self._write_file(pa.concat_tables(held))
                held, size_bytes = [], 0
        if held:
            yield self._write_file(pa.concat_tables(held))

    def _write_file(self, rows: pa.Table) -> AddAction:
        name = f"{_SMALL if rows.nbytes < FILE_SIZE_BYTES // 2 else 'part'}-{uuid4().hex}.parquet"
        stream = pa.BufferOutputStream()
        pq.write_table(rows, stream, compression="zstd", store_schema=False)
        content = stream.getvalue().to_pybytes()
        self._folder.write(name, content)
        ranges = {each: pc.min_max(rows[each]).as_py() for each in INDEXED if each in rows.column_names}
        statistics = {
            "numRecords": len(rows),
            "minValues": {column: each["min"] for column, each in ranges.items()},
            "maxValues": {column: each["max"] for column, each in ranges.items()},
            "nullCount": dict.fromkeys(ranges, 0),
        }
        return AddAction(name, len(content), {}, int(time.time() * 1000), True, json.dumps(statistics))

    def commit(
        self,
        stamp: Stamp,
        added: Sequence[AddAction] = (),
        removed: Sequence[DataFile] = (),
        *,
        schema: pa.Schema | None = None,
        purge: bool = False,
        table_seqs: Iterable[tuple[str, int]] = (),
    ) -> None:
        """Add and remove files atomically. With a `schema`, the added ones replace all others.

        `purge`: then delete every file that is not in the new version.
        `table_seqs`: the names and last blocks of other tables. Later commits keep these records.
        """
        self._folder.read(_log_file(self.version))  # Fails if an older copy has replaced the open table.
        others = [Transaction(f"{_APPLICATION}/{name}", seq) for name, seq in table_seqs]
        now_s, version = time.time(), self.version + 1
        # List before committing: if another process has written one of these files, its commit then fails.
        candidates = set(self._folder.data_files()) if purge else self._expired(now_s)
        removals = [
            RemoveAction(path=each.name, data_change=True, deletion_timestamp=int(now_s * 1000))
            for each in (removed if schema is None else ())
        ]
        self._delta.create_write_transaction(
            [*added, *removals],
            "append" if schema is None else "overwrite",
            self._delta.schema() if schema is None else schema,
            commit_properties=CommitProperties(
                dict(stamp.metadata),
                max_commit_retries=0,
                app_transactions=[Transaction(_APPLICATION, stamp.seq), *others],
            ),
        )
        self._folder.sync(_log_file(version))
        self._delta.load_as_version(version)
        if candidates and (unused := candidates - {each.name for each in self.files()}):
            has_versions = self.keeps_versions() or any(map(self._folder.keeps_versions, unused))
            self._folder.delete(unused, has_versions=has_versions)

    def deleted_files(self) -> set[str]:
        """The replaced files that a bucket keeps as old versions."""
        return self._folder.deleted_files() - {each.name for each in self.files()}

    def delete_old_versions(self) -> None:
        if deleted := self.deleted_files():
            self._folder.delete(deleted, has_versions=True)

    def has_unused_files(self) -> bool:
        return bool(self._folder.data_files().keys() - {each.name for each in self.files()})

    def _expired(self, now_s: float) -> set[str]:
        """The data files that no recent version uses. Searches at most once per KEEP_REPLACED_S."""
        limit_s = now_s - KEEP_REPLACED_S
        if self._swept_at_s > limit_s:
            return set()
        self._swept_at_s = now_s
        old = {name for name, written_s in self._folder.data_files().items() if written_s < limit_s}
        old -= {each.name for each in self.files()}
        if old:
            past = DeltaTable(self._folder.url)
            past.load_as_version(datetime.fromtimestamp(limit_s, UTC))
            old -= {each.name for each in _files(past)}
        return old


def _files(delta: DeltaTable) -> list[DataFile]:
    return [
        DataFile(each["path"], each) for each in pa.table(delta.get_add_actions(flatten=True)).to_pylist()
    ]


def _log_file(version: int) -> str:
    return f"_delta_log/{version:020}.json"
