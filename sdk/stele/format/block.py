"""The bytes of a block: revision leaves, transaction information and headers.

Each function writes canonical JSON (RFC 8785) directly, for speed: blocks are written for every
transaction. Tests compare the output with that of `canonicalize`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from json.encoder import encode_basestring as _json_text  # C code; escapes exactly what RFC 8785 escapes
from typing import Annotated, Literal

import msgspec

from stele.format.errors import InvalidHeader, InvalidTime
from stele.format.limits import HASH_SIZE_BYTES, HEADER_SIZE_BYTES_MAX, INTEGER_MAX, SALT_SIZE_BYTES
from stele.format.merkle import EMPTY_ROOT
from stele.format.times import format_time, parse_time

CODEC = "json-rfc8785"
HASH_PROFILE = "rfc6962-sha256"
NO_PREVIOUS = bytes(HASH_SIZE_BYTES)
"""The `prev` of the block at seq 0."""

_sha256 = hashlib.sha256


def commitment(salt: bytes, payload: bytes) -> bytes:
    """SHA-256(salt || payload), a hiding and binding commitment.

    `payload` is b"" for a delete.
    """
    if len(salt) != SALT_SIZE_BYTES:
        raise ValueError(f"a salt is {SALT_SIZE_BYTES} bytes, not {len(salt)}")
    return _sha256(salt + payload).digest()


def leaf_bytes(
    table: str,
    key: str,
    version: int,
    op: Literal["put", "delete"],
    prev_seq: int | None,
    commitment_hex: str,
    signed: bytes = b"",
) -> bytes:
    """A revision leaf.

    `table` is the table id, `prev_seq` the block of the key's previous revision, `signed` the canonical JSON
    of its signatures (stele.format.signed_write), if any.
    """
    return leaf_with_end(commitment_hex, key, leaf_end(table, version, op, prev_seq, signed))


def leaf_end(
    table: str, version: int, op: Literal["put", "delete"], prev_seq: int | None, signed: bytes = b""
) -> str:
    """The part of a leaf after its key.

    It is the same for all new, unsigned documents of a table.
    """
    previous = "null" if prev_seq is None else prev_seq
    signatures = f',"signed":{signed.decode()}' if signed else ""
    return f',"op":"{op}","prev_seq":{previous}{signatures},"table":{_json_text(table)},"version":{version}}}'


def leaf_with_end(commitment_hex: str, key: str, end: str) -> bytes:
    """Encode a revision leaf from its commitment, its key and a suffix from `leaf_end`."""
    return f'{{"commitment":"{commitment_hex}","key":{_json_text(key)}{end}'.encode()


def information_bytes(by: str, idempotency_key: str | None = None, further: bytes = b"") -> bytes:
    """A transaction's information: the principal, and the idempotency key, if any.

    `further` is a canonical object with more members, whose names sort after "idempotency_key".
    """
    key = "" if idempotency_key is None else f',"idempotency_key":{_json_text(idempotency_key)}'
    information = f'{{"by":{_json_text(by)}{key}'.encode()
    return information + (b"," + further[1:] if further else b"}")


def statements_information(statements: Sequence[tuple[str, bytes]], salts: Sequence[bytes]) -> bytes:
    """Encode the SQL statements of a transaction as JSON for its block's metadata (`information_bytes`).

    Each statement is a pair: (text with its values redacted, canonical JSON array of the full text and the
    parameters). The second item is stored only as a digest. The digest includes the `salts` of all
    revisions in the block, so that erased contents cannot be guessed from it.
    """
    shared = _sha256(b"".join(salts))
    made = []
    for text, sent in statements:
        digest = shared.copy()
        digest.update(sent)
        made.append(f'{{"digest":"{digest.hexdigest()}","text":{_json_text(text)}}}')
    return f'{{"statements":[{",".join(made)}]}}'.encode()


def header_bytes(
    *,
    ledger: bytes,
    seq: int,
    prev: bytes,
    at_us: int,
    tx: bytes,
    information_hash: bytes,
    revision_count: int,
    revision_root: bytes,
    kind: Literal["tx", "erasure", "correction"] = "tx",
) -> bytes:
    """The header of a transaction's block, an erasure or a time correction.

    See stele.format.erasure and stele.format.time_correction for the latter two. `ledger` and `tx` are
    16-byte ids; `prev` the leaf hash of the previous header; `at_us` microseconds since the epoch;
    `information_hash` SHA-256 of `information_bytes`; `revision_root` the RFC 6962 root over the revision
    leaves. Raises InvalidTime.
    """
    return (
        f'{{"at":"{format_time(at_us)}","format":1,"info":"{information_hash.hex()}","kind":"{kind}",'
        f'"ledger":"{ledger.hex()}","prev":"{prev.hex()}","revision_count":{revision_count},'
        f'"revision_root":"{revision_root.hex()}","seq":{seq},"tx":"{tx.hex()}"}}'
    ).encode()


def genesis_header_bytes(
    *, ledger: bytes, name: str, at_us: int, tx: bytes, information_hash: bytes
) -> bytes:
    """The header at seq 0, which names the ledger, its codec and its hash profile.

    Raises InvalidTime.
    """
    return (
        f'{{"at":"{format_time(at_us)}","codec":"{CODEC}","format":1,"hash_profile":"{HASH_PROFILE}",'
        f'"info":"{information_hash.hex()}","kind":"genesis","ledger":"{ledger.hex()}",'
        f'"name":{_json_text(name)},"prev":"{NO_PREVIOUS.hex()}","revision_count":0,'
        f'"revision_root":"{EMPTY_ROOT.hex()}","seq":0,"tx":"{tx.hex()}"}}'
    ).encode()


def seal_header_bytes(
    *,
    ledger: bytes,
    seq: int,
    prev: bytes,
    at_us: int,
    tx: bytes,
    information_hash: bytes,
    state_root: bytes,
    corrections: Sequence[tuple[int, int]] = (),
) -> bytes:
    """The header of a seal.

    A seal is a block without revisions that commits to the state map as of the previous block
    (stele.format.state_map). `corrections` are the blocks that corrected the ledger's time, each with its
    time in microseconds since the epoch. Other arguments as for `header_bytes`. Raises InvalidTime.
    """
    named = ",".join([f'[{corrected},"{format_time(then)}"]' for corrected, then in corrections])
    member = f'"corrections":[{named}],' if corrections else ""
    return (
        f'{{"at":"{format_time(at_us)}",{member}"format":1,"info":"{information_hash.hex()}","kind":"seal",'
        f'"ledger":"{ledger.hex()}","prev":"{prev.hex()}","revision_count":0,'
        f'"revision_root":"{EMPTY_ROOT.hex()}","seq":{seq},"state_root":"{state_root.hex()}",'
        f'"tx":"{tx.hex()}"}}'
    ).encode()


# In a pattern, $ also matches before a line feed at the end, so the length is limited, too.
_Hash = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$", max_length=64)]
_Id = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$", max_length=32)]
_Count = Annotated[int, msgspec.Meta(ge=0, le=INTEGER_MAX)]


class Header(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """A block header, decoded from JSON.

    Hashes and ids are lowercase hex, `at` is RFC 3339. Only a genesis block has `codec`, `hash_profile` and
    `name`. Only a seal has `state_root`, and `corrections` if there are any.
    """

    at: str
    codec: str | None = None
    corrections: tuple[tuple[_Count, str], ...] = ()
    format: Literal[1]
    hash_profile: str | None = None
    info: _Hash
    kind: Literal["tx", "genesis", "seal", "erasure", "correction"]
    ledger: _Id
    name: str | None = None
    prev: _Hash
    revision_count: _Count
    revision_root: _Hash
    seq: _Count
    state_root: _Hash | None = None
    tx: _Id

    @property
    def at_us(self) -> int:
        """Commit time in microseconds since the epoch."""
        return parse_time(self.at)


_header_decoder = msgspec.json.Decoder(Header)
_header_encoder = msgspec.json.Encoder(order="sorted")


def parse_header(data: bytes) -> Header:
    """Parse header bytes. Raises InvalidHeader unless they are in canonical form."""
    if len(data) > HEADER_SIZE_BYTES_MAX:
        raise InvalidHeader(f"a header is at most {HEADER_SIZE_BYTES_MAX} bytes, not {len(data)}")
    try:
        header = _header_decoder.decode(data)
        canonical_time = format_time(header.at_us)
    except (msgspec.DecodeError, UnicodeDecodeError, InvalidTime) as error:
        raise InvalidHeader(f"header: {error}") from None
    if canonical_time != header.at:
        raise InvalidHeader(f"header: at must be written {canonical_time}, not {header.at}")
    is_genesis = header.kind == "genesis"
    if is_genesis != (header.seq == 0):
        raise InvalidHeader(f"header: kind {header.kind} at seq {header.seq}")
    if is_genesis and (header.codec, header.hash_profile) != (CODEC, HASH_PROFILE):
        raise InvalidHeader(f"header: unknown codec {header.codec} or hash profile {header.hash_profile}")
    if is_genesis == (header.name is None) or (not is_genesis and (header.codec or header.hash_profile)):
        raise InvalidHeader("header: codec, hash_profile and name belong to a genesis block, all three")
    if header.kind in ("erasure", "correction") and header.revision_count:
        raise InvalidHeader(f"header: a block of kind {header.kind} with {header.revision_count} revisions")
    _check_seal(header)
    # Comparing the re-encoded header checks order, spaces, escapes and repeated members at once.
    if _header_encoder.encode(header) != data:
        raise InvalidHeader("header: not in canonical form")
    return header


def _check_seal(header: Header) -> None:
    is_seal = header.kind == "seal"
    if is_seal != (header.state_root is not None):
        raise InvalidHeader("header: state_root belongs to a seal, and to nothing else")
    if header.corrections and not is_seal:
        raise InvalidHeader("header: corrections belong to a seal, and to nothing else")
    if is_seal and header.revision_count:
        raise InvalidHeader(f"header: a seal with {header.revision_count} revisions")
