"""Detect endpoints that hang, and abandon their requests if others answer.

A frozen process keeps its connections, and the kernel still accepts new ones, so only missing answers
reveal it. A slow commit looks the same. The endpoint is therefore probed for its status, which it answers
from memory, and abandoned if the probe times out while another endpoint answers one. A leader that other
nodes still follow is never abandoned: it is only overloaded, and retries elsewhere would add to its load.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from contextlib import contextmanager

import aiohttp
import msgspec

from stele.client.errors import ServerFailed
from stele.client.limits import PROBE_TIMEOUT_S, SILENCE_S
from stele.client.transport.response import read_body
from stele.client.transport.route import Route
from stele.wire.cluster import ClusterStatus

_STATUS_PATH = "/v1/cluster"


class SilenceWatch:
    """Detects hung endpoints by sending a health check when a request gets no response for a while.

    Requests to the same endpoint share one health check.
    """

    def __init__(self, session: aiohttp.ClientSession, route: Route) -> None:
        self.session = session
        self._route = route
        self._waiting: dict[str, set[asyncio.Timeout]] = {}
        self._probes: dict[str, asyncio.Task[None]] = {}

    @contextmanager
    def over(self, url: str, patience: asyncio.Timeout) -> Iterator[None]:
        """Context manager: `patience` expires if the endpoint `url` is found to hang."""
        timer = asyncio.get_running_loop().call_later(SILENCE_S, self._begin, url, patience)
        try:
            yield
        finally:
            timer.cancel()
            self._waiting.get(url, set()).discard(patience)

    async def close(self) -> None:
        """Cancel all probes."""
        probes = list(self._probes.values())
        for probe in probes:
            probe.cancel()
        await asyncio.gather(*probes, return_exceptions=True)

    def _begin(self, url: str, patience: asyncio.Timeout) -> None:
        self._waiting.setdefault(url, set()).add(patience)
        if url not in self._probes:
            probe = asyncio.get_running_loop().create_task(self._probe(url), name="stele client probe")
            self._probes[url] = probe
            probe.add_done_callback(lambda done: self._probes.pop(url, None))

    async def _probe(self, url: str) -> None:
        while self._waiting.get(url):
            if await self._hangs(url):
                now_s = asyncio.get_running_loop().time()
                for patience in self._waiting.pop(url):
                    patience.reschedule(now_s)
                return
            await asyncio.sleep(SILENCE_S)

    async def _hangs(self, url: str) -> bool:
        """Whether the endpoint does not answer a probe while another one does."""
        others = [other for other in self._route.order(time.monotonic()) if other != url]
        if not others or await self._ask(url) is not None:
            return False
        # Only now, because the others may have replaced a hung leader during its probe.
        rest = await asyncio.gather(*map(self._ask, others))
        answers = [answer for answer in rest if answer is not None]
        led = [status for status in map(_read_status, answers) if status is not None and status.leader]
        if any(_leads(url, status) for status in led):
            return False
        if answers:
            self._route.failed(url, time.monotonic())
        if led:
            self._route.learn(led[0], time.monotonic())
        return bool(answers)

    async def _ask(self, endpoint: str) -> bytes | None:
        """The endpoint's answer to a status request, or None."""
        try:
            async with asyncio.timeout(PROBE_TIMEOUT_S):
                async with self.session.get(endpoint + _STATUS_PATH, allow_redirects=False) as answer:
                    return await read_body(answer)
        except (aiohttp.ClientError, OSError, TimeoutError, ServerFailed):
            return None


def _read_status(answer: bytes) -> ClusterStatus | None:
    try:
        return msgspec.json.decode(answer, type=ClusterStatus)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None  # For example a proxy's error page: it answers, but names no leader.


def _leads(url: str, status: ClusterStatus) -> bool:
    """Whether the status names this endpoint as the leader's."""
    return any(member.id == status.leader and member.http.rstrip("/") == url for member in status.members)
