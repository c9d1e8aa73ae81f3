"""Interface to RocksDB: the only module that uses rocksdict.

One database a node. The state machine's rows lie in the default column family, under one-byte kinds
(`keys.py`), because rocksdict's snapshots cover one family only; the Raft log has a family of its own,
so that its range deletions never slow a scan of documents. The state maps' rows have a third family, which
`Engine` and `Batch` choose by the kind of a key. All share one write-ahead log: a sync of the Raft log makes
every earlier apply batch durable too.
"""

from __future__ import annotations

import os
import re
import resource
import stat
import sys
import threading
import time
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import accumulate, chain, islice, pairwise, starmap
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple, cast

from rocksdict import (
    AccessType,
    BlockBasedIndexType,
    BlockBasedOptions,
    BottommostLevelCompaction,
    Cache,
    Checkpoint,
    CompactOptions,
    DBCompressionType,
    DBRecoveryMode,
    Options,
    Rdict,
    RdictIter,
    ReadOptions,
    WriteBatch,
    WriteOptions,
)

from storage import keys, limits
from storage.database import disk, sparse_ranges
from storage.database.cache_sizes import OF_TOOLS, CacheSizes
from storage.database.clean_end import has_ended_cleanly
from storage.database.directory import CHECK_PREFIX
from storage.database.failures import failure, has_skipped_too_many, is_locked, opening_failure
from storage.database.log_records import check_log_records, newest_log_named
from storage.database.sparse_ranges import Change, Row, SparseRange, SparseRanges
from storage.database.sync_mark import LOG_ROWS, LogEnd, Position, SyncMark
from storage.errors import FilesRemain, RewriteDeferred, StorageFailed, StoreDamaged, StoreInUse

RAFT_FAMILY = "raft"
MAP_FAMILY = "map"
_MAP_START, _MAP_END = keys.STATE_NODES, keys.end_of(keys.STATE_NODES)
_ENTRIES_START, _ENTRIES_END = b"P", b"Q"
"""The keys of the entries of all indexes."""
_FILES_POLL_S = 0.02
_UNUSED_KEY = b"M"
"""An unused key for dummy deletes. It sorts next to `APPLIED_INDEX`, so no file's key range grows."""
_NO_ROW = b"\0\0no row"
"""A suffix that no row's key has, to write tombstones that delete nothing."""
_FIRST_MANIFEST = "MANIFEST-000001"
_ROCKSDICT_SETTINGS = "rocksdict-config.json"
_OPTIONS_FOLDER = Path(__file__).with_name("rocksdb")
_LOSS_ACCEPTED = "000001.log"
"""An operator creates this file to open a database without its lost logs. RocksDB then deletes it."""
_LOGGED_KEY = re.compile(rb"'([0-9A-F]+)(?:'|$)", re.MULTILINE)
"""Matches a hex key in RocksDB's info log, even if the line is truncated within the key."""
_CHECK_CACHE_SIZE_BYTES = 1 << 20
_WINDOW_BITS_DEFAULT = -14


class Batch:
    """Rows of one atomic write. `put`, `delete` and `delete_range` apply in the order they came."""

    def __init__(self) -> None:
        self.raw = WriteBatch(raw_mode=True)
        self._put = self.raw.put
        self.in_map: list[tuple[Callable[..., None], tuple[bytes, ...]]] = []
        """Calls that lack the handle of the map's family. A handle here would keep the database open."""
        self.entries: list[Change] = []
        """The changes of index entries."""
        self.deleted_entry_ranges: list[tuple[bytes, bytes]] = []

    def put(self, key: bytes, value: bytes, /) -> None:
        if key < _ENTRIES_START:
            self._put(key, value)
        elif _MAP_START <= key < _MAP_END:
            self.in_map.append((self._put, (key, value)))
        else:
            self._put(key, value)
            if key < _ENTRIES_END:
                self.entries.append((key, value))

    def delete(self, key: bytes, /) -> None:
        if _MAP_START <= key < _MAP_END:
            self.in_map.append((self.raw.delete, (key,)))
        else:
            self.raw.delete(key)
            if _ENTRIES_START <= key < _ENTRIES_END:
                self.entries.append((key, None))

    def delete_range(self, start: bytes, end: bytes, /) -> None:
        if start < _ENTRIES_END and end > _ENTRIES_START:
            self.deleted_entry_ranges.append((start, end))
        for part in _by_family(start, end):
            if _is_in_map(part[0]):
                self.in_map.append((self.raw.delete_range, part))
            else:
                self.raw.delete_range(*part)


def _is_in_map(key: bytes) -> bool:
    return _MAP_START <= key < _MAP_END


