"""Flushes the store's sync marker file regularly, and stops a node whose store is gone."""

from __future__ import annotations

import asyncio

import structlog

from node.background import on_thread
from node.config import Config
from storage import directory
from storage.errors import StoreMissing
from storage.store import Store

STORE_WATCH_INTERVAL_S = 1.0


_log = structlog.get_logger("node")


async def watch_store(store: Store) -> None:
    """Regularly check that the database still exists, and flush its sync marker file.

    Runs as a background task. Raises StorageFailed, which stops the node.
    """
    mark = store.raft_rows.mark
    while mark is not None:
        await asyncio.sleep(STORE_WATCH_INTERVAL_S)
        await on_thread(mark.check_database)
        await on_thread(mark.sync)


def check_store_not_lost(config: Config) -> None:
    """Raise StoreMissing if a node without peers lacks the database that it had. Changes nothing."""
    data_dir, database = config.data_dir, config.data_dir / directory.STORE
    if directory.holds_database(data_dir):
        return
    misplaced = directory.misplaced_databases(data_dir)
    if not misplaced and not (data_dir / directory.SYNCED).exists():
        return
    if config.other_peers:
        _log.warning("this node had a database, and starts without it", missing=str(database))
        return
    found = ", ".join(map(str, misplaced + directory.unused_databases(data_dir)))
    hint = f" (other databases: {found})" if found else ""
    raise StoreMissing(f"this node had a database, but {database} is missing or empty{hint}")
