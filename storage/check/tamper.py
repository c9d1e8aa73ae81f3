"""Alter a byte of a stopped node's store, for tamper drills.

This is what an attacker with access to the disk could do. RocksDB's checksums stay valid, unless the byte is
altered directly in an SST file. Only `steled demo` calls this.
"""

from __future__ import annotations

import gc
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from stele.format.index_keys import scalars_size_bytes
from stele.format.index_tree import Bucket, node_of
from stele.format.limits import HASH_SIZE_BYTES
from stele.format.state_map import BUCKET_HEAD_SIZE_BYTES, KEY_HASH_BITS, ROW_SIZE_BYTES, key_hash
from storage import keys
from storage.database import directory
from storage.database.engine import Batch
from storage.errors import StorageError
from storage.index.provable import NODES
from storage.journal.blocks import Journal
from storage.ledger_state import LedgerState, TableState
from storage.rows import PACKED_TIME_AT, REVISION_HEAD_SIZE_BYTES, Current, decode_current
from storage.statemap.nodes import name_of
from storage.store import Store

_SECONDS_AT = 4
"""The offset in an 8-byte time of the byte whose lowest bit stands for 2^24 microseconds, 17 seconds."""


class NothingToAlter(StorageError):
    """The store has no such row, or the row no such byte."""


class Target(NamedTuple):
    """What to tamper with: a document, and the `kind` of its stored data, such as "revision" or "block".

    `byte` is the offset in that row or file. None picks a meaningful byte, such as a letter of the content.
    """

    kind: str
    ledger: str
    table: str
    key: str
    byte: int | None = None


class Altered(NamedTuple):
    """A report of one altered byte: its offset `byte`, and its values `before` and `after`.

    `where` is a description for people. `row` is the row's key in hex, or the name of the file.
    """

    kind: str
    where: str
    row: str
    byte: int
    size_bytes: int
    before: int
    after: int


class _Place(NamedTuple):
    where: str
    key: bytes
    byte: int
    """The default offset to alter in the row: a meaningful byte, such as part of a time or version."""


def alter(data_dir: Path, target: Target) -> Altered:
    """Flips the lowest bit of one byte. Raises NothingToAlter, StoreInUse while a node runs there, and
    StorageError if the data is already damaged."""
    store = Store.open(data_dir)
    try:
        if target.kind != FILE:
            return _alter_row(store, target)
    finally:
        store.close()
        del store
        gc.collect()  # RocksDB releases a database only once nothing refers to it any more.
    return _alter_file(data_dir / directory.STORE, target)


def _alter_row(store: Store, target: Target) -> Altered:
    state = store.machine.ledgers.get(target.ledger)
    table = None if state is None else state.tables.get(target.table)
    if state is None or table is None:
        raise NothingToAlter(f"there is no table {target.table!r} in a ledger {target.ledger!r}")
    stored = store.engine.get(table.current_prefix + target.key.encode())
    if stored is None:
        raise NothingToAlter(f"there is no document {target.key!r}")
    find = _PLACES.get(target.kind)
    if find is None:
        raise NothingToAlter(f"{target.kind!r} is none of {', '.join(KINDS)}")
    place = find(store, state, table, target.key, decode_current(stored))
    value = store.engine.get(place.key) or b""
    byte = place.byte if target.byte is None else target.byte
    changed = _flipped(value, byte)
    batch = Batch()
    batch.put(place.key, changed)
    store.engine.write(batch, sync=True)
    return Altered(target.kind, place.where, place.key.hex(), byte, len(value), value[byte], changed[byte])


def _flipped(value: bytes, byte: int) -> bytes:
    if not 0 <= byte < len(value):
        raise NothingToAlter(f"it has {len(value)} bytes, and no byte {byte}")
    changed = bytearray(value)
    changed[byte] ^= 1
    return bytes(changed)


def _block(store: Store, state: LedgerState, _: TableState, key: str, current: Current) -> _Place:
    """Locate a byte whose change shifts a block's commit time by some seconds."""
    row = keys.block(state.number, current.seq)
    head = Journal(store.engine, state).block(current.seq).head
    at = (store.engine.get(row) or b"").index(head) + PACKED_TIME_AT + _SECONDS_AT
    return _Place(f"block {current.seq} of ledger {state.name!r}: its time", row, at)


