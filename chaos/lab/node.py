"""One `steled` process of the laboratory, with its files and shims."""

from __future__ import annotations

import asyncio
import json
import os
import random
import shutil
import signal
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import aiohttp

from chaos import limits
from chaos.lab import commands
from chaos.lab.clock import Clock
from chaos.lab.disk import Disk
from chaos.lab.image import Image
from chaos.lab.network import CLIENTS, Network
from node.fatal import FATAL_EXIT_CODE


@dataclass(frozen=True, slots=True)
class Place:
    """A node's id, zone and directory."""

    id: str
    zone: str
    directory: Path
    on_image: bool = False
    """Whether its data is on its own disk image (image.py)."""

    @property
    def data(self) -> Path:
        return (self.disk if self.on_image else self.directory) / "data"

    @property
    def disk(self) -> Path:
        return self.directory / "disk"

    @property
    def log_file(self) -> Path:
        return self.directory / "steled.log"

    @property
    def config_file(self) -> Path:
        return self.directory / "steled.toml"


_LOG_END_SIZE_BYTES = 2000

_CONTRADICTED = (b"InvariantBroken:", b"HistoryDiverged:")
_DISK_FAILED = (b"IO error", b"No space left")


class Node:
    """Runs `steled serve` with the settings in its config file, and injects faults into it."""

    def __init__(self, place: Place, network: Network, settings: Mapping[str, object]) -> None:
        self.place = place
        self.id = place.id
        self.zone = place.zone
        self.starts = 0
        self.refusals: list[str] = []
        """Each ending with the status for damage that no fault explains, noted at the next start."""
        self.environment: dict[str, str] = {}
        """Additional variables for the next start: shims and their control files."""
        self.disk: Disk | None = None
        self.clock: Clock | None = None
        self.image = Image(place.directory / "disk.img", place.disk) if place.on_image else None
        self._network = network
        self._process: asyncio.subprocess.Process | None = None
        place.directory.mkdir(parents=True, exist_ok=True)
        # A JSON string, number, boolean or list of strings is also a TOML one.
        lines = [f"{name} = {json.dumps(value)}\n" for name, value in settings.items()]
        place.config_file.write_text("".join(lines))

    @property
    def http(self) -> str:
        return f"http://{self._network.dial(CLIENTS, self.id)}:{limits.HTTP_PORT}"

    @property
    def pid(self) -> int | None:
        """None while the process is not running."""
        process = self._process
        return process.pid if process is not None and process.returncode is None else None

    @property
    def exit_code(self) -> int | None:
        """The last exit code; negative for a signal, None while running or before the first start."""
        return None if self._process is None else self._process.returncode

    async def start(self) -> None:
        """Starts the process unless it is running; does not wait until it serves."""
        if self.pid is not None:
            return
        if self.exit_code == FATAL_EXIT_CODE:
            self.refusals.append(self.ending)
        command = self._steled("serve", "--config", str(self.place.config_file))
        environment = {name: value for name, value in os.environ.items() if not name.startswith("STELED_")}
        with self.place.log_file.open("ab") as log:
            self._process = await asyncio.create_subprocess_exec(
                # The nodes end with the laboratory, even after kill -9.
                *("setpriv", "--pdeathsig", "KILL"),
                *self._network.command(self.id, command),
                stdin=asyncio.subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                env=environment,
            )
        self.starts += 1

    def _steled(self, *arguments: str) -> list[str]:
        """The command line of `steled` with this node's build and shims."""
        paths = [path for path in (self.environment.get("PYTHONPATH", ""), *sys.path) if path]
        variables = {**self.environment, "PYTHONPATH": os.pathsep.join(paths)}
        # Set by env, for the node only: `ip netns exec` would load a shim, too.
        own = [f"{name}={value}" for name, value in variables.items()]
        # -P: import from PYTHONPATH, which may be another build, not from the working directory.
        return ["env", *own, sys.executable, "-P", "-m", "node.cli.main", *arguments]

    async def repair(self, *, force: bool) -> list[Path]:
        """Runs `steled repair` after a fault did damage; returns what it set aside. Raises CommandFailed."""
        self._process = None  # The damage explains its exit status.
        before = set(self.place.data.iterdir())
        options = ["--force"] if force else []
        await commands.run(*self._steled("repair", str(self.place.data), *options))
        return [path for path in self.place.data.iterdir() if path.is_dir() and path not in before]

    async def serves(self) -> bool:
        """Whether it answers requests."""
        timeout = aiohttp.ClientTimeout(total=limits.OBSERVE_TIMEOUT_S)
        try:
            async with aiohttp.request("GET", f"{self.http}/livez", timeout=timeout) as answer:
                return answer.status == 200
        except (aiohttp.ClientError, TimeoutError):
            return False

    async def lose_power(self, rng: random.Random) -> int:
        """Discards what was not synced; returns how many bytes.

        The process must be dead, and `image` must have been cut when it died. Without an image, only bytes
        that were appended to files, and changes of the mark, can be lost.
        """
        if self.image is not None:
            self._process = None  # It outlived its disk for a moment, so its exit status means nothing.
            before = self.image.sizes()
            await self.image.mount_again()
            after = self.image.sizes()
            return sum(max(size - after.get(path, 0), 0) for path, size in before.items())
        return 0 if self.disk is None else await asyncio.to_thread(self.disk.lose_power, rng)

    @property
    def keeps_what_was_synced(self) -> bool:
        """Whether a power loss can be simulated: unsynced data is known, or lost with the image."""
        return self.disk is not None and (self.image is not None or self.disk.remembers)

    def use_shim(self, library: Path) -> None:
        """Loads the shim for disk and clock from the next start on."""
        self.disk = Disk(library, self.place.directory / "disk.control", self.place.data)
        self.clock = Clock(library, self.place.directory / "clock")
        self.environment |= {**self.disk.environment, **self.clock.environment}

    def log_contains(self, words: bytes, start: int = 0) -> bool:
        """Whether the node's log contains `words` after byte `start`."""
        with self.place.log_file.open("rb") as log:
            log.seek(start)
            return words in log.read()

    @property
    def ending(self) -> str:
        """How the process ended, with the end of its log, for reports that are read without the files."""
        with self.place.log_file.open("rb") as log:
            log.seek(max(self.log_size_bytes - _LOG_END_SIZE_BYTES, 0))
            last = log.read().decode(errors="replace")
        return f"{self.id} ended with {self.exit_code}; see {self.place.log_file}, which ends with:\n{last}"

    def found_contradiction(self) -> bool:
        """Whether it ever stopped because an invariant was violated, other than by a failed disk."""
        with self.place.log_file.open("rb") as log:
            return any(
                any(words in line for words in _CONTRADICTED)
                and not any(words in line for words in _DISK_FAILED)
                for line in log
            )

    @property
    def log_size_bytes(self) -> int:
        return self.place.log_file.stat().st_size if self.place.log_file.exists() else 0

    def _signal(self, number: signal.Signals) -> bool:
        """Sends a signal; False when there is no process."""
        pid = self.pid
        if pid is None:
            return False
        try:
            os.kill(pid, number)
        except ProcessLookupError:  # It has ended, but asyncio has not noticed yet.
            return False
        return True

    async def kill(self) -> bool:
        """Sends SIGKILL and waits for the end; False when the process was not running."""
        # SIGKILL also ends a stopped process.
        if not self._signal(signal.SIGKILL):
            return False
        await self._ended()
        return True

    async def terminate(self) -> None:
        """Sends SIGTERM. If the process does not stop in time, kills it and raises TimeoutError."""
        if not self._signal(signal.SIGTERM):
            return
        try:
            async with asyncio.timeout(limits.STOP_TIMEOUT_S):
                await self._ended()
        except TimeoutError as error:
            await self.kill()
            raise TimeoutError(
                f"{self.id} does not stop within {limits.STOP_TIMEOUT_S:.0f} s; see {self.place.log_file}"
            ) from error

    async def ended_within(self, timeout_s: float) -> bool:
        """Whether the process has ended or does so within `timeout_s`."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._ended()
        except TimeoutError:
            return False
        return True

    async def _ended(self) -> None:
        if self._process is not None:
            await self._process.wait()

    def pause(self) -> bool:
        return self._signal(signal.SIGSTOP)

    async def pause_all_threads(self) -> None:
        """Like `pause`, but waits until the process changes no more files. Raises TimeoutError."""
        self.pause()
        async with asyncio.timeout(limits.STOP_TIMEOUT_S):
            while self.pid is not None and not _is_stopped(self.pid):
                await asyncio.sleep(limits.POLL_S)

    def resume(self) -> bool:
        return self._signal(signal.SIGCONT)

    async def wipe(self) -> None:
        """Replaces the disk by an empty one; the process must not be running."""
        if self.pid is not None:
            raise RuntimeError(f"{self.id} is running; stop it before its disk is replaced")
        await asyncio.to_thread(shutil.rmtree, self.place.data, ignore_errors=True)


def _is_stopped(child_pid: int) -> bool:
    try:
        return os.waitid(os.P_PID, child_pid, os.WSTOPPED | os.WNOHANG | os.WNOWAIT) is not None  # type: ignore[attr-defined, unused-ignore]
    except ChildProcessError:  # It has ended, but asyncio has not noticed yet.
        return True
