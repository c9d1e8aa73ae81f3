"""A queue in front of stderr, so that a reader that stalls cannot block the node."""

from __future__ import annotations

import atexit
import io
import os
import select
import stat
import sys
import threading
from collections import deque
from collections.abc import Callable

from node import limits

STDERR_QUEUE_SIZE_BYTES_MAX = 1 << 20
"""Log lines that wait for the reader of stderr. Beyond this, the oldest are dropped."""

_BATCH_SIZE_BYTES = 32 << 10
"""The batch size for writes to stderr: half a pipe's buffer. Each write has to wait for the GIL."""


class StderrQueue(io.TextIOBase):
    """A text stream whose writes never block. A thread writes to the descriptor.

    A full queue drops its oldest lines, because the newest ones say why a node stopped. The line
    `report(number of dropped lines)` is written in their place.
    """

    def __init__(self, descriptor: int, report: Callable[[int], str]) -> None:
        self._descriptor = descriptor
        self._report = report
        self._changed = threading.Condition()  # Reentrant: a finalizer may log during a write.
        self._queue: deque[bytes] = deque()
        self._size_bytes = 0
        self._is_writing = False
        self._unreported_lines = 0
        self.dropped_lines = 0
        threading.Thread(target=self._run, name="stderr", daemon=True).start()

    def write(self, text: str, /) -> int:
        encoded = text.encode(errors="backslashreplace")
        with self._changed:
            self._queue.append(encoded)
            self._size_bytes += len(encoded)
            self._trim(STDERR_QUEUE_SIZE_BYTES_MAX)
            self._changed.notify_all()
        return len(text)

    def drain(self, timeout_s: float) -> None:
        """Wait until all is written. After half of the time, skip to the last lines."""
        with self._changed:
            if not self._changed.wait_for(self._is_idle, timeout_s / 2):
                self._trim(_BATCH_SIZE_BYTES)
                self._changed.wait_for(self._is_idle, timeout_s / 2)

    def _is_idle(self) -> bool:
        return not self._queue and not self._is_writing

    def _pop(self) -> bytes:
        oldest = self._queue.popleft()
        self._size_bytes -= len(oldest)
        return oldest

    def _trim(self, size_bytes_max: int) -> None:
        while self._size_bytes > size_bytes_max and len(self._queue) > 1:
            self._count_dropped(self._pop())

    def _count_dropped(self, text: bytes) -> None:
        lines = text.count(b"\n")
        self.dropped_lines += lines
        self._unreported_lines += lines

    def _run(self) -> None:
        while True:
            with self._changed:
                self._is_writing = False
                self._changed.notify_all()
                self._changed.wait_for(lambda: self._queue)
                self._is_writing = True
                dropped, self._unreported_lines = self._unreported_lines, 0
                batch = bytearray()
                while self._queue and len(batch) < _BATCH_SIZE_BYTES:
                    batch += self._pop()
            is_reported = not dropped or not self._send(self._report(dropped).encode())
            unsent = self._send(bytes(batch))
            with self._changed:
                self._unreported_lines += 0 if is_reported else dropped
                self._count_dropped(unsent)

    def _send(self, text: bytes) -> bytes:
        """Write to the descriptor; return the rest after an error, as for a closed pipe."""
        while text:
            try:
                text = text[os.write(self._descriptor, text) :]
            except BlockingIOError:  # Another process has set O_NONBLOCK on the same pipe.
                select.select([], [self._descriptor], [])
            except OSError:
                break
        return text


def queue_stderr(report: Callable[[int], str]) -> None:
    """Replace sys.stderr by a queue, also for warnings and tracebacks.

    A regular file has no reader to wait for. It is written directly, so that kill -9 loses no line.
    """
    stream = sys.__stderr__
    if stream is not None and stream is sys.stderr and not stat.S_ISREG(os.fstat(stream.fileno()).st_mode):
        sys.stderr = StderrQueue(stream.fileno(), report)
        atexit.register(drain_stderr)


def drain_stderr() -> None:
    """Write the last lines before an exit, waiting at most STDERR_DRAIN_TIMEOUT_S."""
    if isinstance(sys.stderr, StderrQueue):
        sys.stderr.drain(limits.STDERR_DRAIN_TIMEOUT_S)
    else:
        sys.stderr.flush()


def dropped_lines() -> int:
    """The number of lines that did not reach stderr since the start."""
    return sys.stderr.dropped_lines if isinstance(sys.stderr, StderrQueue) else 0
