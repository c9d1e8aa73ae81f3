"""The JSON structures of range proofs: the request, the head, and the nodes.

Sums and amounts are integers of the smallest unit, as text, because JSON numbers are not exact.
"""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, UnsetType

from stele.verify.limits import INDEX_BUCKET_ENTRIES_MAX, INDEX_KEY_SIZE_BYTES_MAX, RANGES_MAX, SEQ_MAX
from stele.verify.proof_shape import Place
from stele.verify.shape import Count, Leaf, Path

_DIGITS_MAX = 2 * INDEX_KEY_SIZE_BYTES_MAX
_BOUND_DIGITS_MAX = _DIGITS_MAX + 2
_CHILDREN = Meta(min_length=2, max_length=16)

Positive = Annotated[int, Meta(ge=1, le=SEQ_MAX)]
# The lookahead is for Python, whose $ also matches before a line feed. OpenAPI has no \Z.
Bound = Annotated[str, Meta(pattern=r"^([0-9a-f]{2})*$(?!\n)", max_length=_BOUND_DIGITS_MAX)]
Units = Annotated[str, Meta(pattern=r"\A(?:0|-?[1-9][0-9]{0,59})\Z")]
"""An integer amount or sum as text. It fits 2**53 amounts of 38 digits; no total can overflow 256 bits."""


class KeyRange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The entries with low <= key < high, in hex. An empty text means no bound."""

    low: Bound = ""
    high: Bound = ""

    @classmethod
    def of(cls, low: bytes, high: bytes) -> KeyRange:
        """Make a range from bounds of any length, cut to one byte more than the longest key.

        That many bytes decide every comparison.
        """
        return cls(low.hex()[:_BOUND_DIGITS_MAX], high.hex()[:_BOUND_DIGITS_MAX])


class RangeRequest(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """What to prove of a provable index."""

    ranges: Annotated[tuple[KeyRange, ...], Meta(max_length=RANGES_MAX)]
    rows: Annotated[bool, Meta(description="Show the documents, and not only count and sum.")] = False
    descending: bool = False
    limit: (
        Annotated[Positive, Meta(description="End after the bucket in which this many rows are reached.")]
        | None
    ) = None
    signed_since_seq: Annotated[
        Count,
        Meta(description="The reader demands signatures from this block on: prove that a row is older."),
    ] = 0
    group_fields: Annotated[
        Count, Meta(description="Prove count and sum for each value of so many first fields. Not with rows.")
    ] = 0

    def __post_init__(self) -> None:
        if self.rows and self.group_fields:
            raise ValueError("a proof has either rows or group_fields")


class Head(msgspec.Struct, forbid_unknown_fields=True):
    """The start of a range proof: proofs of the index's root and its table's definition, as of one block."""

    root: dict[str, object]
    table: dict[str, object]


class Inner(msgspec.Struct, forbid_unknown_fields=True):
    """An inner node: the common prefix of its keys, and the next digit and summary of each child."""

    prefix: Annotated[str, Meta(pattern=r"\A[0-9a-f]*\Z", max_length=_DIGITS_MAX - 1)]
    digits: Annotated[str, Meta(pattern=r"\A0?1?2?3?4?5?6?7?8?9?a?b?c?d?e?f?\Z")]
    counts: Annotated[list[Positive], _CHILDREN]
    sums: Annotated[list[Units], _CHILDREN]
    hashes: Path


class Shown(msgspec.Struct, forbid_unknown_fields=True):
    """An index entry that a range proof reveals: either its `key` and salted hash `tag`, or its document.

    `at` is its position in the leaf node. `place` proves that the document predates required signatures.
    """

    at: Count
    key: Annotated[str, Meta(min_length=2, max_length=_DIGITS_MAX)] | UnsetType = UNSET
    tag: str | UnsetType = UNSET
    leaf: Leaf | UnsetType = UNSET
    salt: str | UnsetType = UNSET
    data: dict[str, object] | UnsetType = UNSET
    place: Place | UnsetType = UNSET


class Bucket(msgspec.Struct, forbid_unknown_fields=True):
    """A leaf node of an index tree, in key order. `hashes` stands in for the entries not in `shown`."""

    amounts: Annotated[list[Units], Meta(min_length=1, max_length=INDEX_BUCKET_ENTRIES_MAX)]
    hashes: Path
    shown: Annotated[list[Shown], Meta(max_length=INDEX_BUCKET_ENTRIES_MAX)]
