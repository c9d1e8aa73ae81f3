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
from storage.ledger_state import LedgerState
from storage.limits import FORGET_BLOCKS_MAX
from storage.outcomes import Refused
from storage.store import Store

REQUESTS_KEPT_DAYS = 32
"""Minimum age of a block before its expired idempotency keys are deleted. The SDK's keys last 30 days."""

FORGET_INTERVAL_S = 600.0
"""How often a node looks for request records with expired idempotency keys, to delete them."""

FORGET_PAUSE_S = 0.05
"""The pause between batches that delete old idempotency records, to use at most a tenth of a node's time."""

_log = structlog.get_logger("node.forgetting")


class RequestExpiry:
    """A background task that deletes expired idempotency records after `REQUESTS_KEPT_DAYS`.

    Only the leader deletes. All nodes search, so that a new leader continues at the same place.
    """

    def __init__(
        self, store: Store, replica: Replica, committer: Committer, stamps: Stamps, pause: ExpiryPause
    ) -> None:
        self._store = store
        self._replica = replica
        self._committer = committer
        self._stamps = stamps
        self._pause = pause

    async def run(self) -> None:
        if not self._replica.is_leader:
            await asyncio.sleep(FORGET_INTERVAL_S)  # Catching up comes first.
        while True:
            for ledger in [*self._store.machine.ledgers.values()]:
                try:
                    await self._forget(ledger)
                except (NotLeader, CommitError, LedgerUnknown) as error:
                    _log.info(
                        "old requests not forgotten yet; retrying later",
                        ledger=ledger.name,
                        reason=str(error),
                    )
            await asyncio.sleep(FORGET_INTERVAL_S)

    async def _forget(self, ledger: LedgerState) -> None:
        """Scan a ledger's old blocks, and delete the request records whose idempotency keys have expired."""
        ledger.check_not_deleted()
        now_us = self._stamps.now_us()
        newest = self._store.seq_at(ledger.name, now_us - REQUESTS_KEPT_DAYS * DAY_US)
        end = 0 if newest is None else newest + 1
        start = max(ledger.examined_size, self._store.forgotten_size(ledger.name))
        while start < end and not ledger.deleted and not self._pause.doubts_clock():
            some = range(start, min(start + FORGET_BLOCKS_MAX, end))
            if self._store.has_expired_key(ledger.name, some, now_us):
                if not self._replica.is_leader:
                    return
                command = ForgetRequests(ledger.name, some.start, some.stop - 1, ledger.row.id)
                if isinstance(await self._committer.submit(command), Refused):
                    return  # The ledger was deleted, or is being imported.
            ledger.examined_size = start = some.stop
            await asyncio.sleep(FORGET_PAUSE_S)
