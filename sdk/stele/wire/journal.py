"""Responses with checkpoints and proofs of the journal."""

from __future__ import annotations

from stele.wire.members import Count, Hash, Omitted, Response


class Inclusion(Response, frozen=True):
    """RFC 6962 inclusion proof of block `seq` in the tree of `size` blocks.

    Hashes are in hex.
    """

    seq: Count
    size: Count
    leaf_hash: Hash
    path: list[Hash]


class Departure(Response, frozen=True):
    """The size and root of a journal when its ledger moved to another cluster.

    Later blocks differ between the source and the target.
    """

    size: Count
    root: Hash


class Consistency(Response, frozen=True, rename={"from_size": "from", "to_size": "to"}):
    """RFC 6962 consistency proof between two tree sizes; hashes in hex."""

    from_size: Count
    to_size: Count
    path: list[Hash]
    departure: Omitted[Departure | None] = None


class KeptCheckpoint(Response, frozen=True):
    """A checkpoint stored by a node, as a signed note."""

    size: Count
    note: str


class CheckpointPage(Response, frozen=True):
    checkpoints: list[KeptCheckpoint]
    next: Omitted[Count | None] = None
