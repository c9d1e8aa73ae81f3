"""Finds damage in a write-ahead log or MANIFEST that RocksDB would not report.

Format: db/log_format.h and util/crc32c.h of RocksDB.
"""

from __future__ import annotations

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
