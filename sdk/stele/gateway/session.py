"""The state of one connection."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import unquote

from msgspec.structs import replace

from stele.client import Ledger, Unavailable
from stele.client.schema.labels import as_labelled
from stele.client.tables.key_values import key_of_values
from stele.gateway.advisory_locks import AdvisoryLocks
from stele.gateway.cancellation import Cancellation
from stele.gateway.errors import INVALID_VALUE, NOT_SUPPORTED, Refusal
from stele.gateway.memory import Account
from stele.gateway.prepared import Batch, Columns, Row, StatementRegistry
from stele.gateway.settings import Settings
from stele.gateway.transactions import Transactions
from stele.rules.keys import key_fields
from stele.rules.labels import table_labelled
from stele.wire.ledgers import TableInfo
from stele.wire.locks import Lock, LockRequest, LockState
from stele.wire.postgres import LOCK_NOT_AVAILABLE

_PING_TIMEOUT_S = 2.0

_HIDDEN = {"warning": ("NOTICE",), "error": ("NOTICE", "WARNING")}
"""The severities that each value of client_min_messages suppresses."""


class Session:
    """A connection's settings, statements and transaction. `send_notice` takes a notice and severity."""

    def __init__(
        self,
        ledger: Ledger,
        settings: Settings,
        process_id: int,
        memory: Account,
        send_notice: Callable[[Refusal, str], None],
        *,
        has_token: bool = False,
    ) -> None:
        self.ledger, self.statements = ledger, ledger.postgres()
        self._send_notice, self._has_token = send_notice, has_token
        self.database, self.user, self.process_id = ledger.name, settings["session_authorization"], process_id
        self.settings, self.registry, self.cancellation = settings, StatementRegistry(memory), Cancellation()
        self.locks = AdvisoryLocks(self._lease_locks)
        self.transactions = Transactions(
            self.statements, settings, self.cancellation, self.registry, self.locks, self.notify
        )

    async def _lease_locks(self, asked: LockRequest) -> LockState:
        # Flyway holds its lock in a transaction that is idle while another connection migrates.
        return await self.statements.lease_locks(replace(asked, transaction=self.transactions.open_id))

    async def lock(self, lock: Lock, *, waits: bool, is_of_transaction: bool) -> bool:
        """Take an advisory lock within `lock_timeout`. Returns whether it is held."""
        try:
            async with asyncio.timeout(self.settings.duration_s("lock_timeout") if waits else None):
                return await self.locks.acquire(lock, waits=waits, is_of_transaction=is_of_transaction)
        except TimeoutError:
            raise Refusal(LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout") from None

    def notify(self, severity: str, sqlstate: str, message: str) -> None:
        if severity not in _HIDDEN.get(self.settings["client_min_messages"], ()):
            self._send_notice(Refusal(sqlstate, message), severity)

    async def ping(self) -> None:
        """Raise Unauthenticated if the connection's token is no longer valid.

        Connection pools test a connection with an empty query.
        """
        if self._has_token:
            with suppress(TimeoutError, Unavailable):  # A new connection would not help in an outage.
                async with asyncio.timeout(_PING_TIMEOUT_S):
                    await self.statements.check_token()

    async def tables(self) -> dict[str, TableInfo]:
        """The active tables as the transaction has defined them. All their names are labels."""
        pending = await self.transactions.pending_tables()
        tables = await self.ledger.tables() if pending is None else pending
        return {each.name: each for each in as_labelled([each for each in tables if each.state == "active"])}

    async def table(self, label: str) -> TableInfo:
        """The active table that PostgreSQL's dialect knows by this name. Raises Refusal."""
        if (found := (await self.tables()).get(label)) is None:
            raise Refusal("42P01", f'relation "{label}" does not exist')
        return found

    async def receipt(self, table: str, key: str, version: int | None) -> str:
        if self.transactions.writes:
            raise Refusal(NOT_SUPPORTED, "a receipt shows only what is committed: commit first")
        active = [each for each in await self.ledger.tables() if each.state == "active"]
        table = found.name if (found := table_labelled(active, table)) else table
        receipt = (await self.ledger.receipt(table, key, version=version)).decode()
        if "revision" not in json.loads(receipt)["proof"].get("document", ()):
            await self._check_spelling(table, key)
        return receipt

    async def _check_spelling(self, table: str, key: str) -> None:
        """Refuse a key that is not in its stored form.

        A receipt would prove such a key absent, although SQL may find a row under it.
        """
        if fields := key_fields((await self.ledger.table(table)).declaration):
            texts = key.split(",") if len(fields) > 1 else ["" if key == "%" else key]
            if (stored := key_of_values(fields, [*map(unquote, texts)])) != key:
                raise Refusal(INVALID_VALUE, f"stele_receipt takes a key as it is stored: write '{stored}'")


class Command(NamedTuple):
    """A statement that the gateway answers itself. `run` takes the parameters."""

    run: Callable[[Session, Row], Awaitable[Batch]]
    columns: Columns = ()
    parameter_oids: tuple[int, ...] = ()
    ends_failure: bool = False
