"""Sessions of QLDB's drivers and their open transactions, on the leader.

A session's only state is its transaction. All sessions end when the leader changes. Drivers then open new
ones, and rerun transactions that were not committed.
"""

from __future__ import annotations

import asyncio
import base64
import secrets
from collections import Counter, deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from consensus.replica import Replica
from node import limits
from node.qldb.errors import QldbError
from node.query.qldb_blocks import Statement
from stele.qldb import commit_digest
from stele.qldb.ids import id_text
from stele.qldb.tree import dot

QLDB_SESSIONS_MAX = 3_000
"""The most QLDB sessions per ledger. Drivers keep a pool of sessions, mostly without a transaction."""

QLDB_SESSION_LIFETIME_S = 900.0
QLDB_TRANSACTION_LIFETIME_S = 30.0
"""How long a transaction may stay open, as in QLDB.

Drivers report an expired transaction to their caller, but replace an expired session (the limit above).
"""

QLDB_UNREAD_TOTAL_BYTES_MAX = 256 << 20
"""The memory limit for result rows that drivers have not fetched yet, across all transactions."""

_SECRET_SIZE_BYTES = 24


class Redaction(NamedTuple):
    """An erasure of a revision's content. `table` is Stele's table id."""

    table: str
    key: str
    version: int


class Fingerprint(NamedTuple):
    """Hashes of a transaction's statements. Only `texts` is without their values."""

    id: str
    begun_s: float
    first_statement: int
    statements: int
    texts: int


@dataclass(eq=False)
class Open:
    """A QLDB driver's open transaction. The journal records its commit under the same `id`."""

    id: bytes
    begun_s: float = field(init=False)
    digest: bytes = field(init=False)
    statements: list[Statement] = field(default_factory=list)
    writers: dict[tuple[str, str], list[int]] = field(default_factory=dict)
    """By table and key of a document: the indexes of the statements that have written it."""

    hashes: dict[tuple[str, str], bytes] = field(default_factory=dict)
    """By table and key: the Ion hash of the document's content, empty if it is deleted."""

    redactions: list[Redaction] = field(default_factory=list)
    restored: list[str] = field(default_factory=list)
    """The ids of the tables to undrop. Like redactions, they get commands of their own before the commit."""

    tags: dict[str, Mapping[str, str]] = field(default_factory=dict)
    """The tags of the tables that the transaction creates, by QLDB's id."""

    unread: dict[str, list[bytes]] = field(default_factory=dict)
    """Unfetched rows, by the token of the next page."""

    unread_size_bytes: int = 0
    tables_shown: set[str] = field(default_factory=set)
    """The tables that the transaction's results may come from, including those read as of the past."""

    def __post_init__(self) -> None:
        self.digest = commit_digest.begin(self.text)
        self.begun_s = asyncio.get_running_loop().time()

    def is_expired(self) -> bool:
        return asyncio.get_running_loop().time() >= self.begun_s + QLDB_TRANSACTION_LIFETIME_S

    def clear(self) -> None:
        """Free the buffers of a transaction that has ended or expired."""
        for kept in (self.statements, self.writers, self.hashes, self.redactions, self.restored, self.unread):
            kept.clear()
        self.tags.clear()
        self.tables_shown.clear()
        self.unread_size_bytes = 0

    def add(self, statement: Statement) -> None:
        """Record a statement and add it to QLDB's commit digest, even if the statement fails later."""
        self.statements.append(statement)
        self.digest = dot(self.digest, statement.digest)

    def fingerprint(self) -> Fingerprint:
        return Fingerprint(
            self.text,
            self.begun_s,
            hash(tuple([each.digest for each in self.statements[:1]])),
            hash(tuple([each.digest for each in self.statements])),
            hash(tuple([each.text for each in self.statements])),
        )

    @property
    def text(self) -> str:
        """The transaction's id in QLDB's text format."""
        return id_text(self.id)

    def keep(self, rows: list[bytes]) -> str:
        """Buffer the unsent rows of a result; return the page token with which the driver fetches them.

        Raises QldbError if there are too many.
        """
        size_bytes = sum(map(len, rows))
        if self.unread_size_bytes + size_bytes > limits.QLDB_UNREAD_SIZE_BYTES_MAX:
            raise QldbError(
                "BadRequestException",
                f"rows of more than {limits.QLDB_UNREAD_SIZE_BYTES_MAX} bytes wait to be fetched: read the "
                "results of earlier statements first, or select less",
            )
        self.unread_size_bytes += size_bytes
        token = base64.b64encode(secrets.token_bytes(_SECRET_SIZE_BYTES)).decode()
        self.unread[token] = rows
        return token

    def take(self, token: str) -> list[bytes]:
        """Remove and return the rows buffered under a page token. Raises QldbError if it is unknown."""
        rows = self.unread.pop(token, None)
        if rows is None:
            raise QldbError("BadRequestException", "NextPageToken: there is no such page, or it was fetched")
        self.unread_size_bytes -= sum(map(len, rows))
        return rows


