"""Makes a call under each fault of a proxy, and compares what the caller is told with the journal.

Each call has two documents of its own in table `t`, with the fields `name` and `n`. It inserts them with
n = 1, or adds 1 to n = 0.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from chaos.calls.proxy import FAULTS, NO_FAULT, Matcher, Proxy, Request
from stele.client import Ledger, Put
from tests.proxies.journal import commits_of
from tests.waiting import HANG_S

CONCURRENT_CALLS = 20
LASTING_FAULT_TIMEOUT_S = 0.5

ALL, NOTHING, ALL_OR_NOTHING = (2,), (0,), (0, 2)


class Claim(NamedTuple):
    """What a caller is told: the possible numbers of written documents, and in which words."""

    counts: tuple[int, ...]
    text: str = "success"


@dataclass
class Case:
    """A fault that affects one request, or if it `lasts`, every attempt of that request."""

    fault: str
    lasts: bool
    proxy: Proxy = field(init=False)
    claim: Claim = field(init=False)
    hits: int = 0

    def __str__(self) -> str:
        return f"{self.fault}-{'lasting' if self.lasts else 'once'}"

    @property
    def names(self) -> list[str]:
        return [f"{self}.first", f"{self}.second"]

    @property
    def timeout_s(self) -> float:
        return LASTING_FAULT_TIMEOUT_S if self.lasts else HANG_S


Call = Callable[[Case], Awaitable[Claim]]


def writes_first(request: Request) -> bool:
    return b".first" in request.target.encode() + request.body


def writes_second(request: Request) -> bool:
    return b".second" in request.target.encode() + request.body


def commits(request: Request) -> bool:
    return request.path.endswith("/commit") or b'"CommitTransaction"' in request.body


class Table:
    def __init__(self, endpoint: str, ledger: Ledger) -> None:
        self.endpoint, self.ledger = endpoint, ledger
        self._control = Case("none", lasts=False)
        self._cases = [Case(fault, lasts) for fault in FAULTS for lasts in (True, False)]

    async def create_documents(self) -> None:
        """For calls that update."""
        names = [name for case in (self._control, *self._cases) for name in case.names]
        await self.ledger.write([Put("t", name, {"name": name, "n": 0}) for name in names])

    async def check(self, call: Call, target: Matcher, *, is_atomic: bool = True) -> None:
        violations = await self.violations(call, target, is_atomic=is_atomic)
        assert not violations, "\n".join(f"{case}: {text}" for case, text in violations.items())

    async def violations(self, call: Call, target: Matcher, *, is_atomic: bool = True) -> dict[str, str]:
        """By case, with each fault on the requests that `target` matches."""
        turns = asyncio.Semaphore(CONCURRENT_CALLS)

        async def run(case: Case) -> None:
            async with turns:
                await self._run(case, call, target)

        await run(self._control)
        assert self._control.claim.counts == ALL, self._control.claim
        async with asyncio.TaskGroup() as tasks:
            for case in self._cases:
                tasks.create_task(run(case))
        # On a busy machine, the short deadline of a lasting fault can pass before the request is sent.
        missed = [case for case in self._cases if not case.hits]
        assert all(case.lasts for case in missed), missed
        print(f"missed: {len(missed)}; claims: {dict(Counter(case.claim.counts for case in self._cases))}")
        revisions = await self._revisions()
        return {
            str(case): f"{violation}; the caller got: {case.claim.text}"
            for case in (self._control, *self._cases)
            if (violation := _violation(case, revisions, is_atomic=is_atomic))
        }

    async def _run(self, case: Case, call: Call, target: Matcher) -> None:
        with Proxy(self.endpoint) as case.proxy:
            armed = case.proxy.arm(
                FAULTS.get(case.fault, NO_FAULT),
                target,
                times=None if case.lasts else 1,
                # A late step does most harm before the commit, and a late commit after the call.
                late_before=None if target is commits else commits,
            )
            case.claim = await call(case)
            await asyncio.to_thread(case.proxy.settle)
            case.hits = armed.hits

    async def _revisions(self) -> dict[str, list[tuple[int, int]]]:
        """By name: the block and the `n` of each revision that a call has written."""
        found = defaultdict(list)
        for commit in await commits_of(self.ledger, "t"):
            for revision in commit.revisions:
                if revision.data and revision.data.get("n"):
                    found[revision.data["name"]].append((commit.seq, revision.data["n"]))
        return found


def _violation(case: Case, revisions: Mapping[str, Sequence[tuple[int, int]]], *, is_atomic: bool) -> str:
    written = [revisions[name] for name in case.names if name in revisions]
    if any([n for _, n in each] != [1] for each in written):
        return "written more than once"
    if len(written) not in case.claim.counts:
        return f"{len(written)} documents are written, and not one of {case.claim.counts}"
    if is_atomic and len({seq for each in written for seq, _ in each}) > 1:
        return "written in two commits"
    return ""
