"""Builds new indexes on the leader, with one Raft entry after another.

Each command indexes the next documents. The progress is part of the replicated state, so a new leader
continues where the last one stopped.
"""

from __future__ import annotations

import asyncio
from typing import Protocol

import structlog

from consensus.errors import ConsensusError
from node import limits
from node.ledger.applied import Idle
from node.ledger.committer import CommitError, Submitter
from node.ledger.pacing import Pacing
from storage.commands import BuildIndex
from storage.store import Store

COMMANDS_PER_ENTRY = 2
"""Build commands in one Raft entry, for an index that is neither unique nor provable.

Clients' writes wait for such an entry, which takes a few milliseconds.
"""

_log = structlog.get_logger("node.indexing")


class Log(Protocol):
    """The part of a replica's interface that index builds use."""

    @property
    def is_leader(self) -> bool: ...


class Indexing:
    """Builds indexes, as a background task."""

    def __init__(self, store: Store, log: Log, submitter: Submitter, pacing: Pacing) -> None:
        self._pacing = pacing
        self._store = store
        self._log = log
        self._submitter = submitter

    async def run(self, idle: Idle) -> None:
        refused = False
        while True:
            commands = self._next() if self._log.is_leader else []
            if not commands:
                await idle()
                continue
            try:
                await self._pacing.wait_for_stores()
                async with self._pacing.step():
                    # Ahead of bulk loads, which would block it as long as they last.
                    await asyncio.gather(*[self._submitter.submit_ahead(each) for each in commands])
                refused = False
            except (ConsensusError, CommitError) as error:
                if not refused:
                    _log.info(
                        "could not continue building an index; retrying",
                        table=commands[0].table,
                        reason=str(error),
                    )
                refused = True
                await asyncio.sleep(limits.INDEX_RETRY_S)

    def _next(self) -> list[BuildIndex]:
        """The commands of the next Raft entry, for the oldest index that is not ready."""
        found = [
            (index, state, table)
            for state in self._store.machine.ledgers.values()
            for table in state.indexed.values()
            for index in table.kept_indexes
            if index.progress.state == "building"
        ]
        if not found:
            return []
        index, state, table = min(found, key=lambda each: (each[1].number, each[0].number))
        is_costly = index.provable or index.definition.unique
        count = 1 if is_costly else self._pacing.portion(COMMANDS_PER_ENTRY)
        return [BuildIndex(state.name, table.name, index.number, state.row.id)] * count
