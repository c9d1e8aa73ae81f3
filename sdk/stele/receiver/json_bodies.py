"""Splits a body into records: lines, arrays, concatenated objects and wrapped batches."""

from __future__ import annotations

import io
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

import msgspec

from stele.receiver.errors import Malformed
from stele.receiver.scanner import Scanner
from stele.receiver.texts import Texts

_begins_array_of_objects = re.compile(rb"\s*+\[\s*+\{").match
_begins_indented_object = re.compile(rb"\s*+\{[ \t\r]*+\n").match
_has_joined_objects = re.compile(rb"\}[ \t\r]*+\{").search
_has_line_of_json = re.compile(rb'^[ \t\r]*+\{[ \t]*+(?:".*)?\}[ \t\r]*+$', re.MULTILINE).search
_has_control_byte = re.compile(rb"[\x00-\x06\x0e-\x1a]").search
_is_binary_type = re.compile("protobuf|msgpack|cbor").search
_has_array_of_objects = re.compile(rb":\s*+\[\s*+\{").search
_begins_wrapper = re.compile(rb'((?:\s*+\{\s*+"[^"\\]*+"\s*+:){1,3})\s*+\[\s*+\{').match
_begins_kubernetes_list = re.compile(rb'\s*+\{\s*+"kind"\s*+:\s*+"\w*List"\s*+,\s*+"apiVersion"').match
_KUBERNETES_LIST_NAMES = ("kind", "apiVersion", "metadata")


def split(body: bytes, content_type: str, records_fields: Sequence[str]) -> Texts | None:
    """The text of each record. None if the body is neither JSON nor lines of text."""
    try:
        texts = Texts(_values(body))
    except Malformed:
        if not _has_lines(body, content_type):
            return None
        texts = Texts(
            line.removesuffix(b"\n").removesuffix(b"\r") for line in io.BytesIO(body) if not line.isspace()
        )
        if _has_joined_objects(body):
            texts = Texts(text for line in texts for text in _objects(line))
    if records_fields:
        return Texts(record for text in texts for record in _unwrapped(text, records_fields))
    if _has_array_of_objects(body):
        return Texts(record for text in texts for record in _unwrapped_if_bare(text))
    return texts


def _values(body: bytes) -> Iterator[bytes]:
    """Split a body of JSON arrays, one value, or indented objects. Raises Malformed for other bodies."""
    scanner, is_one_value = Scanner(body), _is_json(body)
    if scanner.peek() == b"[" and (is_one_value or _begins_array_of_objects(body)):
        while scanner.peek() == b"[":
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


def _has_lines(body: bytes, content_type: str) -> bool:
    if _is_binary_type(content_type) and not body.startswith(b"{"):
        return False
    if body.startswith(b'{"') or _has_line_of_json(body):
        return True
    # MessagePack, CBOR and UTF-16 begin with a byte that is not UTF-8.
    is_binary = body[:4].decode(errors="replace").startswith("\ufffd") or (
        not content_type.startswith("text/") and _has_control_byte(body)
    )
    return not (is_binary or _begins_array_of_objects(body) or _begins_indented_object(body))


def _objects(line: bytes) -> Iterator[bytes]:
    """Split a line such as `{…}{…}` into its JSON objects. The last piece includes any trailing text."""
    scanner, start = Scanner(line), 0
    with suppress(Malformed):
        while scanner.peek() == b"{" and (text := scanner.value()).endswith(b"}") and scanner.peek() == b"{":
            yield text
            start = scanner.position
    yield line[start:]


def _unwrapped_if_bare(text: bytes) -> Iterable[bytes]:
    """The records of a wrapper that has nothing but an array of objects, or else the whole text.

    An object with other members may be one event, such as an order with its items.
    """
    if _begins_kubernetes_list(text):
        return _unwrapped(text, ["items"], only_bare=True)
    if wrapper := _begins_wrapper(text):
        path = b".".join(wrapper[1].split(b'"')[1::2]).decode(errors="replace")
        return _unwrapped(text, [path], ignored=(), only_bare=True)
    return (text,)


def _unwrapped(
    text: bytes,
    paths: Sequence[str],
    ignored: Sequence[str] = _KUBERNETES_LIST_NAMES,
    *,
    only_bare: bool = False,
) -> Iterator[bytes]:
    """Yield the records in the arrays at `paths`, as in `{"Records": […]}`, or else the whole text.

    If the enclosing object has other members, yield it as a last record, with those arrays replaced by `[]`.
    With `only_bare`, yield only the whole text in that case. The members in `ignored` do not count.
    """
    scanner, records, wrapper = Scanner(text), Texts(), bytearray()
    copied_to, has_content = 0, False

    def read_object(prefix: str) -> None:
        nonlocal copied_to, has_content
        for name in scanner.members():
            path = prefix + name[1:-1].decode(errors="replace")
            if scanner.peek() == b"[" and path in paths:
                wrapper.extend(text[copied_to : scanner.position] + b"[]")
                for _ in scanner.elements():
                    records.append(scanner.value())
                copied_to = scanner.position
            elif scanner.peek() == b"{" and any(each.startswith(path + ".") for each in paths):
                read_object(path + ".")
            else:
                scanner.value()
                has_content |= path not in ignored

    try:
        read_object("")
        scanner.finish()
    except Malformed:
        yield text
        return
    if only_bare and has_content:
        yield text
        return
    yield from records
    if has_content or not wrapper:
        yield bytes(wrapper) + text[copied_to:]
