"""Open interactive transactions, on the leader.

A session is an open transaction, and its id is the transaction's id. It holds no RocksDB snapshot, only its
read set, its writes and its locks (turns.py, row_locks.py). All sessions end when this node gains or loses
the leadership, because another leader may have told clients that their transactions will never be committed.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from operator import attrgetter

from consensus.replica import Replica
from node.ledger.committer import Overloaded
from node.ledger.read_set import ReadSet, TransactionTooLarge
from node.ledger.row_locks import Lines
from node.ledger.transaction import Key, Transaction
from node.ledger.turns import Turns
from storage.commands import Transact
from storage.view import View

SESSIONS_MAX = 1_000
SESSIONS_PER_PRINCIPAL_MAX = 500
"""The most open transactions of one principal. Without access control, all clients are one principal."""

SESSIONS_SIZE_BYTES_MAX = 64 << 20
"""The memory limit for the writes, read sets and savepoints of all open transactions."""

SESSION_IDLE_TIMEOUT_S = 60.0
"""An open transaction expires after this time without a request."""

SESSION_KEPT_S = 5.0
"""At the limit of open transactions, a new transaction may evict one that has been idle for this long."""

SESSIONS_EXPIRED_KEPT = 1_000
"""Recently expired sessions that are remembered, so that their clients get 410 session-expired."""

_size_of = attrgetter("size_bytes")
_savepoints_size_of = attrgetter("transaction.savepoints.size_bytes")


class SessionUnknown(Exception):
    """The principal has no such transaction open on this leader."""

    def __init__(self, tx: bytes) -> None:
        super().__init__(
            f"you have no open transaction {tx.hex()}: it has ended, it belongs to another principal, or the "
            "leader has changed since; begin again"
        )


class SessionExpired(Exception):
    """The transaction was idle for too long. Nothing was written."""

    def __init__(self, tx: bytes) -> None:
        super().__init__(
            f"transaction {tx.hex()} expired: it was idle for {SESSION_IDLE_TIMEOUT_S:g} s, or "
            "too many transactions were open; begin again"
        )


class TooManySessions(Exception):
    """The limit of open transactions is reached."""


class Session:
    """An open transaction of a principal."""

    __slots__ = ("id", "ledger", "lock", "principal", "size_bytes", "transaction", "used_s")

    def __init__(self, tx: bytes, ledger: str, principal: str, transaction: Transaction) -> None:
        self.id = tx
        self.ledger = ledger
        self.principal = principal
        self.transaction = transaction
        self.size_bytes = 0
        self.used_s = 0.0
        self.lock = asyncio.Lock()
        """Serializes the requests of a session."""


class Sessions:
    """All open transactions. Belongs to one event loop."""

    def __init__(self, replica: Replica) -> None:
        self._open: OrderedDict[bytes, Session] = OrderedDict()
        """The open sessions by transaction id, in the order of their last use."""
        self._expired: dict[bytes, None] = {}
        self.turns = Turns()
        self.locked_rows: Lines = {}
        self._size_bytes = 0
        self._sweep: asyncio.TimerHandle | None = None
        replica.on_leadership(lambda leads: self._end_all())

    def __len__(self) -> int:
        return len(self._open)

    def __contains__(self, tx: bytes) -> bool:
        return tx in self._open

    def begin(
        self,
        tx: bytes,
        principal: str,
        view: View,
        reads: ReadSet,
        *,
        queues: bool = False,
        key: Key | None = None,
    ) -> Transaction:
        """Open the transaction `tx` over `view`. Raises TooManySessions."""
        self._expire()
        are_many = len(self._open) >= SESSIONS_PER_PRINCIPAL_MAX
        own = [each for each in self._open.values() if each.principal == principal] if are_many else []
        if len(own) >= SESSIONS_PER_PRINCIPAL_MAX:
            self._evict_idle(own, f"{len(own)} transactions of {principal!r} are open; commit some first")
        elif len(self._open) >= SESSIONS_MAX:
            self._evict_idle(list(self._open.values()), f"{len(self._open)} transactions are open")
        session = Session(tx, view.ledger, principal, Transaction(view, queues=queues, key=key, reads=reads))
        self._open[tx] = session
        self._used(session)
        return session.transaction

    @asynccontextmanager
    async def using(self, tx: bytes, ledger: str, principal: str) -> AsyncIterator[Transaction]:
        """Use a transaction for one request, after its earlier requests.

        Raises SessionUnknown, also for a session of another principal, SessionExpired, and Overloaded when
        the open transactions have grown too large. A transaction that becomes too large is ended.
        """
        session = self._find(tx, ledger, principal)
        async with session.lock:
            if self._open.get(tx) is not session:  # It has ended during the wait.
                self._find(tx, ledger, principal)
            try:
                yield session.transaction
            except TransactionTooLarge:
                self.end(tx)
                raise
            finally:
                self._used(session)
        while self._size_bytes > SESSIONS_SIZE_BYTES_MAX:
            if (
                self._size_bytes - sum(map(_savepoints_size_of, self._open.values()))
                <= SESSIONS_SIZE_BYTES_MAX
            ):
                # Most savepoints are never used, so they must not end a transaction.
                keeping = max(self._open.values(), key=_savepoints_size_of)
                keeping.transaction.savepoints.forget_oldest()
                self._count(keeping)
                continue
            largest = max(self._open.values(), key=_size_of)
            self._end_early(largest)
            if largest is session:
                raise Overloaded(
                    "the open transactions use too much memory; this one was ended, and nothing was written"
                )

    def keep(self, tx: bytes, ledger: str, principal: str) -> None:
        """Restart the idle time of the principal's transaction, if it is open on this ledger."""
        session = self._open.get(tx)
        if session is not None and (session.ledger, session.principal) == (ledger, principal):
            self._used(session)

    def end(self, tx: bytes) -> None:
        """End the transaction, if it is open."""
        session = self._open.pop(tx, None)
        if session is not None:
            self._size_bytes -= session.size_bytes
            self.end_turns(session.transaction)

    def end_turns(self, transaction: Transaction) -> None:
        """Remove a transaction permanently from the queues for contended documents and locked rows."""
        transaction.locks.end()
        if transaction.waiter is not None:
            self.turns.release(transaction.waiter)

    async def refuse(self, transaction: Transaction, command: Transact, condition: int | None) -> None:
        """Tell the queues that a commit was refused. Delays the refusal of a slow transaction (turns.py).

        A single statement has no session, and needs no long turn: its reruns lock its tables.
        """
        if transaction.waiter is not None and command.tx in self._open:
            await self.turns.refuse(transaction.waiter, command, condition)
        else:
            self.turns.note_conflict(command, condition)

    def end_own(self, tx: bytes, ledger: str, principal: str) -> None:
        """End the principal's transaction, if it is open on this ledger.

        Raises SessionUnknown if it belongs to another principal.
        """
        session = self._open.get(tx)
        if session is not None and session.ledger == ledger:
            if session.principal != principal:
                raise SessionUnknown(tx)
            self.end(tx)

    def _find(self, tx: bytes, ledger: str, principal: str) -> Session:
        self._expire()
        session = self._open.get(tx)
        if session is None or (session.ledger, session.principal) != (ledger, principal):
            raise SessionExpired(tx) if tx in self._expired else SessionUnknown(tx)
        return session

    def _used(self, session: Session) -> None:
        if self._open.get(session.id) is not session:
            return
        self._count(session)
        session.used_s = asyncio.get_running_loop().time()
        self._open.move_to_end(session.id)
        if self._sweep is None:
            self._sweep_later()

    def _count(self, session: Session) -> None:
        size_bytes = session.transaction.size_bytes
        self._size_bytes += size_bytes - session.size_bytes
        session.size_bytes = size_bytes

    def _sweep_later(self) -> None:
        loop = asyncio.get_running_loop()
        self._sweep = loop.call_later(SESSION_IDLE_TIMEOUT_S, self._sweep_now)

    def _sweep_now(self) -> None:
        self._sweep = None
        self._expire()
        if self._open:
            self._sweep_later()

    def _expire(self) -> None:
        """End sessions that have been idle for too long."""
        idle_since_s = asyncio.get_running_loop().time() - SESSION_IDLE_TIMEOUT_S
        while self._open:
            session = next(iter(self._open.values()))
            if session.used_s > idle_since_s:
                return
            if session.lock.locked():
                self._used(session)  # One of its requests is in progress.
                continue
            self._end_early(session)

    def _evict_idle(self, sessions: list[Session], why_not: str) -> None:
        """End the session that has been idle for longest, to make room.

        Programs that exit leave theirs open. Raises TooManySessions if none has been idle for a few seconds.
        """
        idle_since_s = asyncio.get_running_loop().time() - SESSION_KEPT_S
        idle = next((each for each in sessions if not each.lock.locked()), None)
        if idle is None or idle.used_s > idle_since_s:
            raise TooManySessions(why_not)
        self._end_early(idle)

    def _end_early(self, session: Session) -> None:
        """End a session, and keep its id so that the client's next request gets an expiry error."""
        self.end(session.id)
        if len(self._expired) >= SESSIONS_EXPIRED_KEPT:
            del self._expired[next(iter(self._expired))]
        self._expired[session.id] = None

    def _end_all(self) -> None:
        for tx in [*self._open]:
            self.end(tx)
