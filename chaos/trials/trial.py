"""The interface of trials, and their requests to a cluster under faults."""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, NamedTuple, Protocol

import aiohttp

from chaos import limits
from chaos.checkers.anomaly import Anomaly
from chaos.lab.access import HEADERS

_ANSWER_TIMEOUT_S = 15.0
"""Trials load the cluster beyond capacity, and some of their steps have to get through."""
_PATIENCE_S = 30.0
_TRIES = 20
_PAUSE_S = 0.2
_NOTHING_DONE = frozenset(
    {"no-leader", "overloaded", "clock-off", "disk-space-short", "leader-not-ready", "not-caught-up"}
)


class Trial(Protocol):
    """One workload. `work` ends soon after `stopped`; `judge` asks the healed cluster what became of it."""

    name: str
    judged: int
    """How much there was to judge: a trial that saw nothing proves nothing."""

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None: ...

    async def work(self, stopped: asyncio.Event) -> None: ...

    async def judge(self) -> list[Anomaly]: ...


class GaveUp(Exception):
    """A request has no answer, or one that leaves the outcome unknown."""


class Answer(NamedTuple):
    status: int
    body: Any

    @property
    def problem(self) -> str:
        """The type of the problem in a refusal."""
        return str(self.body["type"]).removeprefix("urn:stele:problem:")


class Nodes:
    """Asks any of the nodes over HTTP, without the SDK."""

    def __init__(self, session: aiohttp.ClientSession, endpoints: Sequence[str], rng: random.Random) -> None:
        self.session = session
        self.endpoints = list(endpoints)
        self._rng = rng

    def at(self, endpoint: str) -> Nodes:
        """The same for one node only."""
        return Nodes(self.session, [endpoint], self._rng)

    async def ask(
        self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None
    ) -> Answer:
        """Sends a request; repeats it only if nothing was done. Raises GaveUp."""
        data = None if body is None else json.dumps(body).encode()
        answer = await self._once(method, path, data, headers)
        for _ in range(_TRIES):
            if answer.status < 500 or answer.problem not in _NOTHING_DONE:
                break
            await asyncio.sleep(_PAUSE_S)
            answer = await self._once(method, path, data, headers)
        if answer.status >= 500:
            raise GaveUp(f"{method} {path}: {answer.body}")
        return answer

    async def _once(
        self, method: str, path: str, data: bytes | None, headers: Mapping[str, str] | None
    ) -> Answer:
        url = f"{self._rng.choice(self.endpoints)}/v1/ledgers/{path}"
        try:
            async with self.session.request(method, url, data=data, headers=headers) as answer:
                found = await answer.read()
                return Answer(answer.status, json.loads(found) if found else None)
        except (aiohttp.ClientError, TimeoutError, OSError, ValueError) as error:
            raise GaveUp(f"{method} {path}: {error!r}") from error

    async def done(
        self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None
    ) -> Any:
        """The body of a success. Raises GaveUp for a refusal, too."""
        answer = await self.ask(method, path, body, headers)
        if answer.status >= 300:
            raise GaveUp(f"{method} {path}: {answer.status} {answer.body}")
        return answer.body

    async def insist(self, method: str, path: str, body: object = None) -> Any:
        """Like `done`, but retries until it succeeds. For idempotent requests."""
        while True:
            try:
                return await self.done(method, path, body)
            except GaveUp:
                await asyncio.sleep(limits.POLL_S)

    async def until(self, path: str, member: str, value: object) -> None:
        """Returns once the answer to GET has this member."""
        while True:
            found = await self.insist("GET", path)
            if found[member] == value:
                return
            await asyncio.sleep(limits.POLL_S)

    async def create(self, ledger: str, *tables: str) -> None:
        """Creates a ledger without deletion protection, and its tables."""
        await self.insist("PUT", ledger, {"deletion_protection": False})
        for table in tables:
            await self.insist("PUT", f"{ledger}/tables/{table}")

    async def patiently(self, path: str, *, method: str = "GET", body: object = None) -> Answer:
        """Like `ask`, but retries for a while, because the cluster is healed. Raises GaveUp."""
        deadline_s = asyncio.get_running_loop().time() + _PATIENCE_S
        while True:
            try:
                return await self.ask(method, path, body)
            except GaveUp:
                if asyncio.get_running_loop().time() > deadline_s:
                    raise
                await asyncio.sleep(limits.POLL_S)


@asynccontextmanager
async def nodes_at(endpoints: Sequence[str], rng: random.Random) -> AsyncIterator[Nodes]:
    timeout = aiohttp.ClientTimeout(total=_ANSWER_TIMEOUT_S)
    connector = aiohttp.TCPConnector(limit=0)
    async with aiohttp.ClientSession(timeout=timeout, connector=connector, headers=HEADERS) as session:
        yield Nodes(session, endpoints, rng)


async def journal_of(endpoint: str, ledger: str) -> AsyncIterator[Any]:
    """The blocks of a ledger, as one node exports them. Raises aiohttp.ClientError."""
    timeout = aiohttp.ClientTimeout(total=None, sock_read=limits.READY_TIMEOUT_S)
    url = f"{endpoint}/v1/ledgers/{ledger}/export"
    async with (
        aiohttp.ClientSession(timeout=timeout, headers=HEADERS, read_bufsize=1 << 24) as session,
        session.get(url, raise_for_status=True) as answer,
    ):
        await answer.content.readline()
        async for line in answer.content:
            yield json.loads(line)


async def again_and_again(
    stopped: asyncio.Event, act: Callable[[], Coroutine[Any, Any, None]], pause_s: float, rng: random.Random
) -> None:
    """Repeats `act` after success and failure, with pauses of `pause_s` on average."""
    while not stopped.is_set():
        with suppress(GaveUp):
            await until(stopped, act())
        await until(stopped, asyncio.sleep(rng.uniform(0, 2 * pause_s)))


async def until(stopped: asyncio.Event, work: Coroutine[Any, Any, None]) -> None:
    """Runs `work` until it ends or `stopped` is set."""
    working, stopping = asyncio.create_task(work), asyncio.create_task(stopped.wait())
    try:
        await asyncio.wait((working, stopping), return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in (working, stopping):
            task.cancel()
        (ended, _) = await asyncio.gather(working, stopping, return_exceptions=True)
    if isinstance(ended, Exception):
        raise ended
