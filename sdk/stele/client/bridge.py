"""Runs coroutines for blocking callers, on a private event loop in one thread.

`blocking` and `blocking_iterator` turn a method of the asynchronous class into one of the blocking
class. They preserve argument and result types, so a blocking class needs only one assignment per method.
"""

from __future__ import annotations

import asyncio
import atexit
import concurrent.futures.thread
import contextlib
import math
import threading
import time
import weakref
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterator
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from functools import wraps
from typing import Any, Concatenate, Generic, NoReturn, ParamSpec, TypeVar, cast

from stele.client.callers import BLOCKING_CALLER, caller
from stele.client.errors import OutcomeUnknown, SteleError
from stele.client.forks import notice_fork, watch_forks
from stele.client.limits import (
    BRIDGE_BATCH_ITEMS_MAX,
    BRIDGE_BATCH_S_MAX,
    BRIDGE_GRACE_S,
    CLOSE_TIMEOUT_S,
    LIVENESS_INTERVAL_S,
)

P = ParamSpec("P")
T = TypeVar("T")

End = Callable[[], Coroutine[Any, Any, None]]

_CLOSED = "the client was closed during the call"


class _Helpers(ThreadPoolExecutor):
    """A loop's threads for name lookups and files. Python does not join them at exit.

    After a fork without Python's hooks, the child would wait forever for its parent's threads.
    """

    def submit(self, work: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        future = super().submit(work, *args, **kwargs)
        # There is no public way to opt out.
        for thread in getattr(self, "_threads", ()):
            getattr(concurrent.futures.thread, "_threads_queues", {}).pop(thread, None)
        return future


class _Running:
    """An event loop and the daemon thread that runs it, for one process."""

    def __init__(self) -> None:
        self.sources: set[AsyncGenerator[Any, None]] = set()
        """The generators behind open blocking iterators."""
        self._closing: set[asyncio.Task[None]] = set()
        """Tasks that close the generators of blocking iterators. The loop references them only weakly."""
        self._is_ending = False
        self.loop = asyncio.new_event_loop()
        self.loop.set_default_executor(_Helpers(thread_name_prefix="asyncio"))
        self.thread = threading.Thread(target=_run, args=(self.loop,), name="stele client", daemon=True)
        self.thread.start()
        if self.loop.is_closed():  # Green threads share one real thread, which can run only one loop.
            raise SteleError("cannot start another event loop: under gevent, share one client per process")
        # Wait for the loop's first iteration. A fork before it would leave the child a loop that looks idle;
        # collecting that would close it and unregister descriptors that the parent still polls.
        started = threading.Event()
        self.loop.call_soon_threadsafe(started.set)
        started.wait(CLOSE_TIMEOUT_S)

    def close_soon(self, source: AsyncGenerator[Any, None], close: End) -> None:
        """Schedule `close`, which closes the generator `source`, without waiting for it.

        The garbage collector may end an iterator in any thread: in the loop's own, or in one that holds a
        lock which the loop needs. Waiting could therefore take forever.
        """
        with contextlib.suppress(RuntimeError):  # the loop has ended already, and has closed the source
            self.loop.call_soon_threadsafe(self._begin_close, source, close)

    def _begin_close(self, source: AsyncGenerator[Any, None], close: End) -> None:
        if self._is_ending:
            return  # _end() closes the source.
        task = self.loop.create_task(close(), name="stele iterator close")
        self._closing.add(task)

        def forget(done: asyncio.Task[None]) -> None:
            self._closing.discard(done)
            if not done.cancelled():  # Otherwise _end() closes the source.
                self.sources.discard(source)

        task.add_done_callback(forget)

    def end_soon(self, last: End) -> None:
        """Cancel running tasks, run `last`, and end the thread. Returns at once."""
        with contextlib.suppress(RuntimeError):  # the loop has ended already
            self.loop.call_soon_threadsafe(self._begin_end, last)

    def _begin_end(self, last: End) -> None:
        self._is_ending = True
        task = self.loop.create_task(self._end(last), name="stele client close")
        task.add_done_callback(lambda done: self.loop.stop())

    async def _end(self, last: End) -> None:
        try:
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                others = asyncio.all_tasks() - {asyncio.current_task()}
                for task in others:
                    task.cancel()
                await asyncio.gather(*others, return_exceptions=True)
                # One at a time: shutdown_asyncgens() would close a generator and the generator it iterates
                # over concurrently.
                for source in tuple(self.sources):
                    await source.aclose()
                await last()
                await self.loop.shutdown_asyncgens()
        except TimeoutError:
            return  # Process exit must not wait for a connection that does not close.


def _run(loop: asyncio.AbstractEventLoop) -> None:
    try:
        loop.run_forever()
    finally:
        loop.close()


class LoopThread:
    """An event loop in a daemon thread of its own.

    A fork copies the loop but not its thread. A child therefore starts a new loop when it first needs one,
    and does not touch the parent's.
    """

    def __init__(
        self, end: End, timeout_s: float, excused_s: Callable[[], float] = lambda: -math.inf
    ) -> None:
        """Prepare the loop. `end` is its cleanup at shutdown; `timeout_s` limits each call.

        That limit begins no earlier than the monotonic time that `excused_s` returns.
        """
        self._excused_s = excused_s
        self._end = end
        self.timeout_s = timeout_s
        self._closed = False
        self._lock = threading.Lock()
        self._running: _Running | None = None
        self._collected: weakref.finalize[[End], LoopThread] | None = None
        _threads.add(self)
        watch_forks(self)

    def __reduce__(self) -> NoReturn:
        raise TypeError("a client or ledger cannot be pickled: open one in each worker process")

    def running(self) -> _Running:
        """The loop of this process. Raises SteleError when the client is closed."""
        notice_fork()
        running = self._running
        if running is None:
            with self._lock:
                if self._closed:
                    raise SteleError("the client is closed")
                running = self._running
                if running is None:
                    running = self._running = _Running()
                    self._collected = weakref.finalize(self, running.end_soon, self._end)
                    self._collected.atexit = False
        return running

    def start(self, work: Coroutine[Any, Any, T]) -> Future[T]:
        """Schedule `work` on the loop."""
        token = BLOCKING_CALLER.set(caller())  # The task copies this thread's context.
        try:
            return asyncio.run_coroutine_threadsafe(work, self.running().loop)
        except (SteleError, RuntimeError):  # Closed, or interrupted after the loop had started the coroutine.
            work.close()
            raise
        finally:
            BLOCKING_CALLER.reset(token)

    @property
    def is_closed(self) -> bool:
        return self._closed

    def call(self, work: Coroutine[Any, Any, T], abandoned: Callable[[], None] | None = None) -> T:
        """Run one call on the loop and wait for it.

        Waits slightly longer than the deadline of a call. Calls `abandoned` if the caller gets neither the
        result nor the error of `work`, as after an interrupt.
        """
        future: Future[T] | None = None
        try:
            future = self.start(work)
            return self.wait(future, self.timeout_s + BRIDGE_GRACE_S)
        except BaseException as error:
            if abandoned is not None and not _has_raised(future, error):
                abandoned()
            raise

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run one step of a stream on the loop and wait for it.

        The stream has its own timeouts.
        """
        return self.wait(self.start(work))

    def wait(self, future: Future[T], timeout_s: float = math.inf) -> T:
        """Wait for the result of a future. An interrupt of the waiting thread cancels it.

        Raises OutcomeUnknown after `timeout_s`, and if the client was closed meanwhile.
        """
        began_s = time.monotonic()
        try:
            while True:
                left_s = max(began_s, self._excused_s()) + timeout_s - time.monotonic()
                with contextlib.suppress(TimeoutError):
                    return future.result(max(min(LIVENESS_INTERVAL_S, left_s), 0.0))
                if future.done():
                    return future.result()
                running = self._running
                if running is None or not running.thread.is_alive():
                    raise _cut_off(_CLOSED)
                if left_s <= 0:
                    raise _cut_off(f"no answer within {timeout_s:g} s")
        except CancelledError:
            raise _cut_off(_CLOSED) from None
        except BaseException:
            future.cancel()
            raise

    def is_running(self, running: _Running) -> bool:
        """Whether this loop is still in use. False after close(), and in a forked child."""
        notice_fork()
        return self._running is running

    def close(self) -> None:
        """Cancel running calls, close all connections, and end the thread."""
        notice_fork()
        with self._lock:
            self._closed = True
            running, self._running = self._running, None
            if self._collected is not None:
                self._collected.detach()
        if running is None:
            return
        running.end_soon(self._end)
        if running.thread is not threading.current_thread():
            running.thread.join(CLOSE_TIMEOUT_S + BRIDGE_GRACE_S)

    def _after_fork(self) -> None:
        """Drop the loop and the lock in a forked child.

        The parent's other threads do not exist here.
        """
        self._lock = threading.Lock()
        self._running = None
        if self._collected is not None:
            self._collected.detach()
            self._collected = None


def _has_raised(future: Future[Any] | None, error: BaseException) -> bool:
    return future is not None and future.done() and not future.cancelled() and future.exception() is error


def _cut_off(reason: str) -> OutcomeUnknown:
    """Build the error for a cancelled call, whose real error and idempotency key are lost."""
    advice = "repeat it only with an idempotency key that you gave it, or else check the ledger first"
    return OutcomeUnknown(f"{reason}; if it was a write, it may have happened: {advice}", retryable=False)


_threads: weakref.WeakSet[LoopThread] = weakref.WeakSet()


def _close_all() -> None:
    """Close all clients still open at exit, without warnings."""
    for thread in list(_threads):
        thread.close()


atexit.register(_close_all)


class Bridged:
    """Base of the blocking classes: an asynchronous object and its event loop."""

    def __init__(self, inner: Any, loop: LoopThread) -> None:
        self._inner = inner
        self._loop = loop


def blocking(
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]], *, stepwise: bool = False
) -> Callable[Concatenate[Any, P], T]:
    """Wrap a coroutine method as a blocking method.

    With `stepwise`, the call has no overall deadline; each of its requests has its own.
    """

    @wraps(method)
    def call(self: Bridged, /, *args: P.args, **kwargs: P.kwargs) -> T:
        try:
            return (self._loop.run if stepwise else self._loop.call)(method(self._inner, *args, **kwargs))
        except SteleError as error:
            if error.problem is not None:  # The client's frames do not explain a node's refusal.
                error.__traceback__ = None
            raise

    return call


def blocking_with_cleanup(
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Any, P], T]:
    """Make a blocking version of an async method, with no overall timeout.

    After Ctrl-C, the call waits for the method's cleanup, which may still reset objects passed by the caller.
    """

    @wraps(method)
    def call(self: Bridged, /, *args: P.args, **kwargs: P.kwargs) -> T:
        ended = threading.Event()
        # An interrupt within `start` loses the future, so the work waits until the caller can cancel it.
        may_begin: Future[None] = Future()

        async def work() -> T:
            try:
                await asyncio.wrap_future(may_begin)
                return await method(self._inner, *args, **kwargs)
            finally:
                ended.set()

        future = self._loop.start(work())
        try:
            may_begin.set_result(None)
            return self._loop.wait(future)
        finally:
            future.cancel()
            ended.wait(CLOSE_TIMEOUT_S)

    return call


def blocking_iterator(
    method: Callable[Concatenate[Any, P], AsyncGenerator[T, None]], *, live: bool = False
) -> Callable[Concatenate[Any, P], Iterator[T]]:
    """An async generator method as an iterator.

    It fetches items from the loop in batches. `live`: one at a time, for a stream where the next item may
    take long.
    """
    items_max = 1 if live else BRIDGE_BATCH_ITEMS_MAX

    @wraps(method)
    def call(self: Bridged, /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        running = self._loop.running()
        source = method(self._inner, *args, **kwargs)
        batches = _Batches(source, running.loop, items_max)
        running.sources.add(source)
        try:
            while batch := self._loop.run(batches.next()):
                yield from batch
        finally:
            # Closing the client also closes the source. After a fork, the source belongs to the parent.
            if self._loop.is_running(running):
                running.close_soon(source, batches.close)

    return call


def blocking_iterator_of_lists(
    method: Callable[Concatenate[Any, P], AsyncGenerator[list[T], None]],
) -> Callable[Concatenate[Any, P], Generator[T, None, None]]:
    """An async generator method that yields lists, as a generator of their items.

    Each list is passed on at once, without waiting for the next one.
    """
    lists_of = blocking_iterator(method, live=True)

    @wraps(method)
    def call(self: Bridged, /, *args: P.args, **kwargs: P.kwargs) -> Generator[T, None, None]:
        with contextlib.closing(
            cast("Generator[list[T], None, None]", lists_of(self, *args, **kwargs))
        ) as found:
            for items in found:
                yield from items

    return call


class _Batches(Generic[T]):
    """Reads a generator in batches. Its methods run on the loop."""

    def __init__(
        self, source: AsyncGenerator[T, None], loop: asyncio.AbstractEventLoop, items_max: int
    ) -> None:
        self._source = source
        self._loop = loop
        self._items_max = items_max
        self._reading: asyncio.Task[Any] | None = None

    async def next(self) -> list[T]:
        """The next items: at least one, and more if they arrive quickly; empty at the end."""
        if asyncio.get_running_loop() is not self._loop:
            raise SteleError("this iterator was begun before the process forked; begin another one")
        self._reading = asyncio.current_task()
        clock = self._loop.time
        batch: list[T] = []
        deadline_s = clock() + BRIDGE_BATCH_S_MAX
        async for item in self._source:
            batch.append(item)
            if len(batch) >= self._items_max or clock() >= deadline_s:
                break
        return batch

    async def close(self) -> None:
        """Close the generator. If an interrupt left `next` running, cancel that first."""
        if self._reading is not None and not self._reading.done():
            self._reading.cancel()
            await asyncio.wait([self._reading])
        await self._source.aclose()
