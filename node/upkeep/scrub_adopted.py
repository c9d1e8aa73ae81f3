"""Checks once, in the background, the index trees that this node has adopted from a snapshot.

The check is due while the file `directory.UNCHECKED` exists. The file lists the remaining trees. If it is
empty or damaged, all trees remain.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec
import structlog

from node.upkeep.scrub_progress import save_progress
from storage.check.scrub_adopted import AdoptedTree, TreeProgress
from storage.database import directory
from storage.errors import StorageError
from storage.index.definition import Index
from storage.ledger_state import LedgerState, TableState
from storage.store import Store

LOOP_SHARE_MAX = 0.1
"""The share of the event loop's time that the check takes, including its waits for the disk."""

SAVE_INTERVAL_S = 10.0
UNSEALED_PAUSE_S = 10.0
"""The pause while all remaining trees wait for the end of a build or an import."""

_log = structlog.get_logger("node.scrubbing")


class AdoptedTrees:
    """Compares adopted trees with their documents, as a background task that fails at a mismatch."""

    def __init__(self, store: Store, data_dir: Path) -> None:
        self._store = store
        self._path = data_dir / directory.UNCHECKED
        self._pending: list[AdoptedTree] = []

    async def run(self) -> None:
        """Return once no unchecked tree is left. Raises StorageError and OSError."""
        if not self._path.exists():
            return
        self._pending = [AdoptedTree(self._store.engine, each) for each in self._load()]
        if self._pending:
            _log.info("checking the snapshot's provable indexes", indexes=len(self._pending))
            try:
                await self._check_all()
            except StorageError as error:
                _log.critical("the scrub found damage", reason=str(error))
                raise
            finally:
                self._save()
            _log.info("the snapshot's provable indexes match their documents")
        self._path.unlink(missing_ok=True)

    async def _check_all(self) -> None:
        clock = asyncio.get_running_loop().time
        saved_s = clock()
        while self._pending:
            began_s = time.perf_counter()
            if not self._step():
                await asyncio.sleep(UNSEALED_PAUSE_S)
                continue
            if clock() - saved_s >= SAVE_INTERVAL_S:
                self._save()
                saved_s = clock()
            await asyncio.sleep((time.perf_counter() - began_s) * (1 / LOOP_SHARE_MAX - 1))

    def _step(self) -> bool:
        """Advance the first check that need not wait. Returns whether there was any."""
        for tree in self._pending:
            at = tree.progress
            found = next((each for each in self._indexes(at.ledger) if each[2].number == at.index), None)
            if found is not None and not (found[2].tree and found[2].tree.is_published):
                continue
            if found is None or tree.step(*found):
                self._pending.remove(tree)
            return True
        return False

    def _indexes(self, ledger: int | None = None) -> Iterator[tuple[LedgerState, TableState, Index]]:
        """The provable indexes of the ledger with this number, or of all ledgers."""
        for state in self._store.machine.ledgers.values():
            if ledger in (None, state.number):
                for table in state.tables.values():
                    yield from ((state, table, each) for each in table.kept_indexes if each.provable)

    def _load(self) -> list[TreeProgress]:
        try:
            if saved := self._path.read_bytes():
                return msgspec.json.decode(saved, type=list[TreeProgress])
        except (OSError, ValueError, msgspec.DecodeError) as error:
            _log.warning("cannot read which indexes are unchecked; checking all", reason=str(error))
        return [TreeProgress(state.number, index.number) for state, _, index in self._indexes()]

    def _save(self) -> None:
        save_progress(self._path, [each.progress for each in self._pending])
