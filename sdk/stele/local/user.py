"""One client's use of a folder: it keeps the node running, and starts it when necessary."""

from __future__ import annotations

import asyncio
import os
import shlex
import site
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from stele.common.child_process import module_command
from stele.common.sockets import OutgoingSocket
from stele.common.state_directory import state_directory
from stele.local import folder as files
from stele.local.remembered import RememberedFolder
from stele.wire.errors import FolderUnusable, Invalid

_STARTS_MAX = 3
"""Attempts to start the node, which may be killed while it starts."""
_REPORT_SIZE_BYTES_MAX = 4096
_OUTPUT_SIZE_BYTES_MAX = 2000


class FolderUser:
    """Connects to the server process of a local ledger's folder, even if the folder is renamed.

    Its methods raise FolderUnusable.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._folder: int | None = None
        self._users_lock: int | None = None
        self._first_seen: tuple[int, int, files.Identity] | None = None

    def close(self, _close: Callable[[int], None] = os.close) -> None:
        """Release the folder so that its server may exit. Using this object again reopens the folder."""
        # This uses no global name: at the interpreter's exit, modules may be cleared before __del__ runs.
        held = self._users_lock, self._folder
        self._users_lock = self._folder = None
        for descriptor in held:
            if descriptor is not None:
                _close(descriptor)

    __del__ = close

    def observer(self) -> FolderUser:
        """Another FolderUser of the same folder, which does not keep the node running."""
        other = FolderUser(self.path)
        other._first_seen = self._first_seen
        with self._explained():
            other._folder = None if self._folder is None else os.dup(self._folder)
        return other

    def pauses_until_unused(self, timeout_s: float) -> Iterator[float]:
        """Yield seconds to sleep until no server or client has the folder open. Then close this object."""
        deadline_s = time.monotonic() + timeout_s
        with closing(self), self._explained("it is not safe to copy"):
            self._identity()
            # USERS comes second: a running node would take the probe for a user.
            while self._is_locked(os.curdir) or self._is_locked(files.USERS):
                if time.monotonic() < deadline_s:
                    yield files.POLL_S
                elif self._is_locked(files.USERS):
                    raise FolderUnusable(
                        f"other clients, in this or another process, still have it open after {timeout_s:g} "
                        "s; close them, or take a backup instead"
                    )
                else:
                    raise FolderUnusable(
                        f"its node still runs after {timeout_s:g} s, for recent clients or an erasure; "
                        "give a longer timeout_s, or take a backup instead"
                    )

    def _is_locked(self, name: str) -> bool:
        with suppress(FileNotFoundError):
            if (lock := files.locked(self._opened(), name, shared=False)) is None:
                return True
            os.close(lock)
        return False

    def current_path(self) -> Path:
        """Where the folder is now. Only Linux tells that after a rename."""
        with self._explained():
            self._identity()
            for path in (self.path, Path(f"/proc/self/fd/{self._opened()}")):
                if path.exists() and os.path.samestat(path.stat(), os.fstat(self._opened())):
                    return path.resolve()
            raise FolderUnusable("it was renamed; open it by its new name")

    async def prepare(self, new_ledger: str, *, convert: bool) -> files.Identity:
        """Create the folder and start its server if necessary. Returns the folder's identity record."""
        with self._explained():
            if not self.path.exists():  # The node would refuse too, but leave an empty folder in the way.
                RememberedFolder(str(self.path.resolve())).check_new()
            self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
            if convert or files.read_identity(self._opened()) is None:
                await self._start(new_ledger, convert)
        (await self.connect()).close()
        with self._explained():
            return self._identity()

    async def connect(self) -> OutgoingSocket:
        """A connection to the node."""
        with self._explained():
            for _ in range(_STARTS_MAX):
                self._identity()
                if (connection := await self._connect_if_served()) is not None:
                    return connection
                # A node whose socket is elsewhere must become idle, and end, before another can start.
                lock, self._users_lock = self._users_lock, None
                if lock is not None:
                    os.close(lock)
                await self._start()
            raise FolderUnusable(f"its node ends again and again; see {files.LOG} in the folder")

    async def _connect_if_served(self) -> OutgoingSocket | None:
        address = files.socket_path(self._opened())
        if not address.exists():
            return None
        await self._be_counted()
        with ExitStack() as unless_connected:
            connection = unless_connected.enter_context(OutgoingSocket(socket.AF_UNIX))
            connection.setblocking(False)
            if connection.connect_ex(str(address)) != 0:
                return None
            unless_connected.pop_all()
            return connection

    @contextmanager
    def _explained(self, verdict: str = "cannot use") -> Iterator[None]:
        try:
            yield
        except (OSError, FolderUnusable) as error:
            raise FolderUnusable(f"{verdict} the ledger in {self.path}: {error}") from error

    def _opened(self) -> int:
        if self._folder is None:
            self._folder = files.open_folder(self.path)
        return self._folder

    def _identity(self) -> files.Identity:
        """Read the folder's identity file. Raises FolderUnusable if it is missing or has been replaced."""
        exists = self._folder is not None or self.path.exists()
        if exists and (identity := files.read_identity(self._opened())):
            found = os.fstat(self._opened())
            seen = found.st_dev, found.st_ino, identity
            if self._first_seen in (None, seen):
                self._first_seen = seen
                return identity
        if self._first_seen is not None:
            raise FolderUnusable("it was deleted or replaced since this client opened it")
        raise FolderUnusable(
            f"{files.IDENTITY} is missing. Check the path, create a ledger with `stele ledger create NAME "
            f"--local FOLDER`, or add your copy of {files.KEYS}/ to a restored backup"
        )

    async def _be_counted(self) -> None:
        async with asyncio.timeout(files.START_TIMEOUT_S):
            while self._users_lock is None:
                if (lock := files.locked(self._opened(), files.USERS, shared=True)) is None:
                    await asyncio.sleep(files.POLL_S)
                else:
                    self._users_lock = lock

    async def _start(self, new_ledger: str = "", convert: bool = False) -> None:
        """Run the launcher until it reports that a node serves."""
        folder = self._opened()
        command = module_command(
            "stele.local.launcher", str(folder), new_ledger, "convert" if convert else ""
        )
        for _ in range(_STARTS_MAX):
            # Not a pipe, because the node outlives its reader. /tmp may be read-only.
            with tempfile.TemporaryFile(dir=files.socket_path(folder).parent) as output:
                report = await _report_of(command, folder, output.fileno())
                if report == files.READY:
                    return
                if report:
                    raise FolderUnusable(report.decode(errors="replace"))
                output.seek(max(0, output.seek(0, os.SEEK_END) - _OUTPUT_SIZE_BYTES_MAX))
                printed = output.read(_OUTPUT_SIZE_BYTES_MAX).decode(errors="replace").strip()
            if report is None:
                break
        log = f"; see {files.LOG} in the folder" if os.access(files.LOG, os.F_OK, dir_fd=folder) else ""
        raise FolderUnusable(
            f"its node does not start{log}. `{shlex.join(command)}` "
            + ("timed out" if report is None else "ended")
            + (f", and its last output was: {printed}" if printed else " without output")
        )


