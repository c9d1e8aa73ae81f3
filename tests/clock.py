"""Event loops whose clock a test controls. Nodes and clients take their timeouts from the loop's clock."""

import asyncio
import selectors


class SkippingLoop(asyncio.SelectorEventLoop):
    """Real time, plus the time that a test has skipped. For code with sockets, threads and processes."""

    skipped_s = 0.0

    def time(self):
        return super().time() + self.skipped_s


class _Instant(selectors.DefaultSelector):
    """Counts the time that it is asked to wait, and does not wait."""

    now_s = 0.0

    def select(self, timeout=None):
        events = super().select(None if timeout is None else 0)
        if timeout and not events:
            self.now_s += timeout
        return events


class VirtualLoop(asyncio.SelectorEventLoop):
    """Its clock stands still while any task can run, then jumps to the next timer.

    Tests with the mark `virtual_time` run on it: their sleeps are exact and cost nothing. It does not suit
    code that waits for threads or other processes.
    """

    def __init__(self):
        self._instant = _Instant()
        super().__init__(self._instant)

    def time(self):
        return self._instant.now_s
