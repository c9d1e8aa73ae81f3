"""Interrupts a statement, but never a commit.

The causes are a CancelRequest, `statement_timeout`, and a client that leaves.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager

from stele.client.errors import OutcomeUnknown, SteleError
from stele.gateway.errors import Refusal

CLIENT_CHECK_INTERVAL_S = 1.0
"""How often to check whether the client has disconnected during a statement.

Nothing else reads the connection while a statement runs.
"""


class Cancellation:
    def __init__(self) -> None:
        self._timeout: asyncio.Timeout | None = None
        """The timeout that `cancel` fires to interrupt a statement; None when idle or committing."""
        self._check: asyncio.TimerHandle
        self._cause = ""
        self._is_asked = False
        self.is_committing = False
        """True from the start of a commit until the client has been told the outcome.

        For an intermediate commit of `stele.commit_in_parts`, only until the gateway knows the outcome.
        """

    @asynccontextmanager
    async def statement(self, timeout_s: float | None, has_left: Callable[[], bool]) -> AsyncIterator[None]:
        """Context manager: let a cancellation, timeout or disconnect interrupt the body. Raises Refusal."""
        self._cause, self._is_asked = "statement timeout", False
        self._check_later(has_left)
        try:
            async with asyncio.timeout(timeout_s) as self._timeout:
                yield
        except TimeoutError:
            raise Refusal("57014", f"canceling statement due to {self._cause}") from None
        finally:
            self._check.cancel()
            self._timeout = None

    def _check_later(self, has_left: Callable[[], bool]) -> None:
        self._check = asyncio.get_running_loop().call_later(
            CLIENT_CHECK_INTERVAL_S, lambda: self.cancel() if has_left() else self._check_later(has_left)
        )

    def cancel(self) -> None:
        self._is_asked = True
        if self._timeout is not None and not self._timeout.expired():
            self._cause = "user request"
            self._timeout.reschedule(0)

    def disable(self) -> None:
        """Disable cancellation and the timeout for the rest of the statement."""
        timeout, self._timeout = self._timeout, None
        if timeout is not None:
            timeout.reschedule(None)

    def begin_commit(self) -> None:
        """Disable interruptions, whose SQLSTATE 57014 would promise the client that nothing was written."""
        self.disable()
        self.is_committing = True

    @contextmanager
    def committing(self, *, is_last: bool = False) -> Iterator[None]:
        """Context manager: defer interruptions while a statement commits, and end them if that `is_last`."""
        timeout = self._timeout
        deadline_s = None if timeout is None else timeout.when()
        self.begin_commit()
        try:
            yield
        except SteleError as error:
            if not isinstance(error, OutcomeUnknown):
                self._resume(timeout, deadline_s)
            raise
        if not is_last:
            self._resume(timeout, deadline_s)

    def _resume(self, timeout: asyncio.Timeout | None, deadline_s: float | None) -> None:
        self._timeout, self.is_committing = timeout, False
        if timeout is not None:
            timeout.reschedule(deadline_s)
        if self._is_asked:
            self.cancel()
