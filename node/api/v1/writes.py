"""Commits commands of requests, and answers with their outcome or refusal."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from msgspec.structs import replace

from node import limits
from node.api.edge.answers import WholeAnswer, answer, written_body
from node.api.edge.failures import refusal
from node.api.edge.gate import require
from node.api.edge.parameters import LedgerQuery
from node.api.edge.preconditions import idempotency_key, import_named, request_digest, write_conditions
from node.api.edge.problems import Problem
from node.api.edge.route import FORWARDED, FORWARDED_ID, Call
from node.api.v1 import schemas
from node.ledger.committer import Committer
from node.ledger.reads import Reads
from node.ledger.sessions import Sessions
from node.stamps import Stamps
from node.upkeep.upgrading import UpgradeIncomplete
from stele.format.times import format_time
from storage.commands import (
    Command,
    CreateIndex,
    CreateTable,
    DropIndex,
    DropTable,
    Erase,
    Operation,
    SignedOperation,
    Transact,
    UndropTable,
)
from storage.errors import LedgerImporting, LedgerUnknown
from storage.outcomes import Committed, Outcome, Refused
from storage.store import Store
from storage.view import View

Definition = CreateTable | DropTable | UndropTable | CreateIndex | DropIndex
REPLAYED = "Idempotent-Replayed"

CONFLICTS = frozenset(("condition-failed", "read-too-old", "overloaded"))
"""Refusals after which a new transaction may succeed."""


@dataclass
class Writer:
    """Commits commands of requests.

    The node that receives a request chooses its transaction id. So it can return the id even if the leader is
    lost before it answers, and GET …/transactions/{tx} resolves every 503 outcome-unknown. The id is
    forwarded in a header, which is ignored on other requests.
    """

    store: Store
    committer: Committer
    stamps: Stamps
    reads: Reads
    sessions: Sessions

    def __post_init__(self) -> None:
        self._forwarded: dict[bytes, None] = {}
        """Recent ids chosen by other nodes, so that none is used twice."""

    def stamp(self, call: Call) -> tuple[bytes, int]:
        """Choose the id and time of a request's transaction: UUID version 7, microseconds.

        Raises Problem (invalid-header) for a forwarded id that is invalid or was used before.
        """
        at_us = self.stamps.now_us()
        given = None if call.header(FORWARDED) is None else call.header(FORWARDED_ID)
        call.tx = self.stamps.transaction_id(at_us) if given is None else self._check(call.names[0], given)
        return call.tx, at_us

    def stamp_again(self, call: Call) -> tuple[bytes, int]:
        """As `stamp`, for another attempt after a refusal.

        The new id is derived from the previous one, so that `fate` finds it. Raises Problem
        (condition-failed) if `fate` has reported meanwhile that there will be no further attempt.
        """
        if call.tx is None:
            raise ValueError("the transaction has no id yet")
        call.tx = _following(call.tx)
        if not self.take(call.tx) or self._is_recorded(call.names[0], call.tx):
            raise Problem("condition-failed", "a concurrent write changed what the statement reads")
        return call.tx, self.stamps.now_us()

    def _check(self, ledger: str, text: str) -> bytes:
        try:
            tx = bytes.fromhex(text)
        except ValueError:
            tx = b""
        if len(tx) != 16 or tx[6] >> 4 != 7 or tx[8] >> 6 != 0b10:
            detail = f"{FORWARDED_ID} must be a UUID version 7 in hex"
            raise Problem("invalid-header", detail, field=FORWARDED_ID)
        if not self.take(tx) or self._is_recorded(ledger, tx):
            raise Problem(
                "invalid-header", f"{FORWARDED_ID} names an earlier transaction", field=FORWARDED_ID
            )
        return tx

    def take(self, tx: bytes) -> bool:
        """Reserve an id; False if it was used before.

        The oldest ids are forgotten: by then the store has them.
        """
        if tx in self._forwarded:
            return False
        if len(self._forwarded) >= limits.FORWARDED_IDS_MAX:
            del self._forwarded[next(iter(self._forwarded))]
        self._forwarded[tx] = None
        return True

    def _is_recorded(self, ledger: str, tx: bytes) -> bool:
        try:
            return self.store.transaction(ledger, tx) is not None
        except LedgerUnknown:
            return False

    async def fate(self, ledger: str, tx: bytes, principal: str) -> Committed | Refused | None:
        """The outcome of a transaction; None if it never was and never will be committed.

        An open transaction of `principal`, who asks, is ended. Raises SessionUnknown for an open one of
        another principal, LedgerUnknown, and what Reads.strong and Committer.settle raise.
        """
        found = await self._fate(ledger, tx, principal)
        while isinstance(found, Refused) and found.reason in CONFLICTS:
            tx = _following(tx)
            later = await self._fate(ledger, tx, principal)
            if later is None:
                break
            found = later
        return found

    async def _fate(self, ledger: str, tx: bytes, principal: str) -> Committed | Refused | None:
        await self.reads.strong()
        # The transaction may be the one that creates the ledger.
        asked = self.store.ledger(ledger)
        found = None if asked is None else self.store.transaction(ledger, tx)
        if found is None:
            # A request with this id may still be in transit from another node, or its session open here.
            # Neither may commit any more.
            self.sessions.end_own(tx, ledger, principal)
            self.take(tx)
            # It may be in the log without being committed yet. Once a later entry is applied, it either was
            # applied before, or never will be.
            await self.committer.settle()
            if asked is not None:
                self.store.check_identity(ledger, asked.id)
            found = self.store.transaction(ledger, tx)
        return found

    async def submit(self, command: Command) -> Outcome:
        """Commit a command; return its outcome.

        Raises Problem if it was refused, and what Committer.submit raises.
        """
        return self.accepted(command, await self.committer.submit(command))

    async def define(self, call: Call, command: Definition) -> Outcome:
        """Commit a change of tables or indexes; return its outcome, also if it was refused.

        Raises LedgerImporting during an import, unless the request belongs to it; LedgerUnknown; Problem
        (forbidden); and what Reads.strong and Committer.submit raise.
        """
        named = import_named(call)
        await self.reads.strong()  # After a change of leader, the store may lag behind.
        info = self.store.ledger(command.ledger)
        if info is None:
            raise LedgerUnknown(command.ledger)
        if command.ledger_id == b"":
            # A later ledger with this name may be importing.
            command = replace(command, ledger_id=info.id)
        if info.importing and command.ledger_id == info.id:
            if named != info.id:
                raise LedgerImporting(command.ledger)
            require(call.principal, "define", command.ledger)  # As for the import itself.
        if isinstance(command, CreateTable | UndropTable) and command.ledger_id == info.id:
            refused = self._name_kept(command)
            if refused is not None:
                return refused
        return await self.committer.submit(command)

    def _name_kept(self, command: CreateTable | UndropTable) -> Refused | None:
        """The refusal of a table that would hide a protected one from reads by name."""
        found = self.store.protected_tables(command.ledger, command.table)
        if not found:
            return None
        own = found.pop(command.table, None)
        if isinstance(command, CreateTable):
            present = self.store.view(command.ledger).table(command.table)
            # Not left to `apply`, which might follow a drop that is in progress.
            if present is not None and present.state == "active":
                return Refused("table-exists", f"table {command.table!r} exists already")
            if own is not None and own.until_us is not None and own.until_us > self.stamps.now_us():
                detail = (
                    f"the dropped table {command.table!r} keeps its contents and its name until "
                    f'{format_time(own.until_us)}: choose another name, or run UNDROP TABLE "{own.id}"'
                )
                return Refused("retained", detail)
        for name, other in found.items():
            if other.until_us is None or other.until_us > self.stamps.now_us():
                detail = (
                    f"table {name!r} has a retention, holds or approval rules, and queries could take "
                    f"{command.table!r} for it, because they ignore case: choose another name"
                )
                return Refused("retained", detail)
        return None

    async def erase(self, command: Erase) -> Outcome:
        """Commit an erasure that ignores deletions; return its outcome, also if it was refused.

        For nodes of an earlier version, a retention keeps them, too. Raises what Committer.submit raises.
        """
        try:
            return await self.committer.submit(command)
        except UpgradeIncomplete:
            return await self.committer.submit(replace(command, ignores_deletions=False))

    async def commit(self, command: Command) -> Committed:
        """As `submit`, for a command that creates a block."""
        return committed(await self.submit(command))

    def accepted(self, command: Command, outcome: Outcome) -> Outcome:
        """Raise Problem if the command was refused; else return the outcome."""
        if isinstance(outcome, Refused):
            # A repeated refusal is recorded under the id of the first one, so name this id only if it is
            # known.
            tx = command.tx if isinstance(command, Transact) else None
            known = tx is not None and self._is_recorded(command.ledger, tx)
            raise refusal(outcome, tx if known else None)
        return outcome

    async def write(
        self, call: Call, query: LedgerQuery, key: str, operation: Operation
    ) -> WholeAnswer[schemas.Written]:
        """Commit one revision, with the request's preconditions and idempotency key."""
        ledger, table = call.names[:2]
        conditions = write_conditions(call, table, key)
        repeat_key = idempotency_key(call)
        tx, at = self.stamp(call)
        outcome = await self.commit(
            Transact(
                ledger,
                tx,
                at,
                call.principal.name,
                (operation,),
                conditions,
                None,
                repeat_key,
                b"" if repeat_key is None else request_digest(call, operation.payload),
                ledger_id=query.wanted_ledger,
            )
        )
        version = outcome.versions[0]
        view = self.shown(call, outcome)
        response = answer(
            written_body(ledger, table, key, version, outcome.seq, outcome.tx, outcome.at),
            status=201 if version == 0 else 200,
            etag=None if view is None else view.etag(table, version),
        )
        if outcome.repeated:
            response.headers[REPLAYED] = "true"
        return response

    def shown(self, call: Call, outcome: Committed) -> View | None:
        """The ledger as of the block that a request wrote.

        Sets the answer's header. None if the ledger was deleted meanwhile.
        """
        info = self.store.ledger(call.names[0])
        if info is None or info.size <= outcome.seq:
            return None
        call.ledger_id = info.id
        return self.store.view(info.name, outcome.seq)


