"""The demo's gateway for clients of PostgreSQL.

The demo holds the listening socket, and starts `stele gateway postgres` on it at the first connection. So a
demo without such clients pays nothing, and the address stays the same when the gateway is restarted.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

from node.demo.supervisor import DEMO_STOP_TIMEOUT_S, KILLED_FROM_OUTSIDE
from stele.common.child_process import module_environment
from stele.common.tied_process import tied_command


def is_installed() -> bool:
    """Whether the extra `gateway` is installed. Its catalogue's libraries are too slow to import here."""
    try:
        import_module("pygwire")
        return all(find_spec(name) for name in ("sqlglot", "duckdb"))
    except ImportError:
        return False


class DemoGateway:
    """Starts the PostgreSQL gateway at the first connection.

    `on_change()` is called when `address` is withdrawn; `report(text)` with messages for the user.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        policy_file: Path,
        log_file: Path,
        on_change: Callable[[], None],
        report: Callable[[str], None],
    ) -> None:
        self._options = ("--endpoints", ",".join(endpoints), "--policy", str(policy_file))
        self._log_file = log_file
        self._on_change = on_change
        self._report = report
        self._watcher: asyncio.Task[None] | None = None
        self.address: tuple[str, int] | None = None

    def listen(self, host: str, port: int) -> None:
        """Begin to accept connections. With port 0, the kernel chooses. A failure is only reported."""
        try:
            listener = socket.create_server((host, port))
        except OSError as error:
            self._report(f"running without the gateway for PostgreSQL's clients: {error}")
            return
        self.address = listener.getsockname()
        self._watcher = asyncio.create_task(self._watch(listener))

    async def stop(self) -> None:
        if self._watcher is not None:
            self._watcher.cancel()
            with suppress(asyncio.CancelledError):
                await self._watcher

    async def _watch(self, listener: socket.socket) -> None:
        with listener:
            try:
                while (code := await self._run(listener)) in KILLED_FROM_OUTSIDE:
                    self._report("the gateway ended; the next connection starts it again")
                reason = f"exit code {code} (log: {self._log_file})"
            except OSError as error:
                reason = str(error)
        self.address = None
        self._on_change()
        self._report(f"the gateway for PostgreSQL's clients failed, and the nodes go on without it: {reason}")

    async def _run(self, listener: socket.socket) -> int:
        """Wait for a connection, then run the gateway until it ends."""
        await _until_readable(listener)
        command, tie = tied_command("stele.cli", "gateway", "postgres", *self._options)
        with self._log_file.open("ab") as log:
            process = await asyncio.create_subprocess_exec(
                *command,
                f"--listen=fd://{listener.fileno()}",
                stdin=asyncio.subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=[listener.fileno()],
                start_new_session=True,
                preexec_fn=tie,
                env=_environment(),
            )
        try:
            return await process.wait()
        except asyncio.CancelledError:
            await _end(process)
            raise


async def _until_readable(listener: socket.socket) -> None:
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(listener, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(listener)


async def _end(process: asyncio.subprocess.Process) -> None:
    with suppress(ProcessLookupError):
        process.terminate()
        try:
            await asyncio.wait_for(process.wait(), DEMO_STOP_TIMEOUT_S)
        except TimeoutError:
            process.kill()
    await process.wait()


def _environment() -> dict[str, str]:
    """The gateway's environment. Of STELE_*, only STELE_GATEWAY_* stays: others may name another cluster."""
    return {
        name: value
        for name, value in module_environment().items()
        if name.startswith("STELE_GATEWAY_") or not name.startswith("STELE_")
    }
