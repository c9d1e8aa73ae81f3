"""Revisions as statements see them: in the format of Amazon QLDB, with their authors and erasures."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import cached_property
from operator import attrgetter

from msgspec.json import encode

from node.service.authors import Authors
from stele.format.block import commitment, leaf_bytes
from stele.format.merkle import leaf_hash
from stele.format.times import format_time
from storage.journal.blocks import Journal
from storage.view import Revision, View


class RevisionTexts:
    """Encodes the revisions that one statement reads from a view."""

    def __init__(self, journal: Journal, view: View) -> None:
        self._journal = journal
        self._view = view

    @cached_property
    def _authors(self) -> Authors:
        return Authors(self._journal, self._view)

    def of(self, table_id: str, revisions: Sequence[Revision], members: Collection[str]) -> list[bytes]:
        """Encode each revision as JSON, with the optional fields in `members` (node.query.revisions).

        The field `erased` names the block that erased the content. A deletion has no `data` or `erased`.
        """
        address = b'"blockAddress":{"strandId":"%b","sequenceNo":%%d},' % self._view.ledger_id.hex().encode()
        parts: list[tuple[str, bytes, Callable[[Revision], object]]] = [
            ("blockAddress", address, attrgetter("seq")),
            ("hash", b'"hash":"%b",', lambda each: self._hash(table_id, each).hex().encode()),
            ("", b'"metadata":{"id":%b', lambda each: encode(each.key)),
            ("", b',"version":%d', attrgetter("version")),
            ("txTime", b',"txTime":"%b"', lambda each: format_time(each.at).encode()),
            ("txId", b',"txId":"%b"', lambda each: each.tx.hex().encode()),
            ("author", b"%b", lambda each: self._authors.members(each)),
            ("", b"}%b", _content),
        ]
        used = [(form, value) for name, form, value in parts if not name or name in members]
        whole = b"{%b}" % b"".join([form for form, _ in used])
        return [whole % each for each in zip(*[map(value, revisions) for _, value in used], strict=True)]

    def _hash(self, table_id: str, revision: Revision) -> bytes:
        """The hash of the revision's leaf in its block."""
        if revision.erased_by is not None or revision.is_signed:
            return leaf_hash(self._journal.block(revision.seq).leaves[revision.leaf_index])
        return leaf_hash(
            leaf_bytes(
                table_id,
                revision.key,
                revision.version,
                revision.op,
                revision.prev_seq,
                commitment(revision.salt, revision.payload).hex(),
            )
        )


def _content(revision: Revision) -> bytes:
    if revision.erased_by is not None:
        return b',"erased":%d' % revision.erased_by
    return b',"data":' + revision.payload if revision.op == "put" else b""
