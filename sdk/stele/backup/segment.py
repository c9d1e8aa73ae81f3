"""A segment of the log archive: committed Raft entries, signed with the log key.

The leader signs the head, which has the hash of the body. The head is never encrypted, so that a chain can
be checked without a secret key. docs/reference/formats.md describes the format.
"""

from __future__ import annotations

import hashlib
from typing import Annotated

import msgspec
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from msgspec import Meta

from stele.wire.cluster import JournalEnd

CHAIN_ID = "[0-9]{8}T[0-9]{6}Z-[0-9a-f]{8}"

BODY_SIZE_BYTES_MAX = 60 << 20

_PREFIX = b"stele-segment/v1\0"
"""No signed note contains a NUL, so a segment's signature cannot pass for a checkpoint's."""

_Digest = Annotated[bytes, Meta(min_length=32, max_length=32)]


class SegmentInvalid(ValueError):
    """The bytes are not a segment, or differ from what was signed."""


class Head(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the entries from `after` + 1 to `last`. A heartbeat has none.

    `previous` and `end` are the SHA-256 of the records at `after` and at `last`. Both are regular entries,
    because other entries can be equal in two histories. The chain up to here has every write that was
    acknowledged before `at_us`.

    `journals` are the leader's ledgers that grew last, or all of them with `has_all_journals`. They may be
    ahead of `last` unless the segment `is_current`: then the leader had applied no later entry.
    """

    chain: str
    after: int
    previous: _Digest
    last: int
    end: _Digest
    at_us: int
    is_current: bool
    journals: tuple[JournalEnd, ...]
    has_all_journals: bool
    body_size_bytes: Annotated[int, Meta(ge=0, le=BODY_SIZE_BYTES_MAX)]
    body_sha256: _Digest
    log_key: Annotated[bytes, Meta(min_length=32, max_length=32)]


class SignedCheckpoint(msgspec.Struct, frozen=True, array_like=True):
    """A checkpoint of the ledger `number`, with (key id, name, line) of each cosignature."""

    number: int
    size: int
    note: str
    cosignatures: list[tuple[bytes, str, str]]


class Body(msgspec.Struct, frozen=True):
    """Records of the Raft log, and new checkpoints, which the log does not contain."""

    records: list[bytes] = []
    checkpoints: list[SignedCheckpoint] = []

    def encoded(self) -> bytes:
        return msgspec.msgpack.encode(self) if self.records or self.checkpoints else b""

    @classmethod
    def decode(cls, encoded: bytes) -> Body:
        """Raises SegmentInvalid."""
        try:
            return msgspec.msgpack.decode(encoded, type=cls) if encoded else cls()
        except msgspec.MsgspecError as error:
            raise SegmentInvalid(f"its body is malformed: {error}") from error


class SignedHead(msgspec.Struct, frozen=True, array_like=True):
    encoded: bytes
    signature: bytes

    def opened(self) -> Head:
        """Check the signature by the key that the head names. The caller must judge that key.

        Raises SegmentInvalid.
        """
        try:
            head = msgspec.msgpack.decode(self.encoded, type=Head)
            Ed25519PublicKey.from_public_bytes(head.log_key).verify(self.signature, message(self.encoded))
        except (msgspec.MsgspecError, ValueError, InvalidSignature) as error:
            raise SegmentInvalid("its head differs from what was signed") from error
        return head


class Served(msgspec.Struct, frozen=True):
    """A segment as the leader sends it. The next request returns `cursor`, to get only later checkpoints."""

    head: SignedHead
    body: bytes
    cursor: str


def message(encoded_head: bytes) -> bytes:
    """The bytes that the log key signs."""
    return _PREFIX + digest(encoded_head)


def digest(content: bytes) -> bytes:
    return hashlib.sha256(content).digest()


def check_body(head: Head, body: bytes) -> None:
    """Raise SegmentInvalid unless this is the body that was signed."""
    if digest(body) != head.body_sha256:
        raise SegmentInvalid("its body differs from what was signed")
