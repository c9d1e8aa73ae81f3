"""Backups: the files of a node's database that the client does not have yet."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Annotated, cast

import msgspec
from aiohttp import web

from consensus.replica import Replica
from node import limits
from node.api.edge.answers import WholeAnswer, answer_struct, begin_stream
from node.api.edge.bodies import Bodies
from node.api.edge.connection import Connection
from node.api.edge.gate import Gate
from node.api.edge.route import Call, Content, Routes
from node.api.v1.restarts import LeadersView
from node.api.v1.schemas import BackupRequest, Strict
from node.background import on_thread
from node.config import Config
from node.ledger.reads import Reads
from node.problems import Problem
from node.telemetry import Metrics
from node.upkeep.archive_segments import journal_ends
from stele.wire.cluster import DatabaseFile, DatabaseHead, JournalComparison
from storage import keys
from storage.database.directory import BACKUP, remove_copy
from storage.errors import DiskSpaceShort
from storage.limits import LEDGERS_MAX
from storage.snapshot.copy import StoreCopy
from storage.store import Store

BACKUP_REQUEST_SIZE_BYTES_MAX = 4 << 20
"""The largest list of files in an earlier backup, which a client sends: some 40,000 files."""

BACKUP_UNREAD_TIMEOUT_S = 600.0
"""How long a backup's client may leave the response unread. It may be waiting for an object store."""

BACKUP_CATCH_UP_TIMEOUT_S = 10.0
"""How long a backup waits until its node has applied what the leader had at the start."""

ROUTES = Routes("operations", "/v1/backup")

_PIECE_SIZE_BYTES = 1 << 20


@dataclass
class BackupsRunning:
    """Limits a node to one backup at a time, so that copies do not fill the disk."""

    metrics: Metrics
    lock: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)


@dataclass
class Completeness:
    """Ensures that a backup has all writes that were acknowledged before it was requested."""

    config: Config
    gate: Gate
    leaders_view: LeadersView
    replica: Replica
    store: Store

    async def reached(self) -> None:
        """Wait until this node has applied what the leader has.

        Raises Problem (no-leader, not-caught-up, log-key-missing).
        """
        node_id = self.config.node_id
        leader = await self.leaders_view.ask(confirmed=True)
        if leader is None and not self.leaders_view.forwarder.can_vouch and not self.gate.is_open:
            raise Problem(
                "log-key-missing",
                f"{node_id} lacks the log's current key, so it cannot ask the leader whether it has all "
                "acknowledged writes: back up another node",
            )
        if leader is None:
            raise Problem(
                "no-leader",
                f"{node_id} cannot reach a leader, so it may lack acknowledged writes: reconnect it to the "
                "others (stele cluster status), or back up another node. After the permanent loss of a "
                "majority, run steled recover",
            )
        clock = asyncio.get_running_loop().time
        deadline_s = clock() + BACKUP_CATCH_UP_TIMEOUT_S
        while (applied_index := self._applied_index()) < max(1, leader.applied_index):
            if clock() >= deadline_s:
                raise Problem(
                    "not-caught-up",
                    f"{node_id} has applied the log up to entry {applied_index}, and the leader up to "
                    f"{leader.applied_index}: wait until it has caught up, or back up another node",
                )
            await asyncio.sleep(limits.LEADER_POLL_S)

    def _applied_index(self) -> int:
        """The last applied entry; 0 while the store of a new cluster is empty, and cannot be copied.

        The store's own index skips the entries of elections and membership changes.
        """
        return self.replica.status().applied_index if self.store.machine.applied_index else 0


