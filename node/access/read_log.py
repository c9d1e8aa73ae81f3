"""The log of reads: which tables it covers, and its file (docs/operate/read-log.md)."""

from __future__ import annotations

import asyncio
import os
import queue
import re
import threading
from concurrent.futures import Future
from pathlib import Path
from time import monotonic

import structlog

from node import limits
from node.config import Config, ConfigInvalid
from node.problems import Problem
from stele.format.names import table_name
from stele.rules.system import SYSTEM_TABLES, system_kind
from storage.store import Store

READ_LOG_TIMEOUT_S = 5.0
"""How long a read waits to be recorded in the read log's file, before the read is refused."""

_log = structlog.get_logger("node.read_log")


class ReadLog:
    """The log file that records who has read which documents.

    A separate thread appends the lines, so that a stalled file blocks only reads of logged tables.

    Raises ConfigInvalid if the file cannot be opened.
    """

    def __init__(self, config: Config, store: Store | None = None) -> None:
        self._store = store
        self.node_id = config.node_id
        self._is_ledger = _matcher([each.partition("/")[0] for each in config.read_log_tables]).fullmatch
        self._is_table = _matcher(list(config.read_log_tables)).fullmatch
        self._waiting: queue.SimpleQueue[tuple[bytes, Future[None]] | None] = queue.SimpleQueue()
        self._writes_since_s: float | None = None
        self._failure: str | None = None
        self.is_on = config.read_log_file is not None
        if config.read_log_file is not None:
            try:
                file = _File(config.read_log_file)
            except OSError as error:
                detail = f"read_log_file: {config.read_log_file} cannot be opened: {error.strerror}"
                raise ConfigInvalid(detail) from error
            threading.Thread(target=self._run, args=(file,), name="read log", daemon=True).start()

    def covers_part_of(self, ledger: str) -> bool:
        return self._is_ledger(ledger) is not None

    def covers(self, ledger: str, table: str) -> bool:
        """Whether reads of a table are logged, given its name or id.

        The system tables of contexts and attachments hold data of all tables, so they are logged if any is.
        """
        name = table_name(table)
        if name in SYSTEM_TABLES and not self._is_of_user(ledger, table, name):
            return self.covers_part_of(ledger)
        return self._is_table(f"{ledger}/{name}") is not None

    def _is_of_user(self, ledger: str, table: str, name: str) -> bool:
        """Whether a table is a user's table, not a system table.

        False for an unknown table, as after the ledger's deletion, so that the read is logged.
        """
        if self._store is None or ledger not in self._store.machine.ledgers:
            return False
        found = self._store.view(ledger).table(name)
        return found is not None and not system_kind(name, found.entry.system and table in (name, found.id))

    async def append(self, lines: bytes) -> None:
        """Return once the operating system has the lines. Raises Problem (read-log-failed)."""
        if self._is_stalled or self._waiting.qsize() >= limits.REQUESTS_IN_FLIGHT_MAX:
            raise self._failed("writing does not end")
        written: Future[None] = Future()
        self._waiting.put((lines, written))
        try:
            async with asyncio.timeout(READ_LOG_TIMEOUT_S):
                await asyncio.wrap_future(written)
        except OSError as error:  # Includes TimeoutError.
            raise self._failed(error.strerror or "writing does not end") from None
        if self._failure is not None:
            self._failure = None
            _log.info("the log of reads is written again")

    def alarm(self) -> str | None:
        if self._failure is None:
            return None
        return f"read_log_file cannot be written, so reads of its tables are refused: {self._failure}"

    def close(self) -> None:
        self._waiting.put(None)

    @property
    def _is_stalled(self) -> bool:
        since_s = self._writes_since_s
        return since_s is not None and monotonic() - since_s > READ_LOG_TIMEOUT_S

    def _failed(self, reason: str) -> Problem:
        if self._failure != reason:
            self._failure = reason
            _log.error("the log of reads cannot be written; refusing reads of its tables", reason=reason)
        detail = f"{self.node_id} must log this read, and cannot ({reason}): check its read_log_file"
        return Problem("read-log-failed", detail)

    def _run(self, file: _File) -> None:
        while (next_one := self._waiting.get()) is not None:
            lines, written = next_one
            if not written.set_running_or_notify_cancel():
                continue  # Its read was refused meanwhile.
            self._writes_since_s = monotonic()
            try:
                file.append(lines)
            except OSError as error:
                written.set_exception(error)
            else:
                written.set_result(None)
            self._writes_since_s = None
        file.close()


class _File:
    """A file that is opened again after it was renamed or deleted. All methods raise OSError."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._open()

    def _open(self) -> None:
        # Without O_NONBLOCK, opening a named pipe would wait for a reader.
        self._descriptor = os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK, 0o600)
        os.set_blocking(self._descriptor, True)
        self._opened = os.fstat(self._descriptor)
        self._is_within_line = False
        if self._opened.st_size and os.access(self._path, os.R_OK):
            with self._path.open("rb") as file:
                self._is_within_line = os.pread(file.fileno(), 1, self._opened.st_size - 1) != b"\n"

    def _was_rotated(self) -> bool:
        try:
            return not os.path.samestat(self._path.stat(), self._opened)
        except FileNotFoundError:
            return True

    def append(self, lines: bytes) -> None:
        if self._was_rotated():
            former = self._descriptor
            self._open()
            os.close(former)
        # A full disk may have cut a line short, which must not spoil the next one.
        rest = b"\n" + lines if self._is_within_line else lines
        while rest:
            size_bytes = os.write(self._descriptor, rest)
            self._is_within_line = rest[size_bytes - 1 : size_bytes] != b"\n"
            rest = rest[size_bytes:]

    def close(self) -> None:
        os.close(self._descriptor)


def _matcher(patterns: list[str]) -> re.Pattern[str]:
    """Compile patterns with the wildcard `*` into one case-insensitive regular expression.

    A star does not match the `$` of the cluster's own ledgers and of the catalogue.
    """
    choices = [re.escape(each).replace(r"\*", "[^$/]*") for each in patterns]
    return re.compile("|".join(choices), re.IGNORECASE)
