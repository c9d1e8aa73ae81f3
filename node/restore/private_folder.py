"""A temporary folder for plaintext, which is deleted also when a signal ends the command."""

from __future__ import annotations

import signal
import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Interrupted(KeyboardInterrupt):
    """A signal has ended the work."""

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.number = number


@contextmanager
def private_folder(parent: Path | None, prefix: str) -> Iterator[Path]:
    """A new folder that only its owner can read. It also gets this process's other temporary files.

    Call it on the main thread. Raises Interrupted and OSError.
    """
    received: list[int] = []
    is_working = False

    def interrupt(number: int, _frame: object) -> None:
        received.append(number)
        if is_working:  # The creation and the deletion of the folder must not be interrupted.
            raise Interrupted(number)

    with ExitStack() as stack:
        for number in _SIGNALS:
            if signal.getsignal(number) is not signal.SIG_IGN:  # nohup makes SIGHUP ignored.
                stack.callback(signal.signal, number, signal.signal(number, interrupt))
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=prefix, dir=parent))).absolute()
        stack.callback(_put_temporary_files, tempfile.tempdir)
        _put_temporary_files(str(folder))
        try:
            is_working = True
            if not received:
                yield folder
        finally:
            is_working = False
            if received:
                raise Interrupted(received[0])


def _put_temporary_files(folder: str | None) -> None:
    """Choose the folder for Python's and SQLite's temporary files; None for their defaults."""
    tempfile.tempdir = folder
    # SQLite has read TMPDIR when it was imported. The pragma applies to all connections.
    quoted = (folder or "").replace("'", "''")
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute(f"PRAGMA temp_store_directory = '{quoted}'")
