"""Find erased content, so that a source neither restores it nor reports it as a difference."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import aclosing
from itertools import pairwise
from typing import Any, NamedTuple

import msgspec

from stele.client import Ledger, NotFound
from stele.format.canonical import canonicalize
from stele.format.names import table_name
from stele.source.tables import UNFIT, identifier
from stele.source.unchanged import ERASED

MARKED_SIZE_BYTES_MIN = 1_000
"""The size below which a document cannot contain the marker for an erased column value.

The marker replaces only a TOAST value that an UPDATE did not resend, and PostgreSQL TOASTs no small row.
"""

_KEY_CHANGES_MAX = 16
_MARK = canonicalize(ERASED)
_decode = msgspec.json.Decoder(dict[str, Any]).decode


class Past(NamedTuple):
    """Whether a mirrored ledger table has any revisions, and any erasures.

    Erasures in other ledger tables that once held the same PostgreSQL rows count too.
    """

    has_revisions: bool
    has_erasures: bool


async def past_of(ledger: Ledger, name: str, relatives: Iterable[str] = ()) -> Past:
    """Ask the node whether a table has revisions and erasures. The response is not verified."""
    try:
        async with aclosing(ledger._stored_pages(name, None, {"limit": "1"})) as pages:
            has_revisions = await anext(pages, None) is not None
    except NotFound:  # An administrator has dropped a relative.
        return Past(False, False)
    statement = f"SELECT VALUE 1 FROM history({identifier(name)}) LIMIT 1"  # noqa: S608 - the name is quoted
    has_erasures = has_revisions and bool((await ledger.query(statement)).erased)
    return Past(
        has_revisions, has_erasures or any([(await past_of(ledger, each)).has_erasures for each in relatives])
    )


def is_marked(data: bytes) -> bool:
    """Whether a document marks one of its values as erased. Any writer can forge the mark."""
    return _MARK in data and bool(_marked(_decode(data)))


def with_marks(data: bytes, recorded: bytes) -> bytes:
    """Return the new document `data`, without the values that are erased in its stored version, `recorded`.

    Each field that `recorded` marks as erased is set to null, and is marked as erased again.
    """
    document, before = _decode(data), _decode(recorded)
    marked = _marked(before)
    if marked - document.keys():  # The column may have another name now.
        marked |= document.keys() - before.keys() - {UNFIT}
    if not (marked := marked & document.keys() - {UNFIT}):
        return data
    notes = document.get(UNFIT, {}) | dict.fromkeys(marked, ERASED)
    return canonicalize(document | dict.fromkeys(marked) | {UNFIT: notes})


async def has_erasure(ledger: Ledger, table: str, key: str) -> bool:
    """Whether any revision of a row was erased, also under a key that an update has changed."""
    for _ in range(_KEY_CHANGES_MAX):
        try:
            first = None
            async for first in ledger.history(table, key):
                if first.erased is not None:
                    return True
        except NotFound:
            return False
        # A changed key is a delete, followed by a put.
        leaves = [each["leaf"] for each in (await ledger.block(first.seq))["revisions"]] if first else []
        former = [
            deleted["key"]
            for deleted, put in pairwise(leaves)
            if (deleted["op"], deleted["table"]) == ("delete", put["table"])
            and (table_name(put["table"]), put["key"], put["version"]) == (table, key, 0)
        ]
        if not former or not first or not _marked(first.data or {}):
            return False
        key = former[0]
    return False


def _marked(document: dict[str, Any]) -> set[str]:
    notes = document.get(UNFIT)
    return {name for name, note in notes.items() if note == ERASED} if isinstance(notes, dict) else set()
