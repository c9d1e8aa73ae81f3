"""A node that listens on a Unix socket, and ends when nobody uses its folder."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import structlog
import uvloop

from consensus.errors import LogCorrupt
from node import limits
from node.api.edge.answers import Response
from node.api.edge.request import Request
from node.app import Node, run
from node.config import Config
from node.fatal import REBUILD_ADVICE
from node.local.preparing import COSIGNER_KEY, HERE, LOG_KEY, finish, make_private, prepare
from node.local.rollback import RollbackGuard
from node.trust.keys.signing_keys import SigningKeyInvalid
from stele.local.folder import (
    KEYS,
    LOG,
    POLL_S,
    START_TIMEOUT_S,
    USERS,
    Identity,
    converting,
    locked,
    socket_path,
)
from stele.wire.errors import FolderUnusable
from storage.conversion.format_upgrade import PREVIOUS_FORMATS, format_of
from storage.database import directory
from storage.database.clean_end import record_clean_end
from storage.errors import DiskSpaceShort, InvariantBroken, StoreDamaged, StoreRemoved

IDLE_S = 3.0
"""How long the node waits for another user, such as the next command of a script."""
CLEARING_S_MAX = 3600.0
"""How long an unused node keeps running to finish an erasure."""
WATCH_INTERVAL_S = 0.1
LOG_SIZE_BYTES_MAX = 1 << 20

_NODE_ID = "local"
_OPEN_FILES = (f"{directory.STORE}/LOCK", directory.SYNCED)
"""Files whose inodes show whether the store was replaced. The store keeps them open, so no other file can get
their inodes. The sync marker changes with each write, so a program that replaces only changed files, as git
and rsync do, replaces it too.
"""

_log = structlog.get_logger("node")


class LocalConfig(Config):
    """The settings of a node without TCP ports."""

    @property
    def is_local(self) -> bool:
        return True

    @property
    def own_http_url(self) -> str:
        return "http://local.invalid"  # RFC 6761: no server has this name.


class LocalNode(Node):
    """A node that serves a local ledger folder on a Unix socket. This process holds the folder's lock."""

    def __init__(self, folder: int, identity: Identity, on_ready: Callable[[], None], config: Config) -> None:
        super().__init__(config)
        self._folder = folder
        self._identity = identity
        self._on_ready = on_ready
        self._socket = socket_path(folder)
        self._inodes: list[int] = []
        self._used_s = 0.0

    async def _bind(self) -> list[socket.socket]:
        return []  # Users take the socket as the sign that the node is ready.

    async def start(self) -> None:
        await super().start()
        async with asyncio.timeout(START_TIMEOUT_S):
            while (policy := self._policy()) is None:  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
        if not self._identity.policy:
            finish(self._identity, policy)
        await self.services.replica.read_barrier()
        self._guard = RollbackGuard(self.services.store)
        self.services.machine.on_applied(self._guard.save)
        self._http.answer = self._answer
        await self._accept_on(self._new_listener())
        self._background.start("users", self._watch())
        self._on_ready()

    def _new_listener(self) -> socket.socket:
        self._inodes, self._used_s = _inodes(), time.monotonic()
        Path(USERS).touch()
        self._socket.unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX)
        listener.bind(str(self._socket))
        return listener

    async def stop(self) -> None:
        self._socket.unlink(missing_ok=True)
        await super().stop()
        self._check_store()
        record_clean_end(HERE)

    def _exit(self, error: BaseException) -> None:
        try:
            self._socket.unlink(missing_ok=True)
        finally:
            super()._exit(error)

    def _policy(self) -> str | None:
        """A trust policy for all ledgers; None until the node leads, and its keys are recorded."""
        history = self.services.signing.keys.history()
        if not self.services.replica.is_leader or _NODE_ID not in history.replicas:
            return None
        return f"log {history.log}\nwitness {_NODE_ID} {history.replicas[_NODE_ID][0]}\nquorum {_NODE_ID}\n"

    async def _answer(self, request: Request) -> Response:
        self._check_store()
        try:
            self._guard.follow_rename()
        except FolderUnusable as error:
            self._on_fatal(error)  # The client starts another node, which tells it the reason.
        self._used_s = time.monotonic()
        if self.fronts is None and not request.raw_path.startswith("/v1/"):
            self._start_fronts()
        return await self.services.answer(request)

    def _check_store(self) -> None:
        """Stop at once if the store is gone: RocksDB would go on writing to deleted files."""
        try:
            is_there = _inodes() == self._inodes
        except FileNotFoundError:
            is_there = False
        if not is_there:
            self._on_fatal(StoreRemoved("the folder's database was deleted or replaced while the node ran"))

    async def _watch(self) -> None:
        """Stop the node once its socket or its clients' lock file, `users`, is deleted.

        A client that still has the folder open then starts a new node.
        """
        with suppress(FileNotFoundError):
            while self._socket.exists():
                await asyncio.sleep(WATCH_INTERVAL_S)
                self._check_store()
                self._unlink_if_idle()
        signal.raise_signal(signal.SIGTERM)

    def _unlink_if_idle(self) -> None:
        if (lock := locked(self._folder, USERS, shared=False)) is None:
            self._used_s = time.monotonic()
            return
        is_erasing = self.services.store.clearing.is_due
        if time.monotonic() - self._used_s > (CLEARING_S_MAX if is_erasing else IDLE_S):
            self._socket.unlink(missing_ok=True)
            if is_erasing:
                _log.error("an erasure is unfinished; it continues when the folder is opened again")
        os.close(lock)


def _inodes() -> list[int]:
    return [os.stat(each).st_ino for each in _OPEN_FILES]


def serve(folder: int, new_ledger: str, convert: bool, on_ready: Callable[[], None]) -> None:
    """Run the node of the working directory. The text of any error is for the user who started it."""
    starting = ExitStack()

    def report_ready() -> None:
        on_ready()
        starting.close()

    try:
        identity = prepare(folder, new_ledger, convert)
        if identity.policy and format_of(Path(directory.STORE)) in PREVIOUS_FORMATS:
            starting.enter_context(converting(folder))
        _log_to_file()
        if identity.policy:
            make_private()
        config = LocalConfig(
            node_id=_NODE_ID,
            cluster=identity.cluster,
            data_dir=HERE,
            log_key_file=LOG_KEY,
            cosigner_key_file=COSIGNER_KEY,
            insecure=True,
            disk_reserve_mib=limits.DISK_RESERVE_MIB_MIN,
            log_level="warning",
        )
        uvloop.run(run(config, partial(LocalNode, folder, identity, report_ready)))
    except SigningKeyInvalid as error:
        _log.error("a key is unusable", error=str(error))
        raise FolderUnusable(
            f"{KEYS}/ is damaged or belongs to another folder; set it aside, and add this ledger's keys"
        ) from error
    except (StoreDamaged, InvariantBroken, LogCorrupt) as error:
        raise FolderUnusable(
            f"{error}; keep this folder, and restore a backup into a new one (docs/develop/local.md). "
            f"{REBUILD_ADVICE} instead (docs/runbooks/damage.md)"
        ) from error
    except DiskSpaceShort as error:
        raise FolderUnusable(f"{error}; make room on that disk, and open the ledger again") from error


def _log_to_file() -> None:
    log = Path(LOG)
    if log.exists() and log.stat().st_size > LOG_SIZE_BYTES_MAX:
        log.replace(f"{LOG}.1")
    with log.open("ab") as opened:
        os.dup2(opened.fileno(), 1)
        os.dup2(opened.fileno(), 2)
