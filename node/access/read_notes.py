"""Collects what one request reads, and writes it to the read log."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from msgspec.json import encode

from node.access.read_log import ReadLog
from stele.format.api_token import without_secrets
from stele.format.names import table_name
from stele.format.times import format_time
from stele.query.postgres import tokens as postgres_tokens
from stele.query.syntax.tokens import without_literals

LINE_KEYS_MAX = 1_000
"""The most document keys in one line of the read log.

A larger read gets several lines; a statement that reads more keys is logged as a scan.
"""

_MASKED_AT_ONCE_LENGTH_MAX = 2_048
"""The longest statement whose literals are masked on the event loop, not on a thread."""


@dataclass(slots=True)
class _Read:
    """The reads of one table. `members` are extra JSON members for its log lines."""

    keys: dict[str, None] = field(default_factory=dict)
    members: dict[str, object] = field(default_factory=dict)
    first_seq: int | None = None


class ReadNotes:
    """Collects one request's reads for the read log.

    `flush` must return before the contents are sent to the client. The callback `request` returns the JSON
    fields that all log lines of the request share.
    """

    def __init__(self, log: ReadLog, request: Callable[[], dict[str, str]]) -> None:
        self.log = log
        self._request = request
        self._pending: dict[tuple[str, str], _Read] = {}
        self.is_postgres = False
        """Whether the statement is in PostgreSQL's dialect, which writes literals differently."""
        self._statement: str | None = None
        self._masked: str | None = None
        self._examined: dict[str, set[str] | None] = {}
        """By table, the keys that the statement has examined in all its runs; None after a scan."""

    def _pending_read(self, ledger: str, table: str) -> _Read:
        return self._pending.setdefault((ledger, table_name(table)), _Read())

    def documents(self, ledger: str, table: str, keys: Iterable[str], **members: str) -> None:
        """Record a read of documents for the read log. `table` is a name or an id."""
        if self.log.covers(ledger, table) and (found := dict.fromkeys(keys)):
            read = self._pending_read(ledger, table)
            read.keys |= found
            read.members |= members

    def revision(self, ledger: str, table: str, key: str, seq: int) -> None:
        """Record a read of a revision in block `seq` for the read log. Blocks must come in order."""
        if self.log.covers(ledger, table):
            read = self._pending_read(ledger, table)
            read.keys[key] = None
            read.first_seq = seq if read.first_seq is None else read.first_seq
            read.members["blocks"] = read.first_seq, seq

    def examined(self, ledger: str, table: str, statement: str, keys: list[str] | None) -> None:
        """Record for the read log which keys a statement looked up. `keys` is None for a scan."""
        if not self.log.covers(ledger, table):
            return
        table = table_name(table)
        self._statement = statement
        known = self._examined.setdefault(table, set())
        if known is None:
            return
        new = [each for each in keys or () if each not in known]
        known.update(new)
        if keys is None or len(known) > LINE_KEYS_MAX:
            self._examined[table] = None
            self._pending_read(ledger, table).members["scan"] = True
        elif new:
            self._pending_read(ledger, table).keys |= dict.fromkeys(new)

    def totals(self, ledger: str, table: str, index: str) -> None:
        """Record a range proof for the read log, as a scan of the table.

        The proof shows totals of the whole table, and amounts and keys near its bounds.
        """
        if self.log.covers(ledger, table):
            self._pending_read(ledger, table).members |= {"scan": True, "index": index}

    def everything(self) -> None:
        """Record for the read log that the request copies the whole database."""
        self._pending_read("*", "*").members["scan"] = True

    def show_nothing(self) -> None:
        """Discard the reads that are not logged yet, because the response shows no contents.

        A statement's reads are kept, because its error may quote contents.
        """
        if self._statement is None:
            self._pending.clear()

    async def flush(self) -> None:
        """Write the collected reads to the read log. Raises Problem (read-log-failed)."""
        if not self._pending:
            return
        pending, self._pending = self._pending, {}
        if self._statement is not None and self._masked is None:
            is_short = len(self._statement) <= _MASKED_AT_ONCE_LENGTH_MAX
            mask = postgres_tokens.without_literals if self.is_postgres else without_literals
            self._masked = (
                mask(self._statement) if is_short else await asyncio.to_thread(mask, self._statement)
            )
        head = {"time": format_time(time.time_ns() // 1_000), "node": self.log.node_id, **self._request()}
        tail = {} if self._masked is None else {"statement": self._masked}
        lines = []
        for (ledger, table), read in pending.items():
            keys = [*read.keys]
            for start in range(0, len(keys) or 1, LINE_KEYS_MAX):
                named = {"ledger": ledger, "table": table, "keys": keys[start : start + LINE_KEYS_MAX]}
                lines.append(encode({**head, **named, **read.members, **tail}) + b"\n")
        await self.log.append(without_secrets(b"".join(lines).decode()).encode())
