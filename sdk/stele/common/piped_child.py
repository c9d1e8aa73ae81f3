"""Start and end a child process, and exchange messages with it through pipes."""

from __future__ import annotations

import subprocess
from contextlib import suppress
from typing import TYPE_CHECKING, Any, BinaryIO

from stele.common.child_process import module_command, module_environment

if TYPE_CHECKING:
    import asyncio

_HEAD_SIZE_BYTES = 8


def start(module: str, *arguments: str, **options: Any) -> subprocess.Popen[bytes]:
    """Start a module with pipes as its input and output. `options` are Popen's. Raises OSError."""
    return subprocess.Popen(module_command(module, *arguments), **_piped(), **options)  # noqa: S603


def end(process: subprocess.Popen[bytes]) -> None:
    """Kill a child, close its pipes, and wait for it."""
    process.kill()
    # Closing flushes unsent input, which fails with EPIPE, or with EINVAL on Windows.
    with suppress(OSError), process:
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
