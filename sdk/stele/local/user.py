"""One client's use of a folder: it keeps the node running, and starts it when necessary."""

from __future__ import annotations

import asyncio
import os
import site
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from stele.common.child_process import module_command
from stele.local import folder as files
from stele.wire.errors import FolderUnusable

_STARTS_MAX = 3
"""Attempts to start the node, which may be killed while it starts."""
_REPORT_SIZE_BYTES_MAX = 4096


class FolderUser:
    """Connects to the node of one folder, also after a rename. Its methods raise FolderUnusable."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._held = ExitStack()
        self._folder: int | None = None
        self._is_counted = False
        self._first_seen: tuple[int, int, files.Identity] | None = None

    def close(self) -> None:
        """Let the node end. A later call opens the path again."""
        self._folder, self._is_counted = None, False
        self._held.close()

    __del__ = close

    async def prepare(self, new_ledger: str, *, convert: bool) -> files.Identity:
        """Create the folder if necessary, and see that its node serves."""
        with self._explained():
            self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
            if convert or files.read_identity(self._opened()) is None:
                await self._start(new_ledger, convert)
        (await self.connect()).close()
        with self._explained():
            return self._identity()

    async def connect(self) -> socket.socket:
        """A connection to the node."""
        with self._explained():
            for _ in range(_STARTS_MAX):
                self._identity()
                await self._be_counted()
                with ExitStack() as unless_connected:
                    connection = unless_connected.enter_context(socket.socket(socket.AF_UNIX))
                    connection.setblocking(False)
                    if connection.connect_ex(str(files.socket_path(self._opened()))) == 0:
                        unless_connected.pop_all()
                        return connection
                await self._start()
            raise FolderUnusable(f"its node ends again and again; see {files.LOG} in the folder")

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except (OSError, FolderUnusable) as error:
            raise FolderUnusable(f"cannot use the ledger in {self.path}: {error}") from error

    def _opened(self) -> int:
        if self._folder is None:
            self._folder = files.open_folder(self.path)
            self._held.callback(os.close, self._folder)
        return self._folder

    def _identity(self) -> files.Identity:
        """Refuse a folder without a ledger, or with another ledger than at first."""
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
            while not self._is_counted:
                if (lock := files.locked(self._opened(), files.USERS, shared=True)) is None:
                    await asyncio.sleep(files.POLL_S)
                else:
                    self._held.callback(os.close, lock)
                    self._is_counted = True

    async def _start(self, new_ledger: str = "", convert: bool = False) -> None:
        """Run the launcher until it reports that a node serves."""
        for _ in range(_STARTS_MAX):
            own, theirs = socket.socketpair()
            with own, theirs, _launch(self._opened(), theirs, new_ledger, "convert" if convert else ""):
                theirs.close()
                own.setblocking(False)
                reading = asyncio.get_running_loop().sock_recv(own, _REPORT_SIZE_BYTES_MAX)
                try:
                    report = await asyncio.wait_for(reading, None if convert else 2 * files.START_TIMEOUT_S)
                except TimeoutError:
                    break
            if report == files.READY:
                return
            if report:
                raise FolderUnusable(report.decode(errors="replace"))
        raise FolderUnusable(f"its node does not start; see {files.LOG} in the folder")


def _launch(folder: int, report: socket.socket, *arguments: str) -> subprocess.Popen[bytes]:
    # The node serves other programs too, so this program's service manager and tracing are not for it.
    environment = {k: v for k, v in os.environ.items() if not k.startswith(("OTEL_", "NOTIFY_SOCKET"))}
    places = [Path(each).absolute() for each in environment.get("PYTHONPATH", "").split(os.pathsep) if each]
    own = Path(__file__).parents[2]
    if str(own) not in (*site.getsitepackages(), site.getusersitepackages()):
        places.append(own)  # The program may have added it to sys.path.
    environment["PYTHONPATH"] = os.pathsep.join(str(each) for each in places if not _hides_server(each))
    return subprocess.Popen(  # noqa: S603
        module_command("stele.local.launcher", str(folder), *arguments),
        stdin=report.fileno(),
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        pass_fds=[folder],
        env=environment,
        start_new_session=True,
    )


def _hides_server(place: Path) -> bool:
    """Whether modules in the directory `place` would shadow `node`, `storage` or `consensus`."""
    names = (name + ending for name in ("node", "storage", "consensus") for ending in (".py", "/__init__.py"))
    return not os.path.exists(place / "consensus/raft") and any(os.path.exists(place / n) for n in names)
