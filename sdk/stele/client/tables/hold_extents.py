"""Resolve user input to the document key or prefix of a legal hold, and find what it covers."""

from __future__ import annotations

from typing import Literal, NamedTuple

from stele.client.errors import Conflict, Forbidden, Invalid, NotFound
from stele.client.models import key_text
from stele.client.session import LedgerSession, name_and_id
from stele.client.tables.key_values import key_of_values, meant_keys, primary_key
from stele.common.observer import log_warning
from stele.format.errors import InvalidName
from stele.format.names import check_document_key
from stele.wire.inventory import StoredRevisions

Kind = Literal["key", "prefix"]

_PAGES_MAX = 20
_NOUNS: dict[Kind, str] = {"key": "the key", "prefix": "the key prefix"}


class Extent(NamedTuple):
    """The document key or key prefix that a legal hold covers, and warnings to show once it is placed.

    `gap` says why the hold would keep none of the present contents.
    """

    text: str
    warnings: list[str]
    gap: str | None = None


def covers_nothing(gap: str) -> Invalid:
    """The error for a hold that may be misspelt, or may be meant for later writes."""
    return Invalid(
        f"no hold was placed, because {gap}: check the spelling. To keep contents that will be written "
        "later, add --future, or `future=True` in Python"
    )


async def extent_of(session: LedgerSession, table: str, kind: Kind, given: object) -> Extent:
    """Convert a given key, prefix or primary key value to the document key or prefix for a legal hold.

    Reads only what the caller may read. Raises Invalid, ServerFailed and Unavailable.
    """
    given = key_text(given)
    if not isinstance(given, str):
        if kind == "prefix":
            raise Invalid(f"a prefix is a str, not {type(given).__name__}")
        values = [*map(key_text, given)] if isinstance(given, list | tuple) else [given]
        key = key_of_values(await primary_key(session, table), values)
        return await _chosen(session, table, kind, key, [key])
    try:
        meant = meant_keys(await primary_key(session, table), given, is_prefix=kind == "prefix")
        return await _chosen(session, table, kind, given, meant)
    except (Forbidden, NotFound, Conflict) as error:
        # The request for the hold has the better answer, and may succeed all the same.
        return Extent(given, [f"could not find out whether the hold covers a document: {error}"])


async def _chosen(session: LedgerSession, table: str, kind: Kind, given: str, meant: list[str]) -> Extent:
    """Choose the document key or prefix for a hold from the user's text, `given`.

    `meant` are the keys that result from reading the text as primary key values, likeliest first. Prefers
    `given` if it matches documents, then the entry of `meant` that matches documents, then the likeliest.
    """
    noun = _NOUNS[kind]
    valid = [each for each in dict.fromkeys([*meant, given]) if _fault(kind, each) is None]
    if not valid:
        raise Invalid(f"no document can have {noun} {given[:80]!r}: {_fault(kind, given)}")
    stored = {each: await _stored(session, table, kind, each) for each in valid}
    used = [each for each in valid if stored[each].revisions]
    if given not in used and len(used) > 1:
        raise Invalid(f"{given!r} can mean {noun} {' or '.join(map(repr, used))}: give one of these")
    chosen = given if given in used else (used or valid)[0]
    warnings = []
    if chosen != given:
        warnings.append(f"the hold is on {noun} {chosen!r}, which the primary key gives for {given!r}")
    for other in used:
        if other != chosen and not (kind == "prefix" and other.startswith(chosen)):
            warnings.append(f"the hold does not cover {noun} {other!r}, which {given!r} can also mean")
    found, gap = stored[chosen], None
    if not found.revisions:
        gap = f"table {table!r} has no document with {noun} {chosen!r}"
    elif found.next is None and all(each.is_delete or each.erased is not None for each in found.revisions):
        gap = f"all contents of table {table!r} with {noun} {chosen!r} are erased"
    elif kind == "key" and await _is_deleted(session, table, chosen, found):
        # Only logged, because a hold on a deleted document's history is a correct call.
        log_warning(
            f"document {chosen!r} of table {table!r} is deleted, so a hold keeps only its history: if the "
            "row has got another primary key, hold that key too"
        )
    return Extent(chosen, warnings, gap)


async def _is_deleted(session: LedgerSession, table: str, key: str, first: StoredRevisions) -> bool:
    """Whether the newest revision is a delete. False for a history of more than _PAGES_MAX pages."""
    page, newest = first, first.revisions[-1]
    for _ in range(_PAGES_MAX):
        if page.next is None:
            return newest.is_delete
        page = await _stored(session, table, "key", key, after=page.next)
        newest = page.revisions[-1] if page.revisions else newest
    return False


def _fault(kind: Kind, text: str) -> InvalidName | None:
    """Return the error that makes `text` invalid as a document key or key prefix; None if it is valid."""
    try:
        check_document_key("-" if kind == "prefix" and text in (".", "..") else text)
    except InvalidName as error:
        return error
    return None


async def _stored(
    session: LedgerSession, table: str, kind: Kind, text: str, **cursor: str
) -> StoredRevisions:
    """Fetch a page of the revisions under the key or prefix `text`, even if deleted or in a dropped table."""
    name, query = name_and_id(table)
    return await session.get(f"/inventory/{name}", StoredRevisions, query | {kind: text} | cursor)
