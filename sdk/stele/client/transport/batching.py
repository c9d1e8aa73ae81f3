"""Batches the writes that arrive while another write is in flight, as in Nagle's algorithm.

A batch carries one attempt of each write, and returns each one's ordinary response. Deadlines, retries and
errors therefore stay with the caller. A slow request holds later writes back for a short time only.

Writes that must follow an earlier write (write_order.py) join its batch, as a series that the node commits in
order. Otherwise a busy document would get only one write for each round trip.
"""

from __future__ import annotations

import asyncio
import contextvars
import re
import time
import weakref
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager
from copy import copy
from functools import lru_cache, partial
from urllib.parse import urlencode

import aiohttp
import msgspec
from multidict import CIMultiDict

from stele.client.errors import ServerFailed, SteleError
from stele.client.limits import (
    ANSWER_SIZE_BYTES_MAX,
    BATCH_HOLD_S_MAX,
    BATCH_HOLD_S_MIN,
    BATCH_SIZE_BYTES_MAX,
    BATCHED_PATH_LENGTH_MAX,
    BATCHED_WRITE_SIZE_BYTES_MAX,
    BATCHES_PAUSE_S,
)
from stele.client.transport import retry
from stele.client.transport.outcome import is_refusal
from stele.client.transport.response import Answer
from stele.client.transport.write_order import Turn
from stele.wire.writes import WRITES_PER_REQUEST_MAX, SingleWrite, WriteResponse, is_write

Destination = tuple[str, str | None]
"""The path of a ledger, and the header Authorization if the client has a token function."""

Post = Callable[[Destination, bytes], AbstractAsyncContextManager[tuple[str, AsyncIterator[bytes]]]]
"""Sends the body of a batch. Yields the endpoint that responds with success, and the parts of its body."""

Reply = tuple[str, Answer]
"""An endpoint and its response, which may have any status."""

_LEDGER_PATH = re.compile("(/v1/ledgers/[^/]+)(/.*)")
_query_text = lru_cache(256)(urlencode)
_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder(WriteResponse).decode


class Batches:
    """A client's queues of writes to batch, and its batch requests in flight, in one event loop."""

    def __init__(self) -> None:
        self.paused_until_s = 0.0
        self.hold_s = BATCH_HOLD_S_MIN
        self.tasks: set[asyncio.Task[None]] = set()
        self._queues: weakref.WeakValueDictionary[Destination, Queue] = weakref.WeakValueDictionary()

    def queue(
        self, method: str, path: str, size_bytes: int, authorization: str | None, post: Post
    ) -> Queue | None:
        """The batching queue for a request; None if the request cannot be batched."""
        if size_bytes > BATCHED_WRITE_SIZE_BYTES_MAX or len(path) > BATCHED_PATH_LENGTH_MAX:
            return None
        parts = _LEDGER_PATH.fullmatch(path)
        if parts is None or not is_write(method, parts[2]) or time.monotonic() < self.paused_until_s:
            return None
        destination = parts[1], authorization
        queue = self._queues.get(destination)
        if queue is None:
            queue = self._queues[destination] = Queue(self, destination, post)
        return queue

    async def close(self) -> None:
        """End the batches in flight, as if their connections had been closed."""
        loop = asyncio.get_running_loop()
        tasks = [task for task in self.tasks if task.get_loop() is loop]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


class QueuedWrite:
    """One attempt of a write, from the time that it joins a queue."""

    __slots__ = ("batch", "encoded", "follows", "is_commit", "reply", "turn")

    def __init__(self, write: SingleWrite, turn: Turn | None, *, is_commit: bool) -> None:
        self.encoded = _encode(write)
        self.follows = write.follows
        self.turn = turn
        self.is_commit = is_commit
        self.reply: asyncio.Future[Reply | None] = asyncio.get_running_loop().create_future()
        self.batch: _Batch | None = None
        """The batch that carries this write; set as long as the write may have reached a node."""

    async def replied(self) -> Reply | None:
        """Wait for the response. None: the caller must send the write alone."""
        try:
            return await self.reply
        except asyncio.CancelledError:
            if self.batch is not None:
                self.batch.end_if_abandoned()
            raise


