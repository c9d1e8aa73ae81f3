"""The ready loop of one RaftCore on asyncio.

consensus/raft/__init__.py describes what a core expects of its driver. All events of one turn of the event
loop (messages from any number of sockets, any number of proposals) are handled together in the next: one
synced write, one batch per follower. A large write, or any write on a slow disk, is synced on a thread.
Clients are served meanwhile; messages from other members wait.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from time import perf_counter

from consensus import limits
from consensus.log.store import LogStore
from consensus.raft.core import RaftCore
from consensus.raft.messages import Outgoing
from consensus.sync_watch import SyncWatch

_TIMER_RESOLUTION_S = 0.001
"""uvloop rounds delays to this, so a timer could otherwise fire before the core's deadline."""


class Driver:
    """Runs a RaftCore on asyncio: ticks it, syncs its log and sends its messages.

    A pass is one run through the steps of `RaftCore.ready`. `send` gets the messages of each step. `on_done`
    is called after each pass. `on_failed` gets the exception that ended a pass, which is final. `on_sync`
    gets the seconds of each sync. Call `schedule` to start: each pass sets the timer for the next.
    """

    def __init__(
        self,
        core: RaftCore,
        log_store: LogStore,
        *,
        send: Callable[[Outgoing], None],
        on_done: Callable[[], None],
        on_failed: Callable[[BaseException], None],
        on_sync: Callable[[float], None] = lambda took_s: None,
    ) -> None:
        self.core = core
        self.syncs = SyncWatch(core.state, on_sync)
        self.loop = asyncio.get_running_loop()
        self._log_store = log_store
        self._send = send
        self._on_done = on_done
        self._on_failed = on_failed
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="sync")
        self._sync_took_s = 0.0
        self._scheduled = False
        self._stopped = False
        self._timer: asyncio.TimerHandle | None = None
        self._wake_at: float | None = None
        # The pass whose write is being synced on the thread, and what came meanwhile.
        self._syncing: Iterator[Outgoing] | None = None
        self._waiting: deque[tuple[Callable[[RaftCore], None], int]] = deque()
        self._waiting_size_bytes = 0

    @property
    def is_syncing(self) -> bool:
        """Whether a background thread is syncing the log to disk. Incoming messages are queued meanwhile."""
        return self._syncing is not None

    def _set_timer(self, wake_at: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._wake_at = wake_at
        delay_s = wake_at - self.core.state.clock() + _TIMER_RESOLUTION_S
        self._timer = self.loop.call_later(delay_s, self._wake)

    def _wake(self) -> None:
        self._wake_at = None
        if self.is_syncing:
            self.syncs.tick()
            self._watch_sync()
        self.schedule()

    def _watch_sync(self) -> None:
        """Wakes the driver after one tick, so that it can notice a disk sync that takes too long."""
        state = self.core.state
        self._set_timer(state.clock() + state.timing.tick_s - _TIMER_RESOLUTION_S)

    def schedule(self) -> None:
        """Schedules one run of `RaftCore.ready` on the event loop. Repeated calls are coalesced."""
        if not self._scheduled:
            self._scheduled = True
            if self._syncing is None:
                self.loop.call_soon(self._begin)

    def submit(self, act: Callable[[RaftCore], None], size_bytes: int = 0) -> bool:
        """Calls `act` on the Raft core now, or queues the call until the log is synced.

        Calls keep their order and must not raise. A run of `RaftCore.ready` follows. Returns False, and drops
        `act`, when the queue is full; calls whose `size_bytes` is 0 are never dropped.
        """
        if self._syncing is None and not self._waiting:
            act(self.core)
            self.schedule()
            return True
        full = (
            len(self._waiting) >= limits.MESSAGES_WAITING_MAX
            or self._waiting_size_bytes + size_bytes > limits.MESSAGES_WAITING_SIZE_BYTES_MAX
        )
        if size_bytes and full:
            return False
        self._waiting.append((act, size_bytes))
        self._waiting_size_bytes += size_bytes
        return True

    def stop(self) -> None:
        self._stopped = True
        self._waiting.clear()
        if self._timer is not None:
            self._timer.cancel()

    async def close(self) -> None:
        """Returns once the thread is done with the log store."""
        self.stop()
        await self.loop.run_in_executor(None, self._thread.shutdown)

    def _begin(self) -> None:
        self._scheduled = False
        if not self._stopped and self._syncing is None:
            self._run(self.core.ready())

    def _run(self, steps: Iterator[Outgoing]) -> None:
        self._syncing = None
        try:
            for outgoing in steps:
                if outgoing:
                    self._send(outgoing)
                size_bytes = self.core.written_size_bytes
                if not size_bytes:
                    continue
                if not self._syncs_at_once(size_bytes):
                    self._syncing = steps
                    self.syncs.began()
                    self._watch_sync()
                    self._thread.submit(self._sync).add_done_callback(self._sync_done)
                    return
                self._sync()
                self.syncs.ended(self._sync_took_s)
                self.core.synced()
        except BaseException as error:
            self._fail(error)
            return
        if self.core.wake_at != self._wake_at and not self._stopped:
            self._set_timer(self.core.wake_at)
        if self.core.has_ready:
            self.schedule()
        self._on_done()

    def _fail(self, error: BaseException) -> None:
        self.stop()  # A pending timer would otherwise start another pass.
        self._on_failed(error)

    def _syncs_at_once(self, size_bytes: int) -> bool:
        """Whether to sync on the event loop: on a fast disk, a thread would take longer."""
        return (
            size_bytes <= limits.SYNCED_AT_ONCE_SIZE_BYTES_MAX
            and self._sync_took_s <= limits.SYNCED_AT_ONCE_S_MAX
        )

    def _sync(self) -> None:
        started_s = perf_counter()
        self._log_store.sync()
        self._sync_took_s = perf_counter() - started_s

    def _sync_done(self, sync: Future[None]) -> None:
        """Pass the result of a sync to the event loop. Runs on the sync thread."""
        self.loop.call_soon_threadsafe(partial(self._synced, sync.exception()))

    def _synced(self, error: BaseException | None) -> None:
        steps = self._syncing
        if self._stopped or steps is None:
            return
        if error is not None:
            self._syncing = None
            self._fail(error)
            return
        again, self._scheduled = self._scheduled or bool(self._waiting), False
        self.syncs.ended(self._sync_took_s)
        self.core.synced()
        self._run(steps)
        while self._waiting and self._syncing is None and not self._stopped:
            act, size_bytes = self._waiting.popleft()
            self._waiting_size_bytes -= size_bytes
            act(self.core)
        if again:
            self.schedule()
