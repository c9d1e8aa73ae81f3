"""Standard input that Ctrl-C can always interrupt.

Python raises KeyboardInterrupt between two bytecode instructions, or when the signal interrupts a system
call. A signal that arrives just before `read` does neither, and the command would hang until there is input.
Therefore select() waits for the input and for a pipe to which every signal writes a byte
(signal.set_wakeup_fd).
"""

from __future__ import annotations

import io
import os
import select
import signal
import stat
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, BinaryIO

from stele.common.system import IS_UNIX
from stele.common.user_files import open_unchanged

_WOKEN_SIZE_BYTES = 4_096


class _Interruptible(io.RawIOBase):
    def __init__(self, descriptor: int, woken: int) -> None:
        self._descriptor = descriptor
        self._woken = woken

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any, /) -> int:
        while True:
            ready, _, _ = select.select([self._descriptor, self._woken], [], [])
            if self._woken in ready:
                os.read(self._woken, _WOKEN_SIZE_BYTES)  # The signal's handler has run by now.
            if self._descriptor in ready:
                data = os.read(self._descriptor, len(buffer))
                buffer[: len(data)] = data
                return len(data)


@contextmanager
def standard_input(*, refuse_growth: bool = True) -> Iterator[BinaryIO]:
    """Yield binary standard input, wrapping a pipe so that Ctrl-C always interrupts a read.

    The wrapper is not used on Windows or outside the main thread. `refuse_growth` is for a redirected file.
    """
    try:
        descriptor = sys.stdin.fileno()
    except OSError:  # Replaced by an object in memory.
        descriptor = None
    if descriptor is not None and stat.S_ISREG(os.fstat(descriptor).st_mode):
        with open_unchanged(descriptor, "standard input", refuse_growth=refuse_growth) as file:
            yield file
        return
    is_main = threading.current_thread() is threading.main_thread()
    if sys.platform == "win32" or not IS_UNIX or descriptor is None or not is_main:
        yield sys.stdin.buffer
        return
    woken, wake = os.pipe()
    os.set_blocking(wake, False)
    before = signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
    try:
        yield io.BufferedReader(_Interruptible(descriptor, woken))
    finally:
        signal.set_wakeup_fd(before)
        os.close(woken)
        os.close(wake)
