"""OTLP's two encodings: splits a request into its records, and decodes them one by one.

A parser of the whole request would refuse it for one bad record, and inflate empty messages without a bound.
"""

from __future__ import annotations

import base64
import json
from array import array
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Any, NamedTuple, TypeVar

import msgspec
from google.protobuf import json_format  # type: ignore[import-untyped]
from google.protobuf.message import DecodeError, Message  # type: ignore[import-untyped]

from stele.format.canonical import encode_parsed
from stele.receiver import limits
from stele.receiver.errors import Malformed, TooLarge
from stele.receiver.json_values import is_small, object_of, readable_fields, without_surrogates
from stele.receiver.scanner import Scanner
from stele.receiver.texts import Texts

M = TypeVar("M", bound=Message)

_RECORD_LEVEL = 3
"""The nesting level of log records in an OTLP request: resources, then scopes, then records."""
_VARINT, _FIXED_64, _DELIMITED, _FIXED_32 = 0, 1, 2, 5
_CHILD_NUMBERS = (1, 2, 2)
_CHILD_NAMES = (
    (b'"resourceLogs"', b'"resource_logs"'),
    (b'"scopeLogs"', b'"scope_logs"'),
    (b'"logRecords"', b'"log_records"'),
)
_HEAD_NUMBERS = (1, 3)
_HEAD_NAMES = (b'"resource"', b'"scope"', b'"schemaUrl"', b'"schema_url"')
"""The known JSON members of an OTLP resource or scope, apart from its list of children."""
_TIME_NUMBERS = (1, 11)
# The first byte of the tag of a nested message, also of a tag that is longer than it needs to be.
_MESSAGE_TAGS = bytes(number << 3 | _DELIMITED | more for number in range(1, 7) for more in (0, 0x80))


class Group(NamedTuple):
    """An OTLP resource or scope. `head` has its encoded fields other than its `children`.

    Groups without children are left out.
    """

    head: bytes
    children: Iterator[Any]


class Encoding:
    """The base class for splitting and decoding one OTLP request, in protobuf or JSON."""

    content_type: str
    success: bytes
    """An ExportLogsServiceResponse without a partial success."""

    def __init__(self) -> None:
        self._fields = self._repeated_bytes = 0
        self._has_unknown_fields = False
        self.records = Texts()
        self._heads = [Texts() for _ in range(_RECORD_LEVEL)]
        self._child_counts = [array("I") for _ in range(_RECORD_LEVEL)]

    def split(self, body: bytes) -> Iterator[Group]:
        """The resources, with their scopes and encoded records, to be read in order. Raises Refusal."""
        self._request(body)
        if self._has_unknown_fields and not self.records:
            raise Malformed(
                "the body has unknown fields and no records of OTLP 1: upgrade the sender, or send plain "
                "JSON to the path /"
            )
        limit = limits.REPEATED_SIZE_BYTES_MAX + limits.REPEATED_PER_RECORD_SIZE_BYTES * len(self.records)
        if self._repeated_bytes > limit:
            raise TooLarge(limit, "bytes of resources and scopes in its records")
        return self._groups(1, self._groups(2, iter(self.records)))

    def _groups(self, level: int, children: Iterator[Any]) -> Iterator[Group]:
        for head, count in zip(self._heads[level], self._child_counts[level], strict=True):
            yield Group(head, islice(children, count))

    def _end_group(self, level: int, head: bytes, children: int, records_before: int) -> bool:
        """Save a parsed OTLP resource or scope if it has scopes or records. Returns whether it has any."""
        if level == 0:
            self._has_unknown_fields |= bool(head)
        elif children:
            self._heads[level].append(head)
            self._child_counts[level].append(children)
            self._repeated_bytes += len(head) * (len(self.records) - records_before)
        return children > 0

    def _count_field(self) -> None:
        self._fields += 1
        limit = limits.ENVELOPE_FIELDS_MAX + limits.ENVELOPE_FIELDS_PER_RECORD * len(self.records)
        if self._fields > limit:
            raise TooLarge(limit, "fields outside its records")

    def readable(self, kind: type[M], encoded: bytes) -> M:
        """Decode what is readable of a message: skip fields and attributes that are invalid or too large."""
        message: M = kind()
        room_bytes = limits.READABLE_SIZE_BYTES_MAX
        with suppress(Malformed):  # The fields before the damage are readable.
            for part in islice(self._parts(encoded), limits.READABLE_MEMBERS_MAX):
                if len(part) <= room_bytes // 4 and (decoded := self.decode(kind, part)) is not None:
                    message.MergeFrom(decoded)
                    room_bytes -= len(part)
        return message

    def _parts(self, encoded: bytes) -> Iterator[bytes]:
        """Split a message into smaller messages, one for each field and each attribute."""
        raise NotImplementedError

    def _request(self, body: bytes) -> None:
        raise NotImplementedError

    def decode(self, kind: type[M], encoded: bytes) -> M | None:
        """Decode a message, or return None if it is invalid or too large."""
        raise NotImplementedError

    def time_ns(self, record: bytes) -> int:
        """Extract just the timestamp of a log record, even if full decoding fails. Returns 0 if unknown."""
        raise NotImplementedError

    def request_of(self, resource: Group, scope: Group, record: bytes) -> bytes:
        """Encode an OTLP export request that contains only `record`, under its resource and scope."""
        raise NotImplementedError

    def status(self, message: str) -> bytes:
        """The google.rpc.Status of a refusal."""
        raise NotImplementedError


