"""Single keys from the terminal, for commands that fill the screen."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from stele.common.system import IS_UNIX


@contextmanager
def on_key(keys: bytes, act: Callable[[], object]) -> Iterator[None]:
    """Call `act` on the event loop when one of the keys is pressed. Restores the terminal afterwards.

    Does nothing on Windows, without a terminal, or in a background job, which would be stopped for using it.
    """
    if sys.platform == "win32" or not _is_in_foreground():
        yield
        return
    import termios  # Windows lacks these modules.
    import tty

    loop, descriptor = asyncio.get_running_loop(), sys.stdin.fileno()

    def take() -> None:
        typed = os.read(descriptor, 1024)
        if not typed:
            loop.remove_reader(descriptor)
        elif any(each in keys for each in typed):
            act()

    before = termios.tcgetattr(descriptor)
    try:
        tty.setcbreak(descriptor, termios.TCSANOW)  # Unlike raw mode, it keeps Ctrl-C.
        loop.add_reader(descriptor, take)
        yield
    finally:
        loop.remove_reader(descriptor)
        if os.isatty(descriptor):  # Not after a hangup.
            termios.tcsetattr(descriptor, termios.TCSAFLUSH, before)


def _is_in_foreground() -> bool:
    if sys.platform == "win32" or not IS_UNIX:
        return False
    # With output to a pipe, the keys may be meant for a pager.
    if sys.stdin is None or not sys.stdin.isatty() or not sys.stdout.isatty():
        return False
    try:
        return os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    except OSError:  # It is not the controlling terminal, so no job control applies.
        return True
