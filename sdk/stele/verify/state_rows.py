"""The rows and buckets of the state map, which its proofs and its replay share."""

from __future__ import annotations

from functools import lru_cache
from hashlib import sha256
from typing import Final, NamedTuple

from stele.verify import shape
from stele.verify.errors import Malformed
from stele.verify.limits import TABLES_CACHED_MAX

_LEDGER_ID_SIZE_BYTES: Final = 16
HASH_SIZE_BYTES: Final = 32
ROW_SIZE_BYTES: Final = 80
EMPTY: Final = bytes(HASH_SIZE_BYTES)


class StateRow(NamedTuple):
    """A key's newest revision: its version, its block, and the hash of its leaf.

    It may be a delete.
    """

    version: int
    seq: int
    leaf_hash: bytes


def place_of(ledger_id: str, table_id: str, key: str) -> bytes:
    """The hash by which the map sorts a key.

    `ledger_id` is 32 hex digits, `table_id` as in leaves ("name@seq"). Raises Malformed.
    """
    try:
        return sha256(_place_prefix(ledger_id, table_id) + key.encode()).digest()
    except UnicodeEncodeError:
        raise Malformed("table id or key: text with a lone surrogate") from None


@lru_cache(TABLES_CACHED_MAX)
def _place_prefix(ledger_id: str, table_id: str) -> bytes:
    ledger, table = shape.decode_hex(ledger_id, _LEDGER_ID_SIZE_BYTES, "ledger id"), table_id.encode()
    return b"\x04" + ledger + len(table).to_bytes(4, "big") + table


def parse_row(row: bytes) -> StateRow:
    return StateRow(int.from_bytes(row[32:40], "big"), int.from_bytes(row[40:48], "big"), row[48:])


def bucket_hash(rows: bytes, depth: int) -> bytes:
    """The hash of a bucket at this depth; a node without rows is all zeros."""
    return sha256(bytes([2, depth // 2]) + rows).digest() if rows else EMPTY
