"""The JSON structures of proofs, in answers with `proof=true` and in receipts.

A proof leads from a document to a signed checkpoint. Single hashes are lowercase hex; sequences are
concatenated in base64, to save space. Absent members are omitted, never null.
"""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, UnsetType

from stele.verify.limits import HISTORY_REVISIONS_MAX
from stele.verify.shape import Count, Header, Information, Leaf, Path, StateProof


class Place(msgspec.Struct, forbid_unknown_fields=True):
    """An inclusion path from a revision leaf to the checkpoint.

    The leaf is at `index` in the block with this header. `index` and `leaf_path` may be absent if a state
    proof names both the leaf and the block.
    """

    header: Header
    path: Path
    index: Count | UnsetType = UNSET
    leaf_path: Path | UnsetType = UNSET


class PlacedLeaf(msgspec.Struct, forbid_unknown_fields=True):
    """A revision's Merkle leaf and its inclusion proof, without the revision's content."""

    leaf: Leaf
    place: Place


class ShownErasure(msgspec.Struct, forbid_unknown_fields=True):
    """The erasure block that removed a revision's content.

    `info` lists the erased table, key and versions, and `header` has the hash of `info`.
    """

    header: Header
    info: Information
    path: Path


class ShownRevision(msgspec.Struct, forbid_unknown_fields=True):
    """A revision as it appears in a proof. `data` is present only for a put.

    `salt` is absent if the content is withheld, or erased (which `erasure` proves). `place` is the inclusion
    proof of `leaf`, and may be absent if a proof of the state map already covers the leaf.
    """

    leaf: Leaf
    salt: str | UnsetType = UNSET
    data: dict[str, object] | UnsetType = UNSET
    place: Place | UnsetType = UNSET
    erasure: ShownErasure | UnsetType = UNSET


class Entry(msgspec.Struct, forbid_unknown_fields=True):
    """The part of a proof about one key: the requested `revision`, and `older` ones down to version 0.

    `state` proves that `revision` is the newest; `successor` proves that the next revision came after the
    requested moment. If `revision` is absent, they prove that the key had no revision.
    """

    revision: ShownRevision | UnsetType = UNSET
    successor: PlacedLeaf | UnsetType = UNSET
    state: StateProof | UnsetType = UNSET
    older: Annotated[list[ShownRevision], Meta(max_length=HISTORY_REVISIONS_MAX)] | UnsetType = UNSET


class Seal(msgspec.Struct, forbid_unknown_fields=True):
    """The last block of the checkpoint: a seal, which commits to the state root."""

    header: Header
    path: Path


class DocumentProof(msgspec.Struct, forbid_unknown_fields=True):
    """A proof about a document. `table` proves which table had the requested name."""

    checkpoint: str
    document: Entry
    table: Entry
    seal: Seal | UnsetType = UNSET


class BlockProof(msgspec.Struct, forbid_unknown_fields=True):
    """A proof that a block is in the journal."""

    checkpoint: str
    path: Path


class BlockRevision(msgspec.Struct, forbid_unknown_fields=True):
    """A revision of a block.

    Without `salt` and `data`, its content was erased or is withheld. The server states the erasure block in
    `erased`, without proof.
    """

    leaf: Leaf
    salt: str | UnsetType = UNSET
    data: dict[str, object] | UnsetType = UNSET
    erased: Count | UnsetType = UNSET


class ShownBlock(msgspec.Struct, forbid_unknown_fields=True):
    """A block with the contents that it commits to."""

    header: Header
    info: Information
    revisions: list[BlockRevision]
