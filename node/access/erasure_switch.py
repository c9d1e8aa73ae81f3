"""The setting `allow_erasure = false`: the leader proposes nothing that erases contents."""

from __future__ import annotations

from node.ledger.committer import CommitError
from stele.rules.system import ATTACHMENTS_TABLE
from storage.commands import Command, Erase, RequestApproval, SetRetention, SignApproval
from storage.store import Store


class ErasureNotAllowed(CommitError):
    """`allow_erasure = false` forbids the command. Nothing was written."""


def refuse_erasure(store: Store, command: Command) -> None:
    """Raise ErasureNotAllowed if the command erases, requests or approves an erasure, or sets an expiry."""
    if (
        isinstance(command, Erase)
        and command.table == ATTACHMENTS_TABLE
        and _has_files(store, command.ledger)
    ):
        return  # Apply erases only unfinished uploads, and the files of revisions that are erased.
    if isinstance(command, RequestApproval):
        command = command.wanted
    elif isinstance(command, SignApproval):
        request = store.approval_request(command.ledger, command.request)
        command = command if request is None else request.wanted
    if isinstance(command, Erase) or (
        isinstance(command, SetRetention) and command.erase_after_days is not None
    ):
        raise ErasureNotAllowed("the leader has the setting allow_erasure = false; nothing was written")


def _has_files(store: Store, ledger: str) -> bool:
    return store.ledger(ledger) is not None and store.files(ledger) is not None
