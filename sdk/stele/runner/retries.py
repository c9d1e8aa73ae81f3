"""Repeats the work of a sink or source after temporary failures, with back-off."""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Awaitable, Callable
from time import monotonic
from typing import TYPE_CHECKING, TypeVar

from stele.client import Forbidden, Invalid, ServerFailed, SteleError, Unauthenticated, Unavailable

if TYPE_CHECKING:
    from stele.runner.metrics import RunMetrics

RETRY_WAIT_INITIAL_S = 0.25
RETRY_WAIT_MAX_S = 15.0

Result = TypeVar("Result")


class SideDown(Unavailable):
    """A system other than the cluster has failed. Wait at least `after_s` seconds before a retry."""

    side: str
    """The failed system's name in logs and metrics."""

    def __init__(self, message: str, after_s: float = 0.0) -> None:
        super().__init__(message)
        self.after_s = after_s


class DatabaseDown(SideDown):
    """The database of a source has failed."""

    side = "database"


def _is_temporary(error: SteleError) -> bool:
    if any(isinstance(each, Unauthenticated) and each.awaits_renewal for each in (error, error.__cause__)):
        return True
    # A proxy's refusal of a write is also OutcomeUnknown, and so Unavailable.
    is_refused = isinstance(error, Invalid | Unauthenticated | Forbidden)
    return error.retryable or (not is_refused and isinstance(error, Unavailable | ServerFailed))


async def retrying(
    attempt: Callable[[], Awaitable[Result]],
    metrics: RunMetrics,
    position: Callable[[], object],
    logger: logging.Logger,
    timeout_s: float = float("inf"),
) -> Result:
    """Retry `attempt` with back-off until it returns or raises a permanent error.

    After `timeout_s` of failures without progress, the temporary error is raised. A change in the value of
    `position()` counts as progress.
    """
    failed_at, deadline_s, wait_s = object(), 0.0, 0.0
    while True:
        try:
            return await attempt()
        except SteleError as error:
            if not _is_temporary(error):
                raise
            if failed_at != position():
                failed_at = position()
                deadline_s, wait_s = monotonic() + timeout_s, RETRY_WAIT_INITIAL_S
            side, pause_s = "cluster", random.uniform(wait_s / 2, wait_s)
            if isinstance(error, SideDown):
                side, pause_s = error.side, max(pause_s, error.after_s)
            metrics.failures[side].inc()
            if monotonic() + pause_s > deadline_s:
                raise
            logger.warning("the %s failed, retrying in %.1f s: %s", side, pause_s, error)
        await asyncio.sleep(pause_s)
        wait_s = min(2 * wait_s, RETRY_WAIT_MAX_S)