class Protobuf(Encoding):
    content_type, success = "application/x-protobuf", b""

    def _request(self, body: bytes) -> None:
        self._group(memoryview(body), 0)

    def _group(self, message: memoryview, level: int) -> bool:
        head, children, records_before = bytearray(), 0, len(self.records)
        child_tag, has_records = _CHILD_NUMBERS[level] << 3 | _DELIMITED, level + 1 == _RECORD_LEVEL
        for tag, start, value_start, end in _fields(message):
            if tag != child_tag:
                self._count_field()
                head += message[start:end]
                self._has_unknown_fields |= tag >> 3 not in _HEAD_NUMBERS
            elif has_records:
                self.records.append(message[value_start:end])
                children += 1
            else:
                self._count_field()
                children += self._group(message[value_start:end], level + 1)
        return self._end_group(level, bytes(head), children, records_before)

    def _parts(self, encoded: bytes) -> Iterator[bytes]:
        for tag, start, value_start, end in _fields(memoryview(encoded)):
            if tag == 1 << 3 | _DELIMITED:  # A resource or scope, which has the attributes.
                inner = encoded[value_start:end]
                for _, first, _, last in _fields(memoryview(inner)):
                    yield b"".join(_delimited(1, inner[first:last]))
            else:
                yield encoded[start:end]

    def decode(self, kind: type[M], encoded: bytes) -> M | None:
        try:
            return kind.FromString(encoded) if is_small(encoded, _MESSAGE_TAGS) else None
        except (DecodeError, UnicodeDecodeError):
            return None

    def time_ns(self, record: bytes) -> int:
        times = {}
        with suppress(Malformed):  # The times may precede the damage.
            for tag, _, start, end in islice(_fields(memoryview(record)), limits.VALUES_MAX):
                if tag & 7 == _FIXED_64:
                    times[tag >> 3] = int.from_bytes(record[start:end], "little")
        return next(filter(None, map(times.get, _TIME_NUMBERS)), 0)

    def request_of(self, resource: Group, scope: Group, record: bytes) -> bytes:
        return b"".join(_delimited(1, resource.head, *_delimited(2, scope.head, *_delimited(2, record))))

    def status(self, message: str) -> bytes:
        return b"".join(_delimited(2, message.encode()))


def _fields(message: memoryview) -> Iterator[tuple[int, int, int, int]]:
    """Each field's tag and start, and the start and end of its value. Raises Malformed."""
    start = 0
    while start < len(message):
        tag, value_start = _varint(message, start)
        wire_type = tag & 7
        if wire_type == _DELIMITED:
            size_bytes, value_start = _varint(message, value_start)
            end = value_start + size_bytes
        elif wire_type == _VARINT:
            _, end = _varint(message, value_start)
        else:
            end = value_start + (8 if wire_type == _FIXED_64 else 4)
        if end > len(message) or tag < 8 or wire_type not in (_VARINT, _FIXED_64, _DELIMITED, _FIXED_32):
            raise Malformed("the body is not protobuf: a field is invalid or truncated")
        yield tag, start, value_start, end
        start = end


