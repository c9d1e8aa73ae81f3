"""Finds the ledger for a sender's token, and prepares its table."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextvars import ContextVar
from datetime import UTC, datetime
from http import HTTPStatus

from stele.client import Client, Forbidden, Invalid, Ledger, NotFound
from stele.client.transport.credentials import TokenSource, checked_token
from stele.period.names import writable_periods
from stele.receiver import limits
from stele.receiver.errors import Refusal, TryLater
from stele.wire.access import Whoami
from stele.wire.ledgers import TableInfo

ClientOf = Callable[[TokenSource | None], Client]
"""Makes a client that does not batch writes, since a batch has only one token."""

_token: ContextVar[str] = ContextVar("token")


class Destination:
    """A table of a ledger or a series. All senders share the connections to the cluster."""

    def __init__(self, client_of: ClientOf, name: str, table: str, *, is_series: bool = False) -> None:
        self._with_token, self._anonymous = client_of(_token.get), client_of(None)
        self._name, self.table, self._is_series = name, table, is_series
        self._ledgers: dict[str | None, tuple[Ledger, float]] = {}
        """The cached ledger of each token, and the time at which to check the token again."""

    async def close(self) -> None:
        await self._with_token.close()
        await self._anonymous.close()

    async def ledger(self, token: str | None, *, cached: bool = True) -> Ledger:
        """Find the ledger to write to, and make the current asyncio task's requests use `token`.

        Raises Refusal and SteleError.
        """
        if token is not None:
            try:
                _token.set(checked_token(token))
            except Invalid as error:
                raise Refusal(HTTPStatus.UNAUTHORIZED, str(error)) from None
        if cached and (entry := self._ledgers.get(token)) and time.monotonic() < entry[1]:
            return entry[0]
        self._ledgers.pop(token, None)
        ledger = await self._look_up(self._anonymous if token is None else self._with_token)
        if len(self._ledgers) >= limits.TOKENS_CACHED_MAX:
            del self._ledgers[next(iter(self._ledgers))]
        self._ledgers[token] = ledger, time.monotonic() + limits.TOKEN_CACHED_S
        return ledger

    async def _look_up(self, client: Client) -> Ledger:
        names = [self._name]
        if self._is_series:
            names = writable_periods(self._name, await client.ledgers(), datetime.now(UTC))
        sender = await client.whoami()
        for name in names:
            ledger = client.ledger(name)
            try:
                self._check_role(sender, name)
            except Refusal:
                # A period gets its tables before its grants, and senders drop their records after a 403.
                if self._is_series and self.table not in {table.name for table in await ledger.tables()}:
                    continue
                raise
            if (table := await self._table_in(ledger)) is None:
                continue
            # In another table, a repeated record would take the place of an erased one.
            if table.write_once_seq is None:
                raise TryLater(f"table {self.table!r} of ledger {name!r} must be write-once: declare it so")
            return ledger
        raise TryLater(
            f"this token has no role on an open period of series {self._name!r} with a table {self.table!r}: "
            "run `stele period rotate`, create the table, or grant the role writer"
        )

    def _check_role(self, sender: Whoami, ledger: str) -> None:
        """Refuse a sender without write access before reading the body. Nodes check each write again."""
        if sender.access_control and not any(
            grant.role in ("writer", "admin")
            and grant.ledger in (None, ledger)
            and grant.table in (None, self.table)
            for grant in sender.grants
        ):
            message = (
                f"{sender.principal!r} needs the role writer on table {self.table!r} of ledger {ledger!r}"
            )
            raise Refusal(HTTPStatus.FORBIDDEN, message)

    async def _table_in(self, ledger: Ledger) -> TableInfo | None:
        """Find the table, or create it. In a series of rotating ledgers, return None instead of creating.

        After a rotation, the new ledger is open for a moment before its tables exist.
        """
        try:
            return await ledger.table(self.table)
        except NotFound as error:
            if error.slug != "table-unknown":
                raise
        if self._is_series:
            return None
        try:
            return await ledger.create_table(self.table, write_once=True)
        except Forbidden:
            raise TryLater(
                f"ledger {ledger.name!r} has no table {self.table!r}, and this token may not create it: "
                "create it as a write-once table"
            ) from None
