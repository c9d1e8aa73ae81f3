"""Proved balances and ranges, while postings change, are erased, and their index is built again.

Expected: every proof verifies, and every answer is what the acknowledged writes before it have left.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from decimal import Decimal
from functools import partial
from itertools import count
from typing import Any, NamedTuple

from aiohttp import ClientTimeout

from chaos.checkers.anomaly import Anomaly
from chaos.lab.access import TOKEN
from chaos.trials.trial import Nodes, again_and_again, nodes_at, until
from stele.client import (
    Client,
    Delete,
    Ledger,
    NotProvable,
    Put,
    SteleError,
    TrustPolicy,
    Unavailable,
    Update,
)
from stele.verify.errors import VerificationError
from stele.verify.export import verify_export

_LEDGER, _TABLE = "trial-proved-balances", "postings"
_FIELDS = ["account STRING NOT NULL", "week INT NOT NULL", "amount DECIMAL(38, 2) NOT NULL"]
_INDEXES = f"{_LEDGER}/tables/{_TABLE}/indexes"
_INDEX = {"name": "by_account", "fields": ["account", "week"], "provable": True, "sum": "amount"}
_ACCOUNTS = ("ada", "adam")
_POSTINGS = 300
"""Of each account: so many that the index is built in several steps."""
_WEEKS = 52
_ERASURE_PERIOD_WRITES = 100
"""Erasures are rare, because each makes all nodes compact their files."""
_PAUSE_S = 0.3
_KEPT_S = 15.0
_READY_WITHIN_S = 60.0
_FOUND_MAX = 20

_RANGE = "WHERE p.account = ? AND p.week >= ? AND p.week < ?"
_TOTALS = f"SELECT COUNT(*) AS n, SUM(p.amount) AS total FROM postings AS p {_RANGE}"  # noqa: S608
_ROWS = f"SELECT VALUE [p.week, id, p.amount] FROM postings AS p BY id {_RANGE}"  # noqa: S608


class _Change(NamedTuple):
    """An idempotent request, and the postings that it leaves; None for one that it removes."""

    send: Callable[[Ledger], Awaitable[object]]
    postings: dict[str, dict[str, Any] | None]
    is_erasure: bool = False


class ProvedBalances:
    """Each account has one writer, which repeats a write until it is acknowledged, and so knows its rows."""

    name = "proved balances"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._numbers = count()
        self._trust: TrustPolicy | None = None
        self._postings: dict[str, dict[str, dict[str, Any]]] = {each: {} for each in _ACCOUNTS}
        self._pending: dict[str, _Change] = {}
        self._erased = 0
        self._found: list[Anomaly] = []
        self.judged = 0

    async def work(self, stopped: asyncio.Event) -> None:
        async with nodes_at(self._endpoints, self._rng) as nodes:
            await until(stopped, self._prepare(nodes))
            async with (
                Client(self._endpoints, token=TOKEN, trust=self._trust) as client,
                asyncio.TaskGroup() as tasks,
            ):
                acts = [partial(self._write_and_prove, client.ledger(_LEDGER), each) for each in _ACCOUNTS]
                for act in (*acts, partial(self._build_and_drop, nodes)):
                    tasks.create_task(again_and_again(stopped, act, _PAUSE_S, self._rng))

    async def _prepare(self, nodes: Nodes) -> None:
        await nodes.create(_LEDGER)
        await nodes.insist("PUT", f"{_LEDGER}/tables/{_TABLE}", {"fields": _FIELDS})
        self._trust = TrustPolicy((await nodes.insist("GET", _LEDGER))["verifier_key"])

    async def _build_and_drop(self, nodes: Nodes) -> None:
        if all(self._postings.values()):
            made = await nodes.done("POST", _INDEXES, _INDEX)
            await asyncio.sleep(self._rng.uniform(_KEPT_S / 2, 2 * _KEPT_S))
            await nodes.done("DELETE", f"{_INDEXES}/by_account?created_seq={made['created_seq']}")

    async def _write_and_prove(self, ledger: Ledger, account: str) -> None:
        if account not in self._pending:
            self._pending[account] = self._next_change(account)
        low, high = sorted(self._rng.sample(range(_WEEKS + 1), 2))
        try:
            await self._settle(ledger, account)
            await self._prove(ledger, account, range(low, high))
        except (Unavailable, NotProvable):
            return  # A fault, or the index is not ready.
        except SteleError as error:
            self._note("postings are written and proved", f"{account}: {error!r}")

    def _next_change(self, account: str) -> _Change:
        postings, number = self._postings[account], next(self._numbers)
        request = f"change-{number}"
        left: dict[str, dict[str, Any] | None] = {
            f"{number}-{each}": self._posting(account) for each in range(_POSTINGS - len(postings))
        }
        operations: list[Put | Update | Delete] = [
            Put(_TABLE, key, data) for key, data in left.items() if data
        ]
        if postings:
            moved, updated, removed = self._rng.sample(list(postings), 3)
            if number % _ERASURE_PERIOD_WRITES == _ERASURE_PERIOD_WRITES // 10:
                return _Change(
                    lambda ledger: ledger.erase(
                        _TABLE, removed, "all", reason="a trial", idempotency_key=request, verify=False
                    ),
                    {removed: None},
                    is_erasure=True,
                )
            new, old = self._posting(account), postings[updated]
            operations += (
                Put(_TABLE, moved, new),
                Update(_TABLE, updated, add={"amount": 1}),
                Delete(_TABLE, removed),
            )
            left |= {moved: new, updated: old | {"amount": old["amount"] + 1}, removed: None}
        return _Change(lambda ledger: ledger.write(operations, idempotency_key=request), left)

    def _posting(self, account: str) -> dict[str, Any]:
        amount = Decimal(self._rng.randrange(-(10**20), 10**20)).scaleb(-2)
        return {"account": account, "week": self._rng.randrange(_WEEKS), "amount": amount}

    async def _settle(self, ledger: Ledger, account: str) -> None:
        await self._pending[account].send(ledger)
        change = self._pending.pop(account)
        self._erased += change.is_erasure
        left = self._postings[account] | change.postings
        self._postings[account] = {key: data for key, data in left.items() if data}

    async def _prove(self, ledger: Ledger, account: str, weeks: range) -> None:
        rows = sorted(
            [data["week"], key, data["amount"]]
            for key, data in self._postings[account].items()
            if data["week"] in weeks
        )
        totals = [{"n": len(rows), "total": sum(each[-1] for each in rows) if rows else None}]
        for statement, expected, complete in (
            (_TOTALS, totals, True),
            (_ROWS, rows, True),
            (_TOTALS, totals, False),
        ):
            erased_min = self._erased
            found = await ledger.query(statement, account, weeks.start, weeks.stop, complete=complete)
            erased_max = self._erased + sum(each.is_erasure for each in self._pending.values())
            self.judged += complete
            what = f"{'proved' if complete else 'unverified'}, {account} in {weeks}"
            if sorted(found) != expected or found.complete != complete:
                detail = f"{what}: {found!r:.300}, not {expected!r:.300}"
                self._note("a balance is that of the acknowledged writes", detail)
            if complete and found.erased not in range(erased_min, erased_max + 1):
                detail = f"{what}: {found.erased}, not {erased_min} to {erased_max}"
                self._note("a proof counts the erased documents", detail)

    def _note(self, promise: str, detail: str) -> None:
        if len(self._found) < _FOUND_MAX:
            self._found.append(Anomaly(promise, detail))

    async def judge(self) -> list[Anomaly]:
        """Proves all postings through each node, and recomputes the roots in the journal."""
        if self._trust is None:
            return []
        async with nodes_at(self._endpoints, self._rng) as nodes:
            async with asyncio.timeout(_READY_WITHIN_S):
                await nodes.insist("POST", _INDEXES, _INDEX)
                await nodes.until(f"{_INDEXES}/by_account", "state", "ready")
            try:
                for endpoint in self._endpoints:
                    await self._prove_all(endpoint)
                url = f"{self._endpoints[0]}/v1/ledgers/{_LEDGER}/export"
                async with nodes.session.get(url, raise_for_status=True, timeout=ClientTimeout()) as answer:
                    verify_export((await answer.read()).splitlines(), None)
            except (SteleError, VerificationError) as error:
                self._note("a healed cluster proves all postings", repr(error))
        return self._found

    async def _prove_all(self, endpoint: str) -> None:
        async with Client(endpoint, token=TOKEN, trust=self._trust, only_these=True) as client:
            ledger = client.ledger(_LEDGER)
            for account in list(self._pending):
                await self._settle(ledger, account)
            for account in _ACCOUNTS:
                await self._prove(ledger, account, range(_WEEKS))
