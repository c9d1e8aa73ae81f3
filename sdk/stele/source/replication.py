"""Read a logical replication stream, and acknowledge only what the caller has recorded.

psycopg2's reader acknowledges the position of keepalives by itself. The slot would then pass the ledger,
which looks like a gap and can lose changes. So this module calls libpq on psycopg2's connection.
"""

from __future__ import annotations

import asyncio
import ctypes
import struct
from time import monotonic
from typing import NamedTuple

from psycopg2 import _psycopg
from psycopg2.extensions import connection as Connection

from stele.runner.retries import DatabaseDown
from stele.source.database import query
from stele.source.errors import Gap
from stele.source.pgoutput import lsn_text

STATUS_INTERVAL_S = 0.5
SILENCE_S_MAX = 120.0
"""How long the server may send nothing before the connection counts as dead.

Twice the session's wal_sender_timeout: a busy server reads our requests only after half of that timeout.
"""

_DATA_HEAD_SIZE_BYTES = 25
_UNDEFINED_OBJECT = b"42704"
_keepalive = struct.Struct("!xQ8x?").unpack
_status = struct.Struct("!cQQQq?").pack

_libpq = ctypes.CDLL(_psycopg.__file__)  # Also finds the symbols of the libpq that it is linked with.
_libpq.PQgetCopyData.argtypes = ctypes.c_void_p, ctypes.c_void_p, ctypes.c_int
_libpq.PQputCopyData.argtypes = ctypes.c_void_p, ctypes.c_char_p, ctypes.c_int
for _name in ("PQconsumeInput", "PQflush", "PQfreemem", "PQgetResult", "PQclear", "PQerrorMessage"):
    getattr(_libpq, _name).argtypes = (ctypes.c_void_p,)
_libpq.PQgetResult.restype = ctypes.c_void_p
_libpq.PQerrorMessage.restype = _libpq.PQresultErrorField.restype = ctypes.c_char_p
_libpq.PQresultErrorField.argtypes = ctypes.c_void_p, ctypes.c_int


def unreadable_slot(message: str | None) -> Gap:
    """The error for a slot that is stuck at a change made while the publication did not exist.

    No retry gets past that change.
    """
    return Gap(f"the replication slot cannot be read, because of a change at a time when {message}")


class Keepalive(NamedTuple):
    """A keepalive message: the server has sent every transaction before `lsn`.

    `is_waiting` means that the server wants a reply, as at a shutdown.
    """

    lsn: int
    is_waiting: bool


class Replication:
    """A slot's replication stream. The constructor blocks until streaming has started."""

    def __init__(self, connection: Connection, slot: str, publications: list[str], start_lsn: int) -> None:
        query(connection, "SET wal_sender_timeout = '60s'")
        self._cursor = connection.cursor()
        self._cursor.start_replication_expert(
            f"START_REPLICATION SLOT {slot} LOGICAL {lsn_text(start_lsn)} "
            f"(proto_version '1', publication_names '{','.join(publications)}', messages 'true')"
        )
        self._socket, self._handle = connection.fileno(), connection.pgconn_ptr
        self._buffer = ctypes.c_void_p()
        self._buffer_address = ctypes.addressof(self._buffer)
        self._heard_s, self._flushed_lsn = monotonic(), 0

    def resume(self, lsn: int) -> None:
        """Ask for the server's position after a time without reading, and acknowledge `lsn`."""
        self._heard_s = monotonic()
        self.acknowledge(lsn, wants_reply=True)

    def read(self) -> bytes | Keepalive | None:
        """The next message of pgoutput, if one has arrived. Raises DatabaseDown and Gap."""
        size_bytes = _libpq.PQgetCopyData(self._handle, self._buffer_address, 1)
        if size_bytes == 0:
            if not _libpq.PQconsumeInput(self._handle):
                raise self._failure()
            size_bytes = _libpq.PQgetCopyData(self._handle, self._buffer_address, 1)
            if size_bytes == 0:
                return None
        if size_bytes < 0:
            result = _libpq.PQgetResult(self._handle)
            code, text = (_libpq.PQresultErrorField(result, ord(each)) or b"" for each in "CM")
            _libpq.PQclear(result)
            if code == _UNDEFINED_OBJECT:
                raise unreadable_slot(text.decode(errors="replace"))
            raise self._failure()
        data = ctypes.string_at(self._buffer, size_bytes)
        _libpq.PQfreemem(self._buffer)
        self._heard_s = monotonic()
        return Keepalive(*_keepalive(data)) if data[:1] == b"k" else data[_DATA_HEAD_SIZE_BYTES:]

    async def wait(self, timeout_s: float) -> bool:
        """Wait for input, and return whether some has arrived. Raises DatabaseDown after a long silence."""
        loop, readable = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self._socket, readable.set)
        try:
            async with asyncio.timeout(timeout_s):
                return await readable.wait()
        except TimeoutError:
            if monotonic() - self._heard_s > SILENCE_S_MAX:
                raise DatabaseDown(f"PostgreSQL has sent nothing for {SILENCE_S_MAX:.0f} s") from None
            return False
        finally:
            loop.remove_reader(self._socket)

    def acknowledge(self, lsn: int, *, wants_reply: bool = False) -> None:
        """Let the slot advance to `lsn`. Also serves as a keepalive. Raises DatabaseDown."""
        # Report a new flush position, then reset it to 0: no commit waits for a standby that has none.
        for flushed_lsn in (0,) if lsn == self._flushed_lsn else (lsn, 0):
            status = _status(b"r", lsn, flushed_lsn, lsn, 0, wants_reply and not flushed_lsn)
            if _libpq.PQputCopyData(self._handle, status, len(status)) < 0:
                raise self._failure()
        self._flushed_lsn = lsn
        if _libpq.PQflush(self._handle) < 0:
            raise self._failure()

    def _failure(self) -> DatabaseDown:
        text = _libpq.PQerrorMessage(self._handle).decode(errors="replace").partition("\n")[0]
        return DatabaseDown(f"PostgreSQL has ended the stream: {text or 'it is shutting down'}")
