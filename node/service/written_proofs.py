"""Proves the revisions of a transaction that was committed on this node, under one checkpoint."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from node.problems import Problem
from node.service.proofs import AsksCosignatures, Proofs, Prover
from stele.verify.proof_shape import DocumentProof
from storage.outcomes import Committed
from storage.rows import Sealed
from storage.view import Revision, View


class Made(NamedTuple):
    """A revision that a write has made. `sent` is the request's document, or None if it is not known."""

    table: str
    key: str
    version: int
    sent: bytes | None = None
    is_update: bool = False

    def may_differ(self, stored: Revision, view: View) -> bool:
        """Whether the table's declaration may have changed the document that was sent."""
        if self.sent is None:
            return view.declarations(self.table).of_revision(stored.seq, view.seq) is not None
        return self.sent != stored.payload


class ProvedRevision(NamedTuple):
    """An update also has the proof of the `previous` version, with its content. Both lack the checkpoint."""

    revision: Revision
    proof: DocumentProof
    previous: DocumentProof | None


async def prove_written(
    proofs: Proofs, ledger: str, query: AsksCosignatures, block: Committed, made: Sequence[Made]
) -> tuple[list[ProvedRevision], str, int]:
    """Return the proofs, their checkpoint, and its size. Raises as `Proofs.cosigned` does, and NotSealed."""

    async def covered() -> Sealed:
        return await proofs.views.sealing.covering(ledger, block.seq)

    def prove(prover: Prover) -> list[ProvedRevision]:
        found = [_revision(prover.view, each.table, each.key, each.version) for each in made]
        if any(each.tx != block.tx for each in found):
            raise Problem("not-found", "another table or ledger has the name now")
        before = {
            each: _revision(prover.view, each.table, each.key, each.version - 1)
            for each in made
            if each.is_update
        }
        if not prover.place([*found, *before.values()]):
            return []
        return [
            ProvedRevision(
                revision,
                prover.revision(each.table, revision),
                prover.revision(each.table, before[each], with_data=True) if each.is_update else None,
            )
            for each, revision in zip(made, found, strict=True)
        ]

    return await proofs.proved(ledger, query, covered, prove)


def _revision(view: View, table: str, key: str, version: int) -> Revision:
    if (found := view.version(table, key, version)) is None:
        raise Problem("not-found", "another table or ledger has the name now")
    return found
