"""The rows of a cosigned answer, parsed in batches so that they are never all in memory as objects."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from hashlib import sha256
from typing import Any, TypeVar

import msgspec
from msgspec import Raw

from stele.format.canonical import canonicalize, parse_object
from stele.format.errors import CanonicalError
from stele.rules.value_types import EVERY, Types
from stele.verify.errors import Malformed
from stele.verify.limits import ANSWER_RECEIPT_SIZE_BYTES_MAX, RECEIPT_SIZE_BYTES_MAX

RESULT = ("columns", "row_types", "rows")
"""The JSON members of a receipt that hold the query's result, in canonical order."""

BATCH_SIZE_BYTES = 64 << 10

_Item = TypeVar("_Item")


class AnswerText:
    """A query's receipt whose rows and row types are kept as unparsed JSON. Checks no signatures.

    `members` is the parsed receipt, with `rows` and `row_types` emptied. All methods raise Malformed.
    """

    def __init__(self, text: bytes) -> None:
        if len(text) > ANSWER_RECEIPT_SIZE_BYTES_MAX:
            raise Malformed("bytes of a receipt", expected=ANSWER_RECEIPT_SIZE_BYTES_MAX, found=len(text))
        members = _members_of(text)
        self._rows: list[Raw] = []
        self._types: dict[str, Raw] = {}
        if _first_byte(members.get("rows", b"")) == b"[":
            self._rows, members["rows"] = _decoded(members["rows"], list[Raw]), Raw(b"[]")
        if _first_byte(members.get("row_types", b"")) == b"{":
            self._types, members["row_types"] = _members_of(members["row_types"]), Raw(b"{}")
        self.members = _parsed(members)[0]

    def __len__(self) -> int:
        return len(self._rows)

    @property
    def has_only_objects(self) -> bool:
        return all(_first_byte(row) == b"{" for row in self._rows)

    def result_digest(self) -> str:
        """The SHA-256 of the canonical result, in hex. It checks each row."""
        digest = sha256(b"{")
        for place, name in enumerate(each for each in RESULT if each in self.members):
            outer = canonicalize({name: self.members[name]})[1:-1]
            digest.update(b"," * bool(place) + outer[:-1])
            for number, (_, canonical) in enumerate(self._batches(name)):
                digest.update(b"," * bool(number) + canonical[len(outer) : -2])
            digest.update(outer[-1:])
        digest.update(b"}")
        return digest.hexdigest()

    def rows(self) -> Iterator[Any]:
        for members, _ in self._batches("rows"):
            yield from members["rows"]

    def types_at(self, place: int) -> Types:
        """The types of one row."""
        found = self._types.get(str(place), self._types.get(EVERY))
        return None if found is None else _decoded(found, object)

    def row_types(self) -> dict[str, Any]:
        return {name: _decoded(each, object) for name, each in self._types.items()}

    def _batches(self, name: str) -> Iterator[tuple[dict[str, Any], bytes]]:
        """Parse `rows` or `row_types` in batches, each as `{name: batch}` to keep the receipt's nesting."""
        if name == "rows":
            for rows in _batched(self._rows, len):
                yield _parsed({name: rows})
        elif name == "row_types":
            types = self._types
            order = None if all(map(str.isascii, types)) else lambda each: each.encode("utf-16-be")
            for places in _batched(sorted(types, key=order), lambda each: len(each) + len(types[each])):
                yield _parsed({name: {each: types[each] for each in places}})


def _batched(items: Iterable[_Item], size_of: Callable[[_Item], int]) -> Iterator[list[_Item]]:
    batch: list[_Item] = []
    size_bytes = 0
    for item in items:
        batch.append(item)
        size_bytes += size_of(item)
        if size_bytes >= BATCH_SIZE_BYTES:
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch


def _first_byte(text: Raw | bytes) -> bytes:
    return memoryview(text)[:1].tobytes()


def _members_of(text: bytes | Raw) -> dict[str, Raw]:
    """The members of an object, as views of its text."""
    members: dict[str, Raw] = _decoded(text, dict[str, Raw])
    # msgspec keeps the last of repeated members. Each one that it drops leaves a colon unaccounted for.
    if _colons(text) != len(members) + sum(map(_colons, members.values())):
        raise Malformed("receipt: a member is repeated, or has a colon in its name")
    return members


def _colons(text: bytes | Raw) -> int:
    view = memoryview(text)
    starts = range(0, len(view), BATCH_SIZE_BYTES)
    return sum(bytes(view[start : start + BATCH_SIZE_BYTES]).count(b":") for start in starts)


def _decoded(text: bytes | Raw, kind: Any) -> Any:
    try:
        return msgspec.json.decode(text, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Malformed(f"receipt: {error}") from None


def _parsed(members: dict[str, Any]) -> tuple[dict[str, Any], bytes]:
    try:
        return parse_object(msgspec.json.encode(members), RECEIPT_SIZE_BYTES_MAX)
    except CanonicalError as error:
        raise Malformed(f"receipt: {error}") from None
