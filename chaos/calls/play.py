"""Plays a seed on a ledger of its own, through a proxy of its own."""

from __future__ import annotations

import asyncio
import inspect
import tomllib
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from contextvars import Context
from functools import cache, partial
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chaos.calls import judge
from chaos.calls.judge import Claim, Told, Values, told_by
from chaos.calls.plan import EARLY_COMMITS, OWN_CONFLICTS, Call, Step, draw
from chaos.calls.program import TABLE, OwnError, Program, result, run_blocking
from chaos.calls.proxy import FAULTS, Matcher, Proxy, Request
from chaos.checkers import receipts
from chaos.lab.access import TOKEN
from chaos.lifecycle.nodes import Node
from chaos.lifecycle.outcome import Outcome
from stele import sql
from stele.client import (
    BlockingClient,
    Client,
    Ledger,
    Put,
    SteleError,
    TransactionEnded,
    TrustPolicy,
    Unavailable,
)
from stele.format.note import SigningKey

_PATIENT_S = 60.0
_HASTY_S = 1.0
"""The deadline of calls whose fault lasts until then."""

_RIVAL_AMOUNT = 1_000_000
_CAN_VERIFY = "verify" in inspect.signature(Ledger.put).parameters


def _is_commit(request: Request) -> bool:
    return request.method != "GET" and ("/sessions" not in request.path or request.path.endswith("/commit"))


def _is_step(request: Request) -> bool:
    return request.method != "GET" and "/sessions/" in request.path and not _is_commit(request)


_TARGETS: dict[str, Matcher] = {"commit": _is_commit, "step": _is_step, "any": lambda _: True}


def play_all(seeds: Sequence[int], folder: Path, at_once: int) -> list[Outcome]:
    """Starts a node in `folder`, and plays `at_once` of the seeds concurrently."""
    with closing(Node(folder / "node", "calls")) as node:
        node.start()
        settings = tomllib.loads((node.folder / "steled.toml").read_text(encoding="utf-8"))
        url = f"http://127.0.0.1:{settings['http_port']}"
        with (
            BlockingClient(url, token=TOKEN, timeout_s=_PATIENT_S) as direct,
            ThreadPoolExecutor(at_once) as threads,
        ):
            return list(threads.map(partial(_play, direct), seeds))


def _play(direct: BlockingClient, seed: int) -> Outcome:
    with Proxy(direct.endpoints[0]) as proxy:
        player = _Player(seed, direct, proxy)
        if player.plan.is_async:
            asyncio.run(player.make_calls())
        else:
            run_blocking(player.make_calls())
    proxy.settle()
    return player.verdict()


