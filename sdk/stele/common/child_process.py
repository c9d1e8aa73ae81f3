"""Start a module of Stele in another Python process, and exchange messages with it through pipes."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any, BinaryIO

if TYPE_CHECKING:
    import asyncio

_HEAD_SIZE_BYTES = 8
_PYTHON_NAME = re.compile(r"(platform-)?python[\d.]*[dtw]*(_d|-dbg)?(\.exe)?", re.IGNORECASE)


class NoInterpreter(OSError):
    """This program cannot start a Python process."""

    code = "no-interpreter"


def find_interpreter() -> str | None:
    """The Python of this process. In uWSGI or a frozen program, `sys.executable` is the host itself."""
    # Nuitka sets `__compiled__` instead of `sys.frozen`.
    if getattr(sys, "frozen", False) or getattr(globals().get("__compiled__"), "standalone", False):
        return None
    names = f"bin/python3.{sys.version_info.minor}", "Scripts/python.exe", "python.exe"
    paths = [os.path.join(prefix, name) for prefix in (sys.prefix, sys.base_exec_prefix) for name in names]
    if _PYTHON_NAME.fullmatch(os.path.basename(sys.executable or "")):
        # An embedded Python, as in mod_wsgi, may name the first Python on PATH instead of its environment's.
        is_guess = not sys.orig_argv and os.path.exists(os.path.join(sys.prefix, "pyvenv.cfg"))
        paths.insert(len(names) if is_guess else 0, sys.executable)
    return next((path for path in paths if os.access(path, os.X_OK)), None)


def module_command(module: str, *arguments: str) -> list[str]:
    """The argv for `python -P -m module`. Without -P, a package in the current folder could hide ours."""
    if (python := find_interpreter()) is None:
        raise NoInterpreter(
            "Stele must start a Python process, but this program is frozen or has no interpreter in "
            f"{sys.prefix}: run it with an installed Python"
        )
    return [python, "-P", "-m", module, *arguments]


def module_environment() -> dict[str, str]:
    """The environment in which the child imports from the same places as this process."""
    return {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}


def start(module: str, *arguments: str, **options: Any) -> subprocess.Popen[bytes]:
    """Start a module with pipes as its input and output. `options` are Popen's. Raises OSError."""
    return subprocess.Popen(module_command(module, *arguments), **_piped(), **options)  # noqa: S603


def end(process: subprocess.Popen[bytes]) -> None:
    """Kill a child, close its pipes, and wait for it."""
    process.kill()
    with suppress(BrokenPipeError), process:
        pass


async def start_async(module: str, *arguments: str, **options: Any) -> asyncio.subprocess.Process:
    """Like `start`, on an event loop."""
    import asyncio  # The children import this module too, and start sooner without asyncio.

    program, *rest = module_command(module, *arguments)
    return await asyncio.create_subprocess_exec(program, *rest, **(_piped() | options))


async def end_async(process: asyncio.subprocess.Process) -> None:
    """Like `end`, on an event loop."""
    with suppress(ProcessLookupError):
        process.kill()
    if process.stdin is not None:
        process.stdin.close()
    # Read the remaining output, or the pipe would stay open.
    await process.communicate()
    if process.stdin is not None:
        with suppress(ConnectionError):  # Input was still on its way. Unless awaited, asyncio logs that.
            await process.stdin.wait_closed()


def _piped() -> dict[str, Any]:
    return {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "env": module_environment()}


def with_size(message: bytes) -> bytes:
    """The bytes that send a message through a pipe."""
    return len(message).to_bytes(_HEAD_SIZE_BYTES) + message


def send(pipe: BinaryIO, message: bytes) -> None:
    pipe.write(with_size(message))
    pipe.flush()


def receive(pipe: BinaryIO) -> bytes:
    """Read a message. Raises EOFError once the other end is closed."""
    return read_exactly(pipe, int.from_bytes(read_exactly(pipe, _HEAD_SIZE_BYTES)))


async def receive_async(pipe: asyncio.StreamReader) -> bytes:
    """Like `receive`, on an event loop."""
    return await pipe.readexactly(int.from_bytes(await pipe.readexactly(_HEAD_SIZE_BYTES)))


def read_exactly(pipe: BinaryIO, size_bytes: int) -> bytes:
    found = pipe.read(size_bytes)
    if len(found) < size_bytes:
        raise EOFError("the other end is closed")
    return found
