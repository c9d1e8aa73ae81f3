"""Reads revisions in key order, and sorts their digests into the journal's order in a temporary file."""

import hashlib
import logging
import sqlite3
from collections.abc import Generator, Iterator
from contextlib import closing

from stele.format.canonical import is_json_object
from storage import keys, rows
from storage.errors import StorageFailed

_Summary = tuple[bytes, bytes, int]
"""The suffix of a revision's key, its digest, and the size of its payload."""


def revision_digest(key: bytes, head: bytes, commitment: str) -> bytes:
    """SHA-256 of a revision's row key, commitment and `head`, the row up to its salt."""
    return hashlib.sha256(b"%d %d %b%b%b" % (len(key), len(head), key, head, commitment.encode())).digest()


class SortedRevisions:
    """Digests of a ledger's revisions in journal order, to check them without seeks.

    The caller reads each revision whose digest does not match, and reports what is wrong with it.
    """

    def __init__(self, stored: Iterator[tuple[bytes, bytes]]) -> None:
        """`stored` yields all revision rows of the ledger."""
        self.row_count: int | None = None
        """The number of those rows; None if they could not all be read."""
        self._summaries = _in_journal_order(_summarized(self._counted(stored)))
        self._next = next(self._summaries, None)

    def _counted(self, stored: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        count = 0
        for row in stored:
            count += 1
            yield row
        self.row_count = count

    def payload_size_bytes(self, suffix: bytes, digest: bytes) -> int | None:
        """The payload size of the stored revision with this digest; None if there is none.

        Call in the journal's order, in which the suffixes of row keys descend.
        """
        while self._next is not None and self._next[0] >= suffix:
            _, found, size_bytes = self._next
            self._next = next(self._summaries, None)
            if found == digest:
                return size_bytes
        return None

    def close(self) -> None:
        self._summaries.close()


def _in_journal_order(summaries: Iterator[_Summary]) -> Generator[_Summary, None, None]:
    try:
        with closing(sqlite3.connect("")) as database:
            database.execute("CREATE TABLE summaries (suffix, digest, size_bytes)")
            database.executemany("INSERT INTO summaries VALUES (?, ?, ?)", summaries)
            yield from database.execute("SELECT * FROM summaries ORDER BY suffix DESC")
    except (sqlite3.Error, StorageFailed) as error:
        logging.getLogger(__name__).warning("cannot sort the revisions, so each is read alone: %s", error)


def _summarized(found: Iterator[tuple[bytes, bytes]]) -> Iterator[_Summary]:
    for key, stored in found:
        try:
            revision = rows.decode_revision(stored)
        except ValueError:
            continue  # Reported by the pass over revisions.
        payload, is_put = revision.payload, revision.current_op == rows.OP_NUMBERS["put"]
        if revision.erased_by is None and (is_json_object(payload) if is_put else not payload):
            content = revision.salt + payload
            digest = revision_digest(key, stored.removesuffix(content), hashlib.sha256(content).hexdigest())
            yield key[-keys.REVISION_SUFFIX_SIZE_BYTES :], digest, len(payload)
