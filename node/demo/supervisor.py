"""Runs and restarts the node processes of a demo cluster, and leaves none behind."""

from __future__ import annotations

import asyncio
import json
import signal
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from node import limits
from stele.common.child_process import module_environment
from stele.common.tied_process import tied_command

DEMO_RESTART_DELAY_S = 0.2
DEMO_RESTART_DELAY_S_MAX = 30.0
"""A node that exits because of its disk is restarted without end, after pauses that double up to this."""

DEMO_HOLD_POLL_S = 0.5
DEMO_QUICK_DEATH_S = 5.0
DEMO_QUICK_DEATHS_MAX = 5
DEMO_STOP_TIMEOUT_S = 20.0

OWN_VARIABLES = frozenset(
    f"STELED_{name}"
    for names in (
        "CONFIG NODE_ID CLUSTER ZONE DATA_DIR PEER PEERS JOIN LOG_KEY_FILE COSIGNER_KEY_FILE INSECURE",
        "RAFT_HOST RAFT_PORT RAFT_CA_FILE RAFT_CERTIFICATE_FILE RAFT_KEY_FILE HTTP_HOST HTTP_PORT",
        # The demo calls its nodes over plain HTTP, without a token.
        "HTTP_CA_FILE HTTP_CLIENT_CA_FILE HTTP_CERTIFICATE_FILE HTTP_KEY_FILE ACCESS_CONTROL FIRST_TOKEN",
    )
    for name in names.split()
)
"""The settings that the demo must choose itself."""

_OPTION_VARIABLES = frozenset({"STELED_ALLOW_ERASURE", "STELED_SEAL_INTERVAL_S"})
"""Environment variables that `steled demo` reads in place of its nodes, so that its flags override them."""

_LOG_TAIL_SIZE_BYTES = 64 << 10

KILLED_FROM_OUTSIDE = (-signal.SIGKILL, -signal.SIGTERM, -signal.SIGINT, 0)


@dataclass(frozen=True)
class NodeProcess:
    """A node to run: its settings file and log file."""

    node_id: str
    config_file: Path
    log_file: Path


