"""`stele.open` and `stele.open_async`: a ledger in a folder, without a server to run."""

from __future__ import annotations

import asyncio
import os
import re
import time
from collections.abc import Generator, Iterable
from typing import TYPE_CHECKING, Any, Self, TypedDict, Unpack, cast

from stele.client.blocking import BlockingLedger
from stele.client.bridge import LoopThread, blocking
from stele.client.errors import Invalid, NotFound
from stele.client.ledger import Ledger
from stele.client.limits import TIMEOUT_S_DEFAULT
from stele.client.transport.http import Request, Transport
from stele.client.transport.local import endpoint_of, user_of
from stele.client.trust.memory import CheckpointMemory, InProcessMemory
from stele.client.trust.policy import TrustPolicy
from stele.format.errors import InvalidName
from stele.format.limits import NAME_LENGTH_MAX
from stele.format.names import check_ledger_name
from stele.format.note import SigningKey
from stele.verify.policy import TrustPolicy as Policy

if TYPE_CHECKING:
    from stele.client.transport.conversion_wait import ConversionWait
    from stele.local.user import FolderUser

_END_TIMEOUT_S = 30.0


class Options(TypedDict, total=False):
    """The keyword arguments of `open`."""

    name: str | None
    convert: bool
    trust: TrustPolicy | Policy | None
    memory: CheckpointMemory | None
    signer: SigningKey | None
    timeout_s: float
    typed: bool


class LocalLedger(Ledger):
    """A Ledger in a folder. Made by `stele.open_async`."""

    async def backup(self, place: str | os.PathLike[str], *, keys: bool = True) -> str:
        """Back up all ledgers of the folder, as `stele backup create` does, and return the backup's id.

        Programs may write meanwhile. A restore needs the signing keys, so they are copied to `keys` in the
        directory `place`. A URL and an encrypted backup need `keys=False`. Raises Invalid and SteleError.
        """
        from stele.local.backup import back_up

        folder = self._user.current_path()
        return await asyncio.to_thread(lambda: back_up(folder, os.path.expanduser(place), with_keys=keys))

    async def close(self, *, wait: bool = False, timeout_s: float = _END_TIMEOUT_S) -> None:
        """Close all connections. The node ends a few seconds after its last user.

        With `wait`, return only once the folder is safe to copy, also if the ledger was closed before.
        Raises FolderUnusable if the folder is still in use after `timeout_s`.
        """
        pauses_s = self._pauses_until_unused(timeout_s) if wait else ()
        await self._session.transport.close()
        for pause_s in pauses_s:
            await asyncio.sleep(pause_s)

    def _pauses_until_unused(self, timeout_s: float) -> Iterable[float]:
        """Return an iterator of the seconds to sleep until no process uses the ledger's folder.

        Call this before closing: afterwards, a renamed folder cannot be found.
        """
        return self._user.observer().pauses_until_unused(timeout_s)

    @property
    def _user(self) -> FolderUser:
        return cast("_LocalTransport", self._session.transport).user


class BlockingLocalLedger(BlockingLedger):
    """A BlockingLedger in a folder, which threads and forked processes may share. Made by `stele.open`."""

    backup = blocking(LocalLedger.backup, stepwise=True)

    def close(self, *, wait: bool = False, timeout_s: float = _END_TIMEOUT_S) -> None:
        """Close all connections, as BlockingClient.close does.

        The folder's node exits a few seconds after its last client has closed. With `wait`, return only once
        the folder is safe to copy: see LocalLedger.close.
        """
        pauses_s = self._inner._pauses_until_unused(timeout_s) if wait else ()
        self._loop.close()
        for pause_s in pauses_s:
            time.sleep(pause_s)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class _LocalTransport(Transport):
    """A local ledger's transport, which exposes the user of its folder."""

    def __init__(self, endpoint: str, timeout_s: float) -> None:
        self.user = user_of(endpoint)
        super().__init__([endpoint], timeout_s=timeout_s, headers=None, folder=self.user)


class Opening:
    """A ledger that `await` or `async with` opens."""

    def __init__(self, folder: str | os.PathLike[str], options: Options) -> None:
        if unknown := options.keys() - Options.__annotations__.keys():
            raise TypeError(f"a local ledger takes no argument {', '.join(sorted(unknown))}")
        endpoint, timeout_s = endpoint_of(folder), options.get("timeout_s", TIMEOUT_S_DEFAULT)
        self._options = options
        self.transport = _LocalTransport(endpoint, timeout_s)
        self._user = self.transport.user

    def __await__(self) -> Generator[Any, None, LocalLedger]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> LocalLedger:
        try:
            return await self._open()
        except BaseException:
            await self.transport.close()
            raise

    async def __aexit__(self, *_: object) -> None:
        await self.transport.close()

    async def _open(self) -> LocalLedger:
        options, name = self._options, self._options.get("name")
        try:
            first = _name_after(self._user.path.name) if name is None else check_ledger_name(name)
        except InvalidName as error:
            raise Invalid(str(error)) from error
        preparing = self._user.prepare(first, convert=options.get("convert", False))
        identity = await cast("ConversionWait", self.transport.conversion).during(preparing)
        ledger = LocalLedger(
            self.transport,
            name or identity.ledger,
            TrustPolicy.of(options.get("trust") or TrustPolicy.parse(identity.policy)),
            options.get("memory") or InProcessMemory(),
            {},
            options.get("signer"),
            typed=options.get("typed", True),
        )
        try:
            await ledger.info()
        except NotFound:
            await self.transport.call(Request("PUT", ledger.path, body=b"{}"))
        return ledger


def _name_after(folder_name: str) -> str:
    return re.sub("[^A-Za-z0-9_]+", "-", folder_name).strip("-")[:NAME_LENGTH_MAX] or "ledger"


def open(folder: str | os.PathLike[str], **options: Unpack[Options]) -> BlockingLocalLedger:
    """Open the ledger in a folder, and create both if necessary.

    Starts a node for the folder, or attaches to the running one. Reads are verified with the folder's keys,
    unless `trust` names others. `name`: the ledger; by default the folder's first, which is named after the
    folder. `convert`: allow converting the store of an earlier release. `memory`, `signer`, `timeout_s` and
    `typed` are as for Client. Raises FolderUnusable.

        with stele.open("books") as ledger:
            ledger.create_table("fees")
            ledger.put("fees", "ZH-2048", {"amount": 120})
    """
    opening = Opening(folder, options)
    loop = LoopThread(opening.transport.close, opening.transport.timeout_s, opening.transport.converted_s)
    try:
        return BlockingLocalLedger(loop.run(opening.__aenter__()), loop)
    except BaseException:
        loop.close()
        raise


def open_async(folder: str | os.PathLike[str], **options: Unpack[Options]) -> Opening:
    """Open or create the ledger in a folder, for asyncio. See `open` for the options.

    Use it with `async with`. After a plain `await`, close the ledger yourself.
    """
    return Opening(folder, options)
