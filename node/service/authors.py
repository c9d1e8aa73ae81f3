"""Who wrote a revision and why: the principal and the context of its block."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from node.ledger.reads import Reads
from node.service.proofs import PlacedLeaves
from stele.rules.system import CONTEXTS_TABLE
from stele.verify.authors import AuthorProof, ContextProof
from stele.verify.shape import Information
from storage.journal.blocks import Journal
from storage.view import Revision, View

PRINCIPALS_CACHED = 16_384
"""How many blocks' authors one reader caches. The revisions of a bulk load share few, large blocks."""

REVISIONS_AT_ONCE = 100
INFORMATION_SIZE_BYTES_MAX = 8 << 20
"""The most bytes of block metadata in the author proofs of one response."""


class Proved(NamedTuple):
    """Options for reading authors with proofs. `may_audit`: the reader may see every block."""

    may_audit: bool


class _Author(msgspec.Struct, frozen=True):
    by: str


_decode_author = msgspec.json.Decoder(_Author).decode
_decode_information = msgspec.json.Decoder(Information).decode
_encode = msgspec.json.encode


def principal_in(information: bytes) -> str:
    return _decode_author(information).by


def author_members(principal: str, context: bytes = b"", erased_by: int | None = None) -> bytes:
    """The JSON members `principal`, and `context` or `context_erased`, each after a comma."""
    members = b',"principal":' + _encode(principal)
    if erased_by is not None:
        return members + b',"context_erased":%d' % erased_by
    return members + b',"context":' + context if context else members


class Authors:
    """The authors of the revisions that one request reads from a view."""

    def __init__(self, journal: Journal, view: View) -> None:
        self._journal = journal
        self._view = view
        table = view.table(CONTEXTS_TABLE)
        self._contexts_id = table.id if table is not None and table.entry.system else ""
        self._leaves = PlacedLeaves()
        self._principals: dict[int, str] = {}
        self._information_left_bytes = INFORMATION_SIZE_BYTES_MAX

    def members(self, revision: Revision) -> bytes:
        """Encode a revision's principal and context as JSON members, each after a comma."""
        principal = self._principals.get(revision.seq)
        if principal is None:
            if len(self._principals) >= PRINCIPALS_CACHED:
                self._principals.clear()
            principal = self._principals[revision.seq] = principal_in(self._journal.information(revision.seq))
        context = self._context(revision)
        if context is None:
            return author_members(principal)
        return author_members(principal, context.payload, context.erased_by)

    async def listed(self, revisions: Sequence[Revision], reads: Reads, proved: Proved | None) -> list[bytes]:
        """Encode the principal and context of each revision as JSON members, in batches.

        With `proved`, each revision also gets the member `author_proof`.
        """
        found: list[bytes] = []
        for first in range(0, len(revisions), REVISIONS_AT_ONCE):
            part = revisions[first : first + REVISIONS_AT_ONCE]
            contexts = [] if proved is None else [*filter(None, map(self._context, part))]
            while contexts:
                async with reads.slice():
                    contexts = [*self._leaves.place(self._journal, contexts)]
            async with reads.slice():
                found += [self.members(each) + self._proof_member(each, proved) for each in part]
        return found

    def _proof_member(self, revision: Revision, proved: Proved | None) -> bytes:
        if proved is None:
            return b""
        stored = self._journal.information(revision.seq)
        self._information_left_bytes -= len(stored)
        shown = _decode_information(stored) if self._information_left_bytes >= 0 else None
        # Statements can name other tables.
        is_bare = shown is None or shown == Information(shown.by, idempotency_key=shown.idempotency_key)
        proof = AuthorProof(shown if is_bare or proved.may_audit else None, self._context_proof(revision))
        return b',"author_proof":' + _encode(proof)

    def _context_proof(self, revision: Revision) -> ContextProof | None:
        context = self._context(revision)
        if context is None or context.erased_by is not None:
            return None
        path = self._leaves.get(self._journal, context).place.leaf_path
        return ContextProof(self._contexts_id, context.salt.hex(), context.leaf_index, path or "")

    def _context(self, revision: Revision) -> Revision | None:
        found = self._view.get(CONTEXTS_TABLE, revision.tx.hex()) if self._contexts_id else None
        return found if found is not None and found.seq == revision.seq else None
