"""Commits the erasures of expired documents: many in one Raft entry, each in a block of its own."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

import structlog

from node.ledger.committer import CommitError, Committer
from node.ledger.own_ledgers import WRITTEN_BY
from node.stamps import Stamps
from node.upkeep.expiry_pause import ExpiryPause
from stele.format.erasure import EXPIRY_REASON
from storage.commands import Erase, Expiry
from storage.limits import ERASURE_REVISIONS_MAX
from storage.outcomes import Outcome, Refused
from storage.store import ExpiringTable
from storage.upkeep.expiry_search import Expired

BATCH_DOCUMENTS_MAX = 80
"""The most expired documents in one batch of erasures.

With a few versions each, they fit into `storage.limits.ERASURE_WALK_ROWS_MAX`.
"""

_log = structlog.get_logger("node.expiring")


class ExpiryStopped(CommitError):
    """This node may no longer expire contents. Nothing was written."""


class BatchResult(NamedTuple):
    """The result of erasing a batch of expired documents.

    `left_over` counts the documents that did not fit in the batch's Raft entry.
    """

    erased: int
    left_over: int
    refused: Sequence[Expired]


class ExpiryBatches:
    """Commits erasures of expired documents at bulk priority, so that clients' single writes go first."""

    def __init__(self, committer: Committer, stamps: Stamps, pause: ExpiryPause) -> None:
        self._committer = committer
        self._stamps = stamps
        self._pause = pause

    async def erase(self, table: ExpiringTable, documents: Sequence[Expired]) -> BatchResult:
        """Erase all versions of these documents. Raises NotLeader and CommitError."""
        short = [each for each in documents if each.version < ERASURE_REVISIONS_MAX]
        waiting = [await self._submit(table, each, range(each.version + 1)) for each in short]
        outcomes = {document: await outcome for document, outcome in zip(short, waiting, strict=True)}
        erased = left_over = 0
        refused: dict[Expired, Refused] = {}
        for document in documents:
            outcome = outcomes.get(document)
            if outcome is None or _reason(outcome) == "erasure-too-large":
                outcome = await self._erase_in_parts(table, document)
            if not isinstance(outcome, Refused):
                erased += 1
            elif outcome.reason == "overloaded":
                left_over += 1
            else:
                refused[document] = outcome
        if refused:
            first, why = next(iter(refused.items()))
            where = {"ledger": table.ledger, "table": table.id, "documents": len(refused), "key": first.key}
            _log.info("expired contents not erased", **where, reason=why.detail)
        return BatchResult(erased, left_over, [*refused])

    async def _erase_in_parts(self, table: ExpiringTable, document: Expired) -> Outcome:
        """Erase a long history, oldest versions first. Returns the last outcome.

        Each part waits for the one before it, so no older version outlasts a newer one.
        """
        first, count = 0, ERASURE_REVISIONS_MAX
        while True:
            versions = range(first, min(first + count, document.version + 1))
            outcome = await (await self._submit(table, document, versions))
            if _reason(outcome) == "erasure-too-large" and len(versions) > 1:
                count = len(versions) // 2
            elif _reason(outcome) in (None, "already-erased") and versions.stop <= document.version:
                first = versions.stop
            else:
                return outcome

    async def _submit(
        self, table: ExpiringTable, document: Expired, versions: range
    ) -> asyncio.Future[Outcome]:
        """Queue one erasure.

        Ledger and table are named by id, because others may have their names by now. Apply checks again that
        neither the document nor the table's rules have changed.
        """

        def check() -> None:
            if not self._pause.may_expire(table.ledger_id):
                raise ExpiryStopped("expiry was paused, or this node no longer leads")

        at = self._stamps.now_us()
        command = Erase(
            table.ledger,
            table.id,
            document.key,
            tuple(versions),
            EXPIRY_REASON.format(days=table.erase_after_days),
            self._stamps.transaction_id(at),
            at,
            WRITTEN_BY,
            ledger_id=table.ledger_id,
            ignores_deletions=True,
            expiry=Expiry(table.erase_after_days, document.version),
        )
        return await self._committer.submit_patiently(command, check=check)


def _reason(outcome: Outcome) -> str | None:
    return outcome.reason if isinstance(outcome, Refused) else None
