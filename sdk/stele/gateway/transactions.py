"""PostgreSQL's transaction states and savepoints, on a transaction of the ledger."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple

from pygwire import TransactionStatus

from stele.client.queries.postgres import Part, PostgresStatements, PostgresTransaction, Statement
from stele.gateway.cancellation import Cancellation
from stele.gateway.errors import LIMIT_EXCEEDED, NOT_SUPPORTED, Refusal
from stele.gateway.limits import SAVEPOINTS_MAX
from stele.gateway.settings import OF_TRANSACTION, Settings, Values

NO_TRANSACTION = "25P01"
IN_TRANSACTION = "25001"


class _Savepoint(NamedTuple):
    name: str
    writes: int
    settings: Values


class Transactions:
    """Outside a block of BEGIN, the statements up to the next ReadyForQuery are an implicit transaction.

    `writes` counts the statements that have written. Methods raise Refusal and SteleError.
    """

    def __init__(
        self,
        statements: PostgresStatements,
        settings: Settings,
        cancellation: Cancellation,
        close_portals: Callable[[], Awaitable[None]],
    ) -> None:
        self._statements, self._settings, self._cancellation = statements, settings, cancellation
        self._close_portals = close_portals
        self._settings_before = settings.values
        self._savepoints: list[_Savepoint] = []
        self._open: PostgresTransaction | None = None
        self.status = TransactionStatus.IDLE
        self.writes = 0
        self.definition: Statement | None = None
        """A CREATE, ALTER or DROP that waits for the commit, because nodes take none in a transaction."""

    @property
    def in_block(self) -> bool:
        return self.status is not TransactionStatus.IDLE

    @property
    def has_begun(self) -> bool:
        """Whether a statement has run in the ledger's transaction."""
        return self._open is not None

    def of_ledger(self) -> PostgresTransaction:
        self._open = self._open or self._statements.begin()
        return self._open

    def check_not_failed(self) -> None:
        if self.status is TransactionStatus.ERROR_TRANSACTION:
            raise Refusal(
                "25P02", "current transaction is aborted, commands ignored until end of transaction block"
            )

    def check_in_block(self, command: str) -> None:
        if not self.in_block:
            raise Refusal(NO_TRANSACTION, f"{command} can only be used in transaction blocks")

    def begin(self) -> None:
        self.status = TransactionStatus.IN_TRANSACTION

    def set_modes(self, modes: Mapping[str, str]) -> None:
        for name, value in modes.items():
            self.set(name, value)

    def set(self, name: str, text: str | None, *, is_local: bool = False) -> None:
        """Change a setting, unless it is too late for the transaction."""
        before = self._settings.values
        self._settings.set(name, text, is_local=is_local)
        if self.has_begun and name.lower() in OF_TRANSACTION:
            change = name.lower(), self._settings[name.lower()]
            if change not in (("transaction_read_only", "on"), (change[0], before.current[change[0]])):
                raise Refusal(IN_TRANSACTION, f"{name} must be set before any query")

    async def end(self, *, commit: bool, chain: bool = False) -> bool:
        """End a block or implicit transaction. Returns whether it has committed."""
        commit = commit and self.status is not TransactionStatus.ERROR_TRANSACTION
        values, settings = self._settings.values, self._settings
        await self._close_portals()
        ended, self._open, self._savepoints = self._open, None, []
        definition, self.definition = self.definition, None
        self.status, self.writes = TransactionStatus.IDLE, 0
        settings.end_transaction(self._settings_before)
        if ended is not None and commit:
            self._cancellation.begin_commit()
            await ended.commit()
        elif ended is not None:
            await ended.abort()
        elif definition is not None and commit:
            await self.run_alone(definition)
        if commit:
            settings.end_transaction(values)
        self._settings_before = settings.values
        if chain:
            self.begin()
            self.set_modes({name: values.current[name] for name in OF_TRANSACTION})
        return commit

    async def run_alone(self, write: Statement) -> Part:
        """Commit a statement as a transaction of its own."""
        self._cancellation.begin_commit()
        [part] = [each async for each in self._statements.run(write)]
        return part

    async def fail(self) -> None:
        """Follow an error."""
        if not self.in_block:
            await self.end(commit=False)
            return
        self.status = TransactionStatus.ERROR_TRANSACTION
        if not self._savepoints and self._open is not None:
            await self._close_portals()
            ended, self._open = self._open, None
            await ended.abort()

    def save(self, name: str) -> None:
        self.check_in_block("SAVEPOINT")
        if len(self._savepoints) >= SAVEPOINTS_MAX:
            raise Refusal(LIMIT_EXCEEDED, f"a transaction may have {SAVEPOINTS_MAX} savepoints; release some")
        self._savepoints.append(_Savepoint(name, self.writes, self._settings.values))

    def release(self, name: str) -> None:
        self.check_in_block("RELEASE SAVEPOINT")
        del self._savepoints[self._place_of(name) :]

    def roll_back_to(self, name: str) -> None:
        self.check_in_block("ROLLBACK TO SAVEPOINT")
        place = self._place_of(name)
        if self._savepoints[place].writes != self.writes:
            # A later savepoint must not revive a transaction that has the writes which were to be undone.
            self._savepoints = []
            raise Refusal(
                NOT_SUPPORTED,
                "ROLLBACK TO SAVEPOINT cannot undo a write",
                H="Roll back the whole transaction.",
            )
        del self._savepoints[place + 1 :]
        self._settings.values = self._savepoints[place].settings
        self.begin()

    def _place_of(self, name: str) -> int:
        for place in reversed(range(len(self._savepoints))):
            if self._savepoints[place].name == name:
                return place
        raise Refusal("3B001", f'savepoint "{name}" does not exist')
