"""Proofs in the responses to writes (`proof=true`), for all routes that write documents.

Permissions and parameters are checked before the commit. After the commit, a failure only leaves out the
proofs, and the client reads them. A committed write is therefore never reported as refused.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import zip_longest
from typing import Any

from msgspec import Raw, json

from node import limits
from node.access.roles import require
from node.api.edge.answers import encode
from node.api.edge.context import sent_context
from node.api.edge.failures import problem_of
from node.api.edge.parameters import WriteQuery
from node.api.edge.route import Call
from node.problems import Problem
from node.service.proofs import PlacedLeaves, Proofs, Prover, demand_of
from node.service.views import Reading
from stele.rules.system import CONTEXTS_TABLE
from stele.rules.value_types import declared_types
from stele.verify.authors import ShownContext
from storage.commands import Operation
from storage.view import Revision, View

Members = dict[str, Any]


def check_provable(call: Call, query: WriteQuery, tables: Iterable[str]) -> None:
    """Raise Problem if the requested proofs would be refused. They show the tables' definitions."""
    if query.proof:
        demand_of(query)
        for table in tables:
            require(call.principal, "read", call.names[0], table)


async def with_proofs(
    call: Call, query: WriteQuery, proofs: Proofs, body: bytes, sent: Sequence[Operation] = ()
) -> bytes:
    """Add the requested proofs to the response to a commit. `sent` has its operations, if known."""
    if not query.proof:
        return body
    response = json.decode(body)
    try:
        response["info"] = Raw(proofs.store.journal(call.names[0]).recent_block(response["seq"]).information)
        _add_context(call, query, proofs, response)
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.WRITE_PROOFS_TIMEOUT_S):
                await _add_proofs(call, query, proofs, response, sent)
    except Exception as error:
        if problem_of(error) is None:
            raise
    return encode(response)


def _add_context(call: Call, query: WriteQuery, proofs: Proofs, response: Members) -> None:
    """Show the block's context, as the history of a written table does. Without it, no client can verify."""
    ledger, tables = call.names[0], {each["table"] for each in response.get("revisions", [response])}
    check_provable(call, query, tables)  # A repeated commit has no session to check.
    view = proofs.store.view(ledger)
    found = view.get(CONTEXTS_TABLE, response["tx"]) if tables and view.table(CONTEXTS_TABLE) else None
    if found is not None:
        placed = PlacedLeaves().get(proofs.store.journal(ledger), found)
        salt = found.salt.hex() if found.erased_by is None else None
        response["context"] = ShownContext(placed.leaf, found.leaf_index, placed.place.leaf_path or "", salt)
    if sent_context(call) != (b"" if found is None else found.payload):
        response["other_context"] = True


async def _add_proofs(
    call: Call, query: WriteQuery, proofs: Proofs, response: Members, sent: Sequence[Operation]
) -> None:
    ledger, made = call.names[0], response.get("revisions", [response])
    if len(made) > limits.WRITE_PROOFS_MAX:
        return

    def prove(prover: Prover, _: View) -> list[Members]:
        found = [_revision(prover.view, each, each["version"]) for each in made]
        if any(each.tx.hex() != response["tx"] for each in found):
            raise Problem("not-found", "another table has the name now")
        updates = [each for each, operation in zip(made, sent, strict=False) if operation.op == "update"]
        if not prover.place(found + [_revision(prover.view, each, each["version"] - 1) for each in updates]):
            return []
        return [_members(prover, *each) for each in zip_longest(made, found, sent)]

    await proofs.views.sealing.awaited(ledger, response["seq"])
    reading = Reading(ledger, b"", lambda *_: None, is_strong=False, as_of_seq=response["seq"])
    added, note, size = await proofs.proved(reading, query, prove)
    size_bytes = 0
    for members in added:
        for name in members.keys() & {"proof", "previous"}:
            members[name].checkpoint = note
        if (size_bytes := size_bytes + len(encode(members))) > limits.WRITE_PROOFS_SIZE_BYTES_MAX:
            return
    extends = proofs.extension(ledger, query.since, size)
    for each, members in zip(made, added, strict=True):
        call.note_read(each["table"], [each["key"]] if "data" in members else ())
    await call.log_reads()
    for each, members in zip(made, added, strict=True):
        each.update(members)
    response.update({"extends": Raw(extends)} if extends else {})


def _members(prover: Prover, made: Members, revision: Revision, sent: Operation | None) -> Members:
    """A revision's proof, and the content without which the client cannot check it."""
    table, view = made["table"], prover.view
    members: Members = {"proof": prover.revision(table, revision)}
    if sent is not None and sent.op == "update":
        previous = _revision(view, made, revision.version - 1)
        members["previous"] = prover.revision(table, previous, with_data=True)
    elif revision.payload and (sent is None or sent.payload != revision.payload):
        declaration = view.declarations(table).of_revision(revision.seq, view.seq)
        if sent is not None or declaration is not None:
            members["data"] = Raw(revision.payload)
        if (types := declared_types(declaration)) is not None:
            members["types"] = types
    return members


def _revision(view: View, made: Members, version: int) -> Revision:
    if (found := view.version(made["table"], made["key"], version)) is None:
        raise Problem("not-found", "another table has the name now")
    return found
