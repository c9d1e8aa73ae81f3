"""One client: sends a request at a time, retries at other nodes, and records the result.

It does not use the SDK on purpose: an error in the SDK could hide one in the server.
"""

from __future__ import annotations

import asyncio
import json
import random
import time
from collections.abc import Callable, Mapping, Sequence
from types import MappingProxyType
from typing import Any, NamedTuple

import aiohttp

from chaos import limits
from chaos.history import Kind, Operation, Outcome, Write
from chaos.lab.access import HEADERS
from chaos.workloads.pace import Pace

LEDGER = "chaos"
TABLE = "registers"
_REFUSED = frozenset({404, 409, 410, 412})
_HARMLESS = frozenset({"no-leader", "overloaded", "shutting-down"})
"""Errors that mean that nothing was written."""


class Answer(NamedTuple):
    """The last response of an operation; `harmless` if no attempt can have had an effect."""

    status: int
    body: dict[str, Any]
    attempts: int
    harmless: bool
    error: str

    @property
    def outcome(self) -> Outcome:
        if 200 <= self.status < 300:
            return "ok"
        if self.harmless:
            return "refused"
        return "unknown"


class Request(NamedTuple):
    """A request to the ledger that any node can serve."""

    method: str
    path: str
    body: object = None
    headers: Mapping[str, str] = MappingProxyType({})


def document_path(key: str) -> str:
    return f"/tables/{TABLE}/documents/{key}"


class ConnectionLost(aiohttp.ClientError):
    """A connection broke after the request may have been sent."""


async def _send_once(
    request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    # aiohttp silently retries PUT and DELETE when a kept connection is dead. If the retry cannot connect, the
    # error says that nothing was sent, although the first attempt may have been committed.
    try:
        return await handler(request)
    except aiohttp.ClientConnectorError:
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        raise ConnectionLost(str(error)) from error


def new_session() -> aiohttp.ClientSession:
    """A session for clients, without a connection limit and without silent retries."""
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(limit=0), middlewares=(_send_once,), headers=HEADERS
    )


