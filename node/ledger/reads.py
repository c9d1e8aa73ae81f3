"""Read consistency: linearizable, or what this node has applied."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Protocol

from consensus.errors import NotLeader, ReadFailed
from node import limits
from node.ledger.applied import AnnouncingMachine
from node.ledger.committer import Overloaded
from storage.store import Store

MIN_SEQ_TIMEOUT_S = 5.0
"""How long a snapshot read waits for the block that `min_seq` asks for."""


class NotCaughtUp(Exception):
    """This node did not apply the requested block in time."""

    def __init__(self, min_seq: int, seq: int | None) -> None:
        has = "nothing of the ledger" if seq is None else f"blocks up to {seq}"
        super().__init__(f"block {min_seq} was requested, and this node has {has}")


class Reader(Protocol):
    """The methods of a replica that reads use (consensus.replica.Replica)."""

    @property
    def is_leader(self) -> bool: ...

    @property
    def leader_id(self) -> str | None: ...

    @property
    def is_confirmed(self) -> bool: ...

    async def read_barrier(self) -> None: ...


class Reads:
    """Waits until the store is as fresh as a reader requires."""

    def __init__(self, reader: Reader, store: Store, machine: AnnouncingMachine) -> None:
        self._reader = reader
        self._store = store
        self._machine = machine
        self._slicing = asyncio.Lock()
        self._slices = 0
        """How many slices hold `_slicing`, or wait for it."""
        self._waiting: list[asyncio.Future[None]] = []
        """A future for each strong read that will share the next confirmation of leadership (`_confirm`)."""
        self._confirming: set[asyncio.Task[None]] = set()

    @property
    def is_slicing(self) -> bool:
        """Whether a new slice would have to wait."""
        return self._slices > 0

    @asynccontextmanager
    async def slice(self, rounds_per_ms: int = 1) -> AsyncIterator[None]:
        """Serialize blocking work of some milliseconds, and yield to other tasks after it.

        The next slice begins one iteration of the event loop later, plus one for each millisecond of work. So
        heartbeats and other requests run in between, however many clients request pages. One iteration is not
        enough: a write needs several, and libuv accepts one connection in each. Raises Overloaded when the
        slice does not come in time. `rounds_per_ms` replaces that rate while other slices wait.
        """
        self._slices += 1
        try:
            await (self._slicing.acquire() if self._slices == 1 else self._wait_for_slice())
        except BaseException:
            self._slices -= 1
            raise
        begun_s = time.perf_counter()
        try:
            yield
        finally:
            took_ms = (time.perf_counter() - begun_s) * 1000
            self._release_after(1 + int(took_ms * (rounds_per_ms if self._slices > 1 else 1)))

    async def _wait_for_slice(self) -> None:
        try:
            async with asyncio.timeout(limits.READ_TIMEOUT_S):
                await self._slicing.acquire()
        except TimeoutError as error:
            raise Overloaded("too many pages were requested at once") from error

    def _release_after(self, rounds: int) -> None:
        if rounds:
            asyncio.get_running_loop().call_soon(self._release_after, rounds - 1)
        else:
            self._slices -= 1
            self._slicing.release()

    async def strong(self) -> None:
        """Wait until the store shows all writes acknowledged before the call (ReadIndex).

        All waiting reads share one confirmation round. Raises NotLeader or ReadFailed.
        """
        if self._reader.is_confirmed:
            return
        if not self._reader.is_leader:
            raise NotLeader(self._reader.leader_id)
        if not self._waiting:
            self._loop = asyncio.get_running_loop()  # It makes a system call in Python 3.11.
            task = self._loop.create_task(self._confirm())
            self._confirming.add(task)
            task.add_done_callback(self._confirming.discard)
        self._waiting.append(self._loop.create_future())
        await self._waiting[-1]

    async def _confirm(self) -> None:
        """Confirm leadership once, under one timeout, for all waiting reads. Later reads must not join."""
        waiting, self._waiting = self._waiting, []
        failure: Exception | None = ReadFailed("the node is stopping")  # If this task is cancelled.
        try:
            async with asyncio.timeout(limits.READ_TIMEOUT_S):
                await self._reader.read_barrier()
            failure = None
        except TimeoutError:
            failure = ReadFailed(f"leadership was not confirmed within {limits.READ_TIMEOUT_S:g} s")
        except Exception as error:
            failure = error
        finally:
            for each in waiting:
                if each.cancelled():
                    continue
                if failure is None:
                    each.set_result(None)
                else:
                    each.set_exception(failure)

    async def at_least(self, ledger: str, min_seq: int | None, ledger_id: bytes = b"") -> None:
        """Wait until this node has applied block `min_seq` of the ledger.

        Returns at once if `min_seq` is None. With `ledger_id`, the ledger must have this id. Raises
        NotCaughtUp.
        """
        if min_seq is None or self._has(ledger, min_seq, ledger_id):
            return
        if not await self._machine.wait_until(
            lambda: self._has(ledger, min_seq, ledger_id), MIN_SEQ_TIMEOUT_S
        ):
            info = self._store.ledger(ledger)
            raise NotCaughtUp(min_seq, None if info is None else info.size - 1)

    def _has(self, ledger: str, seq: int, ledger_id: bytes) -> bool:
        info = self._store.ledger(ledger)
        return info is not None and info.size > seq and ledger_id in (b"", info.id)
