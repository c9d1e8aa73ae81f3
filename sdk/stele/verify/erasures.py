"""Check that each revision marked as erased is listed by a later erasure block of the journal."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET

from stele.verify import shape
from stele.verify.erased_versions import check_named
from stele.verify.errors import BrokenChain, Malformed, Mismatch
from stele.verify.store import Map, Store


class Erasures:
    """Matches revisions shown as erased with later erasure blocks.

    It keeps an entry for each erased revision until it reads its erasure block.
    """

    def __init__(self, store: Store | None = None) -> None:
        store = store or Store()
        self.erased = 0
        """Revisions shown as erased so far."""
        self._counts = Map(store, "counts of claims", int, int)
        self._claims = Map(store, "claims", tuple[int, int], tuple[str, str, int])
        """The revisions marked as erased, whose erasure block is still to be read.

        Maps (erasure block, running number) to (table id, key, version).
        """
        self.newest_put_at = Map(store, "times of claims", int, str)
        """For each erasure block still to be read, the commit time of the newest content it erases."""

    def awaited_claims(self) -> list[tuple[int, str, str, list[int]]]:
        """Revisions marked as erased by a block not read yet: (that block, table id, key, versions)."""
        versions: dict[tuple[int, str, str], list[int]] = {}
        for seq, number in sorted(self._claims.newest_keys()):
            table, key, version = self._claims[seq, number]
            versions.setdefault((seq, table, key), []).append(version)
        return [(*place, each) for place, each in versions.items()]

    def restore(self, erased: int, claims: Sequence[tuple[int, str, str, list[int]]]) -> None:
        """Resume from saved state: the count of erased revisions, and those whose erasure is still ahead."""
        self.erased = erased
        for seq, table, key, versions in claims:
            for version in versions:
                self._await(seq, table, key, version)

    def _await(self, seq: int, table: str, key: str, version: int) -> None:
        count = self._counts.find(seq) or 0
        self._claims[seq, count] = table, key, version
        self._counts[seq] = count + 1

    @property
    def awaited(self) -> int:
        """The number of erased revisions whose erasure block was not read yet."""
        return len(self._claims)

    def claim(self, revision: shape.Revision, header: shape.Header, index: int) -> None:
        """Record a revision that is shown as erased, in the block with this header.

        Raises VerificationError.
        """
        seq = header.seq
        if revision.salt is not UNSET or revision.data is not UNSET:
            raise Malformed(f"block {seq}: revision {index}: erased, but has salt or data")
        if not isinstance(revision.erased, int) or revision.erased <= seq:
            raise BrokenChain(
                f"block {seq}: revision {index}: erased", expected=f"> {seq}", found=revision.erased
            )
        self._await(revision.erased, revision.leaf.table, revision.leaf.key, revision.leaf.version)
        self.erased += 1
        if revision.leaf.op == "put":
            self.newest_put_at[revision.erased] = max(header.at, self.newest_put_at.get(revision.erased, ""))

    def check_block(self, block: shape.Block, seq: int) -> None:
        """Check that block `seq` really erases each earlier revision that is marked as erased by it.

        Raises VerificationError.
        """
        erasure = block.info.erasure
        if (block.header.kind == "erasure") != isinstance(erasure, shape.Erasure):
            raise Malformed(f"block {seq}: an erasure belongs to the information of its own kind of block")
        claims = self._counts.find(seq) or 0
        if not isinstance(erasure, shape.Erasure):
            if claims:
                raise Mismatch(f"block {seq}: kind", expected="erasure", found=block.header.kind)
            return
        if block.header.revision_count:
            raise Mismatch(
                f"block {seq}: revisions of an erasure", expected=0, found=block.header.revision_count
            )
        _check_ranges(erasure, seq)
        self._counts.pop(seq, None)
        for number in range(claims):
            check_named(erasure, *self._claims.pop((seq, number)), seq)


def _check_ranges(erasure: shape.Erasure, seq: int) -> None:
    before = -2
    for first, last in erasure.versions:
        if not before + 1 < first <= last:
            raise Malformed(f"block {seq}: ranges of versions must ascend and not touch")
        before = last
    if not erasure.versions or not erasure.reason:
        raise Malformed(f"block {seq}: an erasure without versions or reason")
