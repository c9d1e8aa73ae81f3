"""Reads a range of one document's versions for `history()`, from either end."""

from __future__ import annotations

from node import limits
from node.query.pages import ByVersions
from storage.view import Revision, RevisionPlace, View


def page_of_versions(
    view: View, table: str, wanted: ByVersions, since: int, rows: int
) -> tuple[list[Revision], str | None]:
    """A page of the wanted versions that were current at some time since block `since`.

    Also returns the next page's cursor, which is its first version, or None at the end.
    """
    key, oldest, newest = wanted.key, wanted.oldest, wanted.newest
    first = view.revisions(table, since, None, 1, key=key).revisions
    if not first:
        return [], None
    oldest = max(oldest, first[0].version)
    if wanted.descending:
        newest = int(wanted.after or newest)
        found = view.history(table, key, newest + 1, rows, limits.QUERY_PAGE_SIZE_BYTES)
        following = found[-1].version - 1 if found else -1
    else:
        oldest = int(wanted.after or oldest)
        skipped = view.history(table, key, oldest, 1)
        place = RevisionPlace(key, skipped[0].seq, skipped[0].leaf_index) if skipped else None
        found, more = view.revisions(table, since, place, rows, limits.QUERY_PAGE_SIZE_BYTES, key=key)
        following = found[-1].version + 1 if found and more else -1
    versions = range(oldest, newest + 1)
    cursor = str(following) if following in versions else None
    return [each for each in found if each.version in versions], cursor
