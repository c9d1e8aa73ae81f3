"""PostgreSQL's json. A value is its text, with its spaces, its order of members and its repeated names."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence

from stele.query.postgres import jsonb, texts
from stele.query.postgres.sqlstates import INVALID_ARGUMENT, LIMIT_EXCEEDED, Failed, invalid_text

_SPACES = " \t\n\r"
_KINDS = {"{": "object", "[": "array", '"': "string", "t": "boolean", "f": "boolean", "n": "null"}
_TOKEN = re.compile(r"[^ \t\n\r,:]")


def _refuse(constant: str) -> None:
    raise ValueError(constant)


_DECODER = json.JSONDecoder(parse_float=str, parse_int=str, parse_constant=_refuse)


def read(text: str) -> str:
    try:
        _DECODER.decode(text)
    except ValueError:
        raise invalid_text("json", text) from None
    except RecursionError:
        raise Failed(LIMIT_EXCEEDED, "json is nested too deeply") from None
    return text


def kind(text: str) -> str:
    return _KINDS.get(read(text).lstrip(_SPACES)[0], "number")


def _parts(text: str) -> list[str]:
    """The elements of a valid array, or the names and values of a valid object in turn."""
    inside, found, end = text.strip(_SPACES)[1:-1], [], 0
    while token := _TOKEN.search(inside, end):
        _, end = _DECODER.raw_decode(inside, token.start())
        found.append(inside[token.start() : end])
    return found


def _below(text: str, name: str | None, place: int | None) -> list[str]:
    """The JSON texts of an object's members called `name`, or of an array's element at `place`."""
    if text[0] == "{" and name is not None:
        parts = _parts(text)
        return [value for key, value in zip(parts[::2], parts[1::2], strict=True) if json.loads(key) == name]
    parts = _parts(text) if text[0] == "[" else []
    return [parts[place]] if place is not None and -len(parts) <= place < len(parts) else []


def _last(text: str, steps: Sequence[tuple[str | None, int | None]]) -> str | None:
    found = [read(text).strip(_SPACES)]
    if "\\u" in text:  # PostgreSQL refuses escapes that no text can hold, wherever they are.
        jsonb.read(json.dumps(json.loads(text, parse_float=str, parse_int=str, object_pairs_hook=list)))
    for name, place in steps:
        found = [part for each in found for part in _below(each, name, place)]
    return found[-1] if found else None


def member(text: str, name: str) -> str | None:
    return _last(text, [(name, None)])


def element(text: str, place: int) -> str | None:
    return _last(text, [(None, place)])


def at_path(text: str, path: Sequence[str | None]) -> str | None:
    found = None if None in path else _last(text, [(each, jsonb.place_of(each or "")) for each in path])
    # A whole scalar keeps the spaces before it.
    return found if path or kind(text) in ("object", "array") else text.rstrip(_SPACES)


def as_text(text: str | None) -> str | None:
    """Convert a JSON value to SQL text as `->>` does: unquote a string, and turn null into None."""
    first = (text or "null").lstrip(_SPACES)[0]
    return None if first == "n" else json.loads(text or "") if first == '"' else text


def array_length(text: str) -> int:
    if kind(text) != "array":
        raise Failed(INVALID_ARGUMENT, f"cannot get array length of a json {kind(text)}")
    return len(_parts(text))


def array(items: Sequence[str | None], between: str = ", ") -> str:
    return f"[{texts.joined(between, [each or 'null' for each in items])}]"


def of_pairs(names: Sequence[str | None], values: Sequence[str | None]) -> str:
    members = [f"{name} : {value or 'null'}" for name, value in zip(names, values, strict=True)]
    return "{" + texts.joined(", ", members) + "}"
