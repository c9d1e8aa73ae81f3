"""Log of recent changes in a table's indexes: one row per block that wrote to the table.

It shows what an index held as of an earlier block, and whether a range of it has changed since. Old rows are
deleted a generation at a time: between `limits.INDEX_CHANGES_KEPT` changes and twice as many are kept.
"""

from __future__ import annotations

from typing import Final

import msgspec

from storage import limits

Entry = bytes | None
"""The values of a document in one index, encoded as in its key. Empty: no entry. None: erased."""


class DocumentChange(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The entries of a document in each index, before and after a block."""

    key: str
    before: tuple[Entry, ...]
    after: tuple[Entry, ...]


class Bounds(msgspec.Struct, array_like=True, frozen=True, forbid_unknown_fields=True, gc=False):
    """The extent of a table's index change log, which has all changes from block `first_seq` on.

    The next truncation keeps the blocks from `next_first_seq` on.
    `changes_total` counts all changes ever logged.
    """

    changes_total: int = 0
    first_seq: int = 0
    next_first_seq: int = 0

    def after(self, seq: int, changes: int) -> Bounds:
        """The change log's new extent after block `seq` has added the given number of changes."""
        total, first_seq, next_first_seq = self.changes_total + changes, self.first_seq, self.next_first_seq
        if self.changes_total // limits.INDEX_CHANGES_KEPT < total // limits.INDEX_CHANGES_KEPT:
            first_seq, next_first_seq = next_first_seq, seq
        return Bounds(total, first_seq, next_first_seq)


NO_LOG: Final = Bounds()
"""The change log extent that means "no log", for a table without indexes."""


class BlockChanges(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """One block's changes to a table's indexes: a row of the index change log.

    `indexes` has the numbers of the indexes to which the entries in `documents` belong, in order. `bounds` is
    the extent of the log after this row was added.
    """

    bounds: Bounds
    indexes: tuple[int, ...]
    documents: tuple[DocumentChange, ...]


encode = msgspec.msgpack.Encoder().encode
decode = msgspec.msgpack.Decoder(BlockChanges).decode
