"""Find the indexes that have range tombstones in RocksDB's table files.

An index that is built again keeps its prefix, so the tombstone of its former rows spans the new rows. RocksDB
cuts a tombstone at the first key of each file, and the pieces carry those keys into other files and the
MANIFEST. Only a compaction of the whole range removes all pieces.

The files are the evidence, because they may come from another node, a backup or another release. rocksdict
does not show range tombstones, so this module reads them itself.

An erasure's pass rewrites the whole index if it finds a tombstone. That happens at most once for each
rebuild.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

from storage import keys
from storage.database.engine import Engine
from storage.database.failures import failure

_FOOTER = struct.Struct("<x40sIQ")
"""The handles of the metaindex and the index, the format's version, and the magic number."""
_MAGIC = 0x88E241B785F4CFF7
_FORMAT_VERSION = 5
_TOMBSTONES_BLOCK = b"rocksdb.range_del"
_UNCOMPRESSED = b"\0"
_RESTART_SIZE_BYTES = 4
_VARINT_SIZE_BYTES_MAX = 10
_ANY_PREFIX = b""


class _Unreadable(Exception):
    """A table file does not have the expected format."""


class Tombstones:
    """Finds the indexes that have range tombstones in RocksDB's table files.

    Reads each file once, because table files never change. One thread at a time may use it.
    """

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._prefixes: dict[Path, set[bytes]] = {}

    def among(self, prefixes: Collection[bytes]) -> set[bytes]:
        """Select the index key prefixes under which a range tombstone may exist. Raises StorageFailed."""
        if not prefixes:
            return set()
        self._engine.flush()
        # An iterator keeps the current files, so that no tombstone moves to a file that is not listed.
        pinned = self._engine.frozen()
        try:
            self._read_new_files()
        except OSError as error:
            raise failure("cannot read range tombstones", error) from error
        finally:
            del pinned
        found = {prefix for of_file in self._prefixes.values() for prefix in of_file}
        return set(prefixes) if _ANY_PREFIX in found else found.intersection(prefixes)

    def _read_new_files(self) -> None:
        paths = {path for path in self._engine.path.iterdir() if path.suffix == ".sst"}
        self._prefixes = {path: found for path, found in self._prefixes.items() if path in paths}
        for path in paths - self._prefixes.keys():
            with suppress(FileNotFoundError), path.open("rb") as file:  # An obsolete file may be gone.
                if (found := prefixes_in(file)) is not None:
                    self._prefixes[path] = found


def prefixes_in(file: BinaryIO) -> set[bytes] | None:
    """The prefixes under which a table file's range tombstones begin; None if it is still being written.

    A file in an unknown format may have any tombstone, and gives the empty prefix.
    """
    size_bytes = file.seek(0, os.SEEK_END)
    if size_bytes < _FOOTER.size:
        return None
    file.seek(size_bytes - _FOOTER.size)
    handles, version, magic = _FOOTER.unpack(file.read(_FOOTER.size))
    if magic != _MAGIC:
        return None
    if version != _FORMAT_VERSION:
        return {_ANY_PREFIX}
    try:
        handle = dict(_rows(_block(file, handles, size_bytes))).get(_TOMBSTONES_BLOCK)
        if handle is None:
            return set()
        return {start[: keys.INDEX_PREFIX_SIZE_BYTES] for start, _ in _rows(_block(file, handle, size_bytes))}
    except _Unreadable:
        return {_ANY_PREFIX}


def _block(file: BinaryIO, handle: bytes, file_size_bytes: int) -> bytes:
    start, at = _varint(handle, 0)
    size_bytes, _ = _varint(handle, at)
    if start + size_bytes >= file_size_bytes:
        raise _Unreadable
    file.seek(start)
    block = file.read(size_bytes)
    if file.read(1) != _UNCOMPRESSED:
        raise _Unreadable
    return block


def _rows(block: bytes) -> Iterator[tuple[bytes, bytes]]:
    """The keys and values of a block, which ends with its restart points and their number."""
    restarts = int.from_bytes(block[-_RESTART_SIZE_BYTES:], "little")
    end = len(block) - _RESTART_SIZE_BYTES * (restarts + 1)
    at, key = 0, b""
    while at < end:
        shared_size_bytes, at = _varint(block, at)
        rest_size_bytes, at = _varint(block, at)
        value_size_bytes, at = _varint(block, at)
        value_at = at + rest_size_bytes
        key = key[:shared_size_bytes] + block[at:value_at]
        at = value_at + value_size_bytes
        yield key, block[value_at:at]
    if at != end:
        raise _Unreadable


def _varint(data: bytes, at: int) -> tuple[int, int]:
    """The number at an offset, and the offset after it."""
    number = 0
    for place, byte in enumerate(data[at : at + _VARINT_SIZE_BYTES_MAX]):
        number |= (byte & 0x7F) << 7 * place
        if not byte & 0x80:
            return number, at + place + 1
    raise _Unreadable
