"""Finds damage in a write-ahead log or MANIFEST that RocksDB would not report.

Format: db/log_format.h, db/version_edit.cc and util/crc32c.h of RocksDB.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import chain
from pathlib import Path

from storage.errors import StoreDamaged

_BLOCK_SIZE_BYTES = 32 << 10
_HEADER = struct.Struct("<IHB")
"""Masked CRC-32C of type and payload, length of the payload, type."""
_RECYCLED_TYPES = (5, 6, 7, 8, 11)
_FIRST_TYPES = (1, 2)
"""A whole record, and the first fragment of one."""
_LOG_NUMBER = re.compile(rb"\x02([\x80-\xff]{0,9}[\x00-\x7f])")
"""The start of a MANIFEST record that names the log at which a column family continues: tag and varint."""
_CRC32C_POLYNOMIAL = 0x82F63B78
_MASK_DELTA = 0xA282EAD8
_ALL_BITS = 0xFFFFFFFF


def check_log_records(file: Path) -> None:
    """Raises StoreDamaged for a record with a damaged type or length, and OSError."""
    # Another process that has the database open may delete the file; opening it then fails.
    with suppress(FileNotFoundError), file.open("rb") as opened:
        blocks = iter(partial(opened.read, _BLOCK_SIZE_BYTES), b"")
        for block in blocks:
            if damage := _damage_in(block, blocks):
                raise StoreDamaged(
                    f"cannot open {file.parent}: a record of {file.name} {damage}", file=file.name
                )


def newest_log_named(database: Path) -> int:
    """The highest number of a write-ahead log that the MANIFEST relies on, or 0. Raises OSError."""
    newest = 0
    with suppress(FileNotFoundError):
        current = (database / "CURRENT").read_bytes().strip()
        for manifest in database.glob("MANIFEST-*"):
            if manifest.name.encode() == current:
                for found in filter(None, map(_LOG_NUMBER.match, _record_starts(manifest))):
                    newest = max(newest, sum((byte & 0x7F) << 7 * at for at, byte in enumerate(found[1])))
    return newest


def _record_starts(file: Path) -> Iterator[bytes]:
    with file.open("rb") as opened:
        for block in iter(partial(opened.read, _BLOCK_SIZE_BYTES), b""):
            end = 0
            while end + _HEADER.size <= len(block):
                _, size_bytes, kind = _HEADER.unpack_from(block, end)
                end += _HEADER.size + size_bytes
                if kind in _FIRST_TYPES and end <= len(block):
                    yield block[end - size_bytes : end]


def _damage_in(block: bytes, later: Iterator[bytes]) -> str | None:
    start = 0
    while start + _HEADER.size <= len(block):
        checksum, size_bytes, kind = _HEADER.unpack_from(block, start)
        if kind in _RECYCLED_TYPES:
            # Stele never recycles logs. RocksDB would loop forever, or ignore the whole file.
            return f"has the type {kind}"
        if not kind:
            # A power cut can leave zeros at the end. RocksDB also skips them before other records.
            is_end = not any(each.strip(b"\0") for each in chain([block[start + _HEADER.size :]], later))
            return None if is_end else "is zeroed, and is not the last one"
        end = start + _HEADER.size + size_bytes
        # RocksDB takes a record that is longer than the file for a torn one, and drops it and all after it.
        if end > len(block) and _begins_with_record(block[start + _HEADER.size - 1 :], checksum):
            return f"is complete, but states the wrong length {size_bytes}"
        start = end
    return None


def _begins_with_record(data: bytes, masked_checksum: int) -> bool:
    """Whether any prefix of `data` has this checksum."""
    rotated = (masked_checksum - _MASK_DELTA) & _ALL_BITS
    wanted = ~(rotated >> 17 | rotated << 15) & _ALL_BITS
    crc = _ALL_BITS
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (_CRC32C_POLYNOMIAL if crc & 1 else 0)
        if crc == wanted:
            return True
    return False