def _by_family(start: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
    """Splits a range of keys into parts that lie in one column family each."""
    if end <= _MAP_START:
        return [(start, end)]
    return list(pairwise([start, *(each for each in (_MAP_START, _MAP_END) if start < each < end), end]))


def _options(
    write_buffer_size_bytes: int, cache: Cache, tracks_logs: bool = False, block_size_bytes: int | None = None
) -> Options:
    options = Options.load_latest(str(_OPTIONS_FOLDER))[0] if tracks_logs else Options(raw_mode=True)
    options.create_if_missing(True)
    options.create_missing_column_families(True)
    options.set_paranoid_checks(True)
    # A torn record at the end of the write-ahead log is what a power cut leaves and holds nothing that
    # was acknowledged; a bad record with good ones behind it is bit rot. RocksDB's default, point in time
    # recovery, silently drops the good ones; this mode refuses to open (docs/internals/storage.md).
    options.set_wal_recovery_mode(DBRecoveryMode.tolerate_corrupted_tail_records())
    options.set_write_buffer_size(write_buffer_size_bytes)
    options.set_max_write_buffer_number(limits.WRITE_BUFFERS_MAX)
    options.set_max_total_wal_size(limits.WAL_SIZE_BYTES_MAX)
    options.set_max_open_files(_open_files_max())
    options.set_max_background_jobs(2)
    options.set_level_zero_file_num_compaction_trigger(limits.LEVEL_ZERO_FILES)
    options.set_level_zero_slowdown_writes_trigger(limits.LEVEL_ZERO_FILES_SLOW)
    options.set_level_zero_stop_writes_trigger(limits.LEVEL_ZERO_FILES_MAX)
    options.set_compression_type(DBCompressionType.lz4())
    options.set_level_compaction_dynamic_level_bytes(True)
    # The MANIFEST names the first and last key of each file, and keys of indexes have contents. So replace it
    # at each change, instead of appending to it.
    options.set_max_manifest_file_size(1)
    options.set_manifest_preallocation_size(0)
    options.set_keep_log_file_num(4)
    options.set_max_log_file_size(4 << 20)
    table = BlockBasedOptions()
    table.set_block_cache(cache)
    table.set_block_size(block_size_bytes or limits.BLOCK_SIZE_BYTES)
    table.set_bloom_filter(10, False)
    # Index and filter blocks count against the cache, so that memory does not grow with the data. They are
    # partitioned, because the one filter of a large table no longer fits a shard of the cache: it was read
    # again for every lookup, and a bulk load of 1,000,000 documents took 250 s instead of 52 s.
    table.set_cache_index_and_filter_blocks(True)
    table.set_index_type(BlockBasedIndexType.two_level_index_search())
    table.set_partition_filters(True)
    table.set_pin_top_level_index_and_filter(True)
    table.set_pin_l0_filter_and_index_blocks_in_cache(True)
    table.set_format_version(5)
    options.set_block_based_table_factory(table)
    return options


def _filter_memtables(options: Options) -> None:
    """With a filter, most lookups need not search the memtables."""
    options.set_memtable_prefix_bloom_ratio(limits.WRITE_BUFFER_FILTER_SHARE)
    options.set_memtable_whole_key_filtering(True)


def _map_options(cache: Cache) -> Options:
    options = _options(limits.WRITE_BUFFER_SIZE_BYTES, cache, block_size_bytes=limits.MAP_BLOCK_SIZE_BYTES)
    options.set_compression_type(DBCompressionType.none())  # The rows are mostly hashes.
    options.set_target_file_size_base(limits.MAP_FILE_SIZE_BYTES)
    options.set_max_bytes_for_level_base(limits.MAP_BASE_LEVEL_SIZE_BYTES)
    options.set_level_zero_file_num_compaction_trigger(limits.MAP_LEVEL_ZERO_FILES)
    _filter_memtables(options)
    return options


def _open_files_max() -> int:
    allowed, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if allowed == resource.RLIM_INFINITY:
        return limits.OPEN_FILES_MAX
    return max(limits.OPEN_FILES_MIN, min(limits.OPEN_FILES_MAX, int(allowed * limits.OPEN_FILES_SHARE)))


def _file_size_bytes(path: Path) -> int:
    """The target size of new SST files. It limits their number, since each change rewrites the MANIFEST."""
    size_bytes = sum(_status_of(file).size_bytes for file in path.glob("*.sst"))
    return max(limits.FILE_SIZE_BYTES, size_bytes // limits.FILES_WANTED_MAX)


class Engine:
    """One RocksDB, opened. Every method raises `StorageFailed` when RocksDB reports an error."""

    def __init__(
        self,
        path: Path,
        *,
        read_only: bool = False,
        with_log: bool = True,
        with_maps: bool = True,
        cache_sizes: CacheSizes = OF_TOOLS,
    ) -> None:
        """Opens (and creates, unless `read_only`) the database in `path`.

        A read-only database without `with_log` ignores the files of the Raft log: do not use `raft_rows`.
        Without `with_maps`, it ignores the files of the state maps, and lacks their rows.
        Raises `StoreInUse` when another process holds it, `StorageFailed` when it cannot be opened.
        """
        self._path = path
        self._copying = threading.Lock()
        self._is_closing = threading.Event()
        self._is_cancelled = False
        self._sparse = SparseRanges()
        self._sparse_lock = threading.Lock()
        """Keeps `_sparse` in step with the database, for all threads."""
        self._short_steps = ReadOptions()
        self._short_steps.set_max_skippable_internal_keys(sparse_ranges.SKIPPED_KEYS_MAX)
        self.cache_sizes = cache_sizes
        cache = Cache(cache_sizes.blocks_size_bytes)
        tracks_logs = not os.path.exists(path / _LOSS_ACCEPTED)
        self._options = _options(limits.WRITE_BUFFER_SIZE_BYTES, cache, tracks_logs)
        # Nearly all rows end up in the last level, which is rewritten least (docs/internals/storage.md).
        self._options.set_bottommost_compression_type(DBCompressionType.zstd())
        self._options.set_bottommost_compression_options(_WINDOW_BITS_DEFAULT, limits.ZSTD_LEVEL, 0, 0, True)
        _filter_memtables(self._options)
        self._options.set_max_bytes_for_level_base(limits.BASE_LEVEL_SIZE_BYTES)
        log_options = _options(limits.RAFT_WRITE_BUFFER_SIZE_BYTES, cache)
        log_options.set_level_zero_slowdown_writes_trigger(limits.RAFT_LEVEL_ZERO_FILES_MAX)
        log_options.set_level_zero_stop_writes_trigger(limits.RAFT_LEVEL_ZERO_FILES_MAX)
        families = {RAFT_FAMILY: log_options} if with_log else {}
        self._map_options = _map_options(cache)
        access = AccessType.read_only() if read_only else AccessType.read_write()
        try:
            if not read_only:
                path.mkdir(parents=True, exist_ok=True)
                _make_private(path)
            elif not path.is_dir():
                raise FileNotFoundError(f"there is no directory {path}")
            file_size_bytes = _file_size_bytes(path)
            self._compaction_size_bytes = limits.COMPACTION_FILES_MAX * file_size_bytes
            self._options.set_target_file_size_base(file_size_bytes)
            self._options.set_max_compaction_bytes(self._compaction_size_bytes)
            _check_current(path)
            if tracks_logs:
                _check_log_exists(path)
            for file in (*path.glob("*.log"), *path.glob("MANIFEST-*")):
                check_log_records(file)
            # Release 0.6.0 cannot open a database with this family, so an old one gets it only for a write.
            if not (path / "CURRENT").exists() or (with_maps and MAP_FAMILY in Rdict.list_cf(str(path))):
                families[MAP_FAMILY] = self._map_options
            self._database = Rdict(str(path), self._options, column_families=families, access_type=access)
            self._map = self._database.get_column_family(MAP_FAMILY) if MAP_FAMILY in families else None
            family = RAFT_FAMILY if with_log else "default"
            self._raft = self._database.get_column_family(family)
            self._raft_handle = self._database.get_column_family_handle(family)
        except StoreDamaged:
            raise
        except Exception as error:
            failed = opening_failure(path, error)
            if is_locked(error) and failed.errno is None:
                raise StoreInUse(f"{path} is in use by another process: {error}") from error
            raise failed from error
        self._synced = WriteOptions()
        self._synced.sync = True
        self._unsynced = WriteOptions()
        self.raft_rows = RaftRows(self._database, self._raft, self._raft_handle, self._unsynced)

    def _family_of(self, key: bytes) -> Rdict:
        return self._map if _MAP_START <= key < _MAP_END and self._map is not None else self._database

    @property
    def _state_families(self) -> list[Rdict]:
        return [self._database] if self._map is None else [self._database, self._map]

    def get(self, key: bytes) -> bytes | None:
        try:
            value: bytes | None = (self._database if key < _MAP_START else self._family_of(key)).get(key)
        except Exception as error:
            raise failure(f"cannot read row {keys.shown(key)}", error) from error
        return value

    def get_many(self, wanted: list[bytes]) -> list[bytes | None]:
        """The rows with these keys, all or none of the state maps. Neighbours in the list share work."""
        values: list[bytes | None] = []
        read: Any = self._family_of(wanted[0] if wanted else b"").get
        try:
            for start in range(0, len(wanted), limits.READ_TOGETHER_ROWS_MAX):
                values += read(wanted[start : start + limits.READ_TOGETHER_ROWS_MAX])
        except Exception as error:
            raise failure(f"cannot read {len(wanted)} rows from {keys.shown(wanted[0])} on", error) from error
        return values

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Rows with start <= key < end, in key order, as they are when the scan begins."""
        if end <= _MAP_START:
            return Cursor(self._database, end).scan(start)
        parts = _by_family(start, end)
        return chain(*(Cursor(self._family_of(low), high).scan(low) for low, high in parts))

    def walk(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Rows with start <= key < end, in key order. Twice as fast as `scan`, but may show later writes."""
        return chain.from_iterable(starmap(self._walk_family, _by_family(start, end)))

    def _walk_family(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        row: Any = None
        for row in self._family_of(start).items(from_key=start):
            if row[0] >= end:
                return
            yield row
        # That iterator also ends at a bad block, and does not say so.
        yield from self.scan(start if row is None else row[0] + b"\0", end)

    def cursor(self, end: bytes) -> Cursor:
        """A cursor over the rows below `end`, without those of the state maps."""
        return Cursor(self._database, end)

    def batch(self) -> Batch:
        return Batch()

    def write(self, batch: disk.Batch, *, sync: bool = False) -> None:
        """Writes `batch` atomically; on return it is on disk when `sync` is set."""
        own, options = cast(Batch, batch), self._synced if sync else self._unsynced
        try:
            if own.in_map:
                self._add_to_map(own.in_map)
            if own.entries or own.deleted_entry_ranges:
                with self._sparse_lock:
                    self._database.write(own.raw, options)
                    self._sparse.change(own.entries)
                    for each in own.deleted_entry_ranges:
                        self._sparse.forget(*each)
            # RocksDB would log an empty record, and a flush without rows does not end that log file.
            elif not own.raw.is_empty():
                self._database.write(own.raw, options)
        except Exception as error:
            raise failure("cannot write", error) from error

    def _add_to_map(self, changes: list[tuple[Callable[..., None], tuple[bytes, ...]]]) -> None:
        if self._map is None:
            self._map = self._database.create_column_family(MAP_FAMILY, self._map_options)
        handle = self._database.get_column_family_handle(MAP_FAMILY)
        for add, arguments in changes:
            add(*arguments, handle)

    def drop_map_family(self) -> None:
        """Deletes the rows of the state maps with their column family, if the database has that family."""
        if self._map is not None:
            self.flush()  # Afterwards, no write-ahead log names the family.
            self._map = None
            try:
                self._database.drop_column_family(MAP_FAMILY)
            except Exception as error:
                raise failure("cannot drop the column family of the state maps", error) from error

    def last(self, start: bytes, end: bytes) -> tuple[bytes, bytes] | None:
        """The last row with start <= key < end. The range must lie within one kind of rows."""
        return _last(self._family_of(start).iter(), start, end)

    def frozen(self) -> FrozenRows:
        """A point-in-time view of the rows, without those of the state maps.

        Drop it soon: it pins files that `rewrite` waits to delete.
        """
        with self._sparse_lock:
            rows, short_steps = self._database.iter(), self._database.iter(self._short_steps)
            return FrozenRows(rows, short_steps, self._sparse, self._sparse_lock)

    def checkpoint(self, path: Path) -> None:
        """Makes a copy of the database as it is now in the new directory `path`; its files are hard links.

        May run on a thread of its own. rocksdict lets other threads run while it flushes, but not while it
        makes the checkpoint, which flushes, too. Flushing first leaves little to do then.
        """
        try:
            with self._copying:
                self._flush()
                Checkpoint(self._database).create_checkpoint(str(path))
        except Exception as error:
            raise failure(f"cannot make a checkpoint in {path}", error) from error

    @property
    def path(self) -> Path:
        return self._path

    @property
    def level_zero_files(self) -> int:
        """The most flushed memtables of a family that are not compacted yet, apart from the Raft log."""
        return max([_number(each, "num-files-at-level0") for each in self._state_families])

    @property
    def are_memtables_full(self) -> bool:
        """Whether a write stall is near: the active memtable is half full, and all others await a flush."""
        for each in self._state_families:
            is_last = _number(each, "num-immutable-mem-table") >= limits.WRITE_BUFFERS_MAX - 1
            if is_last and _number(each, "cur-size-active-mem-table") >= limits.WRITE_BUFFER_SIZE_BYTES // 2:
                return True
        return False

    @property
    def rows_estimated(self) -> int:
        """About how many rows there are, without those of the Raft log."""
        return sum(_number(each, "estimate-num-keys") for each in self._state_families)

    @property
    def map_size_bytes(self) -> int:
        """The size of the table files of the state maps."""
        return 0 if self._map is None else _number(self._map, "live-sst-files-size")

    def flush(self) -> None:
        """Flushes the memtables to files, so that the next start replays nothing."""
        try:
            self._flush()
        except Exception as error:
            raise failure("cannot flush", error) from error

    def _flush(self) -> None:
        for each in (*self._state_families, self._raft):
            each.flush()

    def compact(self, bounds: tuple[bytes, bytes]) -> None:
        """Frees the space of the deleted rows in a range. Unlike `rewrite`, this checks nothing."""
        self._compact(_by_family(*bounds), BottommostLevelCompaction.force_optimized())

    def rewrite(self, ranges: Sequence[tuple[bytes, bytes]]) -> None:
        """Purges overwritten and deleted rows of some ranges, and of the Raft log, from the files.

        Ranges are start <= key < end. Waits until the files that held such rows are gone, the write-ahead
        log's too. May take minutes, and may run on a thread of its own beside other reads and writes. A
        RocksDB checkpoint made meanwhile may keep the old files, so the caller must look for checkpoints
        afterwards. Raises `StorageFailed`. Raises `FilesRemain` if a hard-linked copy exists at the start,
        if an old file does not disappear, or after `stop_rewriting`.
        """
        for path in self._files(".log", ".sst"):
            if _status_of(path).links > 1:
                raise FilesRemain(f"{path} has a hard link in another folder")
        with self._sparse_lock:  # Its bounds and recent changes may have erased values.
            self._sparse.forget(_ENTRIES_START, _ENTRIES_END)
        ranges = self._merged(ranges)
        self._mark(ranges)
        old_files = self._files(".log", ".sst")
        self.flush()
        flushed = self._files(".sst")
        # The lowest level too: by default RocksDB leaves its files alone when nothing above them overlaps.
        self._compact(ranges, BottommostLevelCompaction.force_optimized())
        # That mode skips the files that it has just written, but stops if they fill a whole compaction.
        if skipped := self._not_rewritten(old_files, ranges):
            self._compact(self._merged([part for _, part in skipped]), BottommostLevelCompaction.force())
        self._check_rewritten(old_files, ranges)
        old_files = [*{*old_files, *flushed, *self._replace_manifest()}]
        deadline = time.monotonic() + limits.ERASURE_FILES_TIMEOUT_S
        while left := self._left_over(old_files):
            if time.monotonic() > deadline:
                raise FilesRemain(f"obsolete files remain: {', '.join(left)}")
            if self._is_closing.wait(_FILES_POLL_S):
                raise RewriteDeferred(
                    f"the store is being closed before these files are gone: {', '.join(left)}"
                )
            if any(name.endswith(".log") for name in left):
                # A row that came between the flushes of the families keeps the write-ahead log.
                self.flush()
        _blank_logged_keys(self._path)
        with self._copying:
            pass  # Wait for a checkpoint in progress: it gets the name by which it is found only at the end.

    def _files(self, *suffixes: str) -> list[Path]:
        # A write-ahead log without a byte, as after a start, holds nothing, and flushing does not end it.
        files = [path for path in self._path.iterdir() if path.suffix in suffixes]
        return [path for path in files if _status_of(path).size_bytes]

    def _mark(self, ranges: Sequence[tuple[bytes, bytes]]) -> None:
        """Writes a dummy tombstone into each range, so that compacting the range passes through all levels.

        Otherwise RocksDB skips upper-level files that span a range but have no key in it, and
        `_check_rewritten` would mistake the skipped files for a failure.
        """
        batch = Batch()
        for start, _ in ranges:
            batch.delete(start + _NO_ROW)
        self.write(batch)

    def _replace_manifest(self) -> list[Path]:
        """Makes RocksDB start a new MANIFEST, by flushing a no-op write.

        Returns the former MANIFEST, which still names the files from before the compaction.
        """
        former = list(self._path.glob("MANIFEST-*"))
        batch = Batch()
        batch.delete(_UNUSED_KEY)
        self.write(batch)
        self.flush()
        return former

    def stop_rewriting(self, *, at_once: bool = False) -> None:
        """Makes `rewrite` fail with `FilesRemain`: before its next compaction, or `at_once`.

        Otherwise `rewrite` could wait in vain at shutdown, because RocksDB may delete old files only after
        another write. After `at_once` nothing can be flushed any more, and only `close` may follow.
        """
        self._is_closing.set()
        if at_once:
            self._database.cancel_all_background(False)
            self._is_cancelled = True

    def _compact(self, ranges: Sequence[tuple[bytes, bytes]], mode: BottommostLevelCompaction) -> None:
        options = CompactOptions()
        options.set_bottommost_level_compaction(mode)
        options.set_exclusive_manual_compaction(False)

        def compact(bounds: tuple[bytes, bytes]) -> None:
            if not self._is_closing.is_set():
                self._family_of(bounds[0]).compact_range(*bounds, options)

        try:
            # A call first flushes what was written to its range meanwhile, and then rewrites the whole base
            # level. Calls that begin together share that work. RocksDB still runs one compaction at a time.
            with ThreadPoolExecutor(limits.RANGES_AT_ONCE_MAX, thread_name_prefix="rewrite") as threads:
                list(threads.map(compact, ranges))
            self._raft.compact_range(None, None, options)
        except Exception as error:
            raise failure("cannot compact", error) from error

    def _check_rewritten(self, old_files: list[Path], ranges: Sequence[tuple[bytes, bytes]]) -> None:
        """Raises FilesRemain if a compaction failed or was cancelled: rocksdict does not say so."""
        if self._is_closing.is_set():
            raise RewriteDeferred("the store is being closed before its files are rewritten")
        for name, _ in self._not_rewritten(old_files, ranges):
            raise FilesRemain(f"{name} was not rewritten")

    def _not_rewritten(
        self, old_files: list[Path], ranges: Sequence[tuple[bytes, bytes]]
    ) -> list[tuple[str, tuple[bytes, bytes]]]:
        """Finds the table files that a compaction of the key `ranges` has failed to replace.

        `old_files` existed before the compaction. Returns (file name, overlapping key range) for each overlap
        of a range with such a file that RocksDB still uses.
        """
        old = {path.name for path in old_files}
        return [
            (name, (max(start, file["start_key"]), min(end, file["end_key"] + b"\0")))
            for file in self._database.live_files()
            if (name := file["name"].lstrip("/")) in old
            for start, end in ranges
            if file["start_key"] < end and start <= file["end_key"]
            if _is_in_map(file["start_key"]) == _is_in_map(start)
        ]

    def _merged(self, ranges: Sequence[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
        """Merges ranges if the files of the lowest level between them are smaller than one compaction.

        Such ranges would rewrite the same files twice. Merging ranges that are further apart would rewrite
        the files between them, whose number grows with the ledger. Each result lies in one column family.
        """
        files = [file for file in self._database.live_files() if not _is_in_map(file["start_key"])]
        lowest = max((file["level"] for file in files), default=0)
        bottom = sorted((file["end_key"], file["size"]) for file in files if file["level"] == lowest)
        ends = [end for end, _ in bottom]
        offsets = [0, *accumulate(size_bytes for _, size_bytes in bottom)]
        merged: list[tuple[bytes, bytes]] = []
        in_map = sorted(each for each in ranges if _is_in_map(each[0]))
        for start, end in sorted(each for each in ranges if not _is_in_map(each[0])):
            if merged:
                before, reached = merged[-1]
                behind = min(bisect_left(ends, reached) + 1, len(ends))
                if offsets[bisect_left(ends, start)] - offsets[behind] < self._compaction_size_bytes:
                    merged[-1] = before, max(end, reached)
                    continue
            merged.append((start, end))
        return [part for each in merged for part in _by_family(*each)] + in_map

    def _left_over(self, old_files: list[Path]) -> list[str]:
        """Old files that still exist and hold no current data."""
        live = {str(file["name"]).lstrip("/") for file in self._database.live_files()}
        return [path.name for path in old_files if path.name not in live and path.exists()]

    def close(self) -> None:
        """Closes the database. Using the engine afterwards raises AttributeError.

        RocksDB releases its lock only once nothing refers to the database, so all handles are deleted.
        """
        self.raft_rows.close()
        handled = sys.exception()
        try:
            if not self._is_cancelled:  # Closing flushes first, which fails then.
                for each in (self._raft, *reversed(self._state_families)):
                    each.close()
        except Exception as error:
            if not isinstance(handled, StorageFailed):
                raise failure("cannot close", error) from error
            handled.add_note(f"cannot close: {error}")  # Only the first failure names the cause.
        finally:
            del self._raft, self._raft_handle, self._map, self._database


def _number(family: Rdict, name: str) -> int:
    """A property of a column family."""
    return family.property_int_value(f"rocksdb.{name}") or 0


@contextmanager
def linked(path: Path) -> Iterator[Path]:
    """A temporary folder of links to a database, to open it read-only on a read-only disk.

    rocksdict rewrites its settings file whenever it opens a database. Raises OSError.
    """
    with TemporaryDirectory(prefix="stele-") as folder:
        for file in path.absolute().iterdir():
            if file.name != _ROCKSDICT_SETTINGS:
                Path(folder, file.name).symlink_to(file)
        yield Path(folder)


def check_table_file(file: Path) -> None:
    """Read all blocks of a table file (.sst), and verify their checksums. Other files are skipped.

    rocksdict lacks VerifyChecksum, so this runs RocksDB's repair on a hard link in a temporary folder beside
    the file: a repair reads every file, and moves unreadable files away. The file must be in a copy of a
    database. Does not block other threads. Raises StoreDamaged, StorageFailed and OSError.
    """
    if file.suffix != ".sst":
        return
    with TemporaryDirectory(prefix=CHECK_PREFIX, dir=file.parent) as folder:
        link = Path(folder, file.name)
        link.hardlink_to(file)
        failed: Exception | None = None
        try:
            Rdict.repair(folder, _options(_CHECK_CACHE_SIZE_BYTES, Cache(_CHECK_CACHE_SIZE_BYTES)))
        except Exception as error:
            failed = error
        if not link.exists():
            said = Path(folder, "LOG").read_text(encoding="utf-8", errors="replace")
            reason = said.partition(": ignoring ")[2].partition("\n")[0]
            failed = Exception(reason.replace(f"{folder}/", "") or "it is unreadable")
        if failed is not None:
            raise failure(f"cannot read {file.name}", failed) from failed


def _blank_logged_keys(path: Path) -> None:
    """Overwrites with dashes the row keys that compactions have printed in RocksDB's info log.

    Keys can contain erased data. Raises StorageFailed.
    """
    try:
        _blank_keys_in(path / "LOG")
        for file in path.glob("LOG.old.*"):  # Listed afterwards: the log may have been rotated meanwhile.
            _blank_keys_in(file)
    except OSError as error:
        raise failure("cannot clear the info log", error) from error


def _blank_keys_in(file: Path) -> None:
    with suppress(FileNotFoundError), file.open("r+b", buffering=0) as log:
        for found in _LOGGED_KEY.finditer(log.read()):
            os.pwrite(log.fileno(), b"-" * len(found[1]), found.start(1))


def _make_private(path: Path) -> None:
    """Keep other users out of a database, which may have been copied here. The group's access stays."""
    with suppress(PermissionError):  # The owner or the file system decides the mode.
        path.chmod(stat.S_IMODE(path.stat().st_mode) & ~stat.S_IRWXO)


def _check_current(path: Path) -> None:
    """Raises StoreDamaged if CURRENT is missing: RocksDB would create a new database."""
    # The first MANIFEST is older than CURRENT: a node may have died between the two.
    others = [each for each in path.glob("MANIFEST-*") if each.name != _FIRST_MANIFEST]
    if others and not (path / "CURRENT").exists():
        raise StoreDamaged(f"cannot open {path}: CURRENT is missing beside {others[0].name}", file="CURRENT")


def _check_log_exists(path: Path) -> None:
    """Raises StoreDamaged if the newest write-ahead log is missing: RocksDB tracks only the closed ones."""
    # RocksDB syncs the name of a new log before it writes the first OPTIONS file, and before it deletes an
    # older log. Its copies for snapshots and backups include the current log, also an empty one.
    begun = newest_log_named(path)
    numbers = [int(each.stem) for each in path.glob("*.log") if each.stem.isdecimal()]
    if any(path.glob("OPTIONS-*")) and max(numbers, default=-1) < begun and not has_ended_cleanly(path):
        raise StoreDamaged(
            f"cannot open {path}: the write-ahead log ({begun:06}.log or a later *.log) is missing, "
            "so the newest writes may be missing too",
            file="*.log",
        )


class _LongStep(Exception):
    """An iterator with a limit on skipped keys has reached that limit."""


def _check_end(rows: RdictIter) -> None:
    """Raises StorageFailed if a RocksDB iterator ended because of an error.

    An iterator that hits a bad block just ends; only its status says that it did not reach the end.
    """
    try:
        rows.status()
    except Exception as error:
        if has_skipped_too_many(error):
            raise _LongStep from error
        raise failure("cannot read", error) from error


def _forwards(rows: RdictIter, start: bytes, end: bytes) -> Iterator[Row]:
    rows.seek(start)
    key: Any
    while (key := rows.key()) is not None:
        if key >= end:
            return
        value: Any = rows.value()
        yield key, value
        rows.next()
    _check_end(rows)


def _backwards(rows: RdictIter, start: bytes, end: bytes) -> Iterator[Row]:
    rows.seek_for_prev(end)
    key: Any
    while (key := rows.key()) is not None:
        if key < start:
            return
        if key != end:
            value: Any = rows.value()
            yield key, value
        rows.prev()
    _check_end(rows)


def _last(rows: RdictIter, start: bytes, end: bytes) -> Row | None:
    return next(_backwards(rows, start, end), None)


class _FileStatus(NamedTuple):
    links: int
    size_bytes: int


def _status_of(path: Path) -> _FileStatus:
    """Links and size of a file, zeros if RocksDB has removed it meanwhile."""
    try:
        status = path.stat()
    except FileNotFoundError:
        return _FileStatus(0, 0)
    return _FileStatus(status.st_nlink, status.st_size)


class Cursor:
    """A position among the rows of one database, for walks that jump.

    `seek` goes to the first row at or after a key and returns it, or None past the end.
    """

    def __init__(self, family: Rdict, end: bytes) -> None:
        # The bound keeps RocksDB from stepping over later tombstones. rocksdict 0.3.29 does not copy it, so
        # this very object must live as long as the iterator is used.
        self._end = end
        options = ReadOptions()
        options.set_iterate_upper_bound(end)
        self._rows = family.iter(options)

    def scan(self, start: bytes) -> Iterator[Row]:
        return _forwards(self._rows, start, self._end)  # The generator keeps the bound alive.

    def _row(self) -> tuple[bytes, bytes] | None:
        if self._rows.valid():
            key: Any = self._rows.key()
            if key >= self._end:
                return None
            value: Any = self._rows.value()
            return key, value
        _check_end(self._rows)
        return None

    def seek(self, key: bytes) -> tuple[bytes, bytes] | None:
        self._rows.seek(key)
        return self._row()

    def next(self) -> tuple[bytes, bytes] | None:
        self._rows.next()
        return self._row()


class FrozenRows:
    """A point-in-time view of a database's rows. Any new read invalidates a scan that is in progress.

    This is an open iterator, because snapshots of rocksdict 0.3.29 show later writes, too.
    """

    def __init__(
        self, rows: RdictIter, short_steps: RdictIter, sparse: SparseRanges, lock: threading.Lock
    ) -> None:
        """Both iterators and `sparse` must have the same index entries. `short_steps` raises `_LongStep`."""
        self._rows = rows
        self._short_steps = short_steps
        self._sparse = sparse
        self._lock = lock
        self._ranges, self._version = sparse.ranges, sparse.version

    def scan(self, start: bytes, end: bytes) -> Iterator[Row]:
        """Rows with start <= key < end, in key order."""
        if _ENTRIES_START <= start < end <= _ENTRIES_END:
            return self._entries(start, end)
        return _forwards(self._rows, start, end)

    def scan_backwards(self, start: bytes, end: bytes) -> Iterator[Row]:
        """Rows with start <= key < end, in descending key order."""
        if _ENTRIES_START <= start < end <= _ENTRIES_END:
            return self._entries_backwards(start, end)
        return _backwards(self._rows, start, end)

    def last(self, start: bytes, end: bytes) -> Row | None:
        """The last row with start <= key < end."""
        return _last(self._rows, start, end)

    def _entries(self, start: bytes, end: bytes) -> Iterator[Row]:
        """Scans index entries. After each long step, caches the range from `start` to the next entry."""
        at, passed = start, deque[Row](maxlen=sparse_ranges.RANGE_ROWS_MAX)
        while at < end:
            cached = self._use_first(each for each in self._ranges if each.start <= at < each.end)
            try:
                for row in cached.between(at, end) if cached else _forwards(self._short_steps, at, end):
                    passed.append(row)
                    yield row
                at = cached.end if cached else end
            except _LongStep:
                at = max(at, passed[-1][0] + b"\0") if passed else at
                found = [*islice(_forwards(self._rows, at, _ENTRIES_END), 1)]
                at = found[0][0] + b"\0" if found else _ENTRIES_END
                passed.extend(found)
                if len(passed) < sparse_ranges.RANGE_ROWS_MAX:
                    self._cache(SparseRange(start, at, [*passed]))
                yield from (row for row in found if row[0] < end)

    def _entries_backwards(self, start: bytes, end: bytes) -> Iterator[Row]:
        """The mirror image of `_entries`."""
        at, passed = end, deque[Row](maxlen=sparse_ranges.RANGE_ROWS_MAX)
        while at > start:
            cached = self._use_first(each for each in self._ranges if each.start < at <= each.end)
            rows = reversed(cached.between(start, at)) if cached else _backwards(self._short_steps, start, at)
            try:
                for row in rows:
                    passed.append(row)
                    yield row
                at = cached.start if cached else start
            except _LongStep:
                at = min(at, passed[-1][0]) if passed else at
                found = [*islice(_backwards(self._rows, _ENTRIES_START, at), 1)]
                at = found[0][0] if found else _ENTRIES_START
                passed.extend(found)
                if len(passed) < sparse_ranges.RANGE_ROWS_MAX:
                    self._cache(SparseRange(at, end, [*reversed(passed)]))
                yield from (row for row in found if row[0] >= start)

    def _use_first(self, ranges: Iterator[SparseRange]) -> SparseRange | None:
        if (first := next(ranges, None)) is not None:
            with self._lock:
                self._sparse.note_use(first)
        return first

    def _cache(self, found: SparseRange) -> None:
        self._ranges = found.added_to(self._ranges)
        with self._lock:
            self._sparse.add(found, self._version)


class RaftRows:
    """The Raft log's rows. It has the methods of `consensus.log.store.LogStore`."""

    def __init__(self, database: Rdict, family: Rdict, handle: Any, unsynced: WriteOptions) -> None:
        self._database = database
        self._family = family
        self._handle = handle
        self._unsynced = unsynced
        self.mark: SyncMark | None = None

    def keep_mark(self, data_dir: Path) -> None:
        """Syncs, and starts recording each sync's position in the file `synced` of `data_dir`.

        Raises StorageFailed and OSError.
        """
        position = self.position()
        self.sync()
        self.mark = SyncMark(data_dir, position)

    def position(self) -> Position:
        """How far the database is written, whether synced or not."""
        return self._position(LogEnd().after((key, row) for key in LOG_ROWS if (row := self.get(key))))

    def _position(self, log: LogEnd) -> Position:
        try:
            applied: bytes = self._database.get(keys.APPLIED_INDEX) or b""
        except Exception as error:
            raise failure("cannot read the applied index", error) from error
        return Position(self._database.latest_sequence_number(), int.from_bytes(applied[:8]), log)

    def close(self) -> None:
        if self.mark is not None:
            self.mark.close()
            self.mark = None
        del self._database, self._family, self._handle

    def write(
        self, puts: Sequence[tuple[bytes, bytes]], delete_ranges: Sequence[tuple[bytes, bytes]] = ()
    ) -> None:
        """One atomic batch, on disk after `sync`.

        Deletions are applied first, so that a suffix can be replaced in one step.
        """
        batch = WriteBatch(raw_mode=True)
        for start, end in delete_ranges:
            batch.delete_range(start, end, self._handle)
        for key, value in puts:
            batch.put(key, value, self._handle)
        try:
            self._database.write(batch, self._unsynced)
        except Exception as error:
            raise failure("cannot write the Raft log", error) from error
        if self.mark is not None:
            self.mark.log = self.mark.log.after(puts)

    def sync(self) -> None:
        """Syncs everything written so far, including the state machine's rows.

        Both share one write-ahead log. May run on a thread of its own, beside other reads and writes.
        """
        if self.mark is None:
            self._sync_log()
            return
        written = self._position(self.mark.log)
        self._sync_log()
        self.mark.record(written)

    def _sync_log(self) -> None:
        try:
            self._database.flush_wal(sync=True)
        except Exception as error:
            raise failure("cannot sync the write-ahead log", error) from error

    def get(self, key: bytes) -> bytes | None:
        try:
            value: bytes | None = self._family.get(key)
        except Exception as error:
            raise failure(f"cannot read Raft row {key.hex()}", error) from error
        return value

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Rows with start <= key < end, in key order."""
        return Cursor(self._family, end).scan(start)
