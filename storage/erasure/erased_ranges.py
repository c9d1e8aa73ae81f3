"""The ranges of keys whose files can hold the bytes of erased revisions.

The ranges cover these rows:

- the document's revisions, which hold the contents and salts;
- the entries of each erased revision, in each index. Their keys contain the indexed values, even in
  tombstones. `ALTER TABLE` may have changed the keys, so all former types count;
- in a provable index, the staged changes, and each prefix of the entry's key, because any prefix may have
  been the path of a node;
- the table's log of index changes, which contains indexed values, and whose size is bounded;
- idempotency keys and approval requests, which hold digests and contents of requests.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from stele.format.index_keys import KeyTooLarge, encode
from stele.rules.index_layout import Layout, layout_of
from stele.rules.provable import tree_key
from storage import keys, limits, rows
from storage.database.disk import Disk
from storage.declarations import Declarations
from storage.errors import InvariantBroken
from storage.index.definition import Index
from storage.index.provable import STAGED, node_key
from storage.ledger_state import idempotency_key_of

Range = tuple[bytes, bytes]
"""start <= key < end"""


def under(prefix: bytes) -> Range:
    return prefix, keys.end_of(prefix)


def stem_of(number: int, table: int, key: str) -> bytes:
    """Prefix of a document's revisions."""
    return keys.revisions_of_table(number, table) + key.encode() + b"\0"


def of_all_indexes(number: int, table: int) -> list[Range]:
    """The key ranges of the entries and trees of a table's past and present indexes, in ledger `number`."""
    return [
        under(keys.index_entries_of_table(number, table)),
        under(keys.index_trees_of_table(number, table)),
    ]


def of_index(number: int, table: int, index: int) -> list[Range]:
    """The key ranges that store one index's entries and Merkle tree, in ledger `number`."""
    return [under(keys.index_entries(number, table, index)), under(keys.index_tree(number, table, index))]


class IndexPlaces(NamedTuple):
    """The key prefixes of an index, and all key layouts that it has had.

    Unlike an `Index`, it may be used on another thread.
    """

    prefix: bytes
    tree_prefix: bytes | None
    layouts: list[Layout]

    @classmethod
    def of(cls, index: Index, declarations: Declarations) -> IndexPlaces:
        """Collect an index's key layouts under each declaration since its creation.

        A new declaration may have changed the keys, and the files keep former keys until a compaction.
        """
        later = declarations.declared[bisect_right(declarations.seqs, index.number) :]
        layouts = [index.layout]
        for declaration in (declarations.at(index.number), *later):
            layout = layout_of(index.definition.fields, declaration)
            if all(layout.types != each.types for each in layouts):
                layouts.append(layout)
        return cls(index.prefix, index.tree_prefix if index.definition.provable else None, layouts)

    @property
    def prefixes(self) -> list[bytes]:
        return [self.prefix] if self.tree_prefix is None else [self.prefix, self.tree_prefix]

    def ranges(self, key: str, values: list[object]) -> Iterator[Range]:
        """The key ranges of this index's entries and tree nodes that may hold a document's `values`."""
        for layout in self.layouts:
            try:
                encoded = encode(layout.typed(values), limits.INDEX_VALUES_SIZE_BYTES_MAX)
            except KeyTooLarge:
                continue  # It never had an entry.
            yield _row(self.prefix + encoded + key.encode())
            if self.tree_prefix is not None:
                yield under(self.tree_prefix + STAGED)
                # Buckets split and merge, so any prefix of the key may have been the path of a node above it.
                path = tree_key(encoded, key).hex()
                yield from (_row(node_key(self.tree_prefix, path[:end])) for end in range(len(path) + 1))


def of_all_requests(number: int) -> list[Range]:
    """The key ranges of ledger `number`'s approval requests and idempotency records.

    Idempotency records are included because they have digests of requests.
    """
    return [under(keys.of_ledger(b"A", number)), under(keys.of_ledger(b"I", number))]


def of_requests(disk: Disk, number: int, stems: Iterable[bytes]) -> list[Range]:
    """The key ranges of request data to purge after an erasure in ledger `number`.

    They cover all approval requests, and the idempotency records of the erased revisions under the key
    prefixes `stems`. If there are many such records, all of the ledger's are covered, because each range
    costs a rewrite of the files around it.
    """
    found: set[bytes] = set()
    seen: set[int] = set()
    for seq in (each for stem in stems for each in _erased_seqs(disk, stem)):
        if seq in seen:
            continue
        seen.add(seq)
        block = disk.get(keys.block(number, seq))
        if block is None:
            if disk.get(keys.journal_end(number)) is not None:
                raise InvariantBroken(f"ledger {number}: block {seq} is missing")
            return []  # The ledger was deleted meanwhile, and is cleared as a whole.
        idempotency_key = idempotency_key_of(rows.information_of(block))
        if idempotency_key is not None:
            found.add(keys.idempotency(number, keys.request_hash(idempotency_key)))
        if len(found) > limits.ERASURE_ANSWERS_APART_MAX:
            return of_all_requests(number)
    # Format 5 had longer keys, whose deleted rows may still be in the files.
    return [under(keys.of_ledger(b"A", number)), *map(under, found)]


def _erased_seqs(disk: Disk, stem: bytes) -> Iterator[int]:
    for key, row in disk.scan(*under(stem)):
        if rows.decode_revision(row).erased_by is not None:
            yield keys.place_of(key[len(stem) :])[0]


def _row(key: bytes) -> Range:
    return key, key + b"\1"
