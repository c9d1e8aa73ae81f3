"""Syncs the store's mark regularly, and stops a node whose store is gone."""

from __future__ import annotations

import asyncio

from node.background import on_thread
from storage.store import Store

STORE_WATCH_INTERVAL_S = 1.0


async def watch_store(store: Store) -> None:
    """Run as a background task. Raises StorageFailed, which stops the node."""
    mark = store.raft_rows.mark
    while mark is not None:
        await asyncio.sleep(STORE_WATCH_INTERVAL_S)
        await on_thread(mark.check_database)
        await on_thread(mark.sync)
