"""Refuses to delete ledgers that had approval rules while a member could not verify the deletion.

A deletion removes the signatures that ended the rules. A node that was down then, and gets a snapshot,
cannot tell it from an attack, and stops (storage/snapshot/received_rules.py).
"""

from __future__ import annotations

from collections.abc import Callable

from consensus.config import MemberStatus, ReplicaStatus
from node.ledger.committer import CommitError
from storage.commands import Command, DropLedger
from storage.errors import LedgerUnknown
from storage.store import Store

_SILENCE_S_MAX = 1.0
"""A member that hangs keeps its connection, and may lack only a few entries."""


class MembersBehind(CommitError):
    """A member may not have applied the end of the ledger's rules. Nothing was written."""


class Deletions:
    """Admits deletions on the leader."""

    def __init__(self, store: Store, status: Callable[[], ReplicaStatus]) -> None:
        self._store = store
        self._status = status

    def admit(self, command: Command) -> None:
        """Raise MembersBehind for a deletion that has to wait for a member."""
        if not isinstance(command, DropLedger):
            return
        status = self._status()
        behind = [each.id for each in status.members if not _follows(each)]
        if not behind or status.leader_id != status.node_id:
            return
        try:
            needed_signatures = self._store.ever_needed_signatures(command.ledger)
        except LedgerUnknown:  # `apply` refuses the command.
            return
        if needed_signatures:
            raise MembersBehind(
                f"ledger {command.ledger!r} had approval rules or holds that need signatures, and "
                f"{', '.join(behind)} may not know that they ended: delete it once `stele cluster status "
                "--wait` succeeds, or after removing the lost node from the cluster"
            )


def _follows(member: MemberStatus) -> bool:
    is_heard = member.last_heard_s is not None and member.last_heard_s <= _SILENCE_S_MAX
    return member.connected and member.caught_up and is_heard
