"""Removes erased contents from an auditor's copy.

A revision gets the form that it has in a new export, and spaces keep the length of its block's line. So only
the blocks of erased documents are read and written.
"""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Callable, Iterator
from heapq import heappop, heappush
from itertools import islice
from typing import NamedTuple

import msgspec
from msgspec import UNSET, Raw, UnsetType

from stele.audit.journal_copy import JournalCopy, Overwrite
from stele.client.times import is_future
from stele.verify import shape
from stele.verify.erased_versions import is_named
from stele.verify.history import History
from stele.verify.store import Map, Store

_ERASURES_TOGETHER_MAX = 10_000
_OVERWRITES_SIZE_BYTES_MAX = 8 << 20

OnChange = Callable[[int, bytes, bytes], None]
"""Called with the number of a block, its former line and its new line."""

_Document = tuple[str, str]
"""A table's id and a key."""


class _Revision(msgspec.Struct):
    leaf: Raw
    salt: str | UnsetType = UNSET
    data: Raw | UnsetType = UNSET
    erased: int | UnsetType = UNSET


class _Block(msgspec.Struct):
    header: Raw
    info: Raw
    revisions: list[_Revision]


class _Erased(NamedTuple):
    seq: int
    at: str
    erasure: shape.Erasure


_block_decoder = msgspec.json.Decoder(_Block)
_leaf_decoder = msgspec.json.Decoder(shape.Leaf)


class ErasedContents:
    """The erasures whose contents the copy may still have. They are part of the audit's saved state."""

    def __init__(self, copy: JournalCopy, store: Store) -> None:
        self._copy = copy
        self._waiting = Map(store, "unremoved erasures", int, _Erased)

    def note(self, line: bytes, marked: int) -> None:
        """Call for each verified block, with the number of revisions that were shown as erased by it."""
        if b'"erasure"' in line:
            block = msgspec.json.decode(line, type=shape.Block)
            erasure, seq = block.info.erasure, block.header.seq
            if isinstance(erasure, shape.Erasure) and marked < sum(b - a + 1 for a, b in erasure.versions):
                self._waiting[seq] = _Erased(seq, block.header.at, erasure)

    @property
    def is_due(self) -> bool:
        return any(self._due())

    def _due(self) -> Iterator[_Erased]:
        # An erasure that is dated in the future may have ended a retention early.
        waiting = (self._waiting[seq] for seq in self._waiting.newest_keys())
        return (each for each in waiting if not is_future(each.at))

    def remove(self, history: History, on_change: OnChange) -> None:
        """Overwrite the contents. The copy must have all noted blocks. Raises CopyDamaged and Malformed."""
        while erasures := list(islice(self._due(), _ERASURES_TOGETHER_MAX)):
            overwrites: list[Overwrite] = []
            size_bytes = 0
            for overwrite in self._overwrites(erasures, history, on_change):
                overwrites.append(overwrite)
                size_bytes += len(overwrite.line)
                if size_bytes >= _OVERWRITES_SIZE_BYTES_MAX:
                    self._copy.overwrite(overwrites)
                    overwrites, size_bytes = [], 0
            if overwrites:
                self._copy.overwrite(overwrites)
            for each in erasures:
                del self._waiting[each.seq]

    def _overwrites(
        self, erasures: list[_Erased], history: History, on_change: OnChange
    ) -> Iterator[Overwrite]:
        """Follow the documents back from their newest revisions, so that each block is read once."""
        by_document: defaultdict[_Document, list[_Erased]] = defaultdict(list)
        for each in erasures:
            by_document[each.erasure.table, each.erasure.key].append(each)
        oldest = {key: min(e.erasure.versions[0][0] for e in found) for key, found in by_document.items()}
        unread = sorted(-history.newest_seq(*each) for each in by_document)
        last_read = sys.maxsize
        while unread:
            if (seq := -heappop(unread)) >= last_read:
                continue
            last_read = seq
            offset_bytes, line = self._copy.find(seq)
            block, is_changed = shape.decode(_block_decoder, line, f"block {seq}"), False
            for revision in block.revisions:
                leaf = shape.decode(_leaf_decoder, bytes(revision.leaf), f"block {seq}")
                if (found := by_document.get((leaf.table, leaf.key))) is None:
                    continue
                if leaf.prev_seq is not None and leaf.version > oldest[leaf.table, leaf.key]:
                    heappush(unread, -leaf.prev_seq)
                naming = [e.seq for e in found if is_named(e.erasure, leaf.table, leaf.key, leaf.version)]
                if naming and revision.salt is not UNSET:
                    revision.salt = revision.data = UNSET
                    revision.erased, is_changed = min(naming), True
            if is_changed:
                new = msgspec.json.encode(block).ljust(len(line))
                on_change(seq, line, new)
                yield Overwrite(offset_bytes, new)