class _Player:
    def __init__(self, seed: int, direct: BlockingClient, proxy: Proxy) -> None:
        self.plan = plan = draw(seed, can_verify=_CAN_VERIFY)
        self._proxy = proxy
        self._outcome = Outcome(seed, [f"{plan.is_async=}, {plan.signs=}, {plan.verifies=}"])
        self._claims: list[tuple[Call, Claim, BaseException | None]] = []
        self._verified: list[tuple[Call, int, Any]] = []
        self._clients: dict[float, tuple[Any, Any]] = {}
        self._signer = SigningKey("clerk", Ed25519PrivateKey.generate()) if plan.signs else None
        self._direct = direct.ledger(f"seed-{seed}")
        direct.create_ledger(self._direct.name)
        self._direct.create_table(TABLE)
        documents = [Put(TABLE, key, {"n": 0}) for call in plan.calls for key in call.keys]
        self._foreign = {self._direct.write(documents).seq}

    async def make_calls(self) -> None:
        try:
            for call in self.plan.calls:
                self._outcome.lines.append(str(call))
                self._outcome.steps.update(filter(None, [call.form, call.slip]))
                await self._make(call)
                self._proxy.settle()
                self._say("the proxy has delivered all requests")
        finally:
            for client, _ in self._clients.values():
                await result(client.close())

    def verdict(self) -> Outcome:
        journal: dict[int, Values] = {}
        for seq, block in enumerate(self._direct.blocks(min(self._foreign)), min(self._foreign)):
            journal[seq] = {each["leaf"]["key"]: each.get("data", {}).get("n") for each in block["revisions"]}
            self._say(f"block {seq}{' of another writer' if seq in self._foreign else ''}: {journal[seq]}")
        for call, claim, error in self._claims:
            for promise in judge.broken(claim, journal, self._foreign):
                self._report(promise, call, error)
        trust = TrustPolicy(self._direct.info().verifier_key)
        for call, seq, revision in self._verified:
            self._outcome.steps["receipt"] += 1
            value = journal[seq][revision.key]
            data = None if value is None else {"n": value}
            for found in receipts.check(revision.receipt(), trust, revision.key, seq, data):
                self._say(found.what)
                self._report(found.promise, call, None)
        return self._outcome

    def _connect(self, timeout_s: float) -> tuple[Any, Any]:
        """A client and its ledger. Calls share them, because a ledger learns from earlier transactions."""
        if timeout_s not in self._clients:
            trust = TrustPolicy.on_first_use() if self.plan.verifies else None
            kind = Client if self.plan.is_async else BlockingClient
            client = kind(self._proxy.url, token=TOKEN, trust=trust, timeout_s=timeout_s, only_these=True)
            self._clients[timeout_s] = client, client.ledger(self._direct.name, signer=self._signer)
        return self._clients[timeout_s]

    async def _make(self, call: Call) -> None:
        # In the function's context, the client would take the rival's write for the function's own.
        compete_once = cache(lambda: Context().run(self._compete, call))
        program = Program(call, compete_once, is_async=self.plan.is_async)
        errors = await self._run_in_trouble(call, program)
        parts = [(each,) for each in call.steps] if call.form == "write_many" else [call.steps]
        for steps, error in zip(parts, errors, strict=True):
            told = told_by(error)
            self._say(f"told {told}: {error!r}")
            if error is not None:
                self._check_error(call, program, error)
                if call.follows_advice:
                    told = await self._follow_advice(program, steps, error)
            early = steps[:-1] if call.slip in EARLY_COMMITS else ()
            self._claims.append((call, Claim(steps, told, early), error))
            if call.slip in OWN_CONFLICTS:
                self._claims.append((call, Claim([call.outside_step], told), error))
            elif call.slip == "unrelated outside write" and error is None:
                self._claims.append((call, Claim([call.outside_step], told, commits_max=program.runs), None))
        self._verified += [(call, *each) for each in program.verified]

    def _compete(self, call: Call) -> None:
        if call.has_rival:
            self._foreign.add(self._direct.update(TABLE, call.steps[0].key, add={"n": _RIVAL_AMOUNT}).seq)

    async def _run_in_trouble(self, call: Call, program: Program) -> list[BaseException | None]:
        client, ledger = self._connect(_HASTY_S if any(each.lasts for each in call.troubles) else _PATIENT_S)
        work = program.run(client, ledger, call.steps, f"call-{call.number}" if call.has_key else None)
        if self.plan.is_async:
            task = asyncio.create_task(work)
            self._arm(call, partial(_cancel, program.tasks if call.slip == "caught cancellation" else [task]))
            errors = await task
            await asyncio.gather(*program.tasks, return_exceptions=True)
        else:
            self._arm(call, None)
            errors = await work
        self._proxy.disarm()
        return errors

    def _arm(self, call: Call, cancel: Callable[[], None] | None) -> None:
        for each in call.troubles:
            self._proxy.arm(
                FAULTS[each.fault],
                _TARGETS[each.target],
                times=None if each.lasts else 1,
                skip=each.skip,
                late_before=_is_commit if each.target == "step" else None,
                before_response=cancel if each.cancels else None,
            )

    def _check_error(self, call: Call, program: Program, error: BaseException) -> None:
        is_cancelled = isinstance(error, asyncio.CancelledError) and any(e.cancels for e in call.troubles)
        if not is_cancelled and not isinstance(error, SteleError | sql.Error | OwnError):
            self._report(judge.TYPED, call, error)
        is_timeout = isinstance(error, Unavailable | TransactionEnded | sql.OperationalError)
        if call.must_succeed and not (is_timeout and program.has_stalled):
            self._report(judge.SUCCEEDS, call, error)

    async def _follow_advice(self, program: Program, steps: Sequence[Step], error: BaseException) -> Told:
        """Repeats the call if the error permits it, while late requests are still on their way."""
        told, key = told_by(error), getattr(error, "idempotency_key", None)
        if told == "unknown" and key is None and not getattr(error, "retryable", False):
            if (tx := getattr(error, "tx", None)) is None:
                return told
            status = self._direct.transaction(tx).status
            self._say(f"the transaction is {status}")
            if status == "committed":
                return "success"
            told = "nothing"
        (again,) = await program.run(*self._connect(_PATIENT_S), steps, key)
        self._outcome.steps["advised repeat"] += 1
        self._say(f"repeated with the key {key}, and told {told_by(again)}: {again!r}")
        return told if told_by(again) == "nothing" else told_by(again)

    def _say(self, line: str) -> None:
        while self._proxy.log:
            self._outcome.lines.append(f"    {self._proxy.log.pop(0)}")
        self._outcome.lines.append(f"  {line}")

    def _report(self, promise: str, call: Call, error: BaseException | None) -> None:
        kind = f"{promise}: {call.slip or call.form}{', with a fault' if call.troubles else ''}"
        self._outcome.violations.setdefault(kind, f"{call}: {error!r}")
        self._say(f"call {call.number} VIOLATES {kind}")


def _cancel(tasks: Sequence[asyncio.Task[Any]]) -> None:
    """Cancels the last task from another thread."""
    for task in tasks[-1:]:
        with suppress(RuntimeError):  # Its loop has ended.
            task.get_loop().call_soon_threadsafe(task.cancel)
