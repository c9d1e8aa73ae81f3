"""Many callers share one client of the SDK, which sends their writes in batches.

Expected: the journal has every acknowledged write once, in the block that its caller was told, and with its
caller's context; no other write more than once; and no refused write. Each refusal goes to its own caller.
Some callers verify or sign their writes. No verification fails, and each receipt proves its caller's write.
"""

from __future__ import annotations

import asyncio
import itertools
import random
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chaos.checkers import receipts
from chaos.checkers.anomaly import Anomaly
from chaos.lab.access import TOKEN
from chaos.trials.trial import again_and_again, journal_of, nodes_at, until
from stele.client import (
    Client,
    Ledger,
    Put,
    ServerFailed,
    SteleError,
    Transaction,
    TrustPolicy,
    Update,
    VerificationFailed,
    VersionMismatch,
)
from stele.format.note import SigningKey
from stele.rules.system import CONTEXTS_TABLE

_LEDGER = "trial-shared-client"
_TABLE = "marks"
_BUSY = "busy"
_GROUPS = 2
_CALLERS_MAX = 12
_PAUSE_S = 0.15
_CANCELLED_WITHIN_S = 0.02
_VERIFIED_SHARE = 0.4
_SIGNED_SHARE = 0.2


class _Told(NamedTuple):
    """A caller's result. `receipt` works only after a verified write."""

    key: str
    seq: int
    receipt: Callable[[], bytes]


async def _put(ledger: Ledger, key: str, verify: bool) -> _Told:
    written = await ledger.put(_TABLE, key, {"mark": key}, verify=verify)
    return _Told(written.key, written.seq, written.receipt)


async def _write(ledger: Ledger, key: str, verify: bool) -> _Told:
    committed = await ledger.write([Put(_TABLE, key, {"mark": key})], verify=verify)
    return _Told(committed.revisions[0].key, committed.seq, committed.revisions[0].receipt)


async def _write_busy(ledger: Ledger, key: str, verify: bool) -> _Told:
    """Other callers change the busy document again before its proof is made."""
    operations = Put(_TABLE, key, {"mark": key}), Update(_TABLE, _BUSY, set={"by": key})
    committed = await ledger.write(operations, verify=verify)
    own, busy = committed.revisions
    return _Told(str((busy.data or {}).get("by")), committed.seq, own.receipt)


async def _transact(ledger: Ledger, key: str, verify: bool) -> _Told:
    async def work(transaction: Transaction) -> Transaction:
        await transaction.put(_TABLE, key, {"mark": key})
        return transaction

    committed = (await ledger.transact(work, verify=verify)).committed
    if committed is None:
        return _Told("", -1, bytes)
    return _Told(committed.revisions[0].key, committed.seq, committed.revisions[0].receipt)


async def _refused(ledger: Ledger, key: str, verify: bool) -> _Told:
    written = await ledger.put(_TABLE, key, {"mark": key}, if_version=7, idempotency_key=key, verify=verify)
    return _Told(written.key, written.seq, written.receipt)


async def _invalid(ledger: Ledger, key: str, verify: bool) -> _Told:
    """The node refuses this write before replication, so its answer overtakes those of earlier writes."""
    written = await ledger.put(_TABLE, key, {"mark": key}, if_version=-1, verify=verify)
    return _Told(written.key, written.seq, written.receipt)


_WAYS: tuple[Callable[[Ledger, str, bool], Awaitable[_Told]], ...] = (
    _put,
    _write,
    _write_busy,
    _transact,
    _refused,
    _invalid,
)


