"""Keeps a node restored from a backup from voting on the basis of its stale Raft state.

The backup lacks the votes that the node cast and the entries that it stored afterwards.
"""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path

import structlog

from consensus.membership import Member, Membership
from consensus.raft.recovery import members_of
from consensus.wire.probe import Presence
from node.config import Config
from node.upkeep.membership import probe_members, with_addresses
from node.upkeep.restored_indexes import rebuild_unique_indexes
from stele.backup.mark import RESTORE_MARK
from storage.conversion.format_upgrade import Progress
from storage.database import directory
from storage.errors import RecoveryNeeded
from storage.store import Store

RESTORE_RECORD = "RESTORE-RECORD"
"""A file in the database's folder that lets `steled restore` be repeated. The node's start deletes it."""

_log = structlog.get_logger("node")


def note_unstarted(data_dir: Path) -> bool:
    """Return whether the database is a restored backup on which no node has run. Raises OSError.

    If so, this writes "unstarted" into the file RESTORE_MARK. Call it before opening the database, which
    creates the file LOCK. If LOCK exists and RESTORE_MARK is empty, an earlier release has opened the backup,
    and may have acknowledged writes since.
    """
    mark = data_dir / directory.STORE / RESTORE_MARK
    if not mark.exists():
        return False
    if not mark.with_name("LOCK").exists():
        with mark.open("wb", buffering=0) as file:
            file.write(b"unstarted\n")
            os.fsync(file.fileno())
    return mark.stat().st_size > 0


def forget_restore(data_dir: Path) -> None:
    """Call when the node has passed the checks of its start, before it accepts a write. Raises OSError."""
    (data_dir / directory.STORE / RESTORE_RECORD).unlink(missing_ok=True)


def rejoin_if_restored(config: Config, progress: Progress) -> None:
    """Move a restored database aside if the node's cluster still runs, so that the node rejoins empty.

    The node of a one-node cluster keeps the database, and rebuilds unique indexes that are not ready. Raises
    RecoveryNeeded, other StorageError, LogCorrupt and OSError.
    """
    data_dir = config.data_dir
    if not (data_dir / directory.STORE / RESTORE_MARK).exists():
        return
    is_unstarted = note_unstarted(data_dir)
    with closing(Store.open(data_dir, progress=progress, ignore_mark=True)) as store:
        members, keys = members_of(store.raft_rows), store.checkpoints.cosigner_keys()
    if keys is not None and not keys.startswith(f"{config.cluster}/{config.node_id}+"):
        return  # The start refuses the data of another node.
    others = _other_nodes(config, members)
    if not others:
        rebuild_unique_indexes(data_dir)
    if not (others and is_unstarted):
        return
    voters = [each for each in others if each.voter]
    if not voters:
        raise RecoveryNeeded(
            f"{data_dir} has a restored backup of the only voter, and a standby or learner may have later "
            "writes: run `steled recover` on the node that has most (docs/runbooks/recovery.md)"
        )
    running = list(probe_members(config, voters, members.recovered_at).values()).count(Presence.RUNS)
    if 2 * running <= len(members.voter_ids | {each.id for each in voters}):
        raise RecoveryNeeded(
            f"{data_dir} has a restored backup, which must not vote, and no majority of its cluster answers. "
            "If the other nodes have their data, start them first, or run "
            f"`steled repair {data_dir} --force`: this node then copies their data. If a majority is lost, "
            "run `steled recover` on one node (docs/runbooks/recovery.md)"
        )
    with directory.DirectoryLock(data_dir):
        aside = directory.set_aside(data_dir, directory.KEPT)
    _log.warning("the restored backup is set aside; copying the running cluster's data", backup=str(aside))


def _other_nodes(config: Config, members: Membership) -> list[Member]:
    """All other nodes: the `members` recorded in a backup, and configured peers that have joined since."""
    joined = [
        Member(id=peer.id, zone=peer.zone, host=peer.raft_host, port=peer.raft_port)
        for peer in config.peers
        if peer.id not in members.ids and peer.id not in members.retired
    ]
    known = with_addresses(members, config.peers).members
    return [each for each in (*known, *joined) if each.id != config.node_id]
