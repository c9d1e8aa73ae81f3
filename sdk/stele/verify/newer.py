"""Distinguish records that a newer Stele release wrote from tampered records.

A record can be hashed without understanding its fields. So a record in an unknown format is from a newer
release if its hash verifies against a trusted checkpoint. Otherwise it was tampered with.
"""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import sha256
from typing import Any

import msgspec
from msgspec import UNSET, UnsetType

from stele.format.canonical import canonicalize
from stele.format.errors import CanonicalError
from stele.verify import shape
from stele.verify.checkpoint import Checkpoint
from stele.verify.errors import Malformed, Mismatch, NewerFormat, UnknownForm
from stele.verify.evidence import Evidence
from stele.verify.merkle import leaf_hash, root_of, verify_inclusion
from stele.verify.proof_shape import Place, Seal

Record = dict[str, Any]


class _Revision(msgspec.Struct, forbid_unknown_fields=True):
    leaf: Record
    salt: str | None = None
    data: Record | None = None
    erased: int | None = None


class OpaqueBlock(msgspec.Struct, forbid_unknown_fields=True):
    """A block whose header, information and leaves may have any members."""

    header: Record
    info: Record
    revisions: list[_Revision]

    def hash(self) -> bytes:
        """The header's leaf hash. Raises VerificationError unless the block's body matches the header."""
        root = root_of([leaf_hash(_canonical(each.leaf)) for each in self.revisions])
        _expect(self.header, "revision_root", root)
        _expect(self.header, "info", sha256(_canonical(self.info)).digest())
        for each in self.revisions:
            if each.salt is not None:
                salt = shape.decode_hex(each.salt, shape.HASH_SIZE_BYTES, "salt")
                content = b"" if each.data is None else _canonical(each.data)
                _expect(each.leaf, "commitment", sha256(salt + content).digest())
        return leaf_hash(_canonical(self.header))


class _Part(msgspec.Struct):
    """A lenient schema for any object in a proof: headers, leaves, Merkle paths and nested objects."""

    header: Record | None = None
    info: Record | None = None
    path: str = ""
    leaf: Record | None = None
    index: shape.Count | UnsetType = UNSET
    leaf_path: str | UnsetType = UNSET
    state: shape.StateProof | None = None
    place: _Part | None = None
    erasure: _Part | None = None
    revision: _Part | None = None
    successor: _Part | None = None
    older: tuple[_Part, ...] = ()


class OpaqueProof(msgspec.Struct):
    """A proof of a document or block, parsed leniently so that a newer format can be told from forgery."""

    checkpoint: str
    path: str = ""
    seal: _Part | None = None
    table: _Part | None = None
    document: _Part | None = None


class _Position(msgspec.Struct):
    seq: shape.Count


class _Subject(msgspec.Struct):
    table: str
    key: str


def refuse_newer_block(block: OpaqueBlock, path: str, checkpoint: Checkpoint) -> None:
    """Raise NewerFormat if a block of the journal has an unknown record. Raises VerificationError."""
    block.hash()
    _refuse_newer_header(block.header, block.info, path, checkpoint)
    for each in block.revisions:
        _in_known_form(each.leaf, shape.Leaf)


def refuse_newer_proof(proof: OpaqueProof, checkpoint: Checkpoint, ledger_id: str) -> None:
    """Raise NewerFormat if a proved record has an unknown format, or VerificationError for a bad proof."""
    seal = None
    if proof.seal is not None and proof.seal.header is not None:
        seal = Seal(
            _refuse_newer_header(proof.seal.header, None, proof.seal.path, checkpoint), proof.seal.path
        )
    evidence = Evidence(checkpoint, ledger_id, seal or UNSET)
    for entry, revision, leaf in _revisions(proof):
        hashed, is_proved = leaf_hash(_canonical(leaf)), False
        for part in (revision.place, revision.erasure):
            if part is not None and part.header is not None:
                header = _refuse_newer_header(part.header, part.info, part.path, checkpoint)
                if part.index is not UNSET:
                    evidence.check_place(hashed, Place(header, part.path, part.index, part.leaf_path), "leaf")
                    is_proved = True
        if not is_proved and entry.state is not None:
            subject = shape.convert(leaf, _Subject, "leaf")
            row = evidence.state_row(subject.table, subject.key, entry.state)
            is_proved = row is not None and row.leaf_hash == hashed
        if is_proved:
            _in_known_form(leaf, shape.Leaf)


def _revisions(proof: OpaqueProof) -> Iterator[tuple[_Part, _Part, Record]]:
    for entry in filter(None, (proof.table, proof.document)):
        for each in filter(None, (entry.revision, entry.successor, *entry.older)):
            if each.leaf is not None:
                yield entry, each, each.leaf


def _refuse_newer_header(
    header: Record, info: Record | None, path: str, checkpoint: Checkpoint
) -> shape.Header:
    seq, nodes = shape.convert(header, _Position, "header").seq, shape.decode_hashes(path, "path")
    verify_inclusion(leaf_hash(_canonical(header)), seq, checkpoint.size, nodes, checkpoint.root)
    if info is not None:
        _expect(header, "info", sha256(_canonical(info)).digest())
        _in_known_form(info, shape.Information)
    return _in_known_form(header, shape.Header)


def _in_known_form(proved: Record, kind: type[shape.Shape]) -> shape.Shape:
    try:
        return shape.convert(proved, kind, kind.__name__.lower())
    except UnknownForm as error:
        raise NewerFormat(error.what) from None


def _canonical(record: Record) -> bytes:
    try:
        return canonicalize(record)
    except CanonicalError as error:
        raise Malformed(str(error)) from None


def _expect(record: Record, member: str, computed: bytes) -> None:
    if record.get(member) != computed.hex():
        raise Mismatch(member, expected=record.get(member), found=computed)
