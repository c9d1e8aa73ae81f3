"""fsck, the state map: recomputed from the journal, seal by seal, and compared row by row."""

from __future__ import annotations

import errno
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from stele.format.block import Header
from stele.format.state_map import key_hash, pack_row
from storage import keys, rows
from storage.check.findings import FsckReport
from storage.disk import differences
from storage.engine import Engine
from storage.erased_ranges import under
from storage.errors import InvariantBroken
from storage.format_upgrade import FORMAT_15, reading_rows
from storage.map_conversion import build_from_old
from storage.statemap.nodes import NodeCache, name_of
from storage.statemap.state_map import SealedRows, StateMap

_SCRATCH_CACHE_SIZE_KIB = 32 << 10


class ScratchRows:
    """The rows of a recomputed state map, in SQLite. They stay in memory until its cache is full."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._execute, self._execute_many = database.execute, database.executemany
        for setting in (
            "journal_mode = OFF",
            "synchronous = OFF",
            f"cache_size = -{_SCRATCH_CACHE_SIZE_KIB}",
        ):
            self._execute(f"PRAGMA {setting}")
        self._execute("BEGIN")
        self._execute("CREATE TABLE nodes (key BLOB PRIMARY KEY, row BLOB) WITHOUT ROWID")

    def get_many(self, wanted: list[bytes], /) -> list[bytes | None]:
        found = (self._execute("SELECT row FROM nodes WHERE key = ?", (key,)).fetchone() for key in wanted)
        return [each and each[0] for each in found]

    def write(self, sealed: SealedRows) -> None:
        self._execute_many("REPLACE INTO nodes VALUES (?, ?)", zip(sealed.keys, sealed.rows, strict=True))
        self._execute_many("DELETE FROM nodes WHERE key = ?", zip(sealed.deleted))

    def in_order(self) -> Iterator[tuple[bytes, bytes]]:
        return self._execute("SELECT key, row FROM nodes ORDER BY key")

    def clear(self) -> None:
        self._execute("DELETE FROM nodes")


@contextmanager
def scratch_rows() -> Iterator[ScratchRows]:
    """Rows in a temporary file. Raises OSError if that file fails, which says nothing about the store."""
    with TemporaryDirectory(prefix="stele-") as folder:
        try:
            with closing(sqlite3.connect(Path(folder, "map"), isolation_level=None)) as database:
                database.execute("PRAGMA page_size = 8192")  # The largest bucket needs no overflow page.
                yield ScratchRows(database)
        except sqlite3.OperationalError as error:
            number = errno.ENOSPC if error.sqlite_errorcode == sqlite3.SQLITE_FULL else errno.EIO
            raise OSError(number, f"cannot write a temporary file: {error}", folder) from error


class ReplayedState:
    """Recomputes a ledger's state map in `scratch`, to check each seal's root and the stored rows."""

    def __init__(
        self, engine: Engine, report: FsckReport, name: str, row: rows.LedgerRow, scratch: ScratchRows
    ) -> None:
        self._engine = engine
        self._report = report
        self._name = name
        self._row = row
        self._scratch = scratch
        self._unsealed: dict[bytes, bytes] = {}
        self._cache = NodeCache(engine.cache_sizes.buckets_size_bytes)
        self._map = StateMap(scratch, row.number, self._cache)
        self.newest: rows.Sealed | None = None

    def put(self, table: str, key: str, version: int, seq: int, leaf_hash: bytes) -> None:
        """Adds a revision, which replaces earlier ones of the same key."""
        hashed = key_hash(self._row.id, table, key)
        self._unsealed[hashed] = pack_row(hashed, version, seq, leaf_hash)

    def seal(self, where: str, header: Header, size: int, root: bytes) -> None:
        """Recomputes the state root, and compares it with a seal block's header and its stored summary."""
        self._map.stage(list(self._unsealed.values()))
        self._scratch.write(self._map.seal())
        self._cache.evict()
        self._unsealed.clear()
        if header.state_root != self._map.root.hex():
            self._report.add(
                f"{where} header",
                f"state_root is {header.state_root}, but {self._map.root.hex()} was computed",
            )
        self.newest = rows.Sealed(size, root, self._map.root)
        stored = self._engine.get(keys.seal(self._row.number, size))
        self._report.compare(f"ledger {self._name!r} seal of size {size}", stored, rows.encode(self.newest))

    def check_end(self, end: rows.JournalEnd) -> None:
        """Compares the stored state map with the one that was recomputed up to the newest seal."""
        where = f"ledger {self._name!r}"
        if end.sealed != self.newest:
            self._report.add(f"{where} end of journal", "it does not name the newest seal of the journal")
        if self._engine.get(keys.FORMAT) == FORMAT_15:
            self._check_old_map(where)
        else:
            self._check_saved_tree(where)
            self._check_rows(where)

    def _check_saved_tree(self, where: str) -> None:
        """Checks the tree pages saved at a clean shutdown. Gaps are fine: startup then ignores all pages."""
        size = 0 if self.newest is None else self.newest.size
        for level, page, hashes in self._map.tree.pages():
            stored = self._engine.get(keys.saved_tree_page(self._row.number, size, level, page))
            if stored is not None:
                self._report.compare(f"{where} state map, level {level}, page {page}", stored, hashes)

    def _check_rows(self, where: str) -> None:
        stored = self._engine.walk(*under(keys.of_ledger(keys.STATE_NODES, self._row.number)))
        for key, found, expected in differences(stored, self._scratch.in_order()):
            place = f"{where} {name_of(keys.node_of(key) or 1)}"
            if expected is None:
                self._report.add(place, "the journal makes no such row")
            else:
                self._report.compare(place, found, expected)

    def _check_old_map(self, where: str) -> None:
        """Checks that the buckets of a store that is not converted yet give the newest root."""
        scratch = self._scratch
        scratch.clear()
        try:
            with reading_rows():
                build_from_old(self._engine, self._name, self._row, scratch, scratch.write, lambda _: None)
        except InvariantBroken as error:
            self._report.add(f"{where} state map", str(error))
