"""Choose a log record's document key, and whether to store it as JSON, raw text or an attachment."""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
import secrets
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, tzinfo
from decimal import Decimal
from functools import cached_property
from typing import Literal

import msgspec

from stele.format.canonical import encode_parsed
from stele.format.event_keys import UNTIMED_PREFIX, time_prefix
from stele.format.limits import DOCUMENT_SIZE_BYTES_MAX
from stele.format.times import datetime_of

RAW, RAW_BASE64, ATTACHMENT = "_raw", "_raw_base64", "_attachment"
RESERVED_FIELDS = frozenset((RAW, RAW_BASE64, ATTACHMENT))
ATTACHMENT_NAME = "record"
UID_FIELD = "log.record.uid"
TIME_FIELDS = ("time", "timestamp", "@timestamp", "ISODATE", "ts", "date")
WARNINGS = {
    "time-unreadable": "has an unreadable time, so a search by time can miss it: check --time-zone",
    "time-missing": "has no time, so a search by time can miss it: check --time-field and --records-field",
    "batch-wrapped": "looks like a batch of records: if it is one, give --records-field",
    "body-undecoded": "is a whole body that cannot be decoded: send JSON to /, and OTLP to /v1/logs",
}

# Fixed, and not around the present: a record must get the same key whenever it is sent.
_YEARS = range(1971, 2286)
_MICROSECONDS_BY_DIGITS = {10: Decimal(10**6), 13: Decimal(1000), 16: Decimal(1), 19: Decimal("0.001")}
_epoch_number = re.compile(r"([1-9][0-9]{9,18})(\.[0-9]{1,18})?").fullmatch
_time_and_zone = re.compile(r"(.{10,14}:.{1,30}?) ?([A-Z]{3,5})?").fullmatch
_DIGEST_SIZE_BYTES = 16
_DIGEST_LENGTH = 2 * _DIGEST_SIZE_BYTES


class Record(msgspec.Struct, gc=False):
    """A log record that is ready to be stored.

    `document` is JSON that a node accepts. `source` has the original bytes, which are stored as raw text or
    an attached file if the record cannot be an ordinary document.
    """

    key: str
    form: Literal["document", "partial", "raw", "attachment"]
    document: bytes
    source: bytes
    former_keys: tuple[str, ...] = ()
    """The other keys under which the record may be stored. See stele.receiver.former_keys."""
    warning: str | None = None
    batch_field: str | None = None


def record_of(
    key: str, document: bytes | None, source: bytes, readable: Mapping[str, object] | None = None
) -> Record:
    """Choose how to store a log record: as `document`, if there is one and it is small enough.

    Otherwise the `readable` fields are stored, with the original bytes (`source`) as raw text or an
    attachment.
    """
    if document is not None and len(document) <= DOCUMENT_SIZE_BYTES_MAX:
        return Record(key, "document", document, source)
    fields = {name: value for name, value in (readable or {}).items() if name not in RESERVED_FIELDS}
    if document is None and len(source) <= DOCUMENT_SIZE_BYTES_MAX:
        try:
            raw = encode_parsed({**fields, RAW: source.decode()})
        except UnicodeDecodeError:
            raw = encode_parsed({**fields, **as_base64(source)})
        if len(raw) <= DOCUMENT_SIZE_BYTES_MAX:
            return Record(key, "partial" if fields else "raw", raw, source)
    if len(attached := encode_parsed({**fields, ATTACHMENT: ATTACHMENT_NAME})) > DOCUMENT_SIZE_BYTES_MAX:
        return record_of(key, document, source)
    return Record(key, "attachment", attached, source)


def whole_body(body: bytes) -> Iterator[Record]:
    """Yield an undecodable request body as a single log record, with a warning."""
    arrived = Arrival()
    record = record_of(key_by_position(arrived.time, arrived.batch_id, 0), None, body)
    record.warning = "body-undecoded"
    yield record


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
    """Parse ISO 8601 with a zone, or a Unix time in s, ms, µs or ns. None if unreadable or implausible."""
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


def _local_time_of(value: object, zone: tzinfo | None) -> datetime | None:
    """A time that ends in UTC or GMT, or a time in `zone`, with or without the zone's abbreviation."""
    if not (isinstance(value, str) and (parts := _time_and_zone(value.upper()))):
        return None
    try:
        time, name = datetime.fromisoformat(parts[1]), parts[2]
    except ValueError:
        return None
    if time.tzinfo is None:
        time = time.replace(tzinfo=UTC if name in ("UTC", "GMT") else zone)
        if name not in (None, "GMT", time.tzname()):
            time = time.replace(fold=1)  # The hour that repeats when summer time ends.
            if name != time.tzname():
                return None
    return time if time.tzinfo is not None and time.year in _YEARS else None


@dataclass(frozen=True)
class KeyRules:
    """The options that decide the keys of records."""

    id_field: str = UID_FIELD
    time_fields: tuple[str, ...] = TIME_FIELDS
    secret: bytes | None = field(default=None, repr=False)
    time_zone: tzinfo | None = None
    records_fields: tuple[str, ...] = ()

    def has_id(self, fields: object) -> bool:
        return field_of(fields, self.id_field) not in (None, "")

    def time_in(self, fields: Mapping[str, object]) -> datetime | None:
        for path in self.time_fields:
            value = field_of(fields, path)
            if value is not None and (time := time_of(value) or _local_time_of(value, self.time_zone)):
                return time
        return None

    @cached_property
    def _keyed_hash(self) -> hmac.HMAC | None:
        """Copying this hash costs less than setting up the secret for each record."""
        return None if self.secret is None else hmac.new(self.secret, digestmod="sha256")

    def digest(self, content: bytes) -> str:
        """The hash of a record or request, for its key."""
        if self._keyed_hash is None:
            return plain_digest(content)
        keyed = self._keyed_hash.copy()
        keyed.update(content)
        return keyed.hexdigest()[:_DIGEST_LENGTH]


def plain_digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:_DIGEST_LENGTH]


def key_prefix(time: datetime | None) -> str:
    return UNTIMED_PREFIX if time is None else time_prefix(time) + "-"


def key_by_position(time: datetime, batch_id: str, position: int) -> str:
    """Build the document key `time-batch-position`. A batch's records with equal times keep their order."""
    number = f"{position:05d}" if position < 10**5 else f"x{position:07d}"
    return f"{time_prefix(time)}-{batch_id}-{number}"


class Arrival:
    """A request's arrival time and a random batch id, to make keys for records without an id."""

    def __init__(self) -> None:
        self.time, self.batch_id = datetime.now(UTC), secrets.token_hex(_DIGEST_SIZE_BYTES)
