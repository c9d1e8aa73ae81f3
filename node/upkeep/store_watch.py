"""Syncs the store's mark regularly, and stops a node whose store is gone."""

from __future__ import annotations

import asyncio
from pathlib import Path

import structlog

from node.background import on_thread
from storage import directory
from storage.store import Store

STORE_WATCH_INTERVAL_S = 1.0


_log = structlog.get_logger("node")


async def watch_store(store: Store) -> None:
    """Run as a background task. Raises StorageFailed, which stops the node."""
    mark = store.raft_rows.mark
    while mark is not None:
        await asyncio.sleep(STORE_WATCH_INTERVAL_S)
        await on_thread(mark.check_database)
        await on_thread(mark.sync)


def warn_if_store_is_gone(data_dir: Path) -> None:
    """Warn before a start without the database that the mark belongs to. It may be a deliberate reset."""
    if (data_dir / directory.SYNCED).exists() and not directory.holds_database(data_dir):
        _log.warning(
            "this node had a database, and starts without it; a cluster of one begins empty. "
            "If the database was moved, stop the node and put it back",
            missing=str(data_dir / directory.STORE),
        )
