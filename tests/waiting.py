"""Wait for conditions."""

import asyncio
import inspect
import time

HANG_S = 60.0
"""Ends a test that hangs. No test may depend on this value."""

_POLL_S = 0.01


def eventually(condition, what="the condition holds", *, within_s=HANG_S):
    """Call `condition` until its result is true, and return that result."""
    deadline_s = time.monotonic() + within_s
    while not (result := condition()):
        assert time.monotonic() < deadline_s, f"timed out: {what}"
        time.sleep(_POLL_S)
    return result


async def eventually_async(condition, what="the condition holds", *, within_s=HANG_S):
    """`eventually` on the event loop. `condition` may return an awaitable."""
    clock = asyncio.get_running_loop().time
    deadline_s = clock() + within_s
    while True:
        result = condition()
        if inspect.isawaitable(result):
            result = await result
        if result:
            return result
        assert clock() < deadline_s, f"timed out: {what}"
        await asyncio.sleep(_POLL_S)