@ROUTES(
    "POST",
    "",
    "The length of a table (4 bytes, big-endian), the table as JSON, and the files marked as `sent`.",
    permission="copy",
    leader="never",
    body=BackupRequest,
    body_size_bytes_max=BACKUP_REQUEST_SIZE_BYTES_MAX,
    content=Content("application/octet-stream"),
    problems=("not-caught-up", "log-key-missing", "backup-running", "disk-space-short", "read-log-failed"),
    streams=True,
)
async def make_backup(
    call: Call,
    bodies: Bodies,
    config: Config,
    store: Store,
    running: BackupsRunning,
    completeness: Completeness,
    gate: Gate,
) -> web.StreamResponse:
    """Back up this node's database as of one log entry, with all writes acknowledged before the request.

    Database files never change, so the answer omits those that the client has from an earlier backup. `stele
    backup` stores the files, and can restore a database from them.
    """
    asked, _ = await bodies.parse(call, BackupRequest)
    if running.lock.locked():
        raise Problem("backup-running", f"{config.node_id} is making another backup; retry, or ask another")
    async with running.lock:
        await completeness.reached()
        try:
            copy = await on_thread(partial(StoreCopy, store.engine, config.data_dir))
            cast(Connection, call.request.protocol).unread_timeout_s = BACKUP_UNREAD_TIMEOUT_S
            response = await _send(call, config, copy, asked, gate)
            running.metrics.backup_sent.set_to_current_time()
            return response
        except DiskSpaceShort as error:
            raise Problem("disk-space-short", str(error)) from error
        finally:
            # Also if making the copy has failed or was cancelled: the folder would block erasures.
            await on_thread(partial(remove_copy, config.data_dir / BACKUP))


async def _send(
    call: Call, config: Config, copy: StoreCopy, asked: BackupRequest, gate: Gate
) -> web.StreamResponse:
    known = (
        set(map(tuple, map(msgspec.structs.astuple, asked.files))) if asked.database == copy.database else ()
    )
    files = [DatabaseFile(*each, sent=each not in known) for each in copy.files]
    head = DatabaseHead(config.cluster, config.node_id, copy.database, copy.applied_index, files)
    if call.read_notes is not None:
        call.read_notes.everything()
    response = await begin_stream(call, config.node_id, "application/octet-stream")
    encoded = msgspec.json.encode(head)
    await response.write(len(encoded).to_bytes(4, "big") + encoded)
    for file in files:
        if file.sent:
            await on_thread(partial(copy.check, file.name))
            descriptor = copy.open(file.name)
            try:
                await _send_file(response, descriptor, file, partial(gate.check, call))
            finally:
                os.close(descriptor)
    await response.write_eof()
    return response


async def _send_file(
    response: web.StreamResponse, descriptor: int, file: DatabaseFile, check: Callable[[], Awaitable[None]]
) -> None:
    """Send a file, calling `check` before each piece: the client may lose its permission meanwhile."""
    sent = 0
    while sent < file.size_bytes:
        await check()
        size_bytes = min(_PIECE_SIZE_BYTES, file.size_bytes - sent)
        piece = await on_thread(partial(os.pread, descriptor, size_bytes, sent))
        if not piece:
            raise OSError(f"{file.name} is shorter than it was")
        await response.write(piece)
        sent += len(piece)


class EarlierJournal(Strict, kw_only=True, frozen=True):
    number: Annotated[int, msgspec.Meta(ge=0)]
    size: Annotated[int, msgspec.Meta(ge=1)]
    root: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")]


class ComparisonBody(Strict, kw_only=True, frozen=True):
    """A request to check that the cluster still has the blocks of an earlier backup.

    `journals` comes from the response to an earlier comparison.
    """

    journals: Annotated[tuple[EarlierJournal, ...], msgspec.Meta(max_length=2 * LEDGERS_MAX)] = ()


@ROUTES(
    "POST",
    "/comparison",
    "The comparison.",
    permission="copy",
    body=ComparisonBody,
    body_size_bytes_max=BACKUP_REQUEST_SIZE_BYTES_MAX,
)
async def compare_journals(
    call: Call, bodies: Bodies, reads: Reads, store: Store
) -> WholeAnswer[JournalComparison]:
    """Tell whether the cluster still has all blocks that it had at the time of an earlier backup.

    Deleted ledgers and unfinished imports do not count. Nothing is written.
    """
    asked, _ = await bodies.parse(call, ComparisonBody)
    await reads.strong()
    states = {each.number: each for each in store.machine.ledgers.values()}
    next_number = int.from_bytes(store.engine.get(keys.NEXT_LEDGER) or b"")

    def is_continued(earlier: EarlierJournal) -> bool:
        if (state := states.get(earlier.number)) is None:
            return earlier.number < next_number
        return earlier.size <= state.size and state.tree.root(earlier.size).hex() == earlier.root

    ends = list(journal_ends(each for each in states.values() if not each.row.importing))
    return answer_struct(JournalComparison(ends, all(map(is_continued, asked.journals))))
