"""Injects disk faults into one node, with a preloaded shim and a shared page.

The shim (disk_shim.c) intercepts write, pwrite, writev, fsync and fdatasync, which RocksDB uses; not mmap.
"""

from __future__ import annotations

import errno
import os
import random
import struct
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Literal, get_args

_CONTROL = struct.Struct("=IIQ")
_SYNCED = "user.stele_synced"
"""The extended attribute in which disk_shim.c records the size of a file at its last sync."""
_CONTENTS = "user.stele_contents"
"""The extended attribute with the contents of the mark at its last sync."""
_MARK = "synced"

DiskMode = Literal["none", "full", "write fails", "sync fails", "slow", "sync hangs"]
"""In the order of the enumeration in disk_shim.c."""


class Disk:
    """The files below `root`, as one process sees them through the shim."""

    def __init__(self, library: Path, control_file: Path, root: Path) -> None:
        self._library = library
        self._control_file = control_file
        self._root = root
        control_file.write_bytes(_CONTROL.pack(0, 0, 0))

    @property
    def environment(self) -> Mapping[str, str]:
        """The environment variables that load the shim; `root` must be a path without links."""
        return {
            "LD_PRELOAD": str(self._library),
            "STELE_DISK_CONTROL": str(self._control_file),
            "STELE_DISK_ROOT": str(self._root.resolve()),
        }

    @property
    def remembers(self) -> bool:
        """Whether the file system supports the extended attributes in which the shim records each sync."""
        try:
            os.setxattr(self._control_file, _SYNCED, b"")  # type: ignore[attr-defined, unused-ignore]
        except OSError:
            return False
        return True

    def set(self, mode: DiskMode, *, delay_s: float = 0.0) -> None:
        """Sets the fault for all calls from now on. "slow" delays each write and each sync by `delay_s`."""
        page = _CONTROL.pack(get_args(DiskMode).index(mode), round(delay_s * 1e6), 0)
        with self._control_file.open("r+b") as file:
            file.write(page)  # In place: the process has the file mapped.

    def lose_power(self, rng: random.Random) -> int:
        """Truncates each file to its size at the last sync; returns how many bytes were lost.

        The process must be dead. RocksDB only appends to files, so this is what a power loss does to their
        ends. Their torn pages and lost renames are not simulated.
        """
        lost = 0
        for path in self._root.rglob("*"):
            if path.is_file():
                size = path.stat().st_size
                synced = min(size, _synced_size_bytes(path))
                if synced < size:
                    os.truncate(path, synced)
                    lost += size - synced
        _lose_overwrites(self._root / _MARK, rng)
        return lost

    def unsynced(self, names: str) -> list[tuple[Path, int, int]]:
        """Files with bytes beyond the last sync: path, synced size, actual size."""
        found: list[tuple[Path, int, int]] = []
        for path in self._root.rglob(names):
            try:
                size, synced = path.stat().st_size, _synced_size_bytes(path)
            except FileNotFoundError:
                continue
            if synced < size:
                found.append((path, synced, size))
        return found

    def tear(self, rng: random.Random) -> str:
        """Like `lose_power`, but keeps a part of the last unsynced bytes of the journal.

        Returns a description; empty when no journal had unsynced bytes.
        """
        torn = [each for each in self.unsynced("*.log") if each[2] - each[1] > 1]
        if not torn:
            return ""
        path, synced, size = rng.choice(torn)
        kept = rng.randrange(1, size - synced)
        # Do not rewrite the file: a power cut soon afterwards would lose its synced bytes, too.
        os.setxattr(path, _SYNCED, (synced + kept).to_bytes(8, sys.byteorder))  # type: ignore[attr-defined, unused-ignore]
        self.lose_power(rng)
        return f"{kept} of the last {size - synced} bytes are in {path.name}, behind byte {synced:,}"

    @property
    def hits(self) -> int:
        """How many calls the current fault has affected, as evidence that it worked."""
        _, _, hits = _CONTROL.unpack(self._control_file.read_bytes())
        return int(hits)


def _lose_overwrites(path: Path, rng: random.Random) -> None:
    """Leaves a file that is overwritten in place as last written, as last synced, or torn between both."""
    synced = _attribute(path, _CONTENTS) if path.exists() else b""
    # The newest mark beside only the synced part of the store is the likeliest cause of a false refusal.
    if not synced or rng.random() < 0.5:
        return
    written_bytes = rng.choice((0, rng.randrange(len(synced))))
    with path.open("r+b") as file:
        file.seek(written_bytes)
        file.write(synced[written_bytes:])


def _synced_size_bytes(path: Path) -> int:
    """The size that the shim recorded; 0 for a file that was never synced."""
    return int.from_bytes(_attribute(path, _SYNCED), sys.byteorder)


def _attribute(path: Path, name: str) -> bytes:
    try:
        return os.getxattr(path, name)  # type: ignore[attr-defined, no-any-return, unused-ignore]
    except OSError as error:
        if error.errno != errno.ENODATA:
            raise
        return b""