class Queue:
    """Collects the writes to one ledger with one token, and decides when to send them as a batch."""

    def __init__(self, batches: Batches, destination: Destination, post: Post) -> None:
        self.batches = batches
        self.post = post
        self.destination = destination
        self._loop = asyncio.get_running_loop()
        self._queued: list[QueuedWrite] = []
        self._following: dict[Turn, QueuedWrite] = {}
        """Writes that wait for earlier writes of their documents."""
        self._in_flight: dict[object, float] = {}
        """The requests in flight, each with the event loop's time at which it was sent."""

        self._latest: object = None
        self._latest_only_commits = False
        self._held_until_s = 0.0
        self._flushing: asyncio.Handle | None = None
        self._is_flushing_soon = False

    @property
    def is_idle(self) -> bool:
        return not self._in_flight and self._flushing is None

    async def alone(self, method: str, path: str, sending: Awaitable[Answer]) -> Answer:
        """Await an unbatched write. Later writes queue up until it ends or a short delay has passed."""
        self.departed(sending, only_commits=_is_commit(method, path))
        try:
            return await sending
        finally:
            self.ended(sending)

    def hold(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None,
        headers: dict[str, str],
        body: bytes,
        turn: Turn | None,
    ) -> QueuedWrite | None:
        """Add a write; None if it is not valid Unicode, and so cannot be part of a batch."""
        target = path.removeprefix(self.destination[0]) + (
            f"?{_query_text(tuple(query.items()))}" if query else ""
        )
        follows = turn is not None and bool(turn.blockers)
        try:
            write = SingleWrite(method, target, headers, body.decode(), follows)
            held = QueuedWrite(write, turn, is_commit=_is_commit(method, path))
        except UnicodeError:
            return None
        if turn is not None and follows:
            self._following[turn] = held
            turn.on_ready = partial(self.withdraw, turn)
            return held
        self._queued.append(held)
        # Other writes may be waiting for a busy document that only this commit releases.
        is_awaited = held.is_commit and not self._latest_only_commits
        if is_awaited or self._latest is None or len(self._queued) == WRITES_PER_REQUEST_MAX:
            self.flush_soon()
        elif self._flushing is None:
            self._flushing = self._loop.call_at(self._held_until_s, self._flush)
        return held

    def withdraw(self, turn: Turn) -> None:
        """Dequeue a write that waits for earlier writes. Its caller must then send it. No-op if sent."""
        held = self._following.pop(turn, None)
        if held is not None and not held.reply.done():
            held.reply.set_result(None)

    def departed(self, request: object, *, only_commits: bool) -> None:
        self._latest_only_commits = only_commits
        now_s = self._in_flight[request] = self._loop.time()
        self._latest, self._held_until_s = request, now_s + self.batches.hold_s

    def ended(self, request: object) -> None:
        took_s = self._loop.time() - self._in_flight.pop(request)
        self.batches.hold_s = max(BATCH_HOLD_S_MIN, min(BATCH_HOLD_S_MAX, 2 * took_s))
        if request is self._latest:
            self._latest = None
            if self._queued:
                self.flush_soon()

    def flush_soon(self) -> None:
        """Send the queued writes in the event loop's next iteration, so that ready tasks can add theirs."""
        if self._is_flushing_soon:
            return
        if self._flushing is not None:
            self._flushing.cancel()
        self._flushing, self._is_flushing_soon = self._loop.call_soon(self._flush), True

    def _flush(self) -> None:
        self._is_flushing_soon = False
        held, self._queued, self._flushing = (
            [each for each in self._queued if not each.reply.done()],
            [],
            None,
        )
        if time.monotonic() < self.batches.paused_until_s:
            for each in held:
                each.reply.set_result(None)
            return
        for writes in self._packed(held):
            if len(held) == len(writes) == 1:
                writes[0].reply.set_result(None)
            else:
                _Batch(self, writes)

    def _packed(self, held: list[QueuedWrite]) -> Iterator[list[QueuedWrite]]:
        """Split the queued writes into batches within the limits on count and size.

        Writes that wait for a queued write join its batch while they fit; the rest keep waiting.
        """
        writes: list[QueuedWrite] = []
        size_bytes = 0
        for first in held:
            for write in self._chain_from(first):
                writes.append(write)
                size_bytes += len(write.encoded)
                if len(writes) == WRITES_PER_REQUEST_MAX or size_bytes >= BATCH_SIZE_BYTES_MAX:
                    yield writes
                    writes, size_bytes = [], 0
                    break
        if writes:
            yield writes

    def _chain_from(self, first: QueuedWrite) -> Iterator[QueuedWrite]:
        """Yield `first` and the queued writes that must follow it, to be sent in one batch in that order.

        A write is dequeued only if all writes that it depends on have been yielded.
        """
        yield first
        if first.turn is None or not first.turn.followers:
            return
        taken, candidates = {first.turn}, deque(first.turn.followers)
        while candidates:
            turn = candidates.popleft()
            if turn in self._following and turn.blockers <= taken:
                taken.add(turn)
                candidates.extend(turn.followers)
                yield self._following.pop(turn)