@dataclass(eq=False)
class Session:
    token: str
    ledger: str
    principal: str
    expires_s: float
    open: Open | None = None
    committed: tuple[str, str] | None = None
    """Id and digest of the last transaction, for a driver that retries its commit."""

    begun_commit: str | None = None
    """Id of the last transaction whose commit was begun. It may have ended without an outcome."""

    last_write: Fingerprint | None = None
    """The transaction that has just committed writes, until the driver begins another or aborts."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    @property
    def is_unused(self) -> bool:
        """Whether it has no live transaction, and no request in progress."""
        return (self.open is None or self.open.is_expired()) and not self.lock.locked()


class DriverSessions:
    """The open sessions of drivers. Belongs to one event loop."""

    def __init__(self, replica: Replica) -> None:
        self._open: dict[str, Session] = {}
        """The open sessions by session token, oldest first."""
        self._begun: deque[tuple[Session, Open]] = deque()
        """Unexpired transactions with their sessions, oldest first, including finished ones."""
        self._counts: Counter[str] = Counter()
        replica.on_leadership(lambda leads: self._end_all())

    def start(self, ledger: str, principal: str) -> Session:
        """Open a session.

        If the ledger has too many, this ends the oldest one without a transaction: programs that were killed
        leave theirs open, and drivers replace a session that has ended. Raises QldbError if there is none.
        """
        self._expire()
        if self._counts[ledger] >= QLDB_SESSIONS_MAX:
            unused = (each for each in self._open.values() if each.ledger == ledger and each.is_unused)
            oldest = next(unused, None)
            if oldest is None:
                raise QldbError(
                    "LimitExceededException",
                    f"ledger {ledger} has {QLDB_SESSIONS_MAX} sessions with transactions already",
                )
            self.end(oldest)
        # The token has the ledger's name, so that another leader can find a transaction.
        secret = ledger.encode() + b":" + secrets.token_bytes(_SECRET_SIZE_BYTES)
        expires_s = asyncio.get_running_loop().time() + QLDB_SESSION_LIFETIME_S
        session = Session(base64.b64encode(secret).decode(), ledger, principal, expires_s)
        self._open[session.token] = session
        self._counts[ledger] += 1
        return session

    def begin(self, session: Session, tx: bytes) -> Open:
        """Open a transaction in a session. `tx` is the transaction id that the journal will record."""
        session.open = Open(tx)
        self._begun.append((session, session.open))
        return session.open

    def find(self, token: str, principal: str) -> Session | None:
        """Find a session of this principal; None if it has ended."""
        self._expire()
        session = self._open.get(token)
        return session if session is not None and session.principal == principal else None

    def check_room(self, rows: list[bytes], principal: str) -> None:
        """Raise QldbError if buffering `rows` would exceed the principal's share of the row buffer.

        A principal may hold at most as many bytes as would then remain free for everyone else.
        """
        own_bytes = all_bytes = sum(map(len, rows))
        for session, begun in self._begun:
            all_bytes += begun.unread_size_bytes
            own_bytes += begun.unread_size_bytes * (session.principal == principal)
        if own_bytes > QLDB_UNREAD_TOTAL_BYTES_MAX - all_bytes:
            raise QldbError("CapacityExceededException", "too many rows wait to be fetched; try again")

    def end(self, session: Session) -> None:
        if self._open.pop(session.token, None) is not None:
            self._counts[session.ledger] -= 1

    def _expire(self) -> None:
        while self._begun:
            session, begun = self._begun[0]
            if not begun.is_expired() or session.lock.locked():
                break
            self._begun.popleft()
            begun.clear()
        now_s = asyncio.get_running_loop().time()
        while self._open:
            oldest = next(iter(self._open.values()))
            if oldest.expires_s > now_s:
                return
            self.end(oldest)

    def _end_all(self) -> None:
        self._open.clear()
        self._begun.clear()
        self._counts.clear()


def ledger_of(token: str) -> str:
    """Extract the ledger's name from a session token. Raises QldbError."""
    try:
        return base64.b64decode(token, validate=True).partition(b":")[0].decode()
    except ValueError as error:
        raise QldbError("InvalidSessionException", "No such session") from error
