"""Rebuilds the unique indexes that are not ready in a restored backup.

No signature covers the build state of an index, so a forger could turn a unique index off.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from consensus.log.durable_log import DurableLog
from storage.index.change_log import NO_LOG
from storage.index.definition import RESTORING
from storage.index.step import IndexStep
from storage.store import Store


def rebuild_unique_indexes(data_dir: Path) -> None:
    """Begin these builds anew, and let writes wait for them. The node must be its cluster's only member.

    Raises StorageError, LogCorrupt and OSError.
    """
    with closing(Store.open(data_dir, ignore_mark=True)) as store:
        unready = [
            (state, table, index)
            for state in store.machine.ledgers.values()
            if not state.row.importing  # The end of the import does the same.
            for table in state.tables.values()
            for index in table.indexes.values()
            if table.active and index.definition.unique and index.progress.state != "ready"
        ]
        if not unready:
            return
        # No entry has this change, so a new member must copy the database instead of replaying the log.
        log = DurableLog(store.raft_rows)
        if log.first_index < store.machine.applied_index:
            log.delete_before(store.machine.applied_index)
            log.sync()
        step = IndexStep(store.engine, batch := store.engine.batch())
        for state, table, index in unready:
            step.forget(index, RESTORING)
            if table.index_log == NO_LOG:
                step.begin_log(table, state.size - 1)
        store.engine.write(batch, sync=True)
