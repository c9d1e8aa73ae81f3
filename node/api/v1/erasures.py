"""Erasures: remove the content of revisions permanently, and record it in a block."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

import msgspec
from msgspec import UnsetType

from consensus.replica import Replica
from node.access.roles import require
from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.bodies import Bodies
from node.api.edge.forward import Forwarder
from node.api.edge.parameters import LedgerQuery
from node.api.edge.preconditions import idempotency_key, request_digest
from node.api.edge.route import IDEMPOTENCY_KEY, REPLAYED, Call, Header, Routes
from node.api.edge.sender import stamp
from node.api.v1.schemas import ErasureBody
from node.config import Config
from node.problems import Problem
from node.service.former_keys import check_former_keys
from node.service.stored_names import check_unambiguous
from node.service.views import Views
from node.service.writer import Writer, committed, refusal
from node.upkeep.archiver import ARCHIVER, Archiver
from node.upkeep.attachment_cleanup import paced
from node.upkeep.erasing import Erasing
from stele.format.block import parse_header
from stele.format.errors import InvalidName
from stele.format.names import check_document_key, table_name
from stele.format.times import datetime_of
from stele.wire.retention import Erasure, ErasureReplica
from storage.apply.moving import stopped_by
from storage.commands import Erase
from storage.database.directory import RECEIVED, unused_databases
from storage.errors import LedgerUnknown
from storage.store import ErasureInfo, Store

ERASURE_ASK_TIMEOUT_S = 2.0
"""How long to wait for another node to report whether it has completed an erasure."""

_ERASURE = "/v1/ledgers/{ledger}/erasures/{seq}"
_decode_replica = msgspec.json.Decoder(ErasureReplica).decode

_REPEAT = Header(
    "Stele-Repeat",
    "The erasure was made in another copy of the ledger before. The source of a move takes no others.",
    "^true$",
    "true",
)

ROUTES = Routes("erasure", "/v1/ledgers/{ledger}/erasures")


@dataclass
class Progress:
    """The progress of erasures on each node."""

    config: Config
    store: Store
    replica: Replica
    forwarder: Forwarder
    erasing: Erasing
    archiver: Archiver

    async def describe(self, ledger: str, seq: int) -> Erasure:
        """Describe an erasure, with the progress of all nodes.

        Raises Problem, LedgerUnknown and LedgerReplaced.
        """
        found, ledger_id = self._erasure(ledger, seq), self.store.id_of(ledger)
        members = self.replica.membership.members
        replicas = await asyncio.gather(
            *(self._progress_of_node(member.id, ledger, seq) for member in members)
        )
        self.store.check_identity(ledger, ledger_id)
        header = parse_header(found.block.header)
        return Erasure(
            ledger=ledger,
            table=found.erasure.table,
            key=found.erasure.key,
            versions=list(found.erasure.versions),
            reason=found.erasure.reason,
            seq=seq,
            tx=header.tx,
            at=datetime_of(header.at_us),
            complete=all(replica.complete for replica in replicas),
            replicas=replicas,
            archived=any(each.archived for each in replicas) if self.archiver.is_registered else None,
        )

    async def _progress_of_node(self, node_id: str, ledger: str, seq: int) -> ErasureReplica:
        """Ask a node whether it has completed the erasure in block `seq`, or what it waits for."""
        if node_id == self.config.node_id:
            return await self.own(ledger, seq)
        path = _ERASURE.format(ledger=ledger, seq=seq) + "/replica"
        body = await self.forwarder.get(node_id, path, ERASURE_ASK_TIMEOUT_S)
        if body is not None:
            try:
                return _decode_replica(body)
            except msgspec.MsgspecError:
                pass  # Another version; treat it as no answer.
        return ErasureReplica(id=node_id, complete=False, waiting_for="answer")

    async def own(self, ledger: str, seq: int) -> ErasureReplica:
        """This node's own progress with the erasure in block `seq`. Raises Problem, LedgerUnknown."""
        node_id = self.config.node_id
        info = self.store.ledger(ledger)
        if info is None:
            raise LedgerUnknown(ledger)
        if info.size <= seq:
            return ErasureReplica(id=node_id, complete=False, waiting_for="block")
        found = self._erasure(ledger, seq)
        progress = await self._cleared(ledger, seq, found)
        return msgspec.structs.replace(progress, archived=self.archiver.holds(found.raft_index))

    async def _cleared(self, ledger: str, seq: int, found: ErasureInfo) -> ErasureReplica:
        node_id = self.config.node_id
        if not found.completed_at:
            return self._clearing(found.raft_index)
        files_at = await self._files_cleared_at(ledger, seq)
        if files_at is None:
            return self._clearing(found.raft_index)
        if (self.config.data_dir / RECEIVED).exists():  # A part of a snapshot, which may be older.
            return ErasureReplica(id=node_id, complete=False, waiting_for="files")
        if unused_databases(self.config.data_dir):
            return ErasureReplica(id=node_id, complete=False, waiting_for="copies")
        completed_at = datetime_of(max(found.completed_at, files_at))
        return ErasureReplica(id=node_id, complete=True, completed_at=completed_at)

    def _clearing(self, raft_index: int) -> ErasureReplica:
        until_us = self.erasing.paused_until_us()
        paused_until = None if until_us is None else datetime_of(until_us)
        waiting_for, awaited = self.erasing.waiting_for(raft_index), self.erasing.awaited_ids(raft_index)
        if waiting_for == "log" and self.archiver.lacks(raft_index + 1):
            awaited.append(ARCHIVER)
        return ErasureReplica(
            id=self.config.node_id,
            complete=False,
            waiting_for=waiting_for,
            paused_until=paused_until,
            awaited_members=tuple(awaited) or None,
        )

    async def _files_cleared_at(self, ledger: str, seq: int) -> int | None:
        """When this node cleared the attachments of erasure `seq`; 0 if it has none, None if not yet."""
        files, latest = self.store.files(ledger), 0
        if files is not None:
            async for file in paced(files.ended_by(*files.erasures(seq, 1)[0])):
                cleared_at = 0 if file is None else files.cleared_at(file)
                if cleared_at is None:
                    return None
                latest = max(latest, cleared_at)
        return latest

    def check_sender(self, call: Call, seq: int) -> None:
        """Raise Problem unless block `seq` is an erasure in a table that the sender may audit."""
        (ledger, _), may = call.names, call.principal.may
        if not may("audit", ledger, table_name(self._erasure(ledger, seq).erasure.table)):
            raise _no_erasure(ledger, seq)

    def _erasure(self, ledger: str, seq: int) -> ErasureInfo:
        found = self.store.erasure(ledger, seq)
        if found is None:
            raise _no_erasure(ledger, seq)
        return found