def _revision(store: Store, _: LedgerState, table: TableState, key: str, current: Current) -> _Place:
    """Locate a letter or digit in a document's content, to alter it and keep it JSON."""
    row = (
        table.revisions_prefix + key.encode() + b"\0" + keys.revision_suffix(current.seq, current.leaf_index)
    )
    value = store.engine.get(row) or b""
    shows = [
        byte
        for byte in range(REVISION_HEAD_SIZE_BYTES, len(value))
        if chr(value[byte]).isalnum() and chr(value[byte] ^ 1).isalnum()
    ]
    return _Place(
        f"version {current.version} of document {key!r}: its content", row, shows[-1] if shows else 0
    )


def _current(_: Store, __: LedgerState, table: TableState, key: str, current: Current) -> _Place:
    row = table.current_prefix + key.encode()
    return _Place(f"the current row of document {key!r}: its version, {current.version}", row, 7)


def _bucket(store: Store, state: LedgerState, table: TableState, key: str, _: Current) -> _Place:
    hashed = key_hash(state.row.id, table.id, key)
    depth = state.map.proof(hashed).bucket_depth
    node = 1 << depth | int.from_bytes(hashed) >> KEY_HASH_BITS - depth
    row = keys.state_node(state.number, node)
    starts = range(BUCKET_HEAD_SIZE_BYTES, len(store.engine.get(row) or b""), ROW_SIZE_BYTES)
    own = next((at for at in starts if (store.engine.get(row) or b"").startswith(hashed, at)), None)
    if own is None:
        raise NothingToAlter(f"document {key!r} is not sealed yet")
    version_at = own + HASH_SIZE_BYTES + 7
    return _Place(f"{name_of(node)}, a bucket: the version of document {key!r}", row, version_at)


def _index(store: Store, _: LedgerState, table: TableState, key: str, __: Current) -> _Place:
    """Locate the byte to alter in a provable index: the last byte of the document's summed value."""
    for name, index in table.indexes.items():
        prefix, fields = index.tree_prefix + NODES, len(index.definition.fields)
        for row, value in store.engine.scan(prefix, keys.end_of(prefix)):
            node = node_of(value)
            for place, item in zip(node.keys, node.items, strict=True) if isinstance(node, Bucket) else ():
                if place[scalars_size_bytes(place, fields) : -1] == key.encode():
                    at = value.index(item) + len(item) - HASH_SIZE_BYTES - 1
                    return _Place(f"provable index {name!r}: the amount of document {key!r}", row, at)
    raise NothingToAlter(f"document {key!r} is not sealed in a provable index")


def _tile(store: Store, state: LedgerState, _: TableState, __: str, ___: Current) -> _Place:
    row = keys.tile(state.number, 0, 0)
    if store.engine.get(row) is None:
        raise NothingToAlter(f"ledger {state.name!r} has too few blocks for a tile")
    return _Place(f"the first tile of the tree of ledger {state.name!r}: a hash", row, 0)


def _checkpoint(store: Store, state: LedgerState, _: TableState, __: str, ___: Current) -> _Place:
    """Locate a character of the root hash in the ledger's newest checkpoint."""
    prefix = keys.of_ledger(b"K", state.number)
    row = store.engine.last(prefix, keys.end_of(prefix))
    if row is None:
        raise NothingToAlter(f"ledger {state.name!r} has no checkpoint yet")
    root_at = row[1].index(b"\n", row[1].index(b"\n") + 1) + 1
    size = keys.size_of(row[0])
    return _Place(f"the checkpoint of {size} blocks of ledger {state.name!r}: its root", row[0], root_at)


_Finds = Callable[[Store, LedgerState, TableState, str, Current], _Place]

_PLACES: dict[str, _Finds] = {
    "revision": _revision,
    "block": _block,
    "current": _current,
    "bucket": _bucket,
    "index": _index,
    "tile": _tile,
    "checkpoint": _checkpoint,
}

_SHOWN_SIZE_BYTES = 8

FILE = "file"
KINDS = (*_PLACES, FILE)
"""The kinds of data that can be tampered with: several kinds of database row, and a raw SST file."""


def _alter_file(path: Path, target: Target) -> Altered:
    """Flips a bit in the first SST file that contains the last bytes of the document's key.

    The search works in compressed files, because compression stores non-repeating text literally.
    """
    shown = target.key.encode()[-_SHOWN_SIZE_BYTES:]
    for file in sorted(path.glob("*.sst")):
        content = file.read_bytes()
        found = content.find(shown)
        if found < 0:
            continue
        byte = found if target.byte is None else target.byte
        changed = _flipped(content, byte)
        with file.open("r+b") as opened:
            opened.seek(byte)
            opened.write(changed[byte : byte + 1])
        where = f"table file {file.name}, near document {target.key!r}"
        return Altered(FILE, where, file.name, byte, len(content), content[byte], changed[byte])
    raise NothingToAlter(f"no table file shows document {target.key!r}")