async def _report_of(command: list[str], folder: int, output: int) -> bytes | None:
    """Run a server's start command and return its status message: b"" if it died, None on timeout."""
    own, theirs = socket.socketpair()
    with own, theirs, _launch(command, folder, theirs, output) as child:
        theirs.close()
        own.setblocking(False)
        reading = asyncio.create_task(asyncio.get_running_loop().sock_recv(own, _REPORT_SIZE_BYTES_MAX))
        try:
            may_wait = True
            while may_wait:  # A conversion takes as long as the store's size requires.
                may_wait = files.is_converting(folder)
                await asyncio.wait([reading], timeout=2 * files.START_TIMEOUT_S)
                if reading.done():
                    return reading.result()
                may_wait = may_wait or files.is_converting(folder)
        finally:
            reading.cancel()
            await asyncio.wait([reading])  # The loop must stop watching the socket before it is closed.
        child.kill()  # Leaving the block waits for it.
        return None


def _launch(command: list[str], folder: int, report: socket.socket, output: int) -> subprocess.Popen[bytes]:
    # The node serves other programs too, so this program's service manager and tracing are not for it.
    environment = {k: v for k, v in os.environ.items() if not k.startswith(("OTEL_", "NOTIFY_SOCKET"))}
    # The node changes its working directory.
    environment["STELE_STATE_DIR"] = str(state_directory(Invalid).absolute())
    places = [Path(each).absolute() for each in environment.get("PYTHONPATH", "").split(os.pathsep) if each]
    own = Path(__file__).parents[2]
    if str(own) not in (*site.getsitepackages(), site.getusersitepackages()):
        places.append(own)  # The program may have added it to sys.path.
    environment["PYTHONPATH"] = os.pathsep.join(str(each) for each in places if not _hides_server(each))
    return subprocess.Popen(  # noqa: S603
        command,
        stdin=report.fileno(),
        stdout=output,
        stderr=output,
        pass_fds=[folder],
        env=environment,
        start_new_session=True,
    )


def _hides_server(place: Path) -> bool:
    """Whether modules in the directory `place` would shadow `node`, `storage` or `consensus`."""
    names = (name + ending for name in ("node", "storage", "consensus") for ending in (".py", "/__init__.py"))
    return not os.path.exists(place / "consensus/raft") and any(os.path.exists(place / n) for n in names)
