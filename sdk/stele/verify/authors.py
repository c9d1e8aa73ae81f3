"""Verify who wrote a block and why, given its proved header."""

from __future__ import annotations

from hashlib import sha256
from typing import Any

import msgspec

from stele.format.canonical import canonicalize
from stele.format.errors import CanonicalError
from stele.format.names import table_name
from stele.rules.system import CONTEXTS_TABLE
from stele.verify import shape
from stele.verify.errors import Malformed, Mismatch
from stele.verify.merkle import leaf_hash, verify_inclusion


class ContextProof(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The salt of a block's context, and the path from its leaf to the header."""

    table: str
    salt: str
    index: shape.Count
    leaf_path: shape.Path


class ShownContext(msgspec.Struct, frozen=True, omit_defaults=True):
    """The leaf of a block's context, and its path to the header. An erased context has no `salt`."""

    leaf: shape.Leaf
    index: shape.Count
    leaf_path: shape.Path
    salt: str | None = None


class AuthorProof(msgspec.Struct, frozen=True, omit_defaults=True):
    """What links a revision's principal and context to the header of its block. Either may be withheld."""

    info: shape.Information | None = None
    context: ContextProof | None = None


def proved_principal(header: shape.Header, proof: AuthorProof) -> str | None:
    """The principal of the block; None if it is withheld. Raises VerificationError."""
    if proof.info is None:
        return None
    found = sha256(_canonical(msgspec.to_builtins(proof.info))).hexdigest()
    if found != header.info:
        raise Mismatch(f"block {header.seq}: info", expected=header.info, found=found)
    return proof.info.by


def check_context(header: shape.Header, proof: AuthorProof, context: dict[str, Any]) -> None:
    """Raise VerificationError unless the block has this context."""
    shown, what = proof.context, f"block {header.seq}: context"
    if shown is None or table_name(shown.table) != CONTEXTS_TABLE:
        raise Malformed(f"{what}: there is no proof of it")
    salt = shape.decode_hex(shown.salt, shape.HASH_SIZE_BYTES, f"{what}: salt")
    commitment = sha256(salt + _canonical(context)).hexdigest()
    leaf = shape.Leaf(commitment, header.tx, "put", None, shown.table, 0)
    check_context_leaf(header, ShownContext(leaf, shown.index, shown.leaf_path))


def check_context_leaf(header: shape.Header, shown: ShownContext) -> None:
    """Raise VerificationError unless the leaf is that of the block's context."""
    what, leaf = f"block {header.seq}: context", _canonical(msgspec.to_builtins(shown.leaf))
    if (table_name(shown.leaf.table), shown.leaf.key) != (CONTEXTS_TABLE, header.tx):
        raise Malformed(f"{what}: the leaf is that of a document")
    root = shape.decode_hex(header.revision_root, shape.HASH_SIZE_BYTES, f"{what}: revision_root")
    path = shape.decode_hashes(shown.leaf_path, f"{what}: leaf_path")
    verify_inclusion(leaf_hash(leaf), shown.index, header.revision_count, path, root)


def _canonical(value: object) -> bytes:
    try:
        return canonicalize(value)
    except CanonicalError as error:
        raise Malformed(str(error)) from None
