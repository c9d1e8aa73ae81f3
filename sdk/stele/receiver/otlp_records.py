"""Turns the records of an OTLP request into documents.

A clock that counts milliseconds, as in JavaScript, can make separate requests equal. So if a request's first
and last record have the same time, the receiver does not recognize a repeat of its records whose times are
whole milliseconds.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
from google.protobuf.json_format import MessageToDict  # type: ignore[import-untyped]
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord, ResourceLogs, ScopeLogs

from stele.format.canonical import encode_parsed
from stele.format.limits import DOCUMENT_SIZE_BYTES_MAX, INTEGER_MAX
from stele.format.times import format_time
from stele.receiver import limits
from stele.receiver.former_keys import digests, keys_by_content
from stele.receiver.json_values import fraction_of, is_too_deep, readable_fields
from stele.receiver.otlp_encodings import Encoding, Group
from stele.receiver.records import (
    UID_FIELD,
    Arrival,
    KeyRules,
    Record,
    as_base64,
    field_of,
    key_by_position,
    record_of,
    time_of,
)

_NOT_FINITE = {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}
_MILLISECOND_NS = 1_000_000


def otlp_records(encoding: Encoding, body: bytes, rules: KeyRules) -> Iterator[Record]:
    """Split the body at once, and decode each record when it is needed. Raises Refusal."""
    resources, batch_ids, arrived = encoding.split(body), digests(rules, body), Arrival()
    spans_time = _spans_time(encoding)

    def record(
        position: int, resource: Group, scope: Group, shared: dict[str, Any] | None, encoded: bytes
    ) -> Record:
        message = encoding.decode(LogRecord, encoded)
        fields = {} if message is None else _record_fields(message)
        document = None if message is None or shared is None else _encoded(fields | shared)
        source = document or encoding.request_of(resource, scope, encoded)
        if message is None:
            times_ns = [encoding.time_ns(encoded)]
        else:
            times_ns = [message.time_unix_nano, message.observed_time_unix_nano]
        time = next(filter(None, map(time_of, times_ns)), None)
        attributes = fields.get("attributes")
        if field_of(attributes, UID_FIELD) or rules.has_id(attributes) or rules.has_id(fields):
            keys = keys_by_content(rules, source, time)
        elif time is not None and (spans_time or any(time_ns % _MILLISECOND_NS for time_ns in times_ns)):
            keys = [key_by_position(time, each, position) for each in batch_ids]
        else:
            # Separate requests can be equal: JavaScript's clock gives many events the same millisecond.
            keys = [key_by_position(time or arrived.time, arrived.batch_id, position)]
        if document is None or len(document) > DOCUMENT_SIZE_BYTES_MAX or isinstance(attributes, list):
            stored = record_of(keys[0], None, source, _readable(encoding, resource, scope, encoded))
        else:
            stored = record_of(keys[0], document, source)
        stored.former_keys = tuple(keys[1:])
        if time is None:
            stored.warning = "time-unreadable" if any(times_ns) else "time-missing"
        return stored

    return (
        record(position, *parts) for position, parts in enumerate(_with_shared_fields(encoding, resources))
    )


def _readable(encoding: Encoding, resource: Group, scope: Group, encoded: bytes) -> dict[str, Any]:
    fields = _record_fields(encoding.readable(LogRecord, encoded))
    if isinstance(pairs := fields.get("attributes"), list):
        fields["attributes"] = {pair["key"]: pair["value"] for pair in pairs}
    fields |= _resource_fields(encoding.readable(ResourceLogs, resource.head)) or {}
    fields |= _scope_fields(encoding.readable(ScopeLogs, scope.head)) or {}
    return readable_fields(encode_parsed(fields))


def _spans_time(encoding: Encoding) -> bool:
    """Whether the first and last log records of the OTLP request in `encoding` differ in timestamp."""
    records = encoding.records
    return bool(records) and encoding.time_ns(next(iter(records))) != encoding.time_ns(records.last())


def _with_shared_fields(
    encoding: Encoding, resources: Iterator[Group]
) -> Iterator[tuple[Group, Group, dict[str, Any] | None, bytes]]:
    """Yield (resource, scope, their merged fields or None if undecodable, encoded record) for each record."""
    for resource in resources:
        of_resource = _resource_fields(encoding.decode(ResourceLogs, resource.head))
        for scope in resource.children:
            of_scope = _scope_fields(encoding.decode(ScopeLogs, scope.head))
            shared = None if of_resource is None or of_scope is None else of_resource | of_scope
            for encoded in scope.children:
                yield resource, scope, shared, encoded


def _encoded(fields: dict[str, Any]) -> bytes | None:
    text = encode_parsed(fields)
    return None if len(text) > limits.DECODED_SIZE_BYTES_MAX or is_too_deep(fields, text) else text


def _shared(fields: dict[str, Any]) -> dict[str, Any] | None:
    """Encode a resource's or scope's fields as JSON once, for all its records; None if that fails."""
    if _encoded(fields) is None:
        return None
    return {name: msgspec.Raw(encode_parsed(value)) for name, value in fields.items() if value}


def _resource_fields(message: ResourceLogs | None) -> dict[str, Any] | None:
    if message is None:
        return None
    resource = message.resource
    references = getattr(resource, "entity_refs", ())  # Older packages lack the field.
    return _shared(
        {
            "resource": _attributes(resource.attributes),
            "resource_dropped_attributes_count": resource.dropped_attributes_count,
            "resource_entity_refs": [
                MessageToDict(reference, preserving_proto_field_name=True) for reference in references
            ],
            "resource_schema_url": message.schema_url,
        }
    )


def _scope_fields(message: ScopeLogs | None) -> dict[str, Any] | None:
    if message is None:
        return None
    fields = {
        "name": message.scope.name,
        "version": message.scope.version,
        "attributes": _attributes(message.scope.attributes),
        "dropped_attributes_count": message.scope.dropped_attributes_count,
        "schema_url": message.schema_url,
    }
    return _shared({"scope": {name: value for name, value in fields.items() if value}})


def _record_fields(message: LogRecord) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    for field, value in message.ListFields():
        name, convert = _CONVERSIONS.get(field.name) or (field.name, None)
        fields[name] = convert(value) if convert else value
    return fields


def _time(time_ns: int) -> str:
    time_us, rest_ns = divmod(time_ns, 1000)
    return f"{format_time(time_us)[:-1]}{rest_ns:03d}Z"


def _attributes(pairs: Sequence[KeyValue]) -> object:
    """Convert OTLP attributes to a JSON object, or to a list of pairs if a key is repeated."""
    members = [(pair.key, pair.value.string_value or _value(pair.value)) for pair in pairs]
    fields = dict(members)
    return fields if len(fields) == len(members) else [{"key": key, "value": value} for key, value in members]


def _value(message: AnyValue) -> object:
    kind = message.WhichOneof("value")
    value: Any = None if kind is None else getattr(message, kind)
    match kind:
        case "int_value":
            return value if abs(value) <= INTEGER_MAX else str(value)
        case "double_value":
            return _NOT_FINITE.get(repr(value)) or fraction_of(repr(value))
        case "bytes_value":
            return as_base64(value)
        case "array_value":
            return [_value(element) for element in value.values]
        case "kvlist_value":
            return _attributes(value.values)
    return value


_CONVERSIONS: dict[str, tuple[str, Any]] = {
    "time_unix_nano": ("time", _time),
    "observed_time_unix_nano": ("observed_time", _time),
    "severity_text": ("severity", None),
    "body": ("body", _value),
    "attributes": ("attributes", _attributes),
    "trace_id": ("trace_id", bytes.hex),
    "span_id": ("span_id", bytes.hex),
}
