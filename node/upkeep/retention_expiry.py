"""Erases contents whose retention has ended (storage/retention.py), and ends expired approval requests."""

from __future__ import annotations

import asyncio
import time
from functools import partial

import structlog

from consensus.errors import NotLeader
from consensus.replica import Replica
from node import limits
from node.ledger.committer import CommitError, Committer
from node.ledger.own_ledgers import WRITTEN_BY
from node.stamps import Stamps
from node.upkeep.expiry_pause import ExpiryPause
from stele.format.times import format_time
from stele.rules.erasure import DAY_US
from storage.commands import EndApproval, Erase, Expiry
from storage.errors import ClockBehind, LedgerUnknown
from storage.limits import ERASURE_REVISIONS_MAX
from storage.outcomes import Refused
from storage.store import ExpiringTable, ExpirySearch, Store

REQUEST_EXPIRY_POLL_S = 1.0
"""How often the leader looks for expired requests for approvals."""

EXPIRY_INTERVAL_S = 600.0
"""How often the leader looks for contents whose retention has ended."""

_log = structlog.get_logger("node.expiring")

SEARCHING_SHARE_MAX = 0.2
"""Search for expired contents for at most this share of the time. A table may have millions of documents."""

REASON = "retention: not changed for {days} days"


def check_time(at_us: int, accepted_until_us: int = 0) -> None:
    """Raise ClockBehind if an erasure relies on a time ahead of this node's clock.

    The contents would be lost permanently. So if the leader has a wrong clock or is compromised, the other
    nodes stop instead of erasing what they must keep. If the clocks of a majority were ahead, the erasure is
    committed, and a node that applies it later needs the operator's word: a correction of the ledger's time
    proves nothing, because a compromised leader can append one, too.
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


class RetentionExpiry:
    """Erases expired contents and ends expired requests, as background tasks of the leader."""

    def __init__(
        self, store: Store, replica: Replica, committer: Committer, stamps: Stamps, pause: ExpiryPause
    ) -> None:
        self._store = store
        self._replica = replica
        self._committer = committer
        self._stamps = stamps
        self._pause = pause

    async def run(self) -> None:
        while True:
            if self._replica.is_leader:
                for table in self._store.tables_that_expire():
                    try:
                        await self._expire(table)
                    except (NotLeader, CommitError, LedgerUnknown) as error:
                        _log.info(
                            "contents not expired yet; retrying later",
                            ledger=table.ledger,
                            table=table.id,
                            reason=str(error),
                        )
            await asyncio.sleep(EXPIRY_INTERVAL_S)

    async def run_requests(self) -> None:
        """End requests for approvals soon after they expire, as another background task."""
        while True:
            if self._replica.is_leader:
                await self._end_requests()
            await asyncio.sleep(REQUEST_EXPIRY_POLL_S)

    async def _end_requests(self) -> None:
        try:
            for ledger, ledger_id, tx in self._store.expired_requests(self._stamps.now_us()):
                await self._committer.submit(
                    EndApproval(ledger, tx, WRITTEN_BY, "expired", ledger_id=ledger_id)
                )
        except (NotLeader, CommitError) as error:
            _log.info("requests for approvals not ended yet; retrying later", reason=str(error))

    async def _expire(self, table: ExpiringTable) -> None:
        end_seq = self._store.seq_at(table.ledger, self._stamps.now_us() - table.erase_after_days * DAY_US)
        start: ExpirySearch | None = ExpirySearch()
        while end_seq is not None and start is not None and self._pause.may_expire(table.ledger_id):
            began_s = time.perf_counter()
            found, start = self._store.expired(table, start, end_seq)
            # Apply would refuse these, after each search and for years.
            is_kept = partial(self._store.machine.is_context_kept, table.ledger, table.id)
            found = [each for each in found if not is_kept(each[0], self._stamps.now_us())]
            took_s = time.perf_counter() - began_s
            for key, newest in found:
                await self._erase(table, key, newest)
            await asyncio.sleep(took_s * (1 / SEARCHING_SHARE_MAX - 1))

    async def _erase(self, table: ExpiringTable, key: str, newest: int) -> None:
        """Erase all versions of a document, in as many commands as necessary.

        Ledger and table are named by id, because others may have their names by now. Searching takes long, so
        `apply` checks again that neither the document nor the table's retention has changed.
        """
        first, count = 0, ERASURE_REVISIONS_MAX
        while first <= newest and self._pause.may_expire(table.ledger_id):
            end = min(first + count, newest + 1)
            at = self._stamps.now_us()
            outcome = await self._committer.submit(
                Erase(
                    table.ledger,
                    table.id,
                    key,
                    tuple(range(first, end)),
                    REASON.format(days=table.erase_after_days),
                    self._stamps.transaction_id(at),
                    at,
                    WRITTEN_BY,
                    ledger_id=table.ledger_id,
                    ignores_deletions=True,
                    expiry=Expiry(table.erase_after_days, newest),
                )
            )
            if isinstance(outcome, Refused) and outcome.reason == "erasure-too-large" and end - first > 1:
                count = (end - first) // 2
                continue
            if isinstance(outcome, Refused) and outcome.reason != "already-erased":
                _log.info(
                    "expired contents not erased",
                    ledger=table.ledger,
                    table=table.id,
                    key=key,
                    reason=outcome.detail,
                )
                return
            first = end