def _following(tx: bytes) -> bytes:
    """The id of the next attempt after the transaction with this id was refused."""
    number, random = int.from_bytes(tx, "big"), (1 << 62) - 1
    return (number & ~random | (number + 1) & random).to_bytes(16, "big")


def committed(outcome: Outcome) -> Committed:
    """The outcome of a command that creates a block."""
    if isinstance(outcome, Committed):
        return outcome
    raise TypeError(f"a transaction cannot have the outcome {type(outcome).__name__}")


def signatures_of(
    signed: Iterable[schemas.SignedDocument],
) -> dict[tuple[str, str], tuple[bytes, SignedOperation]]:
    """Salts and signatures of a transaction's writes, by table and key."""
    return {
        (each.table, each.key): (bytes.fromhex(each.salt), SignedOperation(each.version, each.signed()))
        for each in signed
    }


def explained(refused: Refused, command: Transact) -> Refused:
    """Say how to avoid the conflict of a transaction that has read a whole table."""
    place = refused.condition
    if refused.reason != "condition-failed" or place is None:
        return refused
    read = command.conditions[place]
    if read.key is not None or read.index is not None or read.prefix or read.low or read.high:
        return refused
    detail = (
        f"table {read.table!r} changed after block {command.read_seq}, and the transaction had read it all: "
        "EXPLAIN names the index with which a query reads less"
    )
    return replace(refused, detail=detail)
