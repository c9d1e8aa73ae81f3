"""Schemas for untrusted JSON: exact types, no unknown members, bounded integers.

Encoding a struct again yields canonical JSON (RFC 8785): its member names are ASCII, its numbers integers in
range and its strings valid, for which msgspec and RFC 8785 agree.
"""

from __future__ import annotations

import json
import re
from binascii import Error as Base64Error
from binascii import a2b_base64, b2a_base64
from collections import Counter
from math import isfinite
from typing import Annotated, Literal, TypeVar

import msgspec
from msgspec import UNSET, UnsetType

from stele.format.canonical import gives_back
from stele.format.errors import InvalidTime
from stele.format.signed_write import Signed
from stele.format.times import format_time, parse_time
from stele.verify.errors import Malformed, NewerFormat, UnknownForm, VerificationError
from stele.verify.limits import (
    PATH_TEXT_LENGTH_MAX,
    SEQ_MAX,
    STATE_EMPTY_TEXT_LENGTH_MAX,
    STATE_ROWS_TEXT_LENGTH_MAX,
    STATE_SIBLINGS_TEXT_LENGTH_MAX,
)

HASH_SIZE_BYTES = 32

Count = Annotated[int, msgspec.Meta(ge=0, le=SEQ_MAX)]
Path = Annotated[str, msgspec.Meta(max_length=PATH_TEXT_LENGTH_MAX)]
"""Concatenated hashes in base64."""


