"""Plays scripts against running nodes, checks each response, and minimizes scripts that fail."""

from __future__ import annotations

import http.client
import random
import re
import secrets
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import urlsplit

from multidict import CIMultiDict

from chaos.model.exchange import Answer, Request, Wrong
from chaos.model.generator import Generator
from chaos.model.ledgers import Model
from chaos.model.moves import ModelWithMoves
from chaos.model.script import Step, Unresolved

ANSWER_TIMEOUT_S = 30.0
RETRY_S = 15.0
SHRINK_S = 60.0

_own_ledger = re.compile(r"(?<=/v1/ledgers/)([ab])(?=[/?]|$)")
_nothing_done = ("no-leader", "overloaded", "shutting-down", "not-caught-up", "not-sealed")


class Unsettled(Exception):
    """It is unknown whether a request was applied, so the rest of the script cannot be checked."""


@dataclass(frozen=True)
class Failure:
    """The steps that were played, their responses, and what is wrong with the last one."""

    steps: tuple[Step, ...]
    answers: tuple[str, ...]
    reason: str

    @property
    def kind(self) -> tuple[str, str]:
        """What must stay the same while a script is minimized."""
        # Documents in a reason may be truncated.
        return self.steps[-1].method, re.sub(r"\d+|'.*'|\{.*", "", self.reason, flags=re.DOTALL)

    @property
    def size(self) -> int:
        return sum(len(step.text()) for step in self.steps)

    def __str__(self) -> str:
        """The script, with each response next to its request."""
        parts = [
            step.text().replace("\n", f" → {answer}\n", 1)
            for step, answer in zip(self.steps, self.answers, strict=True)
        ]
        return f"# The last answer is wrong: {self.reason}\n\n" + "\n".join(parts)