class Supervisor:
    """Runs each node as a process, and restarts it when it ends.

    `on_change()` is called when a process was started; `report(text)` with messages for the user.
    """

    def __init__(
        self, nodes: Sequence[NodeProcess], on_change: Callable[[], None], report: Callable[[str], None]
    ) -> None:
        self._nodes = nodes
        self._on_change = on_change
        self._report = report
        self._processes: dict[str, asyncio.subprocess.Process] = {}
        self._watchers: dict[str, asyncio.Task[None]] = {}
        self._given_up: set[str] = set()
        self._held: set[str] = set()
        self.ends: dict[str, list[int]] = {node.node_id: [] for node in nodes}
        """Exit codes by node id. `release()` clears them; deliberate stops by `hold()` are not recorded."""
        self._arguments: dict[str, tuple[str, ...]] = {}
        self._stopping = False
        self._log_starts: dict[str, int] = {}

    @property
    def given_up(self) -> frozenset[str]:
        """Nodes that are no longer restarted, because they failed at the start too often."""
        return frozenset(self._given_up)

    def pid(self, node_id: str) -> int | None:
        process = self._processes.get(node_id)
        return None if process is None else process.pid

    async def start(self) -> None:
        for node in self._nodes:
            await self._begin(node)

    def exit_code(self, node_id: str) -> int | None:
        """The exit code of the node's process; None while it runs."""
        process = self._processes.get(node_id)
        return None if process is None else process.returncode

    def last_error(self, node_id: str) -> str:
        """The last error that a node has logged in this run, or else its last line; and the log's path."""
        path = next(node.log_file for node in self._nodes if node.node_id == node_id)
        lines: list[str] = []
        with suppress(OSError), path.open("rb") as log:
            log.seek(max(self._log_starts[node_id], path.stat().st_size - _LOG_TAIL_SIZE_BYTES))
            lines = log.read().decode(errors="replace").strip().splitlines()
        errors = [error for line in lines if (error := _error_in(line))]
        return f"{(errors or lines or ['it has logged nothing'])[-1]} (log: {path})"

    async def hold(self, node_id: str) -> None:
        """Stop a node, and do not restart it until `release`.

        Afterwards, no process uses its data.
        """
        self._held.add(node_id)
        watcher = self._watchers[node_id]
        kill_at_s = time.monotonic() + DEMO_STOP_TIMEOUT_S
        while not watcher.done():
            process = self._processes[node_id]
            if process.returncode is None:
                process.kill() if time.monotonic() > kill_at_s else process.terminate()
            # Check again: the watcher may have been starting another process.
            await asyncio.wait({watcher}, timeout=DEMO_HOLD_POLL_S)

    async def release(self, node_id: str, *arguments: str) -> None:
        """Restart a node that `hold()` has stopped, with additional arguments for `steled serve`."""
        self._held.discard(node_id)
        self._given_up.discard(node_id)
        self._arguments[node_id] = arguments
        self.ends[node_id].clear()
        await self._begin(next(node for node in self._nodes if node.node_id == node_id))

    async def stop(self) -> None:
        """Stop all nodes with SIGTERM, and after a deadline with SIGKILL."""
        self._stopping = True
        for watcher in self._watchers.values():
            watcher.cancel()
        await asyncio.gather(*self._watchers.values(), return_exceptions=True)
        alive = [process for process in self._processes.values() if process.returncode is None]
        for process in alive:
            process.terminate()
        if alive:
            ends = [asyncio.ensure_future(process.wait()) for process in alive]
            await asyncio.wait(ends, timeout=DEMO_STOP_TIMEOUT_S)
            for process in alive:
                if process.returncode is None:
                    self._report(f"a node (pid {process.pid}) did not stop in time; killing it")
                    process.kill()
            await asyncio.wait(ends)

    async def _begin(self, node: NodeProcess) -> None:
        await self._spawn(node)
        self._watchers[node.node_id] = asyncio.create_task(self._watch(node))

    async def _spawn(self, node: NodeProcess) -> None:
        command, tie = tied_command("node.cli.main", "serve", "--config", str(node.config_file))
        with node.log_file.open("ab") as log:
            self._log_starts.setdefault(node.node_id, log.tell())
            self._processes[node.node_id] = await asyncio.create_subprocess_exec(
                *command,
                *self._arguments.get(node.node_id, ()),
                stdin=asyncio.subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                # A separate session, so that Ctrl-C only reaches the supervisor.
                start_new_session=True,
                preexec_fn=tie,
                env=_environment(),
            )
        self._on_change()

    async def _watch(self, node: NodeProcess) -> None:
        quick_deaths = 0
        while not self._stopping:
            started_s = time.monotonic()
            code = await self._processes[node.node_id].wait()
            if node.node_id in self._held:
                return
            self.ends[node.node_id].append(code)
            quick = time.monotonic() - started_s < DEMO_QUICK_DEATH_S
            own_fault = code not in KILLED_FROM_OUTSIDE
            quick_deaths = quick_deaths + 1 if own_fault and quick else 0
            # A disk can be repaired or cleaned up at any time, so never give up on it.
            if quick_deaths >= DEMO_QUICK_DEATHS_MAX and code != limits.DISK_EXIT_CODE:
                self._given_up.add(node.node_id)
                self._report(
                    f"{node.node_id} failed {quick_deaths} times in a row at the start (exit code {code}): "
                    f"given up. {self.last_error(node.node_id)}"
                )
                return
            self._report(f"{node.node_id} ended ({_ending(code)}); restarting it")
            delay_s = DEMO_RESTART_DELAY_S * 2 ** min(quick_deaths, 16)
            await asyncio.sleep(min(delay_s, DEMO_RESTART_DELAY_S_MAX))
            if node.node_id in self._held:
                return
            try:
                await self._spawn(node)
            except OSError as error:  # For example a full disk or no memory; the next round retries.
                self._report(f"{node.node_id} cannot be started: {error}")


def _ending(code: int) -> str:
    if code == limits.DISK_EXIT_CODE:
        return f"its disk is full or failed, exit code {code}"
    return f"exit code {code}" if code >= 0 else signal.Signals(-code).name


def _error_in(line: str) -> str:
    """The error in a line of a node's log; empty if it has none. Text that is not JSON is an error."""
    try:
        entry = json.loads(line)
        if entry["level"] not in ("error", "critical"):
            return ""
        cause = entry["exception"].splitlines()[-1] if "exception" in entry else None
        return f"{entry['event']}: {cause}" if cause else line
    except (ValueError, LookupError, TypeError):
        return line.strip()


def _environment() -> dict[str, str]:
    """The environment of nodes: this process's import paths, and the settings that users may choose."""
    withheld = OWN_VARIABLES | _OPTION_VARIABLES
    return {name: value for name, value in module_environment().items() if name not in withheld}
