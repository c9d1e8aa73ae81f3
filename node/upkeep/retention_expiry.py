"""Erases contents whose retention has ended, and ends expired approval requests."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Collection
from dataclasses import dataclass

import structlog

from consensus.errors import NotLeader
from consensus.replica import Replica
from node import limits
from node.ledger.committer import CommitError, Committer
from node.ledger.own_ledgers import WRITTEN_BY
from node.stamps import Stamps
from node.upkeep.attachment_cleanup import paced
from node.upkeep.expiry_batches import BATCH_DOCUMENTS_MAX, ExpiryBatches
from node.upkeep.expiry_pause import ExpiryPause
from stele.format.names import table_number
from stele.format.times import format_time
from stele.rules.erasure import DAY_US
from storage.commands import EndApproval
from storage.errors import ClockBehind
from storage.store import ExpiringTable, Store
from storage.upkeep.expiry_cursor import ExpiryCursor, load_cursors, save_cursors
from storage.upkeep.expiry_search import Expired, SearchStep

REQUEST_EXPIRY_POLL_S = 1.0
"""How often the leader looks for expired requests for approvals."""

EXPIRY_INTERVAL_S = 600.0
"""The least time between two passes that erase a table's expired contents.

After each pass, all nodes must rewrite database files to purge the erased bytes.
"""

EXPIRY_POLL_S = 1.0
EXPIRY_POLL_S_PER_TABLE = 0.01
"""Checks for expired contents are this far apart per table with expiry, but at least EXPIRY_POLL_S."""

CURSORS_SAVED_S = 10.0
STEPS_PER_VISIT_MAX = 200
"""After so many searches and batches in one table, the other tables get their turn."""

_log = structlog.get_logger("node.expiring")

SEARCHING_SHARE_MAX = 0.2
"""The largest share of the time spent on searches that find no expired documents."""


def check_time(at_us: int, accepted_until_us: int = 0) -> None:
    """Raise ClockBehind if an erasure relies on a time ahead of this node's clock.

    Erasure is permanent, so if the leader has a wrong clock or is compromised, the other nodes stop rather
    than erase too early. If a majority's clocks were ahead, the erasure is already committed, and the
    operator must allow it with the setting `accept_erasures_until` (`accepted_until_us`). A time correction
    in the ledger is not enough, because a compromised leader could append that too.
    """
    if at_us <= accepted_until_us:
        return
    ahead_us = at_us - time.time_ns() // 1000
    if ahead_us > limits.TIME_TRUSTED_AHEAD_S * 1_000_000:
        raise ClockBehind(
            f"an erasure relies on the time {format_time(at_us)}, {ahead_us // 1_000_000} s ahead of this "
            "node's clock. If this clock is wrong, correct it. If the clocks of a majority were ahead when "
            "the contents were erased, set accept_erasures_until to the latest time that they showed: see "
            "docs/runbooks/clocks.md. Otherwise the leader was compromised: see "
            "docs/runbooks/attack.md"
        )


@dataclass
class _Progress:
    """This node's progress in erasing one table's expired contents.

    A run is one pass over the table. It erases the contents that had expired when the pass began.
    """

    cursor: ExpiryCursor
    oldest_due_us: int | None = None
    run_at_us: int | None = None
    """When the current pass over the table's expired contents began; None between passes."""
    next_run_s: float = -math.inf
    """The earliest start of the next run, on the event loop's clock."""
    retry_s: float = EXPIRY_POLL_S
    batch_size: int = BATCH_DOCUMENTS_MAX
    refused: Collection[Expired] = ()
    """The documents whose erasure was refused in the last batch."""
    erased: int = 0
    """The number of documents erased since the last log line."""

    def begin_run(self, at_us: int) -> None:
        self.run_at_us, self.refused = at_us, ()
        self.cursor.retry()

    def end_run(self, next_run_s: float) -> None:
        self.run_at_us, self.next_run_s = None, next_run_s


