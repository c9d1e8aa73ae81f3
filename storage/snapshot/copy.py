"""A copy of an open database for a backup: immutable files, identified by name, size and mtime."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import NamedTuple

from storage.database import directory
from storage.database.engine import Engine, check_table_file
from storage.errors import StoreDamaged
from storage.snapshot.outgoing import copy_database
from storage.snapshot.sequence import FILE_NAME


class CopiedFile(NamedTuple):
    """A file in a database's backup copy. Name, size and mtime identify it uniquely within that database."""

    name: str
    size_bytes: int
    modified_us: int


class StoreCopy:
    """A copy of the database as it is now, in backup/ of the data directory.

    Its files are hard links: it takes little room at first, but keeps files that the database would delete.
    Making it may take long, and belongs on a thread. The caller removes the folder, also after a failure.
    Raises DiskSpaceShort, StorageFailed and OSError.
    """

    def __init__(self, engine: Engine, data_dir: Path) -> None:
        self._path = data_dir / directory.BACKUP
        self.applied_index = copy_database(engine, self._path)
        self.database = (data_dir / directory.STORE / "IDENTITY").read_text("ascii", "replace").strip()
        """RocksDB's name of the database. Snapshots and restored backups keep it."""
        if not re.fullmatch("[A-Za-z0-9-]{1,64}", self.database):
            raise StoreDamaged("the file IDENTITY of the database is damaged", file="IDENTITY")

        found = [each for each in self._path.iterdir() if re.match(FILE_NAME, each.name)]
        self.files = [
            CopiedFile(each.name, status.st_size, status.st_mtime_ns // 1000)
            for each in sorted(found)
            for status in [each.stat()]
        ]

    def check(self, name: str) -> None:
        """Verify the checksums in a file of the copy; may take long. Raises StorageFailed and OSError."""
        check_table_file(self._path / name)

    def open(self, name: str) -> int:
        """A descriptor for reading a file of the copy."""
        return os.open(self._path / name, os.O_RDONLY | os.O_CLOEXEC)