class SharedClient:
    """Bursts of callers write one new document each. Some of them are cancelled."""

    name = "callers of one client"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._numbers = itertools.count()
        self._acknowledged: dict[str, int] = {}
        self._unwritten: set[str] = set()
        self._found: list[Anomaly] = []
        self._trust = TrustPolicy.on_first_use()
        self._signer = SigningKey("clerk", Ed25519PrivateKey.generate())
        self.judged = 0

    async def work(self, stopped: asyncio.Event) -> None:
        await until(stopped, self._open())
        async with (
            Client(self._endpoints, token=TOKEN, trust=self._trust) as client,
            asyncio.TaskGroup() as tasks,
        ):
            burst = partial(self._burst, client.ledger(_LEDGER), client.ledger(_LEDGER, signer=self._signer))
            for _ in range(_GROUPS):
                tasks.create_task(again_and_again(stopped, burst, _PAUSE_S, self._rng))

    async def _open(self) -> None:
        async with nodes_at(self._endpoints, self._rng) as nodes:
            await nodes.create(_LEDGER, _TABLE)
            await nodes.insist("PUT", f"{_LEDGER}/tables/{_TABLE}/documents/{_BUSY}", {})
            self._trust = TrustPolicy((await nodes.insist("GET", _LEDGER))["verifier_key"])

    async def _burst(self, ledger: Ledger, signing: Ledger) -> None:
        async with asyncio.TaskGroup() as tasks:
            callers = [
                tasks.create_task(self._call(ledger, signing))
                for _ in range(self._rng.randint(3, _CALLERS_MAX))
            ]
            await asyncio.sleep(self._rng.uniform(0, _CANCELLED_WITHIN_S))
            self._rng.choice(callers).cancel()

    async def _call(self, ledger: Ledger, signing: Ledger) -> None:
        way, verify = self._rng.choice(_WAYS), self._rng.random() < _VERIFIED_SHARE
        if way in (_put, _write, _transact) and self._rng.random() < _SIGNED_SHARE:
            ledger = signing
        key = f"{way.__name__[1:]}-{next(self._numbers)}"
        if way in (_refused, _invalid):
            self._unwritten.add(key)
        try:
            told = await way(ledger.with_context({"caller": key}), key, verify)
        except VerificationFailed as error:
            self._found.append(Anomaly("a genuine write verifies", f"{key}: {error!r}"))
            return
        except SteleError as error:
            if not (error.may_have_happened or isinstance(error, ServerFailed) or way is _transact):
                self._unwritten.add(key)
            if isinstance(error, VersionMismatch) and error.idempotency_key != key:
                self._found.append(Anomaly("each caller gets its own error", f"{key}: {error!r}"))
            return
        self.judged += 1
        self._acknowledged[key] = told.seq
        if verify:
            self._found += receipts.check(told.receipt(), self._trust, key, told.seq, {"mark": key})
        if told.key != key:
            self._found.append(Anomaly("each caller gets its own result", f"{key} got that of {told.key}"))

    async def judge(self) -> list[Anomaly]:
        """Reads the ledger's journal."""
        if not self.judged:
            return self._found
        found, blocks = [*self._found], defaultdict[str, list[int]](list)
        async for block in journal_of(self._endpoints[0], _LEDGER):
            context = next(iter(_data_in(block, CONTEXTS_TABLE).values()), None)
            for key, data in _data_in(block, _TABLE).items():
                if key == _BUSY:
                    continue
                blocks[key].append(block["header"]["seq"])
                if (data, context) != ({"mark": key}, {"caller": key}):
                    found.append(Anomaly("a write keeps its data and context", f"{key}: {data}, {context}"))
        for key, seq in self._acknowledged.items():
            if seq not in blocks[key]:
                found.append(Anomaly("no acknowledged write is lost", f"{key}: told {seq}, in {blocks[key]}"))
        for key, seqs in blocks.items():
            if len(seqs) > 1:
                found.append(Anomaly("no write is doubled", f"{key} is in the blocks {seqs}"))
            if seqs and key in self._unwritten:
                found.append(Anomaly("no refused write happens", f"{key} is in the blocks {seqs}"))
        return found


def _data_in(block: Any, table: str) -> dict[str, Any]:
    """The documents that a block writes to a table, by key."""
    revisions = [each for each in block["revisions"] if each["leaf"]["table"].partition("@")[0] == table]
    return {each["leaf"]["key"]: each.get("data") for each in revisions}