class Header(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    """A block header.

    Only a genesis block has `codec`, `hash_profile` and `name`. Only a seal has `state_root`, and
    `corrections` if the ledger's time was corrected.
    """

    at: str
    codec: str | UnsetType = UNSET
    corrections: list[tuple[Count, str]] | UnsetType = UNSET
    format: Literal[1]
    hash_profile: str | UnsetType = UNSET
    info: str
    kind: Literal["tx", "genesis", "seal", "erasure", "correction"]
    ledger: str
    name: str | UnsetType = UNSET
    prev: str
    revision_count: Count
    revision_root: str
    seq: Count
    state_root: str | UnsetType = UNSET
    tx: str

    @property
    def names_ledger(self) -> bool:
        """Whether the header has any member reserved for the genesis block."""
        return not (self.codec is UNSET and self.hash_profile is UNSET and self.name is UNSET)


class Erasure(msgspec.Struct, forbid_unknown_fields=True):
    """The revisions that an erasure block names. Ranges of versions are inclusive."""

    key: str
    reason: str
    table: str
    versions: list[tuple[Count, Count]]


class Correction(msgspec.Struct, forbid_unknown_fields=True):
    """The details of a block that sets the ledger's clock back: the time before it, and the reason."""

    previous_at: str
    reason: str


class Statement(msgspec.Struct, forbid_unknown_fields=True):
    """A PartiQL statement that a transaction ran, as recorded in its block.

    `text` has `?` in place of each value. `digest` is a salted hash of the original text and parameters.
    """

    digest: str
    text: str


class Information(msgspec.Struct, forbid_unknown_fields=True):
    """A block's information: the principal, and the transaction's statements, if any.

    Only erasures have `erasure` and `signed`, and only time corrections have `correction`. `qldb` is the Ion
    text of an imported block of Amazon QLDB.
    """

    by: str
    correction: Correction | UnsetType = UNSET
    erasure: Erasure | UnsetType = UNSET
    idempotency_key: str | UnsetType = UNSET
    qldb: str | UnsetType = UNSET
    signed: Signed | UnsetType = UNSET
    statements: list[Statement] | UnsetType = UNSET


class Leaf(msgspec.Struct, forbid_unknown_fields=True):
    """A revision leaf.

    `signed` has the signatures of its authors and approvers, if any.
    """

    commitment: str
    key: str
    op: Literal["put", "delete"]
    prev_seq: Count | None
    table: str
    version: Count
    signed: Signed | UnsetType = UNSET


class Revision(msgspec.Struct, forbid_unknown_fields=True):
    """A revision in a block: its Merkle leaf, with `salt` and `data` or the number of the erasing block.

    `data` stays unparsed until it is canonicalized.
    """

    leaf: Leaf
    salt: str | UnsetType = UNSET
    data: msgspec.Raw | UnsetType = UNSET
    erased: Count | UnsetType = UNSET


class Block(msgspec.Struct, forbid_unknown_fields=True):
    """A journal block in the JSON form that the server returns."""

    header: Header
    info: Information
    revisions: list[Revision]


class ExportStart(msgspec.Struct, forbid_unknown_fields=True):
    """The first line of an export.

    It has blocks `from_` to `to` (exclusive) of a journal of `size` blocks.
    """

    export: Literal[1]
    ledger: str
    name: str
    from_: Count = msgspec.field(name="from")
    to: Count
    size: Count
    checkpoint: str | None


class StateProof(msgspec.Struct, forbid_unknown_fields=True):
    """One bucket of the state map, and its path to the state root, in base64.

    `empty` is a bitmap of the siblings without rows, most significant bit first. Their hashes are known, so
    `siblings` omits them.
    """

    bucket_depth: Count
    rows: Annotated[str, msgspec.Meta(max_length=STATE_ROWS_TEXT_LENGTH_MAX)]
    siblings: Annotated[str, msgspec.Meta(max_length=STATE_SIBLINGS_TEXT_LENGTH_MAX)]
    empty: Annotated[str, msgspec.Meta(max_length=STATE_EMPTY_TEXT_LENGTH_MAX)] | UnsetType = UNSET


Shape = TypeVar("Shape", bound=msgspec.Struct)

_encode = msgspec.json.Encoder(order="sorted").encode
_is_unknown = re.compile("Object contains unknown field|Invalid enum value").match
_is_newer_file = re.compile(r"Invalid enum value [1-9][0-9]* - at `\$\.(export|receipt)`").fullmatch


def decode(decoder: msgspec.json.Decoder[Shape], text: bytes, where: str) -> Shape:
    """Decode JSON text as a struct. Raises Malformed."""
    try:
        return decoder.decode(text)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise _malformed(where, error) from None


def refuse_repeated_members(text: bytes, where: str) -> None:
    """Raise Malformed for repeated members, and for numbers with digits that a float drops.

    Another reader might use the member or the digits that were not checked.
    """

    def exact(digits: str) -> None:
        if not (isfinite(number := float(digits)) and gives_back(number, digits)):
            raise Malformed(f"{where}: the number {digits[:40]} has digits that no hash covers")

    def distinct(pairs: list[tuple[str, object]]) -> None:
        repeated = [name for name, count in Counter(name for name, _ in pairs).items() if count > 1]
        if repeated:
            raise Malformed(f"{where}: member {repeated[0]!r} is repeated")

    try:
        json.loads(text, object_pairs_hook=distinct, parse_float=exact)
    except (ValueError, RecursionError) as error:
        raise Malformed(f"{where}: {error}") from None


def convert(value: object, shape: type[Shape], where: str) -> Shape:
    """Convert parsed JSON to a struct. Raises Malformed."""
    try:
        return msgspec.convert(value, shape)
    # ValueError: a lone surrogate or an integer with too many digits, where another type is expected.
    except (msgspec.ValidationError, ValueError, RecursionError) as error:
        raise _malformed(where, error) from None


def _malformed(where: str, error: Exception) -> VerificationError:
    """Convert a schema error to Malformed or, if a newer format may be why, NewerFormat or UnknownForm."""
    kind = (
        NewerFormat if _is_newer_file(str(error)) else UnknownForm if _is_unknown(str(error)) else Malformed
    )
    return kind(f"{where}: {error}")


def canonical(value: Header | Information | Leaf) -> bytes:
    """Encode a struct as canonical JSON.

    Raises Malformed for strings that UTF-8 cannot encode.
    """
    try:
        return _encode(value)
    except UnicodeEncodeError:
        raise Malformed(f"{type(value).__name__.lower()}: text with a lone surrogate") from None


def decode_hex(text: str, size_bytes: int, what: str) -> bytes:
    """Decode lowercase hex of an exact size. Raises Malformed."""
    try:
        decoded = bytes.fromhex(text)
    except ValueError:
        decoded = b""
    # bytes.fromhex also accepts capitals and spaces.
    if len(decoded) != size_bytes or decoded.hex() != text:
        raise Malformed(what, expected=f"{size_bytes} bytes in lowercase hex", found=text[:80])
    return decoded


def decode_base64(text: str, what: str) -> bytes:
    """Decode canonical base64 with padding. Raises Malformed."""
    try:
        decoded = a2b_base64(text)
        # a2b_base64 skips invalid characters and accepts any unused bits at the end.
        if b2a_base64(decoded, newline=False) == text.encode():
            return decoded
    except (Base64Error, ValueError):
        pass
    raise Malformed(what, expected="base64 with padding (RFC 4648)", found=text[:48])


def decode_hashes(text: str, what: str) -> list[bytes]:
    """Decode concatenated hashes in base64. Raises Malformed."""
    decoded = decode_base64(text, what)
    if len(decoded) % HASH_SIZE_BYTES:
        raise Malformed(f"{what}: bytes", expected=f"a multiple of {HASH_SIZE_BYTES}", found=len(decoded))
    return [decoded[start : start + HASH_SIZE_BYTES] for start in range(0, len(decoded), HASH_SIZE_BYTES)]


def check_time(text: str, what: str) -> None:
    """Raise Malformed unless the time is in UTC with six decimals.

    Such texts sort chronologically.
    """
    try:
        written = format_time(parse_time(text))
    except InvalidTime:
        written = None
    if written != text:
        raise Malformed(what, expected="a time such as 2026-11-23T13:35:31.123456Z", found=text[:64])
