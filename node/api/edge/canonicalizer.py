"""Canonicalize request bodies without blocking the event loop.

A body of 4 MiB can take seconds, in which a leader would lose its leadership. A thread would not help,
because it holds the GIL for tenths of a second at a time. So separate processes handle large bodies, one
after another.
"""

from __future__ import annotations

import asyncio
import subprocess
from functools import partial
from typing import BinaryIO, cast

from node import limits
from node.api.edge.canonical_process import ask, canonical_parts
from node.api.edge.connection import check_client
from node.api.edge.long_numbers import Declared
from node.api.edge.route import Call
from node.background import on_thread
from node.problems import Problem
from stele.common import piped_child

CANONICAL_MEDIUM_SIZE_BYTES_MAX = 256 << 10
"""Larger JSON is canonicalized by a separate process, so that smaller bodies do not wait for it."""

CANONICAL_QUEUE_TIMEOUT_S = 10.0
"""How long a large request body may wait in the queue to be canonicalized."""

_MODULE = "node.api.edge.canonical_process"


class Canonicalizer:
    """Canonicalizes small bodies at once, and large ones in processes.

    The processes start on first use; `close` ends them.
    """

    def __init__(self) -> None:
        # The largest bodies have their own process, so that medium ones do not wait for them.
        self._medium, self._large = _Process(), _Process()

    async def parts(
        self,
        call: Call,
        text: bytes,
        size_bytes_max: int,
        *,
        is_transaction: bool = False,
        declared: Declared | None = None,
    ) -> list[bytes]:
        """Canonicalize a JSON body, in a worker process if the body is large.

        Returns `[canonical]`, or for a transaction `[canonical, outline, *documents]` (`canonical_parts`).
        Raises CanonicalError and Problem (client-gone, overloaded).
        """
        if len(text) <= limits.CANONICAL_AT_ONCE_SIZE_BYTES_MAX:
            call.parsed_size_bytes += len(text)
            if call.parsed_size_bytes > limits.CANONICAL_AT_ONCE_SIZE_BYTES_MAX:
                # Yield to other tasks, because one request may have thousands of documents.
                call.parsed_size_bytes = 0
                await asyncio.sleep(0)
            return canonical_parts(text, size_bytes_max, is_transaction=is_transaction, declared=declared)
        process = self._medium if len(text) <= CANONICAL_MEDIUM_SIZE_BYTES_MAX else self._large
        parts = await process.parts(text, size_bytes_max, is_transaction=is_transaction, declared=declared)
        check_client(call)
        return parts

    async def close(self) -> None:
        await self._medium.close()
        await self._large.close()


class _Process:
    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._process: subprocess.Popen[bytes] | None = None

    async def parts(
        self, text: bytes, size_bytes_max: int, *, is_transaction: bool, declared: Declared | None
    ) -> list[bytes]:
        try:
            async with asyncio.timeout(CANONICAL_QUEUE_TIMEOUT_S):
                await self._lock.acquire()
        except TimeoutError:
            raise Problem("overloaded", "too many large requests at once; nothing was written") from None
        try:
            return await on_thread(
                partial(self._ask, text, size_bytes_max, is_transaction=is_transaction, declared=declared)
            )
        finally:
            self._lock.release()

    async def close(self) -> None:
        async with self._lock:
            await on_thread(self._end)

    def _ask(
        self, text: bytes, size_bytes_max: int, *, is_transaction: bool, declared: Declared | None
    ) -> list[bytes]:
        for _ in range(2):  # Replace a process that has ended since the last request.
            try:
                process = self._process = self._process or piped_child.start(_MODULE)
                requests, answers = cast(BinaryIO, process.stdin), cast(BinaryIO, process.stdout)
                return ask(
                    requests, answers, text, size_bytes_max, is_transaction=is_transaction, declared=declared
                )
            except (OSError, EOFError):
                self._end()
        raise Problem("overloaded", "the process that reads large requests was ended; nothing was written")

    def _end(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            piped_child.end(process)
