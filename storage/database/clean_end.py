"""The file `closed` beside the database, which shows that its write-ahead logs were empty.

Many tools leave out empty files or `*.log`, and a missing log otherwise counts as lost writes. The file has a
hash of the MANIFEST and the sync mark. RocksDB replaces the MANIFEST before it takes a write, so every later
run makes the file invalid, also the run of a release that does not know it.
"""

from __future__ import annotations

import hashlib
from pathlib import Path

from stele.common.files import write_whole
from storage.database import directory


def record_clean_end(data_dir: Path) -> None:
    """Write the marker file `closed` if all write-ahead logs are empty. Raises StoreInUse and OSError."""
    database = data_dir / directory.STORE
    with directory.DirectoryLock(data_dir):
        # Without any log, one was deleted under the node, and it may have had writes.
        if {each.stat().st_size for each in database.glob("*.log")} == {0}:
            write_whole(data_dir / directory.CLOSED, _state_hash(database))


def has_ended_cleanly(database: Path) -> bool:
    """Whether the database was closed with empty write-ahead logs and is unchanged. Raises OSError."""
    database = (database / "CURRENT").resolve().parent  # fsck opens a folder of links.
    try:
        return (database.parent / directory.CLOSED).read_bytes() == _state_hash(database)
    except FileNotFoundError:
        return False


def _state_hash(database: Path) -> bytes:
    files = database / "CURRENT", *sorted(database.glob("MANIFEST-*")), database.parent / directory.SYNCED
    return hashlib.sha256(b"".join(each.read_bytes() for each in files)).hexdigest().encode()
