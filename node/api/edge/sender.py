"""Derives the transaction id and the sender from an HTTP request, for node.service."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass

from node.access.read_notes import ReadNotes
from node.access.roles import Principal
from node.api.edge.connection import unless_client_leaves
from node.api.edge.parameters import LedgerQuery
from node.api.edge.preconditions import import_named
from node.api.edge.route import FORWARDED, FORWARDED_ID, Call
from node.problems import Problem
from node.service.sender import Sender
from node.service.writer import Origin, Stamp, Writer


def stamp(call: Call, writer: Writer) -> Stamp:
    """Choose the id and time of a request's transaction: UUID version 7, microseconds.

    The node that receives a request chooses the id. So it can return the id even if the leader is lost before
    it answers, and GET …/transactions/{tx} resolves every 503 outcome-unknown. The id is forwarded in a
    header, which is ignored on other requests. Raises Problem (invalid-header) if it is invalid or used.
    """
    at_us = writer.stamps.now_us()
    given = call.header(FORWARDED_ID) if FORWARDED in call.request.headers else None
    if call.is_legacy_repeat and call.tx is not None:
        given = None  # The handler's first run has used that id. This one only fetches an earlier result.
    call.tx = writer.stamps.transaction_id(at_us) if given is None else _reserve(writer, call.names[0], given)
    return call.tx, at_us


def origin_of(call: Call, query: LedgerQuery, writer: Writer) -> Origin:
    """The transaction id, time, author, salt and ledger id for a request that changes a table."""
    return writer.origin(*stamp(call, writer), call.principal.name, query.wanted_ledger)


def is_python_client(call: Call) -> bool:
    """Whether the sender is Stele's Python client, which in 0.8.0 does not ask for the responses it needs."""
    return (call.header("User-Agent") or "").startswith("stele-python/")


def _reserve(writer: Writer, ledger: str, text: str) -> bytes:
    try:
        tx = bytes.fromhex(text)
    except ValueError:
        tx = b""
    if len(tx) != 16 or tx[6] >> 4 != 7 or tx[8] >> 6 != 0b10:
        raise Problem("invalid-header", f"{FORWARDED_ID} must be a UUID version 7 in hex", field=FORWARDED_ID)
    if not writer.reserve(ledger, tx):
        raise Problem("invalid-header", f"{FORWARDED_ID} names an earlier transaction", field=FORWARDED_ID)
    return tx


@dataclass
class HttpSender(Sender):
    """The sender of a request. `authenticate` checks the credentials of its protocol."""

    call: Call
    writer: Writer
    authenticate: Callable[[Call], Awaitable[None]]

    @property
    def principal(self) -> Principal:
        return self.call.principal

    @property
    def read_notes(self) -> ReadNotes | None:
        return self.call.read_notes

    async def check(self) -> None:
        self.call.may_be_expired = True
        await self.authenticate(self.call)

    def unless_gone(self) -> AbstractAsyncContextManager[None]:
        return unless_client_leaves(self.call)

    def stamp(self, tx: bytes | None = None) -> Stamp:
        if tx is None:
            return stamp(self.call, self.writer)
        self.call.tx = tx
        return tx, self.writer.stamps.now_us()

    def shows(self, ledger_id: bytes, read_seq: int) -> None:
        self.call.shows(ledger_id, read_seq)

    def import_id(self) -> bytes | None:
        return import_named(self.call)
