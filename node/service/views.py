"""Selects the view of a ledger that a read requests."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import msgspec

from node.ledger.past import Past
from node.ledger.reads import Reads
from node.ledger.sealing import Sealing
from node.problems import Problem
from stele.format.errors import InvalidTime
from stele.format.tiles import TilePlace
from stele.format.times import parse_time
from storage.apply.moving import stopped_by
from storage.errors import BlockUnknown, LedgerImporting
from storage.journal.blocks import Journal
from storage.rows import Sealed
from storage.store import Store
from storage.view import View


class Reading(msgspec.Struct):
    """The state of a ledger that a client wants to read.

    `ledger_id` is empty for any ledger with this name, and `as_of` is an RFC 3339 time. The callback
    `shows(ledger_id, seq)` records which block was read, so that even an error response can name the block.
    """

    ledger: str
    ledger_id: bytes
    shows: Callable[[bytes, int], None]
    is_strong: bool = True
    min_seq: int | None = None
    as_of_seq: int | None = None
    as_of: str | None = None


@dataclass
class Views:
    """Views of ledgers with the requested freshness."""

    store: Store
    reads: Reads
    past: Past
    sealing: Sealing

    async def fresh(self, reading: Reading) -> None:
        """Wait until the store is as fresh as the reader requires.

        Only a snapshot read waits for a requested block: a strong read already sees all committed blocks.
        With `as_of`, also wait until the state at that time can no longer change. Raises NotLeader,
        ReadFailed, NotCaughtUp, LedgerUnknown, LedgerReplaced, BlockUnknown, and what `Past.reached` raises.
        """
        ledger, wanted = reading.ledger, reading.ledger_id
        here = None if reading.is_strong else self.store.ledger(ledger)
        if reading.is_strong or (wanted and (here is None or here.id != wanted)):
            # Only the leader knows which of two ledgers with the same name was deleted.
            await self.reads.strong()
        else:
            # A node that lacks a named block must wait, and cannot say that it does not exist.
            named = [seq for seq in (reading.min_seq, reading.as_of_seq) if seq is not None]
            await self.reads.at_least(ledger, max(named, default=None), wanted)
        if reading.as_of is not None:
            await self.past.reached(ledger, _time_us(reading.as_of))
        if wanted:
            self.store.check_identity(ledger, wanted)
        if reading.min_seq is not None:
            self.store.view(ledger, reading.min_seq)

    async def view(self, reading: Reading) -> View:
        """The requested view: now, as of a block, or as of a time."""
        await self.fresh(reading)
        ledger, seq = reading.ledger, self._seq_of(reading)
        if seq is None and reading.as_of is not None:
            reading.shows(self.store.view(ledger).ledger_id, 0)
            raise Problem("not-found", f"ledger {ledger!r} did not exist at that time", field="as_of")
        view = self.store.view(ledger, seq)
        reading.shows(view.ledger_id, view.seq)
        return view

    async def documents(self, reading: Reading) -> View:
        """The requested view, to read documents from it. Raises as `check_complete` does."""
        view = await self.view(reading)
        check_complete(view)
        return view

    async def proved(self, reading: Reading) -> tuple[View, Sealed]:
        """The requested view, and the newest seal, which covers the view and block `min_seq`.

        Without `as_of` and `as_of_seq`, the view is as of that seal. Both results are invalid after the next
        `await`. For a time before the ledger existed, the view shows its first block, which has no documents.
        Raises NotSealed when no seal comes in time, and as `check_complete` does.
        """
        ledger = reading.ledger
        await self.fresh(reading)
        dated = reading.as_of is not None or reading.as_of_seq is not None
        seq = self._seq_of(reading) or 0 if dated else None
        view = self.store.view(ledger, seq)
        check_complete(view)
        covered_seq = view.seq if reading.min_seq is None else max(view.seq, reading.min_seq)
        sealed = await self.sealing.covering(ledger, covered_seq)
        self.store.check_identity(ledger, view.ledger_id)
        view = self.store.view(ledger, view.seq if dated else sealed.size - 1)
        reading.shows(view.ledger_id, view.seq)
        return view, sealed

    def _seq_of(self, reading: Reading) -> int | None:
        """Return the number of the block to read at: the earlier of `as_of_seq` and `as_of`.

        Returns None in two cases: neither is given, or `as_of` is a time before the ledger existed.
        """
        asked = reading.as_of_seq
        if reading.as_of is None:
            return asked
        seq = self.store.seq_at(reading.ledger, _time_us(reading.as_of))
        return seq if asked is None or seq is None else min(seq, asked)

    async def journal(self, reading: Reading, size: int | None = None, *, required: bool = True) -> Journal:
        """Return a ledger's journal, after a strong read unless this node already has `size` blocks.

        Raises BlockUnknown if the journal is still too short and `required` is true. Also raises NotLeader
        if the leader must answer, LedgerUnknown and LedgerReplaced.
        """
        ledger, wanted = reading.ledger, reading.ledger_id
        info = self.store.ledger(ledger)
        if size is None or info is None or info.size < size or (wanted and info.id != wanted):
            await self.reads.strong()
        if wanted:
            self.store.check_identity(ledger, wanted)
        journal = self.store.journal(ledger)
        reading.shows(journal.ledger_id, journal.size - 1)
        if size is not None and journal.size < size and required:
            raise BlockUnknown(size - 1, journal.size)
        return journal

    async def published(self, ledger: str, level: int, place: TilePlace) -> Journal:
        """Return the journal from which to serve a tile, a fixed-size part of its Merkle tree.

        Raises Problem unless a checkpoint covers the whole tile, and NotLeader if the leader must answer.
        """
        size = place.tree_size(level)
        if self.store.ledger(ledger) is None or not self._covers(ledger, size):
            await self.reads.strong()
        journal = self.store.journal(ledger)
        if not self._covers(ledger, size):
            raise Problem("tile-unknown", f"no checkpoint of ledger {ledger!r} covers all of this tile")
        return journal

    def _covers(self, ledger: str, size: int) -> bool:
        """Whether this node's newest seal, and so a checkpoint, covers `size` blocks."""
        sealed = self.store.sealed(ledger)
        return sealed is not None and sealed.size >= size


def check_complete(view: View) -> None:
    """Refuse a read of the present from a copy that may lack the ledger's later writes and erasures.

    Such a copy still describes its own tables, rules and blocks. Raises LedgerImporting and Problem.
    """
    if not view.is_incomplete:
        return
    if view.move is None:
        raise LedgerImporting(view.ledger, "can be read only as of a block")
    if view.move.state == "committed":
        raise Problem("overloaded", stopped_by(view.ledger, view.move).detail)
    raise Problem(
        "ledger-read-only",
        f"ledger {view.ledger!r} has moved to cluster {view.move.target}, which has its later writes and "
        "erasures: read there, or read this copy as of a block",
    )


def _time_us(as_of: str) -> int:
    try:
        return parse_time(as_of)
    except InvalidTime as error:
        raise Problem("invalid-parameter", str(error), field="as_of") from error
