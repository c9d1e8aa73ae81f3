"""Convert JSON log records, posted to the receiver's root URL, into documents."""

from __future__ import annotations

import re
from codecs import BOM_UTF8
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any
from urllib.parse import parse_qsl

import msgspec

from stele.format.limits import DOCUMENT_SIZE_BYTES_MAX
from stele.receiver import limits
from stele.receiver.former_keys import former_time, keys_by_content
from stele.receiver.json_bodies import split
from stele.receiver.json_values import is_small, parse_document, readable_fields, without_surrogates
from stele.receiver.records import (
    RESERVED_FIELDS,
    Arrival,
    KeyRules,
    Record,
    field_of,
    key_by_position,
    record_of,
    whole_body,
)

_is_form = re.compile(rb"(?:[\w.%+-]++=[\w.%+~*-]*+(?:&|\Z))++").fullmatch


def json_records(body: bytes, rules: KeyRules, content_type: str = "") -> Iterator[Record]:
    """Split the body at once, and decode each record when it is needed."""
    if (texts := split(body.removeprefix(BOM_UTF8), content_type, rules.records_fields)) is None:
        return whole_body(body)
    arrived, form = Arrival(), None
    if content_type == "application/x-www-form-urlencoded" and is_small(body, b"&%") and _is_form(body):
        form = dict(parse_qsl(body.decode(), keep_blank_values=True))
    return (_record(text, position, arrived, rules, form) for position, text in enumerate(texts))


def _record(
    text: bytes, position: int, arrived: Arrival, rules: KeyRules, form: dict[str, str] | None
) -> Record:
    fields, document = parse_document(text) or (_key_fields(text, rules), None)
    if not RESERVED_FIELDS.isdisjoint(fields):
        document = None
    time, has_id, readable = rules.time_in(fields), rules.has_id(fields), None
    if document is None or len(document) > DOCUMENT_SIZE_BYTES_MAX:
        readable = form or readable_fields(text)
        time = time or rules.time_in(readable)
    if has_id:
        keys = keys_by_content(rules, document or text, time, former_time(rules, fields))
    elif readable and rules.has_id(readable):
        keys = keys_by_content(rules, document or text, time)
    else:
        keys = [key_by_position(time or arrived.time, arrived.batch_id, position)]
    record = record_of(keys[0], document, text, readable)
    record.former_keys = tuple(keys[1:])
    if time is None:
        has_time = any(field_of(readable or fields, path) is not None for path in rules.time_fields)
        record.warning = "time-unreadable" if has_time else "time-missing"
    if position == 0 and not has_id and not rules.records_fields:
        record.batch_field = next(_batch_fields(readable or fields, rules, has_time=time is not None), None)
    return record


def _batch_fields(
    fields: Mapping[str, object], rules: KeyRules, *, has_time: bool, levels: int = 3
) -> Iterator[str]:
    """Yield the paths of arrays of objects, which may be batches of log records.

    If the enclosing record has a time, an array counts only if its first object has a time too.
    """
    for name, value in fields.items():
        if isinstance(value, dict) and levels > 1:
            inner = _batch_fields(value, rules, has_time=has_time, levels=levels - 1)
            yield from (f"{name}.{path}" for path in inner)
        elif isinstance(value, list) and value:
            first = value[0]
            if isinstance(first, dict) and (not has_time or rules.time_in(first)):
                yield name


def _key_fields(text: bytes, rules: KeyRules) -> dict[str, object]:
    """Extract the id and time fields from a JSON object that cannot be stored as a document."""
    names, decoder = _key_decoder((rules.id_field, *rules.time_fields))
    try:
        values = msgspec.structs.astuple(decoder.decode(without_surrogates(text)))
    except (ValueError, RecursionError):
        return {}
    fields: dict[str, object] = {}
    for name, value in zip(names, values, strict=True):
        if 0 < len(value) <= limits.FIELD_SIZE_BYTES_MAX and (parsed := parse_document(b'{"":%b}' % value)):
            fields[name] = parsed[0][""]
    return fields


@cache
def _key_decoder(paths: tuple[str, ...]) -> tuple[list[str], msgspec.json.Decoder[Any]]:
    """Build a JSON decoder for only the top-level members that the dotted `paths` may start with.

    Returns the members' names and the decoder.
    """
    starts = {path.rsplit(".", dots)[0] for path in paths for dots in range(path.count(".") + 1)}
    # msgspec has no field names that need escapes.
    names = [name for name in starts if name.isprintable() and not {'"', "\\"} & set(name)]
    renamed = {f"field_{number}": name for number, name in enumerate(names)}
    fields = [(field, msgspec.Raw, msgspec.Raw()) for field in renamed]
    return names, msgspec.json.Decoder(msgspec.defstruct("KeyFields", fields, rename=renamed))
