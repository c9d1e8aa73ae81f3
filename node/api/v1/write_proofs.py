"""Proofs in the responses to writes (`proof=true`), for all routes that write documents.

Whatever can refuse the request is checked before the commit. After it, a failure only leaves out the proofs,
and the client reads them: a committed write is never reported as refused.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from typing import NamedTuple

import structlog

from node.access.roles import require
from node.api.edge.answers import encode, types_member
from node.api.edge.failures import problem_of
from node.api.edge.parameters import Cosignatures, Cosigners, LedgerQuery, Proof, Since
from node.api.edge.route import Call
from node.service.proofs import Proofs, demand_of
from node.service.written_proofs import Made, prove_written
from storage.commands import Transact
from storage.outcomes import Committed

PROVED_REVISIONS_MAX = 100
PROOFS_SIZE_BYTES_MAX = 4 << 20
"""A response has no proofs if they, with the documents that they need, would be larger."""

PROOFS_TIMEOUT_S = 2.0
"""How long the response to a committed write waits for its checkpoint and the cosignatures."""

_log = structlog.get_logger("node.proofs")


class WriteQuery(LedgerQuery, kw_only=True, frozen=True):
    proof: Proof = False
    since: Since = 0
    cosignatures: Cosignatures = 0
    cosigners: Cosigners = ""


class ProofMembers(NamedTuple):
    """JSON members, each with a leading comma: those of each revision, and those of the response."""

    revisions: Sequence[bytes]
    common: bytes = b""


def check_provable(call: Call, query: WriteQuery, tables: Iterable[str]) -> None:
    """Raise Problem if the requested proofs would be refused. They show the tables' definitions."""
    if query.proof:
        demand_of(query)
        for table in tables:
            require(call.principal, "read", call.names[0], table)


def made_by(command: Transact, block: Committed) -> list[Made]:
    """The revisions that a command's operations have made."""
    return [
        Made(each.table, each.key, version, each.payload, is_update=each.op == "update")
        for each, version in zip(command.operations, block.versions, strict=False)
    ]


async def proof_members(
    call: Call, query: WriteQuery, proofs: Proofs, block: Committed, made: Sequence[Made]
) -> ProofMembers:
    """The members that prove the revisions of a committed transaction; only `info` after a failure."""
    found, information = None, b""
    if proofs.store.view_if_present(call.names[0], block.seq) is not None:
        information = b',"info":' + proofs.store.journal(call.names[0]).information(block.seq)
    if 0 < len(made) <= PROVED_REVISIONS_MAX:
        try:
            async with asyncio.timeout(PROOFS_TIMEOUT_S):
                found = await _members(call, query, proofs, block, made)
        except Exception as error:
            if not isinstance(error, TimeoutError) and problem_of(error) is None:
                raise
            _log.debug("a write is not proved", ledger=call.names[0], reason=repr(error))
    revisions, extends = found or ProofMembers([b""] * len(made))
    return ProofMembers(revisions, information + extends)


async def _members(
    call: Call, query: WriteQuery, proofs: Proofs, block: Committed, made: Sequence[Made]
) -> ProofMembers | None:
    ledger = call.names[0]
    for table in {each.table for each in made}:  # A repeated commit of a session was not checked before.
        require(call.principal, "read", ledger, table)
    proved, note, size = await prove_written(proofs, ledger, query, block, made)
    view, members, size_bytes = proofs.store.view(ledger, size - 1), [], 0
    for each, (revision, proof, previous) in zip(made, proved, strict=True):
        proof.checkpoint = note
        member = b',"proof":' + encode(proof)
        if previous is not None:
            previous.checkpoint = note
            member += b',"previous":' + encode(previous)
        elif revision.payload and each.may_differ(revision, view):
            call.note_read(each.table, [each.key])
            member += b',"data":' + revision.payload + types_member(view, each.table, revision.seq)
        members.append(member)
        if (size_bytes := size_bytes + len(member)) > PROOFS_SIZE_BYTES_MAX:
            break
    extends = proofs.extends_member(ledger, query.since, size)
    await call.log_reads()
    return ProofMembers(members, extends) if size_bytes <= PROOFS_SIZE_BYTES_MAX else None
