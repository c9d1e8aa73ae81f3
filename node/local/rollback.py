"""Refuses a folder that lacks blocks which a node has served from the same path."""

from __future__ import annotations

import os

import structlog

from stele.format.names import OWN_LEDGERS
from stele.local.folder import IDENTITY
from stele.local.remembered import JournalEnd, RememberedFolder
from storage.store import Store

_log = structlog.get_logger("node")


class RollbackGuard:
    """Compares the working directory's journals with their remembered ends, and keeps those ends current."""

    def __init__(self, store: Store) -> None:
        """`store` must have applied its whole log. Raises FolderUnusable."""
        self._store = store
        self._has_failed = False
        self._check(os.getcwd())

    def follow_rename(self) -> None:
        """Check the folder against the record of its new path, if it was renamed. Raises FolderUnusable."""
        if (folder := os.getcwd()) != self._remembered.folder:
            self._check(folder)

    def _check(self, folder: str) -> None:
        remembered = RememberedFolder(folder)
        for name, end in remembered.read().items():
            if self._store.ledger(name) is None:
                raise remembered.refusal(name, end, "this folder lacks that ledger")
            journal = self._store.journal(name)
            if journal.size < end.size:
                raise remembered.refusal(name, end, f"this folder has only {journal.size}")
            if journal.leaf_hash(end.size - 1).hex() != end.head:
                raise remembered.refusal(name, end, "this folder has other blocks")
        self._remembered = remembered
        self.save()

    def save(self) -> None:
        """Call after each applied entry, before its writes are acknowledged."""
        ends = {
            name: JournalEnd(state.size, state.head.hex())
            for name, state in self._store.machine.ledgers.items()
            if state.size and name not in OWN_LEDGERS
        }
        try:
            # The path of a deleted or renamed folder may have another folder by now.
            if IDENTITY.exists() and os.getcwd() == self._remembered.folder:
                self._remembered.save(ends)
        except OSError as error:
            if not self._has_failed:
                _log.warning("cannot remember the ledgers' sizes; set STELE_STATE_DIR", error=str(error))
            self._has_failed = True
