"""Completes an export during which contents were erased.

Such revisions look withheld, because their erasure is after the export's last block, and no cluster imports
them. The export is therefore extended by the blocks since then, and the revisions get their marks.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TypeVar

import msgspec
from msgspec import UNSET, Raw, UnsetType

from stele.client import ServerFailed
from stele.verify import shape
from stele.verify.erasures import is_named


class _Revision(msgspec.Struct):
    leaf: Raw
    salt: str | UnsetType = UNSET
    data: Raw | UnsetType = UNSET
    erased: int | UnsetType = UNSET

    @property
    def is_withheld(self) -> bool:
        return self.salt is UNSET and self.erased is UNSET


class _Block(msgspec.Struct):
    header: Raw
    info: Raw
    revisions: list[_Revision]


_Shape = TypeVar("_Shape")


def _decoded(line: bytes, kind: type[_Shape]) -> _Shape:
    try:
        return msgspec.json.decode(line, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ServerFailed(f"a block of the export cannot be read: {error}") from error


def withheld_in(line: bytes, to_seq: int) -> int:
    """Count a block's revisions without content or an erasure before `to_seq`."""
    return sum(each.is_withheld or (each.erased or 0) >= to_seq for each in _decoded(line, _Block).revisions)


def from_first_block(head: bytes) -> bytes:
    """The first line of an export of the last blocks, changed for one of all blocks."""
    return msgspec.json.encode(msgspec.json.decode(head) | {"from": 0})


class LateErasures:
    """The erasures in the blocks after an export's end."""

    def __init__(self) -> None:
        self._found: defaultdict[tuple[str, str], list[tuple[int, shape.Erasure]]] = defaultdict(list)

    def __bool__(self) -> bool:
        return bool(self._found)

    @property
    def revision_count(self) -> int:
        """The number of revisions that these erasures name."""
        erasures = (erasure for found in self._found.values() for _, erasure in found)
        return sum(last - first + 1 for erasure in erasures for first, last in erasure.versions)

    def note(self, line: bytes) -> None:
        """Read one of these blocks."""
        if b'"erasure"' in line:
            block = _decoded(line, shape.Block)
            erasure = block.info.erasure
            if isinstance(erasure, shape.Erasure):
                self._found[erasure.table, erasure.key].append((block.header.seq, erasure))

    def marked(self, line: bytes) -> bytes:
        """An exported block, in which withheld revisions that were erased name their erasure."""
        block = _decoded(line, _Block)
        withheld = [each for each in block.revisions if each.is_withheld]
        for revision in withheld:
            leaf = msgspec.json.decode(revision.leaf, type=shape.Leaf)
            for seq, erasure in self._found.get((leaf.table, leaf.key), ()):
                if is_named(erasure, leaf.table, leaf.key, leaf.version):
                    revision.erased = seq
        return msgspec.json.encode(block) if withheld else line
