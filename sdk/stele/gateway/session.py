"""The state of one connection."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from stele.client import Ledger
from stele.gateway.cancellation import Cancellation
from stele.gateway.errors import NOT_SUPPORTED, Refusal
from stele.gateway.prepared import Batch, Columns, Held, Row
from stele.gateway.settings import Settings
from stele.gateway.transactions import Transactions

_HIDDEN = {"warning": ("NOTICE",), "error": ("NOTICE", "WARNING")}
"""By client_min_messages."""


class Session:
    """`send_notice` takes a notice and its severity."""

    def __init__(
        self,
        ledger: Ledger,
        settings: Settings,
        process_id: int,
        send_notice: Callable[[Refusal, str], None],
    ) -> None:
        self.ledger, self.statements = ledger, ledger.postgres()
        self._send_notice = send_notice
        self.database, self.user, self.process_id = ledger.name, settings["session_authorization"], process_id
        self.settings, self.held, self.cancellation = settings, Held(), Cancellation()
        self.transactions = Transactions(
            self.statements, settings, self.cancellation, self.held.close_portals
        )

    def notify(self, severity: str, sqlstate: str, message: str) -> None:
        if severity not in _HIDDEN.get(self.settings["client_min_messages"], ()):
            self._send_notice(Refusal(sqlstate, message), severity)

    async def receipt(self, table: str, key: str, version: int | None) -> str:
        if self.transactions.writes:
            raise Refusal(NOT_SUPPORTED, "a receipt shows only what is committed: commit first")
        return (await self.ledger.receipt(table, key, version=version)).decode()


class Command(NamedTuple):
    """A statement that the gateway answers itself. `run` takes the parameters."""

    run: Callable[[Session, Row], Awaitable[Batch]]
    columns: Columns = ()
    parameter_oids: tuple[int, ...] = ()
    ends_failure: bool = False