class _Batch:
    """One request with several writes. It runs in its own task, so that no caller can cancel it for all."""

    def __init__(self, queue: Queue, writes: list[QueuedWrite]) -> None:
        self._queue = queue
        self._writes = writes
        queue.departed(self, only_commits=all(each.is_commit for each in writes))
        # An empty context, because the request belongs to none of the callers.
        self._task = asyncio.create_task(
            self._run(), name="stele client batch", context=contextvars.Context()
        )
        queue.batches.tasks.add(self._task)
        self._task.add_done_callback(self._ended)

    def end_if_abandoned(self) -> None:
        """Cancel the batch's request, which closes its connection, if no caller awaits a response."""
        if all(each.reply.done() for each in self._writes):
            self._task.cancel()

    async def _run(self) -> None:
        writes = self._writes = [each for each in self._writes if not each.reply.done()]
        if not writes:
            return
        for each in writes:
            each.batch = self
        body = b'{"writes":[%b]}' % b",".join([each.encoded for each in writes])
        try:
            async with self._queue.post(self._queue.destination, body) as (url, parts):
                await self._read(url, parts)
        except Exception as error:
            if _is_refused_whole(error):
                self._send_alone(error)
            else:
                self._fail(error)

    async def _read(self, url: str, parts: AsyncIterator[bytes]) -> None:
        rest = bytearray()
        async for part in parts:
            complete, line_feed, begun = part.rpartition(b"\n")
            if line_feed:
                for line in b"".join((rest, complete)).split(b"\n"):
                    self._deliver(url, line)
                rest.clear()
                self._queue.flush_soon()
            rest += begun
            if len(rest) > ANSWER_SIZE_BYTES_MAX:
                raise _unusable(f"a line is larger than {ANSWER_SIZE_BYTES_MAX} bytes")

    def _deliver(self, url: str, line: bytes) -> None:
        try:
            response = _decode(line)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise _unusable(str(error)) from error
        if not 0 <= response.index < len(self._writes):
            raise _unusable(f"there is no write {response.index}")
        reply = self._writes[response.index].reply
        if not reply.done():
            answer = Answer(response.status, CIMultiDict(response.headers), bytes(response.body))
            reply.set_result((url, answer))

    def _send_alone(self, refusal: Exception) -> None:
        if retry.slug_of(refusal) not in ("unauthenticated", "forbidden"):
            self._queue.batches.paused_until_s = time.monotonic() + BATCHES_PAUSE_S
        for each in self._writes:
            if is_refusal(refusal):
                each.batch = None
            if not each.reply.done():
                each.reply.set_result(None)

    def _fail(self, error: Exception) -> None:
        for each in self._writes:
            if not each.reply.done():
                each.reply.set_exception(_own_copy(error))

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._queue.batches.tasks.discard(task)
        self._fail(aiohttp.ClientPayloadError("the response ended before the outcome of this write"))
        self._writes = []  # They reference this batch.
        self._queue.ended(self)


def _is_commit(method: str, path: str) -> bool:
    return method == "POST" and path.endswith("/commit")


def _is_refused_whole(error: Exception) -> bool:
    """Whether a node or proxy has refused a batch, but may accept its writes as separate requests."""
    cause = error.error if isinstance(error, retry.RetryLater) else error
    problem = cause.problem if isinstance(cause, SteleError) else None
    if problem is None:
        return False
    return problem.slug == "upgrade-incomplete" or (problem.status < 500 and problem.status != 429)


def _own_copy(error: Exception) -> Exception:
    """Copy a batch's error for one caller, who adds its own idempotency key to the copy."""
    if isinstance(error, retry.RetryLater):
        return retry.RetryLater(copy(error.error), error.after_s)
    return copy(error) if isinstance(error, SteleError) else error


def _unusable(reason: str) -> ServerFailed:
    return ServerFailed(f"the answer is not what this client expects: {reason}")