class Player:
    """Sends one request at a time, to each node in turn."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        self._connections = [
            http.client.HTTPConnection(urlsplit(each).netloc, timeout=ANSWER_TIMEOUT_S) for each in endpoints
        ]
        self.requests = 0
        self._expected: str | None = None
        """A temporary problem that is not retried, because only a later step ends it."""

    def play(
        self, steps: Iterable[Step], answered: Callable[[Step, Answer], None] = lambda *_: None
    ) -> Failure | None:
        """Plays steps on new ledgers until a response is wrong. Raises Unsettled."""
        run = f"-{secrets.token_hex(5)}"
        model = ModelWithMoves(self._blocks)
        answers: dict[int, Answer] = {}
        played: list[Step] = []
        try:
            for step in steps:
                try:
                    request = step.resolved(answers)
                except Unresolved:
                    continue
                request = request._replace(target=_own_ledger.sub(rf"\1{run}", request.target))
                played.append(step)
                self._expected = model.refusal(request)
                answers[step.number] = answer = self._built(request, self._ask(request, step.number))
                model.check(request, answer)
                answered(step, answer)
        except Wrong as wrong:
            shown = [
                answers[each.number].shown() if each.number in answers else "no answer" for each in played
            ]
            return Failure(tuple(played), tuple(shown), str(wrong))
        self._remove(model)
        return None

    def _ask(self, request: Request, number: int) -> Answer:
        deadline_s = time.monotonic() + RETRY_S
        while True:
            answer = self._exchange(request, number)
            if answer.status != 503 or answer.problem == self._expected:
                return answer
            if answer.problem not in _nothing_done or time.monotonic() > deadline_s:
                raise Unsettled(answer.shown())
            time.sleep(0.05)

    def _built(self, request: Request, answer: Answer) -> Answer:
        """The answer as if a new index had been built at once, as those of small tables are."""
        if (request.method, request.names[-1:], answer.status) != ("POST", ("indexes",), 201):
            return answer
        deadline_s = time.monotonic() + RETRY_S
        while answer.json["state"] == "building" and time.monotonic() < deadline_s:
            time.sleep(0.05)
            path = f"{request.target.partition('?')[0]}/{answer.json['name']}"
            answer = answer._replace(body=self._ask(Request("GET", path), 0).body)
        return answer

    def _exchange(self, request: Request, number: int) -> Answer:
        self.requests += 1
        connection = self._connections[number % len(self._connections)]
        headers = {name: value.encode("utf-8", "surrogateescape") for name, value in request.headers.items()}
        try:
            connection.request(request.method, request.target, request.body or None, headers)
            response = connection.getresponse()
            return Answer(response.status, CIMultiDict(response.getheaders()), response.read())
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            raise Wrong(f"the node must answer, not end or be silent: {error!r}") from error

    def _blocks(self, ledger: str, seq: int) -> list[Any]:
        answer = self._ask(Request("GET", f"/v1/ledgers/{ledger}/blocks?from={seq}&limit=1000"), 0)
        if answer.status != 200:
            raise Wrong(f"the blocks from {seq} on must be readable, not {answer.shown()}")
        blocks: list[Any] = answer.json["blocks"]
        return blocks

    def _remove(self, model: Model) -> None:
        """Deletes the ledgers, whose number is limited. Ledgers with a retention cannot be deleted."""
        for name, ledger in model.ledgers.items():
            # A script may end while its ledger is paused.
            self._ask(
                Request("PUT", f"/v1/ledgers/{name}/move", {}, b'{"state":"live","target":"x","size":0}'), 0
            )
            for table in ledger.tables:
                for hold in table.rules.holds:
                    path = f"/v1/ledgers/{name}/tables/{table.name}/holds/{hold}/release"
                    self._ask(Request("POST", path), 0)
            self._ask(Request("PUT", f"/v1/ledgers/{name}", {}, b'{"deletion_protection":false}'), 0)
            self._ask(Request("DELETE", f"/v1/ledgers/{name}"), 0)


def explore(player: Player, seed: str, steps: int) -> Failure | None:
    """Plays `steps` random requests; None if every response was right. Raises Unsettled."""
    generator = Generator(random.Random(seed))
    return player.play((generator.next() for _ in range(steps)), generator.answered)


def shortened(player: Player, failure: Failure) -> Failure:
    """The shortest script found that fails in the same way as `failure`."""
    deadline_s = time.monotonic() + SHRINK_S
    best = failure

    def fails(steps: Sequence[Step]) -> bool:
        nonlocal best
        if time.monotonic() > deadline_s:
            return False
        try:
            found = player.play(steps)
        except Unsettled:
            return False
        if found is None or found.kind != failure.kind:
            return False
        best = found
        return True

    size = 0
    while size != best.size:
        size = best.size
        _leave_out(lambda: best.steps, fails)
        for place in reversed(range(len(best.steps))):
            # Removing a reference can make the request that it refers to unnecessary.
            for simpler in _simpler(best.steps[place]) if place < len(best.steps) else ():
                if fails((*best.steps[:place], simpler, *best.steps[place + 1 :])):
                    break
    return best


def _leave_out(steps: Callable[[], Sequence[Step]], fails: Callable[[Sequence[Step]], bool]) -> None:
    """Removes steps by delta debugging (Zeller and Hildebrandt 2002): halves, quarters, … single steps."""
    length = len(steps()) // 2
    while length:
        start = 0
        while start < len(steps()):
            if not fails([*steps()[:start], *steps()[start + length :]]):
                start += length
        length //= 2


def _simpler(step: Step) -> Iterator[Step]:
    """Reduced versions of a request, the simplest first."""
    path, _, query = step.target.partition("?")
    parameters = query.split("&")
    if query:
        yield replace(step, target=path)
        yield from (
            replace(step, target=f"{path}?{'&'.join(parameters[:place] + parameters[place + 1 :])}")
            for place in range(len(parameters))
            if len(parameters) > 1
        )
    for header in step.headers:
        yield replace(step, headers=tuple(each for each in step.headers if each != header))
    if reference := re.search(r"<\d+\.\w+([+-]\d+)?>", step.body):
        yield replace(step, body=step.body.replace(reference.group(), "1"))
    lines = step.body.split("\n")
    for place in range(len(lines) if len(lines) > 1 else 0):
        yield replace(step, body="\n".join(lines[:place] + lines[place + 1 :]))
    if step.method == "PUT" and "/documents/" in path and step.body != "{}":
        yield replace(step, body="{}")
