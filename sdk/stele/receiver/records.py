"""The stored forms of a record, and its key."""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from typing import Literal

import msgspec

from stele.format.event_keys import UNTIMED_PREFIX, time_prefix
from stele.format.limits import DOCUMENT_SIZE_BYTES_MAX
from stele.format.times import datetime_of

RAW, RAW_BASE64, ATTACHMENT = "_raw", "_raw_base64", "_attachment"
RESERVED_FIELDS = frozenset((RAW, RAW_BASE64, ATTACHMENT))
ATTACHMENT_NAME = "record"
UID_FIELD = "log.record.uid"
TIME_FIELDS = ("time", "timestamp", "@timestamp", "ISODATE", "ts", "date")

# Fixed, and not around the present: a record must get the same key whenever it is sent.
_YEARS = range(1971, 2286)
_MICROSECONDS_BY_DIGITS = {10: Decimal(10**6), 13: Decimal(1000), 16: Decimal(1), 19: Decimal("0.001")}
_epoch_number = re.compile(r"([1-9][0-9]{9,18})(\.[0-9]{1,18})?").fullmatch
_DIGEST_SIZE_BYTES = 16


class Record(msgspec.Struct, gc=False):
    """`document` is JSON that a node accepts. `source` is the content of the raw form or the attachment."""

    key: str
    form: Literal["document", "raw", "attachment"]
    document: bytes
    source: bytes


def record_of(key: str, document: bytes | None, source: bytes) -> Record:
    """The record as its document, or else as raw text, or else as an attachment."""
    if document is not None and len(document) <= DOCUMENT_SIZE_BYTES_MAX:
        return Record(key, "document", document, source)
    if document is None and len(source) <= DOCUMENT_SIZE_BYTES_MAX:
        try:
            raw = msgspec.json.encode({RAW: source.decode()})
        except UnicodeDecodeError:
            raw = msgspec.json.encode(as_base64(source))
        if len(raw) <= DOCUMENT_SIZE_BYTES_MAX:
            return Record(key, "raw", raw, source)
    return Record(key, "attachment", msgspec.json.encode({ATTACHMENT: ATTACHMENT_NAME}), source)


def as_base64(content: bytes) -> dict[str, str]:
    return {RAW_BASE64: base64.b64encode(content).decode()}


def field_of(value: object, path: str) -> object:
    """The value at a dotted path, whose names may contain dots themselves. None if it is missing."""
    if not isinstance(value, dict):
        return None
    if path in value:
        return value[path]
    dot = -1
    while (dot := path.find(".", dot + 1)) >= 0:
        if path[:dot] in value and (inner := field_of(value[path[:dot]], path[dot + 1 :])) is not None:
            return inner
    return None


def time_of(value: object) -> datetime | None:
    """A time with a zone, or seconds to nanoseconds since 1970. None if it is unreadable or absurd."""
    if not isinstance(value, str | int | float):
        return None
    try:
        if number := _epoch_number(text := str(value)):
            time = datetime_of(int(Decimal(text) * _MICROSECONDS_BY_DIGITS[len(number[1])]))
        else:
            time = datetime.fromisoformat(text.upper())
    except (KeyError, ValueError):
        return None
    return time if time.tzinfo is not None and time.year in _YEARS else None


@dataclass(frozen=True)
class KeyRules:
    """The options that decide the keys of records."""

    id_field: str = UID_FIELD
    time_fields: tuple[str, ...] = TIME_FIELDS
    secret: bytes | None = field(default=None, repr=False)

    def has_id(self, fields: object) -> bool:
        return field_of(fields, self.id_field) not in (None, "")

    def time_in(self, fields: Mapping[str, object]) -> datetime | None:
        for path in self.time_fields:
            if (time := time_of(field_of(fields, path))) is not None:
                return time
        return None

    def digest(self, content: bytes) -> str:
        if self.secret is None:
            return hashlib.sha256(content).digest()[:_DIGEST_SIZE_BYTES].hex()
        return hmac.digest(self.secret, content, "sha256")[:_DIGEST_SIZE_BYTES].hex()

    def key_by_content(self, time: datetime | None, content: bytes) -> str:
        """The key of a record whose content includes its id."""
        return (UNTIMED_PREFIX if time is None else time_prefix(time) + "-") + self.digest(content)


def key_by_position(time: datetime, batch_id: str, position: int) -> str:
    """A key that keeps the order of a batch among equal times."""
    return f"{time_prefix(time)}-{batch_id}-{position:05d}"


class Arrival:
    """The time and the random batch id for the records of a request that have no identity."""

    def __init__(self) -> None:
        self.time, self.batch_id = datetime.now(UTC), secrets.token_hex(_DIGEST_SIZE_BYTES)