class Client:
    """Uses one node until that fails; calls `record` with every operation when it has ended."""

    def __init__(
        self,
        number: int,
        session: aiohttp.ClientSession,
        endpoints: Sequence[str],
        rng: random.Random,
        record: Callable[[Operation], None],
        pace: Pace | None = None,
    ) -> None:
        self.number = number
        self.rng = rng
        self._session = session
        self._endpoints = list(endpoints)
        self._endpoint = rng.choice(self._endpoints)
        self._record = record
        self._pace = pace

    async def turn(self) -> None:
        """Waits until the next operation may begin."""
        if self._pace is not None:
            await self._pace.turn()

    async def put(self, key: str, data: dict[str, object], *, over: Operation | None = None) -> Operation:
        """Writes a document; with `over`, an earlier read, only if the document has not changed since."""
        headers = {} if over is None else {"If-Match": f'"{over.version}"'}
        writes = (Write(TABLE, key, data),)
        shown = None if over is None else over.data
        request = Request("PUT", document_path(key), data, headers)
        return await self.write("put", writes, request, over=shown)

    async def delete(self, key: str) -> Operation:
        return await self.write("delete", (Write(TABLE, key, None),), Request("DELETE", document_path(key)))

    async def transact(
        self, kind: Kind, documents: Mapping[str, dict[str, object]], versions: Mapping[str, int | None]
    ) -> Operation:
        """Writes several documents in one transaction if each still has its version; None: does not exist."""
        body = {
            "conditions": [
                {"table": TABLE, "key": key, "version": version} for key, version in versions.items()
            ],
            "operations": [
                {"op": "put", "table": TABLE, "key": key, "data": data} for key, data in documents.items()
            ],
        }
        writes = tuple(Write(TABLE, key, data) for key, data in documents.items())
        return await self.write(kind, writes, Request("POST", "/transactions", body))

    async def begin(self) -> str | None:
        """Opens an interactive transaction; returns its path, or None."""
        await self.turn()
        begun = await self.ask(Request("POST", "/sessions"))
        return f"/sessions/{begun.body['session']}" if begun.outcome == "ok" else None

    async def begin_queued(self, key: str) -> tuple[str, dict[str, Any]] | None:
        """Opens a queued transaction with a read. Returns its path and the response, or None."""
        await self.turn()
        body = {"queues": True, "get": {"table": TABLE, "key": key}}
        begun = await self.ask(Request("POST", "/sessions", body))
        return (f"/sessions/{begun.body['session']}", begun.body) if begun.outcome == "ok" else None

    async def commit_with_puts(
        self, kind: Kind, transaction: str, documents: Mapping[str, dict[str, object]]
    ) -> Operation:
        """Like `commit`, in one request."""
        puts = [{"table": TABLE, "key": key, "data": data} for key, data in documents.items()]
        writes = tuple(Write(TABLE, key, data) for key, data in documents.items())
        return await self.write(kind, writes, Request("POST", f"{transaction}/commit", {"puts": puts}))

    async def commit(
        self, kind: Kind, transaction: str, documents: Mapping[str, dict[str, object]]
    ) -> Operation | None:
        """Writes documents in an open transaction and commits it; None if it was lost before the commit."""
        for key, data in documents.items():
            written = await self.ask(Request("PUT", transaction + document_path(key), data))
            if written.outcome != "ok":
                return None
        writes = tuple(Write(TABLE, key, data) for key, data in documents.items())
        return await self.write(kind, writes, Request("POST", f"{transaction}/commit"))

    async def get(self, key: str) -> Operation:
        """Reads a document with strong consistency."""
        await self.turn()
        return await self.read("get", key, document_path(key))

    async def read(self, kind: Kind, key: str, path: str, **asked: Any) -> Operation:
        """Reads one document, now or in the past; `asked` are further members of the recorded operation."""
        invoked_ns = time.monotonic_ns()
        answer = await self.ask(Request("GET", path))
        shown: dict[str, Any] = {}
        outcome = answer.outcome
        if outcome == "ok":
            shown = {name: answer.body[name] for name in ("version", "seq", "data")}
        elif answer.status == 410:
            outcome, shown = "ok", {"version": answer.body["current_version"]}
        elif answer.status == 404 and answer.error == "not-found":
            outcome = "ok"
        return self.ended(
            answer, kind=kind, outcome=outcome, table=TABLE, key=key, invoked_ns=invoked_ns, **asked, **shown
        )

    async def write(
        self,
        kind: Kind,
        writes: tuple[Write, ...],
        request: Request,
        *,
        over: dict[str, object] | None = None,
        repeat_key: str | None = None,
    ) -> Operation:
        """Sends a write; `repeat_key` is its Idempotency-Key, by default a new one.

        A commit of an open transaction has none, because the transaction's id identifies it.
        """
        await self.turn()
        invoked_ns = time.monotonic_ns()
        # All attempts have the same key, so that the ledger applies only one.
        if not request.path.startswith("/sessions/"):
            headers = {**request.headers, "Idempotency-Key": repeat_key or self.new_repeat_key()}
            request = request._replace(headers=headers)
        answer = await self.ask(request)
        seq, at = None, ""
        if answer.outcome == "ok":
            seq, at = int(answer.body["seq"]), str(answer.body["at"])
            versions = [each["version"] for each in answer.body.get("revisions", [answer.body])]
            writes = tuple(
                Write(write.table, write.key, write.data, version)
                for write, version in zip(writes, versions, strict=True)
            )
        return self.ended(
            answer,
            kind=kind,
            outcome=answer.outcome,
            writes=writes,
            seq=seq,
            over=over,
            as_of=at,
            invoked_ns=invoked_ns,
        )

    def new_repeat_key(self) -> str:
        return f"{self.number}-{self.rng.getrandbits(128):032x}"

    def ended(self, answer: Answer, **members: Any) -> Operation:
        return self.record(attempts=answer.attempts, error=answer.error, **members)

    def record(self, **members: Any) -> Operation:
        operation = Operation(client=self.number, ledger=LEDGER, completed_ns=time.monotonic_ns(), **members)
        self._record(operation)
        return operation

    def another_endpoint(self) -> str:
        """Switches to a random node."""
        self._endpoint = self.rng.choice(self._endpoints)
        return self._endpoint

    @property
    def session(self) -> aiohttp.ClientSession:
        return self._session

    async def ask(self, request: Request) -> Answer:
        """Retries until there is a definite response or the time is up."""
        deadline_s = time.monotonic() + limits.OPERATION_TIMEOUT_S
        attempts, harmless, error = 0, True, ""
        while True:
            attempts += 1
            left_s = deadline_s - time.monotonic()
            try:
                status, answer = await self._attempt(request, left_s)
            except (aiohttp.ClientConnectorError, ConnectionRefusedError) as failure:
                error = repr(failure)  # Nothing was sent.
            except (aiohttp.ClientError, TimeoutError, OSError, ValueError) as failure:
                error, harmless = repr(failure), False
            else:
                slug = str(answer.get("type", "")).rpartition(":")[2]
                error = slug
                if status < 500:
                    # A refusal does not tell whether earlier unanswered attempts were committed
                    # (docs/reference/errors.md).
                    return Answer(status, answer, attempts, harmless and status in _REFUSED, slug)
                harmless = harmless and slug in _HARMLESS
            self.another_endpoint()
            pause_s = self.rng.uniform(0.01, 0.05) * min(attempts, 8)
            if time.monotonic() + pause_s >= deadline_s:
                return Answer(0, {}, attempts, harmless, error)
            await asyncio.sleep(pause_s)

    async def _attempt(self, request: Request, timeout_s: float) -> tuple[int, dict[str, Any]]:
        data = None if request.body is None else json.dumps(request.body).encode()
        url = f"{self._endpoint}/v1/ledgers/{LEDGER}{request.path}"
        async with asyncio.timeout(min(timeout_s, limits.ATTEMPT_TIMEOUT_S)):
            async with self._session.request(
                request.method, url, data=data, headers=request.headers
            ) as response:
                return response.status, json.loads(await response.read() or b"{}")
