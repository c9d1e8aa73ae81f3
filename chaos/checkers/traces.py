"""Searches a node's files, or a backup, for content that should have left them.

A search for plain bytes misses even live data. RocksDB compresses its tables, abbreviates their keys and
splits the records of its log, and the chunks of attachments are in base64. This search undoes all four. It
reads the files itself, because RocksDB does not return overwritten rows. Always search for a control value,
too, which must be found.
"""

from __future__ import annotations

import base64
import struct
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

import pyarrow
import zstandard

_TABLE_END = struct.pack("<Q", 0x88E241B785F4CFF7)
_TABLE_VERSION = struct.pack("<I", 5)
_FOOTER_SIZE_BYTES = 53
_UNCOMPRESSED, _LZ4 = 0, 4
_LOG_BLOCK_SIZE_BYTES = 32 << 10
_LOG_HEADER_SIZE_BYTES = 7
_SEARCHES_MAX = 5


def files_with(folder: Path, what: bytes) -> list[str]:
    """The names of the files below `folder` that hold `what`."""
    return search_files(folder, [what]).get(what, [])


def search_files(folder: Path, sought: Collection[bytes]) -> dict[bytes, list[str]]:
    """For each value that is found below `folder`, the names of the files that hold it."""
    for _ in range(_SEARCHES_MAX):
        found: dict[bytes, list[str]] = {}
        files = sorted(folder.rglob("*"), key=lambda each: each.name)
        for file in files:
            with suppress(FileNotFoundError):
                for what in search_bytes(_readable(file), sought) if file.is_file() else ():
                    found.setdefault(what, []).append(file.name)
        # If RocksDB has removed a file meanwhile, its rows may be in a file that was not listed.
        if all(each.exists() for each in files):
            break
    return found


def search_bytes(data: bytes, sought: Collection[bytes]) -> set[bytes]:
    """The values that `data` holds, plainly or in base64.

    In base64, a value also matches one that differs only in some bits of its first or last byte.
    """
    return {what for what in sought if any(form in data for form in _forms(what))}


def _forms(what: bytes) -> Iterator[bytes]:
    yield what
    for offset in range(3):
        # Leave out the characters that also depend on neighbouring bytes.
        yield base64.b64encode(bytes(offset) + what)[(offset * 4 + 2) // 3 : (offset + len(what)) * 4 // 3]


def _readable(file: Path) -> bytes:
    """The bytes of a file, followed by its rows or records."""
    data = file.read_bytes()
    if data.endswith(_TABLE_VERSION + _TABLE_END):
        return data + b"".join(b"".join(_rows(block)) for block in _data_blocks(data))
    if data.endswith(_TABLE_END):
        raise ValueError(f"{file} has another format than the tables of storage/database/engine.py")
    starts = range(0, len(data), _LOG_BLOCK_SIZE_BYTES)
    return data + b"".join(data[at + _LOG_HEADER_SIZE_BYTES : at + _LOG_BLOCK_SIZE_BYTES] for at in starts)


def _data_blocks(table: bytes) -> Iterator[bytes]:
    """The blocks of a table with an index of two levels."""
    (_, _, *top), _ = _varints(table, len(table) - _FOOTER_SIZE_BYTES + 1, 4)
    for partition in _handles(_block(table, *top)):
        for handle in _handles(_block(table, *partition)):
            yield _block(table, *handle)


def _block(table: bytes, start: int, size_bytes: int) -> bytes:
    end = start + size_bytes
    if table[end] == _UNCOMPRESSED:
        return table[start:end]
    (plain_size_bytes,), start = _varints(table, start, 1)
    if table[end] == _LZ4:
        return bytes(pyarrow.decompress(table[start:end], plain_size_bytes, "lz4_raw"))
    return zstandard.decompress(table[start:end], plain_size_bytes)


def _handles(index: bytes) -> Iterator[list[int]]:
    """The start and size of each block that an index block names."""
    at, end = 0, _entries_end(index)
    while at < end:
        (_, key_size_bytes), at = _varints(index, at, 2)
        handle, at = _varints(index, at + key_size_bytes, 2)
        yield handle


def _rows(block: bytes) -> Iterator[bytes]:
    """Each whole key, followed by its value."""
    at, end, row = 0, _entries_end(block), b""
    while at < end:
        (shared_bytes, key_rest_bytes, value_bytes), start = _varints(block, at, 3)
        at = start + key_rest_bytes + value_bytes
        row = row[:shared_bytes] + block[start:at]
        yield row


def _entries_end(block: bytes) -> int:
    """A block ends with the offsets of its restart points, and their number."""
    return len(block) - 4 * (int.from_bytes(block[-4:], "little") + 1)


def _varints(data: bytes, at: int, count: int) -> tuple[list[int], int]:
    """The numbers from `at` on, and the offset after them."""
    numbers: list[int] = []
    number = shift = 0
    while len(numbers) < count:
        number, shift = number | (data[at] & 0x7F) << shift, shift + 7
        if data[at] < 0x80:
            numbers.append(number)
            number = shift = 0
        at += 1
    return numbers, at
