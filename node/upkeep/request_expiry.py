"""Deletes the records of old requests, which only serve retries (docs/internals/decisions.md)."""

from __future__ import annotations

import asyncio

import structlog

from consensus.errors import NotLeader
from consensus.replica import Replica
from node.ledger.committer import CommitError, Committer
from node.stamps import Stamps
from node.upkeep.expiry_pause import ExpiryPause
from stele.rules.erasure import DAY_US
from storage.commands import ForgetRequests
from storage.errors import LedgerUnknown
from storage.limits import FORGET_BLOCKS_MAX
from storage.outcomes import Refused
from storage.store import LedgerInfo, Store

REQUESTS_KEPT_DAYS = 32
"""Minimum age of a block before its expired idempotency keys are deleted. The SDK's keys last 30 days."""

FORGET_INTERVAL_S = 600.0
"""How often the leader looks for request records with expired idempotency keys, to delete them."""

FORGET_PAUSE_S = 0.05
"""The pause between batches that delete old idempotency records, to use at most a tenth of a node's time."""

_log = structlog.get_logger("node.forgetting")


class RequestExpiry:
    """The leader's background task that deletes expired idempotency records after `REQUESTS_KEPT_DAYS`."""

    def __init__(
        self, store: Store, replica: Replica, committer: Committer, stamps: Stamps, pause: ExpiryPause
    ) -> None:
        self._store = store
        self._replica = replica
        self._committer = committer
        self._stamps = stamps
        self._pause = pause
        # By ledger id, how many blocks have nothing to forget.
        self._examined: dict[bytes, int] = {}

    async def run(self) -> None:
        while True:
            if self._replica.is_leader:
                ledgers = self._store.ledgers()
                self._examined = {each.id: self._examined.get(each.id, 0) for each in ledgers}
                for ledger in ledgers:
                    try:
                        await self._forget(ledger)
                    except (NotLeader, CommitError, LedgerUnknown) as error:
                        _log.info(
                            "old requests not forgotten yet; retrying later",
                            ledger=ledger.name,
                            reason=str(error),
                        )
            await asyncio.sleep(FORGET_INTERVAL_S)

    async def _forget(self, ledger: LedgerInfo) -> None:
        """Scan a ledger's old blocks, and delete the request records whose idempotency keys have expired."""
        now_us = self._stamps.now_us()
        newest = self._store.seq_at(ledger.name, now_us - REQUESTS_KEPT_DAYS * DAY_US)
        end = 0 if newest is None else newest + 1
        start = max(self._examined[ledger.id], self._store.forgotten_size(ledger.name))
        while start < end and not self._pause.doubts_clock():
            some = range(start, min(start + FORGET_BLOCKS_MAX, end))
            if self._store.has_expired_key(ledger.name, some, now_us):
                command = ForgetRequests(ledger.name, some.start, some.stop - 1, ledger.id)
                if isinstance(await self._committer.submit(command), Refused):
                    return  # The ledger was deleted, or is being imported.
            self._examined[ledger.id] = start = some.stop
            await asyncio.sleep(FORGET_PAUSE_S)
