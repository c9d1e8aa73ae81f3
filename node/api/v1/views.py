"""Selects the view of a ledger that a read requests."""

from __future__ import annotations

from dataclasses import dataclass

from msgspec import UNSET

from node.api.edge.parameters import LedgerQuery, ReadQuery, ViewQuery, parse_moment
from node.api.edge.problems import Problem
from node.api.edge.route import Call
from node.ledger.past import Past
from node.ledger.reads import Reads
from node.ledger.sealing import Sealing
from storage.errors import BlockUnknown
from storage.journal.blocks import Journal
from storage.rows import Sealed
from storage.store import Store
from storage.view import View


@dataclass
class Views:
    """Views of ledgers with the requested freshness."""

    store: Store
    reads: Reads
    past: Past
    sealing: Sealing

    async def fresh(self, ledger: str, query: ReadQuery) -> None:
        """Wait until the store is as fresh as the query requires.

        Raises NotLeader, ReadFailed, NotCaughtUp, LedgerUnknown, LedgerReplaced or BlockUnknown. After a
        strong read, a missing block does not exist; only a snapshot read may wait for one. With `as_of`, the
        state at that time is final afterwards, or `Past.reached` raises an error.
        """
        wanted = query.wanted_ledger
        here = self.store.ledger(ledger)
        if query.consistency == "strong" or (wanted and (here is None or here.id != wanted)):
            # Only the leader knows which of two ledgers with the same name was deleted.
            await self.reads.strong()
        else:
            await self.reads.at_least(ledger, _awaited_seq(query), wanted)
        if isinstance(query, ViewQuery) and query.as_of is not UNSET:
            await self.past.reached(ledger, parse_moment("as_of", query.as_of))
        if wanted:
            self.store.check_identity(ledger, wanted)
        if query.min_seq is not UNSET:
            self.store.view(ledger, query.min_seq)

    async def view(self, call: Call, query: ReadQuery) -> View:
        """The view that the query requests: now, as of a block, or as of a time.

        The answer's headers name its block.
        """
        ledger = call.names[0]
        await self.fresh(ledger, query)
        seq = None
        if isinstance(query, ViewQuery):
            seq = self._seq_of(ledger, query)
            if seq is None and query.as_of is not UNSET:
                call.shows(self.store.view(ledger).ledger_id, 0)
                raise Problem("not-found", f"ledger {ledger!r} did not exist at that time", field="as_of")
        view = self.store.view(ledger, seq)
        call.shows(view.ledger_id, view.seq)
        return view

    async def proved(self, call: Call, query: ReadQuery) -> tuple[View, Sealed]:
        """As `view`, with the newest seal, which covers the view and block `min_seq`.

        Without `as_of` and `as_of_seq`, the view is as of that seal. Both results are invalid after the next
        `await`. For a time before the ledger existed, the view shows its first block, which has no documents.
        Raises NotSealed when no seal comes in time.
        """
        ledger = call.names[0]
        await self.fresh(ledger, query)
        asked = query if isinstance(query, ViewQuery) else None
        dated = asked is not None and not (asked.as_of is UNSET and asked.as_of_seq is UNSET)
        seq = self._seq_of(ledger, asked) or 0 if asked is not None and dated else None
        view = self.store.view(ledger, seq)
        covered_seq = view.seq if query.min_seq is UNSET else max(view.seq, query.min_seq)
        sealed = await self.sealing.covering(ledger, covered_seq)
        self.store.check_identity(ledger, view.ledger_id)
        view = self.store.view(ledger, view.seq if dated else sealed.size - 1)
        call.shows(view.ledger_id, view.seq)
        return view, sealed

    def _seq_of(self, ledger: str, query: ViewQuery) -> int | None:
        """The block to show: the earlier of `as_of_seq` and `as_of`.

        None means now, or a time before the ledger existed.
        """
        asked = None if query.as_of_seq is UNSET else query.as_of_seq
        if query.as_of is UNSET:
            return asked
        seq = self.store.seq_at(ledger, parse_moment("as_of", query.as_of))
        return seq if asked is None or seq is None else min(seq, asked)

    async def journal(
        self, call: Call, query: LedgerQuery, size: int | None = None, *, required: bool = True
    ) -> Journal:
        """The journal with at least `size` blocks.

        Uses this node's journal if it is long enough, else the leader's, which may be shorter unless the
        blocks are `required`. Raises NotLeader if the leader must answer, LedgerUnknown, LedgerReplaced and
        BlockUnknown.
        """
        ledger, wanted = call.names[0], query.wanted_ledger
        info = self.store.ledger(ledger)
        if size is None or info is None or info.size < size or (wanted and info.id != wanted):
            await self.reads.strong()
        if wanted:
            self.store.check_identity(ledger, wanted)
        journal = self.store.journal(ledger)
        call.shows(journal.ledger_id, journal.size - 1)
        if size is not None and journal.size < size and required:
            raise BlockUnknown(size - 1, journal.size)
        return journal


def _awaited_seq(query: ReadQuery) -> int | None:
    """The newest block that the query names.

    A node that lacks it must wait, and cannot say that it does not exist.
    """
    named = [query.min_seq, query.as_of_seq if isinstance(query, ViewQuery) else UNSET]
    return max((seq for seq in named if seq is not UNSET), default=None)
