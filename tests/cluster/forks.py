"""Processes of `steled`, forked from one that has imported its code: that is most of a start."""

from __future__ import annotations

import asyncio
import ctypes
import gc
import json
import os
import select
import signal
import socket
import subprocess
import sys
import traceback
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from importlib import import_module
from multiprocessing.connection import wait as wait_readable
from pathlib import Path
from typing import IO, Any

_PIDFD_OPEN = 434
"""The number of this system call on Linux."""

# --- in the tests' process --------------------------------------------------------------------------------


class Forked:
    """A process with the methods of `subprocess.Popen`. It is killed when the tests' process ends."""

    def __init__(self, arguments: Sequence[str], log: Path) -> None:
        self._connection = socket.socket(socket.AF_UNIX)
        self._connection.connect(_forking_process())
        self._connection.sendall(_request(arguments, os.environ, log))
        self._answers = self._connection.makefile()
        self.pid = int(self._answers.readline())
        self.returncode: int | None = None

    def poll(self) -> int | None:
        return self._ended_within(0)

    def wait(self, timeout: float | None = None) -> int:
        code = self._ended_within(timeout)
        if code is None:
            raise subprocess.TimeoutExpired("steled", timeout or 0)
        return code

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):  # It has ended, and its end is not told yet.
                os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def _ended_within(self, timeout_s: float | None) -> int | None:
        # select() refuses descriptors from 1,024 on, which a long test run can reach.
        if self.returncode is None and wait_readable([self._connection], timeout_s):
            self.returncode = int(self._answers.readline())
            self._answers.close()
            self._connection.close()
        return self.returncode


def start_steled(
    arguments: Sequence[str], log: Path, prefix: Sequence[str] = ()
) -> Forked | subprocess.Popen[bytes]:
    """Start `steled`. After a prefix, such as a command that mounts a disk, it is a Python of its own."""
    if not prefix:
        return Forked(arguments, log)
    with log.open("ab") as file:
        command = [*prefix, sys.executable, "-m", "node.cli.main", *arguments]
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)


@cache
def _forking_process() -> str:
    """The address of the process that forks others. It ends with this one, which keeps its standard input."""
    address = f"\0stele-forks-{os.getpid()}"
    process = subprocess.Popen(
        [sys.executable, "-m", __name__, address[1:]],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        cwd=Path(__file__).parents[2],  # The first test may be in a folder that is deleted after it.
        start_new_session=True,  # Ctrl-C is for the tests, which then end this process.
    )
    assert process.stdout is not None
    assert process.stdout.readline() == b"ready\n"
    _kept.append(process)
    return address


_kept: list[subprocess.Popen[bytes]] = []


def _request(arguments: Sequence[str], environment: Mapping[str, str], log: Path) -> bytes:
    return json.dumps([list(arguments), dict(environment), str(log)]).encode() + b"\n"


# --- in the process that forks others ---------------------------------------------------------------------


def _serve(address: str) -> None:
    for module in ("node.app", "node.cli.demo_command", "node.cli.serve_command"):
        import_module(module)
    gc.freeze()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(address)
        listener.listen(100)
        sys.stdout.write("ready\n")
        sys.stdout.flush()
        while sys.stdin not in select.select([listener, sys.stdin], [], [])[0]:
            connection, _ = listener.accept()
            if os.fork() == 0:
                listener.close()
                _fork(connection, address)
                os._exit(0)
            connection.close()


def _fork(connection: socket.socket, address: str) -> None:
    """Start the process of a request, send its id and exit code, and kill it if the connection ends."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    arguments, environment, log = json.loads(connection.makefile().readline())
    pid = os.fork()
    if pid == 0:
        connection.close()
        os.setsid()
        os.environ.clear()
        os.environ.update(environment)
        with open(log, "ab") as output, open(os.devnull, "rb") as nothing:
            for number, file in enumerate((nothing, output, output)):
                os.dup2(file.fileno(), number)
        _run(arguments, address)
    connection.sendall(b"%d\n" % pid)
    end = ctypes.CDLL(None).syscall(_PIDFD_OPEN, pid, 0)  # conda-forge's Python lacks os.pidfd_open.
    assert end >= 0, "pidfd_open failed"
    if end not in select.select([connection.fileno(), end], [], [])[0]:
        os.kill(pid, signal.SIGKILL)
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    with suppress(OSError):
        connection.sendall(b"%d\n" % code)


def _run(arguments: list[str], address: str) -> None:
    """Run `steled`, and end the process."""
    from node.cli.main import main

    if arguments[0] == "demo":
        spawn = asyncio.create_subprocess_exec

        async def start(*command: str, env: Mapping[str, str], stdout: IO[bytes], **options: Any) -> Any:
            """In place of `python -m node.cli.main serve …`."""
            if "serve" not in command:
                return await spawn(*command, env=env, stdout=stdout, **options)
            reader, writer = await asyncio.open_unix_connection(address)
            writer.write(_request(command[command.index("serve") :], env, Path(stdout.name)))
            return _NodeOfDemo(int(await reader.readline()), reader, writer)

        asyncio.create_subprocess_exec = start  # type: ignore[assignment]
    code = 1
    try:
        main(arguments)
    except SystemExit as end:
        code = end.code if isinstance(end.code, int) else 0
    except BaseException:
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)


class _NodeOfDemo:
    """What the supervisor of a demo uses of `asyncio.subprocess.Process`."""

    def __init__(self, pid: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self._writer = writer
        self._end = asyncio.create_task(self._read_end(reader))

    async def _read_end(self, reader: asyncio.StreamReader) -> int:
        self.returncode = int(await reader.readline())
        self._writer.close()
        return self.returncode

    async def wait(self) -> int:
        return await asyncio.shield(self._end)

    def terminate(self) -> None:
        self._send(signal.SIGTERM)

    def kill(self) -> None:
        self._send(signal.SIGKILL)

    def _send(self, number: signal.Signals) -> None:
        """As asyncio's, nothing if the process has ended and its end is not read yet."""
        with suppress(ProcessLookupError):
            os.kill(self.pid, number)


if __name__ == "__main__":
    _serve(f"\0{sys.argv[1]}")
