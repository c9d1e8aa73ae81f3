"""Read documents' newest revisions, including the pending writes of the Raft entry being applied."""

from __future__ import annotations

from collections.abc import Iterator
from heapq import merge
from itertools import groupby
from operator import itemgetter

from storage import keys, rows
from storage.apply.transition import Transition
from storage.database.disk import Disk
from storage.errors import InvariantBroken
from storage.ledger_state import TableState

_STEM_END = -keys.REVISION_SUFFIX_SIZE_BYTES
_SKIPPED_SIZE_BYTES_MAX = 2_048
"""Up to this size, a scan reads through a document's older revisions instead of seeking past them."""


def newest_revision(transition: Transition, table: TableState, key: str, current: bytes) -> bytes:
    """The row of the revision to which a document's current row points."""
    _, seq, leaf_index, _ = rows.current_fields(current)
    place = key.encode() + b"\0" + keys.revision_suffix(seq, leaf_index)
    if (row := transition.revision(table.revisions_prefix + place)) is None:
        raise InvariantBroken(f"the newest revision of {key!r} in table {table.id!r} is missing")
    return row


def newest_revisions(transition: Transition, table: TableState, after: str) -> Iterator[tuple[bytes, bytes]]:
    """Keys and rows for the documents after the key `after`, in order, also deleted and erased ones."""
    start = table.revisions_prefix + (after.encode() + b"\1" if after else b"")
    end = keys.end_of(table.revisions_prefix)
    stored = _stored(transition.disk, start, end)
    written = sorted([row for row in transition.revision_rows.items() if start <= row[0] < end])
    if not written:
        return stored
    # The merge is stable, so an erasure in this step comes before the stored row that it replaces.
    merged = merge(written, stored, key=itemgetter(0))
    return (next(revisions) for _, revisions in groupby(merged, key=lambda row: row[0][:_STEM_END]))


def _stored(disk: Disk, first: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
    start: bytes | None = first
    while start is not None:
        walk, start = disk.walk(start, end), None
        stem, older_size_bytes = b"", 0
        for row in walk:
            if (own := row[0][:_STEM_END]) != stem:
                stem, older_size_bytes = own, 0
                yield row
                continue
            older_size_bytes += len(row[1])
            if older_size_bytes > _SKIPPED_SIZE_BYTES_MAX:
                start = keys.end_of(stem)
                break
