"""Common handling of requests by Amazon's SDKs.

Authenticates their signatures, forwards them to the leader, and converts errors.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import NamedTuple, TypeVar, cast

import msgspec

from consensus.replica import Replica
from node.access.aws_credentials import AwsCredentials, UnknownKey, WrongSignature
from node.access.aws_signature import ALGORITHM
from node.access.roles import NOBODY
from node.api.edge.answers import Response, WholeAnswer
from node.api.edge.bodies import Bodies
from node.api.edge.connection import Connection
from node.api.edge.denials import Denials
from node.api.edge.failures import problem_of
from node.api.edge.forward import Forwarder
from node.api.edge.gate import Gate
from node.api.edge.problems import CONTENT_TYPE
from node.api.edge.route import FORWARDED, Call
from node.api.edge.sender import HttpSender
from node.api.edge.tracebacks import drop_tracebacks
from node.problems import TYPE_PREFIX, Problem, ProblemDocument
from node.qldb.errors import DENIALS, QldbError, error_of
from node.service.writer import Writer

LEADER_POLL_S = 0.05

_WITHOUT_LEADER = frozenset(("no-leader", "outcome-unknown", "starting", "shutting-down"))

Work = Callable[[bytes], Awaitable[Response]]
Result = TypeVar("Result")


class Patience(NamedTuple):
    """How long a request waits for a leader, and the error when there is none in time."""

    wait_s: Callable[[bytes], float]
    given_up: Callable[[bytes], QldbError]


_NONE = Patience(lambda body: 0.0, lambda body: QldbError("CapacityExceededException", "there is no leader"))


@dataclass
class Front:
    bodies: Bodies
    gate: Gate
    credentials: AwsCredentials
    replica: Replica
    forwarder: Forwarder
    denials: Denials
    writer: Writer

    def sender(self, call: Call) -> HttpSender:
        return HttpSender(call, self.writer, self.check_again)

    async def answer(self, call: Call, media_type: str, work: Work, patience: Patience = _NONE) -> Response:
        """Run `work` on the leader with the request's body, and convert errors.

        If there is no leader, or it is lost, this tries again for as long as `patience` allows.
        """
        body = b""
        try:
            if not self.gate.is_open:
                # Refuse unknown senders before their body is read, which takes memory from other requests.
                self._check_sender(call)
            body = await self.bodies.read(call)
            deadline_s = asyncio.get_running_loop().time() + patience.wait_s(body)
            await _patiently(call, deadline_s, lambda: self._authenticate(call, body))
            response = await _patiently(call, deadline_s, lambda: self._by_leader(call, body, work))
        except Exception as error:
            found = _error_of(call, error, lambda: patience.given_up(body))
            if found is None:
                raise
            if found.name in DENIALS:
                self.denials.note(call, found.name)
            response = found.answer(media_type)
            drop_tracebacks(error)
        response.headers["x-amzn-RequestId"] = call.request_id
        return response

    def _check_sender(self, call: Call) -> None:
        """Refuse unknown senders. Raises UnknownKey and LogKeyMissing."""
        if _is_signed(call):
            self.credentials.check_key(call.request.headers)
        elif call.principal.name == NOBODY.name:
            raise UnknownKey("the request has no valid credentials")

    async def _authenticate(self, call: Call, body: bytes) -> None:
        """Check the request's signature, and charge the request to its sender's rate limit.

        Raises UnknownKey, WrongSignature, and Problem (no-leader, rate-limited).
        """
        if await self.gate.admits_all(call):
            return
        self._check_sender(call)
        if _is_signed(call):
            call.principal = self.credentials.principal(
                call.method, call.raw_path, call.request.headers, body
            )
        self.gate.count(call)

    async def check_again(self, call: Call) -> None:
        """Check that a request's credentials are still valid, after it has waited or run for long.

        Raises UnknownKey, and Problem (no-leader, overloaded).
        """
        if await self.gate.admits_all(call):
            return
        await self.gate.until_current()
        if _is_signed(call):
            call.principal = self.credentials.check_key(call.request.headers)
        else:
            await self.gate.check(call)
            self._check_sender(call)

    async def _by_leader(self, call: Call, body: bytes, work: Work) -> Response:
        if self.replica.is_leader:
            await self.check_again(call)  # The request may have waited for this node's election.
            return await work(body)
        return _checked(await self.forwarder.forward(call, self.replica.leader_id, body))


async def _patiently(call: Call, deadline_s: float, attempt: Callable[[], Awaitable[Result]]) -> Result:
    """Repeat an attempt that fails for lack of a leader, until the deadline or until the client leaves."""
    clock, connection = asyncio.get_running_loop().time, cast(Connection, call.request.protocol)
    while True:
        try:
            return await attempt()
        except Exception as error:
            problem = problem_of(error)
            is_lost = problem is not None and problem.slug in _WITHOUT_LEADER
            is_over = clock() > deadline_s or connection.left or call.header(FORWARDED) is not None
            if not is_lost or is_over:
                raise
            drop_tracebacks(error)
        await asyncio.sleep(LEADER_POLL_S)


def _error_of(call: Call, error: Exception, given_up: Callable[[], QldbError]) -> QldbError | None:
    """Convert an error. None if it is unexpected, or if the node that forwarded the request handles it."""
    if isinstance(error, QldbError):
        return error
    if isinstance(error, UnknownKey):
        return QldbError("UnrecognizedClientException", str(error))
    if isinstance(error, WrongSignature):
        return QldbError("InvalidSignatureException", str(error))
    problem = problem_of(error)
    if problem is None:
        return None
    if problem.slug not in _WITHOUT_LEADER:
        if problem.slug == "ledger-read-only" and call.header("X-Amz-Target") is None:  # The control plane.
            return QldbError("ResourcePreconditionNotMetException", problem.detail)
        return error_of(problem)
    return None if call.header(FORWARDED) else given_up()  # That node looks for another leader.


def _is_signed(call: Call) -> bool:
    """Whether the request has a signature of Amazon's SDKs."""
    return (call.header("Authorization") or "").startswith(ALGORITHM)


def _checked(response: Response) -> Response:
    """Return the leader's response, or raise it as a Problem if it is an error in Stele's own format."""
    if isinstance(response, WholeAnswer) and response.headers.get("Content-Type") == CONTENT_TYPE:
        found = msgspec.json.decode(response.body, type=ProblemDocument)
        raise Problem(found.kind.removeprefix(TYPE_PREFIX), found.detail)
    return response
