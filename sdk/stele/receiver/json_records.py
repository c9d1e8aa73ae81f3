"""The records of a body with JSON lines, a JSON array or indented objects."""

from __future__ import annotations

import io
import re
from codecs import BOM_UTF8
from collections.abc import Iterator
from functools import cache
from itertools import islice
from typing import Any

import msgspec

from stele.receiver import limits
from stele.receiver.errors import Malformed, TooLarge
from stele.receiver.json_values import parse_document, without_surrogates
from stele.receiver.records import RESERVED_FIELDS, Arrival, KeyRules, Record, key_by_position, record_of
from stele.receiver.scanner import Scanner

_begins_array_of_objects = re.compile(rb"\s*+\[\s*+\{").match
_begins_indented_object = re.compile(rb"\s*+\{[ \t\r]*+\n").match


def json_records(body: bytes, rules: KeyRules) -> Iterator[Record]:
    """Split the body at once, and decode each record when it is needed. Raises TooLarge."""
    body = body.removeprefix(BOM_UTF8)
    try:
        texts = _all(_values(body))
    except Malformed:
        texts = _all(
            line.removesuffix(b"\n").removesuffix(b"\r") for line in io.BytesIO(body) if not line.isspace()
        )
    arrived = Arrival()
    return (_record(text, position, arrived, rules) for position, text in enumerate(texts))


def _all(texts: Iterator[bytes]) -> list[bytes]:
    taken = list(islice(texts, limits.RECORDS_MAX + 1))
    if len(taken) > limits.RECORDS_MAX:
        raise TooLarge(limits.RECORDS_MAX, "records")
    return taken


def _values(body: bytes) -> Iterator[bytes]:
    """The records of a body that does not consist of lines. Raises Malformed for any other."""
    scanner, is_one_value = Scanner(body), _is_json(body)
    if scanner.peek() == b"[" and (is_one_value or _begins_array_of_objects(body)):
        for _ in scanner.elements():
            yield scanner.value()
    elif is_one_value or _begins_indented_object(body):
        yield scanner.value()
        while scanner.peek() == b"{":
            yield scanner.value()
    scanner.finish()


def _is_json(text: bytes) -> bool:
    try:
        msgspec.json.decode(text, type=msgspec.Raw)
    except (ValueError, RecursionError):
        return False
    return True


def _record(text: bytes, position: int, arrived: Arrival, rules: KeyRules) -> Record:
    fields, document = parse_document(text) or (_key_fields(text, rules), None)
    if not RESERVED_FIELDS.isdisjoint(fields):
        document = None
    time = rules.time_in(fields)
    if rules.has_id(fields):
        key = rules.key_by_content(time, document or text)
    else:
        key = key_by_position(time or arrived.time, arrived.batch_id, position)
    return record_of(key, document, text)


def _key_fields(text: bytes, rules: KeyRules) -> dict[str, object]:
    """The members with the id and the time of an object that cannot be a document."""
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
    """The names with which the paths can begin, and a decoder that skips all other members."""
    starts = {path.rsplit(".", dots)[0] for path in paths for dots in range(path.count(".") + 1)}
    # msgspec has no field names that need escapes.
    names = [name for name in starts if name.isprintable() and not {'"', "\\"} & set(name)]
    renamed = {f"field_{number}": name for number, name in enumerate(names)}
    fields = [(field, msgspec.Raw, msgspec.Raw()) for field in renamed]
    return names, msgspec.json.Decoder(msgspec.defstruct("KeyFields", fields, rename=renamed))
