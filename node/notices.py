"""Messages between nodes besides Raft: tagged MessagePack arrays.

They are decoded strictly. Most are questions or carry their own signature, so the sender does not matter.
Only TimeTold, KeysHeld, DiskLow, AccessRequired, VersionKnown, StandbyBehind and PermitAnswered are believed
because of the sender's identity.
"""

from __future__ import annotations

from typing import Annotated, TypeAlias

import msgspec
import structlog
from msgspec import Meta, Struct

from consensus.limits import NOTICE_SIZE_BYTES_MAX
from stele.format.limits import HASH_SIZE_BYTES, LEDGER_ID_SIZE_BYTES, TREE_SIZE_MAX

_log = structlog.get_logger("node.notices")

LedgerId: TypeAlias = Annotated[bytes, Meta(min_length=LEDGER_ID_SIZE_BYTES, max_length=LEDGER_ID_SIZE_BYTES)]
Size: TypeAlias = Annotated[int, Meta(ge=1, le=TREE_SIZE_MAX)]
Root: TypeAlias = Annotated[bytes, Meta(min_length=HASH_SIZE_BYTES, max_length=HASH_SIZE_BYTES)]
Text: TypeAlias = Annotated[str, Meta(max_length=NOTICE_SIZE_BYTES_MAX)]


class Cosigned(Struct, frozen=True, tag=1, array_like=True, forbid_unknown_fields=True, gc=False):
    """A replica's cosignature line for a tree of a ledger."""

    ledger: LedgerId
    size: Size
    root: Root
    line: Text


class Wanted(Struct, frozen=True, tag=2, array_like=True, forbid_unknown_fields=True, gc=False):
    """Asks other nodes for their cosignatures on the checkpoint of `ledger` at `size` blocks."""

    ledger: LedgerId
    size: Size


class Stated(Struct, frozen=True, tag=3, array_like=True, forbid_unknown_fields=True, gc=False):
    """A signed statement about keys for the leader to record (trust/keys/key_journal)."""

    note: Text


class TimeAsked(Struct, frozen=True, tag=4, array_like=True, forbid_unknown_fields=True, gc=False):
    """A request for the receiver's time. The answer returns `asked_ns` unchanged."""

    asked_ns: int


class TimeTold(Struct, frozen=True, tag=5, array_like=True, forbid_unknown_fields=True, gc=False):
    """The sender's wall clock, in nanoseconds since the epoch (`time_ns`)."""

    asked_ns: int
    time_ns: int


class KeysAsked(Struct, frozen=True, tag=6, array_like=True, forbid_unknown_fields=True, gc=False):
    """A request for the receiver's cosigning keys."""


class KeysHeld(Struct, frozen=True, tag=7, array_like=True, forbid_unknown_fields=True, gc=False):
    """The verifier keys of the sender's cosigning keys."""

    verifier_keys: Annotated[tuple[Text, ...], Meta(max_length=2)]


class DiskLow(Struct, frozen=True, tag=8, array_like=True, forbid_unknown_fields=True, gc=False):
    """The sender's disk has less free space than twice its reserve."""

    free_size_bytes: int
    reserve_size_bytes: int


class AccessRequired(Struct, frozen=True, tag=9, array_like=True, forbid_unknown_fields=True, gc=False):
    """A message that tells the receiving node to enforce access control (access/cluster_wide.py)."""


class VersionKnown(Struct, frozen=True, tag=10, array_like=True, forbid_unknown_fields=True, gc=False):
    """The protocol version that all members speak, as far as the sender knows (upkeep/upgrading.py)."""

    version: Annotated[int, Meta(ge=1, le=2**32)]


class StandbyBehind(Struct, frozen=True, tag=11, array_like=True, forbid_unknown_fields=True, gc=False):
    """The lag of a standby, as the leader has measured it (upkeep/standby_lag.py)."""

    member: Text
    lag_s: Annotated[float, Meta(ge=0, le=2**32)]


class PermitAsked(Struct, frozen=True, tag=12, array_like=True, forbid_unknown_fields=True, gc=False):
    """Asks a voter for permission to rewrite the sender's database files, to remove erased data.

    Voters take turns, so that a majority stays fast (upkeep/erasure_permits.py). Needs message revision 1.
    """

    ticket: Annotated[int, Meta(ge=1, le=2**62)]


class PermitAnswered(Struct, frozen=True, tag=13, array_like=True, forbid_unknown_fields=True, gc=False):
    """Says whether a voter lets the asking node rewrite its database files now, to remove erased data."""

    ticket: int
    agrees: bool


NodeNotice: TypeAlias = (
    Cosigned
    | Wanted
    | Stated
    | TimeAsked
    | TimeTold
    | KeysAsked
    | KeysHeld
    | DiskLow
    | AccessRequired
    | VersionKnown
    | StandbyBehind
    | PermitAsked
    | PermitAnswered
)

encode_notice = msgspec.msgpack.Encoder().encode
_decoder: msgspec.msgpack.Decoder[NodeNotice] = msgspec.msgpack.Decoder(NodeNotice)


def is_about_time(body: bytes) -> bool:
    """Whether a notice is TimeAsked or TimeTold, without decoding it."""
    return body[1:2] in (b"\x04", b"\x05")


def is_keys_held(body: bytes) -> bool:
    """Whether a peer's message announces its cosigning keys (KeysHeld), judging by the tag byte alone."""
    return body[1:2] == b"\x07"


def is_about_disks(body: bytes) -> bool:
    """Whether a notice is DiskLow, without decoding it."""
    return body[1:2] == b"\x08"


def is_about_versions(body: bytes) -> bool:
    """Whether a notice is VersionKnown, without decoding it."""
    return body[1:2] == b"\x0a"


def is_about_standbys(body: bytes) -> bool:
    """Whether a notice is StandbyBehind, without decoding it."""
    return body[1:2] == b"\x0b"


def is_about_permits(body: bytes) -> bool:
    """Whether a notice is PermitAsked or PermitAnswered, without decoding it."""
    return body[1:2] in (b"\x0c", b"\x0d")


def decode_notice(peer_id: str, body: bytes) -> NodeNotice | None:
    """Decode a notice of a peer. Logs one that cannot be decoded, and returns None."""
    try:
        return _decoder.decode(body)
    except msgspec.MsgspecError as error:
        _log.warning("cannot decode a notice", peer=peer_id, reason=str(error))
        return None
