"""Wait for conditions."""

import asyncio
import inspect
import time

HANG_S = 60.0
"""Ends a test that hangs. No test may depend on this value."""

_PAUSE_S_MIN, _PAUSE_S_MAX = 0.01, 0.05


class _Wait:
    """The deadline of a wait, which each progress renews."""

    def __init__(self, clock, what, within_s):
        self._clock, self._what, self._within_s = clock, what, within_s
        self._started_s = self._progressed_s = clock()
        self._progress = None

    def pause_s(self, progress):
        """The time until the next look. It grows, because looking takes processor time from the work."""
        now_s = self._clock()
        if progress != self._progress:
            self._progress, self._progressed_s = progress, now_s
        stuck = "" if progress is None else f" (no progress after {progress!r})"
        assert now_s < self._progressed_s + self._within_s, f"timed out: {self._what}{stuck}"
        return min(max(_PAUSE_S_MIN, (now_s - self._started_s) / 10), _PAUSE_S_MAX)


def eventually(condition, what="the condition holds", *, within_s=HANG_S, progress=lambda: None):
    """Call `condition` until its result is true, and return that result.

    A wait for background work passes `progress`, a function whose result changes while the work advances.
    `within_s` then limits the time between two changes, so a slow machine may take longer.
    """
    wait = _Wait(time.monotonic, what, within_s)
    while not (result := condition()):
        time.sleep(wait.pause_s(progress()))
    return result


async def eventually_async(condition, what="the condition holds", *, within_s=HANG_S, progress=lambda: None):
    """`eventually` on the event loop. `condition` and `progress` may return awaitables."""
    wait = _Wait(asyncio.get_running_loop().time, what, within_s)
    while not (result := await _result_of(condition)):  # noqa: ASYNC110
        await asyncio.sleep(wait.pause_s(await _result_of(progress)))
    return result


async def _result_of(function):
    result = function()
    return await result if inspect.isawaitable(result) else result
