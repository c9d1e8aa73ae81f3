"""Interrupts a statement at a CancelRequest or at `statement_timeout`, but never a commit."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from stele.gateway.errors import Refusal


class Cancellation:
    """`is_committing` holds from the start of a commit until the client has its outcome."""

    def __init__(self) -> None:
        self._timeout: asyncio.Timeout | None = None
        self._cause = ""
        self.is_committing = False

    @asynccontextmanager
    async def statement(self, timeout_s: float | None) -> AsyncIterator[None]:
        """Context manager: the work that can be interrupted. Raises Refusal."""
        self._cause = "statement timeout"
        try:
            async with asyncio.timeout(timeout_s) as self._timeout:
                yield
        except TimeoutError:
            raise Refusal("57014", f"canceling statement due to {self._cause}") from None
        finally:
            self._timeout = None

    def cancel(self) -> None:
        if self._timeout is not None and not self._timeout.expired():
            self._cause = "user request"
            self._timeout.reschedule(0)

    def begin_commit(self) -> None:
        """Let the statement run to its end: 57014 would promise that nothing was written."""
        timeout, self._timeout, self.is_committing = self._timeout, None, True
        if timeout is not None:
            timeout.reschedule(None)
