"""Find the revisions of an export whose content was redacted in QLDB.

A redaction removes the content of an earlier revision. The block of its transaction names that revision in
`redactionInfo`, and exports made later have `dataHash` in place of the content. Exports made before still
have the content. So all files are searched first, including duplicates that will not be imported.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from amazon.ion.simple_types import IonPyDict

from stele.qldb.export.splitting import Piece, cut
from stele.qldb.ion import IonValue, read_plain_stream
from stele.qldb.ion_guard import VERSION_MARKER
from stele.qldb.native import ERASED, NATIVE

Address = tuple[int, str, int]
"""Identifies a revision: the sequenceNo of its block, the document's id, the version.

In a native block, where keys may repeat: the sequenceNo, "", and its index among the documents.
"""

Redactions = Mapping[Address, bool]
"""Maps a redacted revision to True if a block records the redaction, False if a file just lacks its data."""

NONE: Redactions = {}

_MARKS = b"redactionInfo", b"dataHash", ERASED.encode()
_OVERLAP_SIZE_BYTES = max(map(len, _MARKS)) - 1


def has_redactions(stream: Iterable[bytes]) -> bool:
    """Quickly scan an Ion stream, without parsing it, for the field names that indicate a redaction."""
    end = b""
    for data in stream:
        if _is_marked(data) or _is_marked(end + data[:_OVERLAP_SIZE_BYTES]):
            return True
        end = (end + data[-_OVERLAP_SIZE_BYTES:])[-_OVERLAP_SIZE_BYTES:]
    return False


def redactions_in(stream: Iterable[bytes]) -> Iterator[tuple[Address, bool]]:
    """Yield (revision address, is_recorded) for each redaction in an Ion stream. Raises InvalidIon.

    `is_recorded` is True if a block's `redactionInfo` names the revision, False if its content is absent.
    """
    for piece in cut(stream):
        for block in _marked_values(piece):
            for address in redacted_by(block):
                yield address, True
            for address in _redacted_in(block):
                yield address, False


def _is_marked(data: bytes) -> bool:
    return any(mark in data for mark in _MARKS)


def _marked_values(piece: Piece) -> Iterator[IonValue]:
    if not _is_marked(piece.data):
        return
    if piece.data.startswith(VERSION_MARKER):
        yield from read_plain_stream(piece.data)
        return
    for span in piece.spans:
        text = piece.data[span[0] : span[-1]]
        if _is_marked(text):
            yield from read_plain_stream(text)


# These blocks may not be verified yet, and have anything in them.


def redacted_by(block: IonValue) -> Iterator[Address]:
    """The revisions that the transaction of a block redacts."""
    for each in _list(_get(block, "redactionInfo"), "revisions"):
        found = (
            _get(_get(each, "blockAddress"), "sequenceNo"),
            _get(each, "documentId"),
            _get(each, "version"),
        )
        if _is_address(found):
            yield found


def _redacted_in(block: IonValue) -> Iterator[Address]:
    number = _get(_get(block, "blockAddress"), "sequenceNo")
    documents = [each for each in _list(_get(block, NATIVE), "revisions") if _get(each, "tableId")]
    for index, each in enumerate(documents):
        if _get(each, "dataHash") and type(number) is int:
            yield number, "", index
    for each in _list(block, "revisions"):
        if _get(each, "dataHash") is not None or _get(each, ERASED):
            metadata = _get(each, "metadata")
            found = number, _get(metadata, "id"), _get(metadata, "version")
            if _is_address(found):
                yield found


def _get(value: IonValue, name: str) -> Any:
    return value.get(name) if type(value) is dict or isinstance(value, IonPyDict) else None


def _list(value: IonValue, name: str) -> list[IonValue]:
    found = _get(value, name)
    return found if isinstance(found, list) else []


def _is_address(found: tuple[Any, Any, Any]) -> bool:
    return tuple(map(type, found)) == (int, str, int)
