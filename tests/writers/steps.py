"""Interrupt a command at a numbered step of its writing. A template of tests/forks runs this file.

A step lies after each opening of a file for writing, and before each rename, upload and sync of all disks.
So does the deletion of a backup's manifest.
Only files below the working directory count. After the file `source` is opened, the next request is a step.

At step WRITER_STEP, the process reports on the descriptor WRITER_EVENTS, and reads an order from its input.
"""

import builtins
import fcntl
import io
import itertools
import os
import resource
import signal
import socket
from pathlib import Path

import obstore

HELD, BLOCKED = b"h", b"b"
GO_ON, DIE, FILL_DISK = b"g", b"d", b"f"

_numbers = itertools.count(1)
_sources = []


def _report(event):
    os.write(int(os.environ["WRITER_EVENTS"]), event)


def _step():
    if next(_numbers) != int(os.environ["WRITER_STEP"]):
        return
    _report(HELD)
    order = os.read(0, 1)
    if order == FILL_DISK:  # The kernel then refuses the writes of native libraries, too.
        resource.setrlimit(resource.RLIMIT_FSIZE, (16, 16))
    elif order != GO_ON:
        os.kill(os.getpid(), signal.SIGKILL)


def _is_output(path):
    return Path(path).resolve().is_relative_to(Path.cwd())


def _step_before(owner, name, applies=lambda *_: True):
    original = getattr(owner, name)

    def call(*arguments, **options):
        if applies(*arguments):
            _step()
        return original(*arguments, **options)

    setattr(owner, name, call)


def install():
    real_open, real_flock = io.open, fcntl.flock

    def opened(*arguments, **options):
        file = real_open(*arguments, **options)
        path = Path(f"/proc/self/fd/{file.fileno()}").resolve()
        if file.writable() and _is_output(path):
            _step()
        elif path.name == "source":
            _sources.append(path)
        return file

    def flock(file, operation):
        try:
            real_flock(file, operation)
        except BlockingIOError:
            if operation & fcntl.LOCK_EX:
                _report(BLOCKED)
            raise

    builtins.open = io.open = opened
    fcntl.flock = flock
    for name in ("replace", "rename"):
        _step_before(os, name, lambda _, target: _is_output(target))
    _step_before(os, "unlink", lambda path: str(path).endswith("Z.json"))
    for name in ("put", "open_writer"):
        _step_before(obstore, name)
    for name in ("send", "sendmsg"):
        _step_before(
            socket.socket, name, lambda own, *_: own.family == socket.AF_INET and _sources and _sources.pop()
        )
    os.sync = _step  # The real call would wait for the files of all other tests.