def _varint(message: memoryview, start: int) -> tuple[int, int]:
    number = 0
    for place, byte in enumerate(message[start : start + 10]):
        number |= (byte & 0x7F) << 7 * place
        if byte < 0x80:
            return number, start + place + 1
    raise Malformed("the body is not protobuf: a number is too long or truncated")


def _delimited(number: int, *parts: bytes) -> tuple[bytes, ...]:
    prefix, size_bytes = bytearray([number << 3 | _DELIMITED]), sum(map(len, parts))
    while size_bytes >= 0x80:
        prefix.append(size_bytes & 0x7F | 0x80)
        size_bytes >>= 7
    return bytes([*prefix, size_bytes]), *parts


class _Times(msgspec.Struct, rename="camel"):
    time_unix_nano: int = 0
    observed_time_unix_nano: int = 0


class Json(Encoding):
    content_type, success = "application/json", b"{}"

    def _request(self, body: bytes) -> None:
        scanner = Scanner(body)
        self._group(scanner, 0)
        scanner.finish()

    def _group(self, scanner: Scanner, level: int) -> bool:
        members, children, records_before = bytearray(), 0, len(self.records)
        for name in scanner.members():
            self._count_field()
            if name not in _CHILD_NAMES[level]:
                members += b",%b:%b" % (name, scanner.value())
                self._has_unknown_fields |= name not in _HEAD_NAMES
            elif scanner.peek() == b"[":
                for _ in scanner.elements():
                    if level + 1 == _RECORD_LEVEL:
                        self.records.append(scanner.value())
                        children += 1
                    else:
                        self._count_field()
                        children += self._group(scanner, level + 1)
            elif scanner.value() != b"null":
                raise Malformed(f"the member {name.decode()} must be an array")
        return self._end_group(
            level, b"{%b}" % bytes(members[1:]) if members else b"", children, records_before
        )

    def _parts(self, encoded: bytes) -> Iterator[bytes]:
        for name, value in readable_fields(encoded).items():
            for part in ([element] for element in value) if isinstance(value, list) else (value,):
                yield encode_parsed({name: part})

    def decode(self, kind: type[M], encoded: bytes) -> M | None:
        if not is_small(encoded):
            return None
        message: M = kind()
        try:
            fields = json.loads(encoded.decode() or "{}", object_pairs_hook=_checked_object)
            for name in fields.keys() & {"traceId", "spanId", "trace_id", "span_id"}:
                fields[name] = base64.b64encode(bytes.fromhex(fields[name] or "")).decode()
            json_format.ParseDict(fields, message, ignore_unknown_fields=True)
        except (json_format.ParseError, ValueError, TypeError, AttributeError, OverflowError, RecursionError):
            return None
        return message

    def time_ns(self, record: bytes) -> int:
        try:
            times = msgspec.json.decode(without_surrogates(record), type=_Times, strict=False)
        except (ValueError, RecursionError):
            return 0
        return times.time_unix_nano or times.observed_time_unix_nano

    def request_of(self, resource: Group, scope: Group, record: bytes) -> bytes:
        before = [group.head[:-1] + b"," if group.head else b"{" for group in (resource, scope)]
        return b'{"resourceLogs":[%b"scopeLogs":[%b"logRecords":[%b]}]}]}' % (*before, record)

    def status(self, message: str) -> bytes:
        return msgspec.json.encode({"message": message})


def _checked_object(members: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a dict. Raises ValueError for values that protobuf's parser would silently drop or change."""
    fields = object_of(members)
    if isinstance(text := fields.get("bytesValue"), str):
        base64.b64decode(text.rstrip("=") + "=" * (-len(text.rstrip("=")) % 4), b"-_", validate=True)
    if isinstance(name := fields.get("severityNumber"), str) and not name.startswith("SEVERITY_NUMBER_"):
        int(name)
    if isinstance(fields.get("intValue"), float):
        raise ValueError("an integer with a point or an exponent may have been rounded")
    return fields
