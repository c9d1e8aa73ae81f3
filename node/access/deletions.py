"""Delays a ledger's deletion until all members have applied the removal of its approval rules.

Deleting a ledger also deletes the signatures that approved the removal. If a node that still has the rules
then gets a snapshot, the missing ledger looks like an attack, and the node stops
(storage/snapshot/received/rules.py). It compares the snapshot with its store, so unapplied entries in its log
are not enough.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import msgspec

from consensus.config import ReplicaStatus
from consensus.errors import NotLeader
from node import limits
from node.ledger.committer import CommitError, Committer, CommitUnknown, Overloaded
from node.ledger.ledger_acts import LedgerActs
from node.ledger.reads import Reads
from storage.commands import DropLedger
from storage.outcomes import Outcome
from storage.store import Store

DELETION_CONFIRM_TIMEOUT_S = 3.0
"""How long a ledger's deletion waits for members to apply the removal of its approval rules."""

DELETION_POLL_S = 0.05
"""How often a waiting deletion of a ledger polls the members' progress."""


class MembersBehind(CommitError):
    """A ledger was not deleted, because a node may not have applied the removal of its approval rules."""


class _Progress(msgspec.Struct):
    """A member's id and last applied Raft index, from GET /v1/cluster."""

    node: str
    applied_index: int


@dataclass
class Deletions:
    """Commits deletions of ledgers, on the leader. `get` is `Forwarder.get`."""

    store: Store
    committer: Committer
    reads: Reads
    status: Callable[[], ReplicaStatus]
    get: Callable[[str, str, float], Awaitable[bytes | None]]

    async def submit(self, command: DropLedger, acts: LedgerActs, by: str) -> Outcome:
        """Commit a deletion; return its outcome, also if it was refused.

        Raises MembersBehind, and what Reads.strong and Committer.submit raise.
        """
        await self.reads.strong()  # After a change of leader, the store may lag behind.
        ledger, confirmed = command.ledger, None
        # Rules may begin and end again during the wait.
        while (signed := self.store.last_signed_rules(ledger, command.ledger_id)) not in (None, confirmed):
            # Not left to `apply`, which might follow a removal of the rules that is in progress.
            refused = self.store.machine.refusal_of_deletion(ledger)
            if refused is not None:
                return refused
            await self._confirm(ledger)
            confirmed = signed
        return await acts.submit(command, by)

    async def _confirm(self, ledger: str) -> None:
        """Wait until every member has durably applied all that this node has."""
        status = self.status()
        behind = {each.id for each in status.members} - {status.node_id}
        try:
            async with asyncio.timeout(DELETION_CONFIRM_TIMEOUT_S) as limit:
                applied = status.applied_index
                await asyncio.gather(*(self._ask(each, applied, behind, limit) for each in behind))
                # Applying does not sync. A member's next write to its log does (consensus/state_machine.py).
                await self.committer.settle()
                index = self.status().applied_index
                while behind := self._lacking(index):  # noqa: ASYNC110
                    await asyncio.sleep(limits.LEADER_POLL_S)
        except (TimeoutError, CommitUnknown) as error:
            if not behind:
                raise Overloaded("earlier writes were not confirmed in time; nothing was deleted") from error
            raise MembersBehind(
                f"ledger {ledger!r} had approval rules or holds that need signatures, and "
                f"{', '.join(sorted(behind))} may not know that they ended: delete it once `stele cluster "
                "status --wait` succeeds and the leader reaches the HTTP address of every node, or after "
                "removing the lost node from the cluster"
            ) from None

    async def _ask(self, node_id: str, index: int, behind: set[str], limit: asyncio.Timeout) -> None:
        """Poll a member until it has applied entry `index`, then remove it from `behind`.

        Raft's own messages do not report the applied index.
        """
        while not await self._has_applied(node_id, index):
            if limit.expired():  # A request that times out at the same moment swallows the cancellation.
                raise TimeoutError
            await asyncio.sleep(DELETION_POLL_S)
        behind.remove(node_id)

    async def _has_applied(self, node_id: str, index: int) -> bool:
        body = await self.get(node_id, "/v1/cluster?consistency=snapshot", DELETION_CONFIRM_TIMEOUT_S)
        try:
            told = msgspec.json.decode(body or b"", type=_Progress)
        except msgspec.MsgspecError:
            return False
        return told.node == node_id and told.applied_index >= index

    def _lacking(self, index: int) -> set[str]:
        """The members whose log is not known to have this entry. Raises NotLeader."""
        status = self.status()
        if status.leader_id != status.node_id:
            raise NotLeader(status.leader_id)
        return {each.id for each in status.members if (each.match_index or 0) < index}
