"""Formats documents for a page: indented, shortened, or compared with a revision."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from node.limits import CONSOLE_PREVIEW_CHARACTERS

CONSOLE_SHOWN_SIZE_BYTES_MAX = 64 << 10
"""The largest content that a page shows. Formatting more would block the event loop."""

CONSOLE_CHANGES_MAX = 100
"""Differences between two revisions that a page lists."""

CONSOLE_HISTORY_CHARACTERS_MAX = 4 << 10
"""The most characters of differences that are shown for one revision in a list of revisions."""


class Document(msgspec.Struct):
    """A document as the API returns it; its content stays JSON text."""

    key: str
    version: int
    seq: int
    at: str
    data: msgspec.Raw


class Documents(msgspec.Struct):
    """A page of a table as the API lists it."""

    documents: list[Document]
    read_seq: int
    next: str | None = None
    erased: int = 0


class Shown(NamedTuple):
    """The text of a document.

    `whole` is False if it is only the beginning of the canonical JSON.
    """

    text: str
    whole: bool


class Change(NamedTuple):
    """A difference at one path: JSON texts, None if the value is missing."""

    place: str
    before: str | None
    after: str | None


class Changes(NamedTuple):
    """A list of differences. `more` is True if it was truncated."""

    listed: list[Change]
    more: bool


def laid_out(data: msgspec.Raw) -> Shown:
    """Format a document with a line for each member; truncate it if it is too large."""
    if len(data) > CONSOLE_SHOWN_SIZE_BYTES_MAX:
        return Shown(_beginning(data, CONSOLE_SHOWN_SIZE_BYTES_MAX), False)
    return Shown(msgspec.json.format(bytes(data), indent=2).decode(), True)


def preview(data: msgspec.Raw) -> Shown:
    """The beginning of a document, on one line."""
    text = _beginning(data, 4 * CONSOLE_PREVIEW_CHARACTERS)
    return Shown(text[:CONSOLE_PREVIEW_CHARACTERS], len(text) <= CONSOLE_PREVIEW_CHARACTERS)


def _beginning(data: msgspec.Raw, size_bytes: int) -> str:
    return bytes(memoryview(data)[:size_bytes]).decode(errors="ignore")


def compare(
    before: msgspec.Raw, after: msgspec.Raw, characters_max: int = 3 * CONSOLE_SHOWN_SIZE_BYTES_MAX
) -> Changes | None:
    """List the fields that differ between two revisions; None if the revisions are too large.

    Each difference repeats its full path, so the list could outgrow the documents. It is therefore limited to
    `characters_max` characters, and each path or value to a third of that limit.
    """
    if max(len(before), len(after)) > CONSOLE_SHOWN_SIZE_BYTES_MAX:
        return None
    listed: list[Change] = []
    left, length_max = characters_max, characters_max // 3
    for place, *values in _differences("", before, after):
        change = Change(_cut(place, length_max), *(each and _cut(each, length_max) for each in values))
        left -= sum(len(each or "") for each in change)
        if left < 0 or len(listed) == CONSOLE_CHANGES_MAX:
            return Changes(listed, True)
        listed.append(change)
    return Changes(listed, False)


def compare_briefly(before: msgspec.Raw | None, after: msgspec.Raw | None) -> Changes | None:
    """Like `compare`, but short enough for a row of a list. Pass None for a document that does not exist."""
    nothing = msgspec.Raw(b"{}")
    return compare(before or nothing, after or nothing, CONSOLE_HISTORY_CHARACTERS_MAX)


def _cut(text: str, length_max: int) -> str:
    return text if len(text) <= length_max else text[: length_max - 1] + "…"


def _differences(place: str, before: msgspec.Raw, after: msgspec.Raw) -> Iterator[Change]:
    """Compare values, which are canonical JSON: equal values have equal text."""
    if before == after:
        return
    kinds = bytes(before)[:1] + bytes(after)[:1]
    if kinds == b"{{":
        yield from _differences_of_objects(place, _members(before), _members(after))
    elif kinds == b"[[":
        yield from _differences_of_lists(place, _elements(before), _elements(after))
    else:
        yield Change(place, _text(before), _text(after))


def _differences_of_objects(
    place: str, before: dict[str, msgspec.Raw], after: dict[str, msgspec.Raw]
) -> Iterator[Change]:
    for name in sorted(before.keys() | after.keys()):
        inner = f"{place}.{name}" if place else name
        if name not in before:
            yield Change(inner, None, _text(after[name]))
        elif name not in after:
            yield Change(inner, _text(before[name]), None)
        else:
            yield from _differences(inner, before[name], after[name])


def _differences_of_lists(
    place: str, before: list[msgspec.Raw], after: list[msgspec.Raw]
) -> Iterator[Change]:
    """Compare lists. Equal elements at both ends are skipped, as after an insertion."""
    shortest = min(len(before), len(after))
    head = 0
    while head < shortest and before[head] == after[head]:
        head += 1
    tail = 0
    while tail < shortest - head and before[-1 - tail] == after[-1 - tail]:
        tail += 1
    old, new = before[head : len(before) - tail], after[head : len(after) - tail]
    for index in range(max(len(old), len(new))):
        inner = f"{place}[{head + index}]"
        if index >= len(old):
            yield Change(inner, None, _text(new[index]))
        elif index >= len(new):
            yield Change(inner, _text(old[index]), None)
        else:
            yield from _differences(inner, old[index], new[index])


def _members(value: msgspec.Raw) -> dict[str, msgspec.Raw]:
    return msgspec.json.decode(value, type=dict[str, msgspec.Raw])


def _elements(value: msgspec.Raw) -> list[msgspec.Raw]:
    return msgspec.json.decode(value, type=list[msgspec.Raw])


def _text(value: msgspec.Raw) -> str:
    return bytes(value).decode()
