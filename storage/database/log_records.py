"""Finds damage in a write-ahead log or MANIFEST that RocksDB would not report.

Format: db/log_format.h, db/version_edit.cc and util/crc32c.h of RocksDB.

This module and the engine refuse to open a database with any of these faults:

- a torn record followed by zeros, and zeros before other records;
- a seemingly torn record whose checksum matches a shorter length;
- an OPTIONS file without a log, which a crash cannot cause;
- the loss of a log that the MANIFEST names (`track_and_verify_wals_in_manifest`, loaded from an options file
  because rocksdict has no setter). If RocksDB begins a new log for a flush, this check covers the new log
  only after the flush has ended.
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
_FIRST_TYPES, _LAST_TYPES = (1, 2), (1, 4)
"""RocksDB's fragment types that begin and end a log record: 1 is FULL, 2 is FIRST, and 4 is LAST."""
_BATCH = struct.Struct("<QI")
"""The start of a record of a write-ahead log: its first sequence number, and its number of rows."""
_NUMBER_FIELD = re.compile(rb"([\x02\x03\x04\x09\x0a]|\xcb\x01)([\x80-\xff]{0,9}[\x00-\x7f])")
"""The fields with which a MANIFEST record begins: tag and varint."""
_LOG_NUMBER, _LAST_SEQUENCE = b"\x02", b"\x04"
_CRC32C_POLYNOMIAL = 0x82F63B78
_MASK_DELTA = 0xA282EAD8
_ALL_BITS = 0xFFFFFFFF


def check_log_records(file: Path) -> None:
    """Raises StoreDamaged for a record with a damaged type or length, and OSError.

    Also raises StoreDamaged if `file` is the newest MANIFEST, but CURRENT points to one that lacks writes.
    """
    # Another process that has the database open may delete the file; opening it then fails.
    with suppress(FileNotFoundError), file.open("rb") as opened:
        blocks = iter(partial(opened.read, _BLOCK_SIZE_BYTES), b"")
        for block in blocks:
            if damage := _damage_in(block, blocks):
                raise StoreDamaged(
                    f"cannot open {file.parent}: a record of {file.name} {damage}", file=file.name
                )
        if file.name.startswith("MANIFEST-"):
            _check_not_bypassed(file)


def _check_not_bypassed(manifest: Path) -> None:
    """Raises StoreDamaged if older files were copied over the database: RocksDB would delete newer tables."""
    database = manifest.parent
    current = _current_manifest(database)
    if current is None or manifest == current or manifest not in _numbered(database, "MANIFEST-*")[-1:]:
        return
    # A crash can also leave a newer MANIFEST, but then the logs continue the current one without a gap.
    logs = _numbered(database, "*.log")
    reached = _highest(current, _LAST_SEQUENCE)
    for record in chain.from_iterable(map(_records, logs)):
        first, count = _BATCH.unpack_from(record.ljust(_BATCH.size, b"\0"))
        if first > reached + 1:
            raise StoreDamaged(
                f"cannot open {database}: CURRENT names {current.name}, which lacks later writes. If older "
                "files were copied over this database, copy the data directory, replace that name in the "
                f"file CURRENT with {manifest.name}, and run `steled fsck`",
                file="CURRENT",
            )
        reached = max(reached, first + count - 1)


def newest_log_named(database: Path) -> int:
    """The highest number of a write-ahead log that the MANIFEST relies on, or 0. Raises OSError."""
    with suppress(FileNotFoundError):
        if current := _current_manifest(database):
            return _highest(current, _LOG_NUMBER)
    return 0


def _numbered(database: Path, pattern: str) -> list[Path]:
    """RocksDB's files with a number in place of the pattern's asterisk, the oldest first."""
    found = [each for each in database.glob(pattern) if re.sub(r"\d+", "*", each.name) == pattern]
    return sorted(found, key=lambda each: (len(each.name), each.name))


def _current_manifest(database: Path) -> Path | None:
    name = (database / "CURRENT").read_bytes().strip()
    return next((each for each in database.glob("MANIFEST-*") if each.name.encode() == name), None)


def _highest(manifest: Path, tag: bytes) -> int:
    highest = 0
    for record in _records(manifest):
        start = 0
        while field := _NUMBER_FIELD.match(record, start):
            start = field.end()
            if field[1] == tag:
                highest = max(highest, sum((byte & 0x7F) << 7 * at for at, byte in enumerate(field[2])))
    return highest


def _records(file: Path) -> Iterator[bytes]:
    fragments: list[bytes] = []
    with file.open("rb") as opened:
        for block in iter(partial(opened.read, _BLOCK_SIZE_BYTES), b""):
            end = 0
            while end + _HEADER.size <= len(block):
                _, size_bytes, kind = _HEADER.unpack_from(block, end)
                end += _HEADER.size + size_bytes
                if kind in _FIRST_TYPES:
                    fragments.clear()
                fragments.append(block[end - size_bytes : end])
                if kind in _LAST_TYPES and end <= len(block):
                    yield b"".join(fragments)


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