def _check_not_moved(store: Store, command: Erase) -> None:
    """Refuse a new erasure in a ledger that is moving, or has moved, to another cluster.

    The erasure would succeed here, but the other cluster would keep the contents.
    """
    info, key = store.ledger(command.ledger), command.idempotency_key
    if info is None or info.move is None or command.ledger_id not in (b"", info.id):
        return
    if key is None or store.repeated(info.name, key, command.request_digest) is None:
        raise refusal(stopped_by(info.name, info.move))


def _no_erasure(ledger: str, seq: int) -> Problem:
    return Problem("not-found", f"block {seq} of ledger {ledger!r} is not an erasure that you may see")


@ROUTES(
    "POST",
    "",
    {202: "The erasure is committed."},
    permission="erase",
    by_table=True,
    headers=(IDEMPOTENCY_KEY, _REPEAT),
    body=ErasureBody,
    answer_headers={"Location": "The path of the erasure and its progress."},
    problems=(
        "erasure-not-allowed",
        "approval-required",
        "signature-invalid",
        "retained",
        "held",
        "table-unknown",
        "not-found",
        "already-erased",
        "erasure-too-large",
    ),
)
async def erase_revisions(
    call: Call, query: LedgerQuery, bodies: Bodies, writer: Writer, progress: Progress
) -> WholeAnswer[Erasure]:
    """Erase the content of revisions of a document permanently.

    Reads of them are answered 410 from then on. Their proofs stay valid. Each replica clears its log and
    files in the background, attachments included; GET on the erasure shows when all have finished.
    """
    (ledger,) = call.names
    wanted, canonical = await bodies.parse(call, ErasureBody)
    require(call.principal, "erase", ledger, table_name(wanted.table))
    try:
        check_document_key(wanted.key)
    except InvalidName as error:
        raise Problem("invalid-name", str(error), field="key") from error
    check_unambiguous(writer.store.view(ledger), call.principal, wanted.table)
    repeat_key = idempotency_key(call)
    tx, at = stamp(call, writer)
    command = Erase(
        ledger=ledger,
        table=wanted.table,
        key=wanted.key,
        versions=None if isinstance(wanted.versions, str) else tuple(wanted.versions),
        reason=wanted.reason,
        tx=tx,
        at=at,
        by=call.principal.name,
        idempotency_key=repeat_key,
        request_digest=b"" if repeat_key is None else request_digest(call, canonical),
        ledger_id=query.wanted_ledger,
        signed=None if isinstance(wanted.signed, UnsetType) else wanted.signed.signed(),
        ignores_deletions=True,
    )
    if not call.has_flag(_REPEAT):
        _check_not_moved(writer.store, command)
    await check_former_keys(writer.store, writer.reads, command)
    outcome = committed(writer.accepted(command, await writer.committer.submit(command)))
    location = _ERASURE.format(ledger=ledger, seq=outcome.seq)
    response = answer_struct(await progress.describe(ledger, outcome.seq), status=202, location=location)
    if outcome.repeated:
        response.headers[REPLAYED] = "true"
    return response


@ROUTES(
    "GET",
    "/{seq}",
    "The erasure.",
    permission="audit",
    by_table=True,
    problems=("block-unknown", "not-found"),
)
async def get_erasure(
    call: Call, query: LedgerQuery, views: Views, progress: Progress
) -> WholeAnswer[Erasure]:
    """Get an erasure and the progress of each replica."""
    ledger, text = call.names
    await views.journal(call.reading(query), int(text) + 1)
    progress.check_sender(call, int(text))
    return answer_struct(await progress.describe(ledger, int(text)))


@ROUTES(
    "GET",
    "/{seq}/replica",
    "Its state.",
    permission="audit",
    by_table=True,
    leader="never",
    problems=("not-found",),
)
async def get_erasure_replica(
    call: Call, query: LedgerQuery, progress: Progress
) -> WholeAnswer[ErasureReplica]:
    """Get the progress of an erasure on the answering node."""
    ledger, text = call.names
    if query.wanted_ledger:
        progress.store.check_identity(ledger, query.wanted_ledger)
    found = await progress.own(ledger, int(text))
    if found.waiting_for != "block":
        progress.check_sender(call, int(text))
    return answer_struct(found)
