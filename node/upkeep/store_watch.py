"""Flushes the store's sync marker file regularly, and stops a node whose store is gone."""

from __future__ import annotations

import asyncio
from functools import partial

import structlog

from consensus.membership import Membership
from node.background import on_thread
from node.config import Config
from node.fatal import BEGIN_ANEW_ADVICE
from storage.database import directory
from storage.database.sync_mark import SyncMark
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
        await on_thread(partial(_check_and_sync, mark))


def _check_and_sync(mark: SyncMark) -> None:
    mark.check_database()
    mark.sync()


def check_store_not_lost(config: Config) -> None:
    """Raise StoreMissing if a node without peers lacks the database that it had. Changes nothing."""
    data_dir, database = config.data_dir, config.data_dir / directory.STORE
    if directory.holds_database(data_dir):
        return
    misplaced = directory.misplaced_databases(data_dir)
    is_lost = bool(misplaced) or (data_dir / directory.SYNCED).exists()
    if config.other_peers:
        if is_lost:
            _log.warning("this node had a database, and starts without it", missing=str(database))
        return
    if not is_lost and not directory.must_rejoin(data_dir):
        return
    nested = [each.parent for each in database.glob("*/CURRENT")]
    found = ", ".join(map(str, misplaced + nested + directory.unused_databases(data_dir)))
    if is_lost or config.join:
        hint = f" (other databases: {found})" if found else ""
        raise StoreMissing(f"this node had a database, but {database} is missing or empty{hint}")
    # The first node of a cluster that has grown since may still be found by its leader.
    _log.warning(
        "this node was repaired, but peers names no other node. If it was the only voter, stop it, and "
        "replace its new store by the old database or by a backup (docs/runbooks/damage.md)",
        old_databases=found,
    )


def warn_if_waiting(config: Config, membership: Membership) -> None:
    """Tell the operator of a node without data what it waits for."""
    if membership.members:
        return
    if directory.must_rejoin(config.data_dir):
        _log.warning(
            "this node has lost its database, and waits for a leader to send a copy. There is no leader "
            "unless most voters have their data. Then move the databases back, or run `steled recover` on a "
            "node that has its data, or else on a backup "
            f'(docs/runbooks/damage.md, "The database is missing"). {BEGIN_ANEW_ADVICE}',
            data_dir=str(config.data_dir),
        )
    else:
        _log.warning(
            "this node has no data, and waits for its cluster; if it was a member, mount its disk",
            data_dir=str(config.data_dir),
        )


def warn_if_peers_are_missing(config: Config, membership: Membership) -> None:
    """Warn the first node of a grown cluster whose settings still describe a cluster of one."""
    others = [each.id for each in membership.voters if each.id != config.node_id]
    if others and not config.other_peers and not config.join:
        _log.warning(
            "if this node starts without its disk, it forms a second, empty cluster: add the other voters "
            "to peers in its settings, and set join = true",
            voters=others,
        )
