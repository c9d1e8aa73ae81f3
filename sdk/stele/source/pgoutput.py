"""Decode the messages of PostgreSQL's output plugin pgoutput, protocol version 1."""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Final

import msgspec

from stele.common.errors import InputError

UNCHANGED: Final = "\0unchanged"
"""Stands for a TOAST value that an update left out. No text of PostgreSQL has a zero byte."""

Texts = Sequence[str | None]
"""The values of a row in PostgreSQL's text form. Undecodable bytes are surrogates (`surrogateescape`)."""

EPOCH_US = 946_684_800_000_000
_NULL, _TOAST, _TEXT = b"nut"
_int16 = struct.Struct("!H").unpack_from
_int32 = struct.Struct("!I").unpack_from
_begin = struct.Struct("!QqI").unpack_from
_commit = struct.Struct("!xQQq").unpack_from
_column_type = struct.Struct("!Ii").unpack_from
_message_head = struct.Struct("!BQ").unpack_from


class MalformedMessage(InputError):
    """The server sent something that is not a message of pgoutput version 1."""

    code = "malformed-message"


class Begin(msgspec.Struct, frozen=True, gc=False):
    """The start of a transaction. `committed_us` counts from 1970."""

    commit_lsn: int
    committed_us: int
    xid: int


class Commit(msgspec.Struct, frozen=True, gc=False):
    """The end of a transaction. Its commit record in the WAL runs from `commit_lsn` to `end_lsn`."""

    commit_lsn: int
    end_lsn: int
    committed_us: int


class Column(msgspec.Struct, frozen=True, gc=False):
    """A column with its `atttypid` and `atttypmod`."""

    name: str
    type_oid: int
    modifier: int


class Relation(msgspec.Struct, frozen=True):
    """A table's description, sent before its rows.

    `identity` is `relreplident`. With "f" (FULL), `key` has all columns.
    """

    oid: int
    schema: str
    name: str
    identity: str
    columns: tuple[Column, ...]
    key: tuple[str, ...]


class Insert(msgspec.Struct, frozen=True, gc=False):
    """A new row."""

    oid: int
    new: Texts


class Update(msgspec.Struct, frozen=True, gc=False):
    """A changed row. Without REPLICA IDENTITY FULL, `old` is None or has only the key.

    `unchanged` has the places of the columns that the server left out. For those, `new` has the value of
    `old`, or else UNCHANGED.
    """

    oid: int
    old: Texts | None
    new: Texts
    unchanged: tuple[int, ...] = ()


class Delete(msgspec.Struct, frozen=True, gc=False):
    """A deleted row. Without REPLICA IDENTITY FULL, `old` has only the key."""

    oid: int
    old: Texts


class Truncate(msgspec.Struct, frozen=True):
    """The tables that one TRUNCATE has emptied."""

    oids: tuple[int, ...]


class LogicalMessage(msgspec.Struct, frozen=True):
    """A call of `pg_logical_emit_message`. Any role can send any prefix and content."""

    is_transactional: bool
    lsn: int
    prefix: str
    content: bytes


class Origin(msgspec.Struct, frozen=True):
    """The message that names a transaction's replication origin.

    The commit time of such a transaction is supplied by the writing session, not by the server's clock.
    """

    name: str


Message = Begin | Commit | Origin | Relation | Insert | Update | Delete | Truncate | LogicalMessage


def decode(data: bytes, encoding: str = "utf-8") -> Message | None:
    """Decode one message. Returns None for a Type message. Raises MalformedMessage."""
    try:
        message, end = _message(data, encoding)
        if end != len(data):
            raise ValueError("wrong length")
    except (struct.error, IndexError, ValueError):
        raise MalformedMessage(
            f"PostgreSQL sent a malformed message of type {data[:1]!r} with {len(data)} bytes"
        ) from None
    return message


def lsn_text(lsn: int) -> str:
    """An LSN as PostgreSQL writes it, such as 0/16B3748."""
    return f"{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}"


def parse_lsn(text: str) -> int:
    """The inverse of `lsn_text`. Raises ValueError."""
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def _message(data: bytes, encoding: str) -> tuple[Message | None, int]:
    match data[:1], data[5:6]:
        case b"I", b"N":
            new, end = _texts(data, 6, encoding)
            return Insert(_int32(data, 1)[0], new), end
        case b"U", b"N" | b"K" | b"O":
            return _update(data, encoding)
        case b"B", _:
            lsn, time_us, xid = _begin(data, 1)
            return Begin(lsn, time_us + EPOCH_US, xid), 21
        case b"C", _:
            lsn, end_lsn, time_us = _commit(data, 1)
            return Commit(lsn, end_lsn, time_us + EPOCH_US), 26
        case b"D", b"K" | b"O":
            old, end = _texts(data, 6, encoding)
            return Delete(_int32(data, 1)[0], old), end
        case b"R", _:
            return _relation(data, encoding)
        case b"T", _:
            (count,) = _int32(data, 1)
            return Truncate(struct.unpack_from(f"!{count}I", data, 6)), 6 + 4 * count
        case b"M", _:
            flags, lsn = _message_head(data, 1)
            prefix, at = _name(data, 10, encoding)
            return LogicalMessage(bool(flags & 1), lsn, prefix, data[at + 4 :]), at + 4 + _int32(data, at)[0]
        case b"O", _:
            name, end = _name(data, 9, encoding)
            return Origin(name), end
        case b"Y", _:
            return None, len(data)
    raise ValueError("unknown type")


def _update(data: bytes, encoding: str) -> tuple[Update, int]:
    old, at = (None, 5) if data[5:6] == b"N" else _texts(data, 6, encoding)
    if data[at : at + 1] != b"N":
        raise ValueError("no new row")
    new, end = _texts(data, at + 1, encoding)
    if UNCHANGED not in new:
        return Update(_int32(data, 1)[0], old, new), end
    unchanged = tuple(place for place, text in enumerate(new) if text == UNCHANGED)
    if old is not None:
        pairs = zip(old, new, strict=True)
        new = [before if text is UNCHANGED and before is not None else text for before, text in pairs]
    return Update(_int32(data, 1)[0], old, new, unchanged), end


def _texts(data: bytes, at: int, encoding: str) -> tuple[list[str | None], int]:
    (count,) = _int16(data, at)
    at += 2
    texts: list[str | None] = []
    for _ in range(count):
        kind = data[at]
        if kind == _TEXT:
            start = at + 5
            at = start + _int32(data, at + 1)[0]
            texts.append(data[start:at].decode(encoding, "surrogateescape"))
        elif kind in (_NULL, _TOAST):
            texts.append(None if kind == _NULL else UNCHANGED)
            at += 1
        else:
            raise ValueError("unknown kind of value")
    return texts, at


def _relation(data: bytes, encoding: str) -> tuple[Relation, int]:
    schema, at = _name(data, 5, encoding)
    table, at = _name(data, at, encoding)
    identity, (count,) = chr(data[at]), _int16(data, at + 1)
    at += 3
    columns, key = [], []
    for _ in range(count):
        is_key = data[at] & 1
        name, at = _name(data, at + 1, encoding)
        columns.append(Column(name, *_column_type(data, at)))
        at += 8
        if is_key:
            key.append(name)
    oid = _int32(data, 1)[0]
    return Relation(oid, schema or "pg_catalog", table, identity, tuple(columns), tuple(key)), at


def _name(data: bytes, at: int, encoding: str) -> tuple[str, int]:
    end = data.index(0, at)
    return data[at:end].decode(encoding, "surrogateescape"), end + 1