class RetentionExpiry:
    """Erases expired contents and ends expired requests, as background tasks.

    Only the leader erases. All nodes search, so that a new leader continues at the same place.
    """

    def __init__(
        self, store: Store, replica: Replica, committer: Committer, stamps: Stamps, pause: ExpiryPause
    ) -> None:
        self._store = store
        self._replica = replica
        self._committer = committer
        self._stamps = stamps
        self._pause = pause
        self._batches = ExpiryBatches(committer, stamps, pause)
        self._progress = {
            (each.ledger_id, each.table_id): _Progress(each) for each in load_cursors(store.engine)
        }

    def overdue_s(self) -> dict[str, float]:
        """For each ledger whose contents expire, the time since its oldest erasable document has expired."""
        now_us, found = self._stamps.now_us(), dict[str, float]()
        for table in self._store.tables_that_expire():
            progress = self._progress.get((table.ledger_id, table.id))
            due_us = now_us if progress is None or progress.oldest_due_us is None else progress.oldest_due_us
            found[table.ledger] = max(found.get(table.ledger, 0.0), (now_us - due_us) / 1_000_000)
        return found

    async def run(self) -> None:
        clock = asyncio.get_running_loop().time
        saved_s = clock()
        while True:
            tables, is_busy = self._store.tables_that_expire(), False
            async for table in paced(tables):
                is_busy |= await self._expire(table)
            if clock() >= saved_s + min(CURSORS_SAVED_S, EXPIRY_INTERVAL_S):
                self._save_cursors()
                saved_s = clock()
            if not is_busy:
                poll_s = max(EXPIRY_POLL_S, len(tables) * EXPIRY_POLL_S_PER_TABLE)
                await asyncio.sleep(min(poll_s, EXPIRY_INTERVAL_S))

    async def run_requests(self) -> None:
        """Close expired approval requests while this node is the leader, as a background task."""
        while True:
            if self._replica.is_leader:
                await self._end_requests()
            await asyncio.sleep(REQUEST_EXPIRY_POLL_S)

    async def _end_requests(self) -> None:
        try:
            for ledger, ledger_id, tx in self._store.expired_requests(self._stamps.now_us()):
                if self._pause.doubts_clock():
                    return
                await self._committer.submit(
                    EndApproval(ledger, tx, WRITTEN_BY, "expired", ledger_id=ledger_id)
                )
        except (NotLeader, CommitError) as error:
            _log.info("requests for approvals not ended yet; retrying later", reason=str(error))

    def _progress_of(self, table: ExpiringTable) -> _Progress:
        key = table.ledger_id, table.id
        if key not in self._progress:
            self._progress[key] = _Progress(ExpiryCursor.at(*key, table_number(table.id)))
        return self._progress[key]

    def _save_cursors(self) -> None:
        """Save each table's position in the scan for expired contents; drop tables without expiry."""
        tables = {(each.ledger_id, each.id) for each in self._store.tables_that_expire()}
        self._progress = {key: each for key, each in self._progress.items() if key in tables}
        save_cursors(self._store.engine, [each.cursor for each in self._progress.values()])

    async def _expire(self, table: ExpiringTable) -> bool:
        """Find and erase a table's expired documents, for a bounded number of steps; True if work remains."""
        progress, steps = self._progress_of(table), 0
        try:
            while steps < STEPS_PER_VISIT_MAX and await self._step(table, progress):
                steps += 1
        except (NotLeader, CommitError) as error:
            progress.retry_s = min(2 * progress.retry_s, EXPIRY_INTERVAL_S)
            progress.end_run(asyncio.get_running_loop().time() + progress.retry_s)
            event = "contents not expired yet; retrying later"
            _log.info(event, ledger=table.ledger, table=table.id, reason=str(error))
        if progress.erased:
            _log.info(
                "expired contents erased", ledger=table.ledger, table=table.id, documents=progress.erased
            )
            progress.erased = 0
        return steps == STEPS_PER_VISIT_MAX

    async def _step(self, table: ExpiringTable, progress: _Progress) -> bool:
        """Search for expired documents, and erase one batch if an expiry run is in progress.

        Returns whether another step must follow.
        """
        state = self._store.machine.ledgers.get(table.ledger)
        if state is None or state.row.id != table.ledger_id or state.phase != "live":
            return False
        now_s, now_us, began_s = asyncio.get_running_loop().time(), self._stamps.now_us(), time.perf_counter()
        is_allowed = state.row.takes_erasures and self._pause.may_expire(table.ledger_id)
        if not is_allowed:
            progress.end_run(-math.inf)
        count_max = min(progress.batch_size, self._committer.pacing.portion(BATCH_DOCUMENTS_MAX))
        age_us, at_us = table.erase_after_days * DAY_US, min(now_us, progress.run_at_us or now_us)
        search = SearchStep(self._store.engine, state, progress.cursor, age_us, at_us)
        found = search.find(count_max if progress.run_at_us else 0, progress.refused)
        if found.is_complete or found.oldest_due_us:
            progress.oldest_due_us = found.oldest_due_us
        if found.documents:
            async with self._committer.pacing.step():
                await self._erase(table, progress, found.documents)
        elif found.oldest_due_us and is_allowed and not progress.run_at_us and now_s >= progress.next_run_s:
            progress.begin_run(now_us)
        elif not found.is_complete:
            await _pause_for_share(began_s, SEARCHING_SHARE_MAX)
        else:
            if progress.run_at_us:
                progress.end_run(now_s + EXPIRY_INTERVAL_S)
            return False
        return True

    async def _erase(self, table: ExpiringTable, progress: _Progress, documents: list[Expired]) -> None:
        done = await self._batches.erase(table, documents)
        progress.erased += done.erased
        progress.refused, progress.retry_s = done.refused, EXPIRY_POLL_S
        # An entry reads only so much, which depends on the documents' sizes and histories.
        fitting = len(documents) - done.left_over if done.left_over else progress.batch_size + 1
        progress.batch_size = min(max(fitting, 1), BATCH_DOCUMENTS_MAX)


async def _pause_for_share(began_s: float, share: float) -> None:
    """Pause, so that the work since `began_s` takes this share of the time."""
    await asyncio.sleep(min((time.perf_counter() - began_s) * (1 / share - 1), EXPIRY_POLL_S))
