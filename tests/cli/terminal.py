"""A command in a pseudo-terminal, as somebody sits before it."""

from __future__ import annotations

import contextlib
import fcntl
import os
import pty
import re
import struct
import subprocess
import sys
import termios
import time
from multiprocessing.connection import wait as wait_readable
from types import TracebackType

import pyte

ROWS, COLUMNS = 24, 100
TIMEOUT_S = 60.0

_forward = re.compile(r"\x1b\[([0-9]*)C")
_escapes = re.compile(r"\x1b(\[[0-9;?]*[ -/]*[@-~]|[()][A-Z0-9]|[=>78])")


class _Screen(pyte.Screen):
    """Answers questions, such as where the cursor is."""

    def __init__(self, master: int) -> None:
        super().__init__(COLUMNS, ROWS)
        self._master = master

    def write_process_input(self, data: str) -> None:
        os.write(self._master, data.encode())


class Terminal:
    """Type into it, and wait for what it shows.

    `shown` is everything that was written, without colours and moves of the cursor: right for output. `line`
    is what stands where the cursor is: right for what is typed, of which only changes are written.
    """

    def __init__(self, *arguments: str, **environment: str) -> None:
        self._master, slave = pty.openpty()
        fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", ROWS, COLUMNS, 0, 0))
        self.process = subprocess.Popen(
            [sys.executable, "-m", "stele.cli", *arguments],
            stdin=slave,
            stdout=slave,
            stderr=slave,
            env={**os.environ, "TERM": "xterm-256color", **environment},
            start_new_session=True,
            # Ctrl-C reaches who has the terminal.
            preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
        )
        os.close(slave)
        self._screen = _Screen(self._master)
        self._stream = pyte.ByteStream(self._screen)
        self.raw = b"\n"
        self._seen = 0

    def __enter__(self) -> Terminal:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self._master)

    @property
    def shown(self) -> str:
        text = _forward.sub(lambda found: " " * int(found[1] or 1), self.raw.decode(errors="replace"))
        return _escapes.sub("", text).replace("\r", "")

    @property
    def line(self) -> str:
        return self._screen.display[self._screen.cursor.y].rstrip()

    def type(self, text: str) -> None:
        os.write(self._master, text.encode())

    def until(self, text: str) -> str:
        """What is shown behind the last place waited for, up to `text`."""
        deadline = time.monotonic() + TIMEOUT_S
        while (end := self.shown.find(text, self._seen)) < 0:
            assert time.monotonic() < deadline, f"no {text!r} in {self.shown[self._seen :]!r}"
            self._read()
        begin, self._seen = self._seen, end + len(text)
        return self.shown[begin : self._seen]

    def until_line(self, text: str) -> None:
        """Return once the line with the cursor ends so."""
        deadline = time.monotonic() + TIMEOUT_S
        while not self.line.endswith(text):
            assert time.monotonic() < deadline, f"no {text!r} at the end of {self.line!r}"
            self._read()

    def ended(self) -> int:
        """The exit code."""
        with contextlib.suppress(OSError):  # Nobody has the other end any more.
            while self._read():
                pass
        return self.process.wait(TIMEOUT_S)

    def _read(self) -> bool:
        ready = wait_readable([self._master], 1.0)
        if ready:
            piece = os.read(self._master, 65536)
            self.raw += piece
            self._stream.feed(piece)
        return bool(ready) or self.process.poll() is None
