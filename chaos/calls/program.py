"""The program that makes a call, with its slip. Except for `verify`, it uses only the API of release 0.4.0.

The same coroutines drive both clients. With the blocking client they never suspend.
"""

from __future__ import annotations

import asyncio
import inspect
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Sequence
from contextlib import suppress
from typing import Any

from chaos.calls.plan import EARLY_COMMITS, OWN_CONFLICTS, Call, Step
from stele import sql
from stele.client import Delete, NotFound, Put, SteleError, Update, Write

TABLE = "t"

STALL_S = 2.0
"""No timeout of a patient client or its node is shorter. After this time, load may explain a failure."""

_ADD = "UPDATE t BY k SET n = n + ? WHERE k = ?"
_RUNS_MAX = 5


class OwnError(Exception):
    """The program raises it on purpose, or to end endless reruns."""


async def result(value: Any) -> Any:
    """The result of a call of either client."""
    return await value if inspect.isawaitable(value) else value


def run_blocking(work: Coroutine[Any, Any, Any]) -> Any:
    try:
        work.send(None)
    except StopIteration as end:
        return end.value
    raise RuntimeError("a program of the blocking client was suspended")


class Program:
    """Has a method for each form of call. `compete` lets another client write."""

    def __init__(self, call: Call, compete: Callable[[], None], *, is_async: bool) -> None:
        self.runs = 0
        self.tasks: list[asyncio.Task[Any]] = []
        """The tasks that the program has started."""
        self.verified: list[tuple[int, Any]] = []
        """The block and the result of each revision that a successful call has verified."""
        self._call, self._compete, self._is_async = call, compete, is_async
        self._steps: Sequence[Step] = call.steps
        self._iterator = iter(call.steps)
        self._began_s = time.monotonic()
        self._reads: list[Any] = []
        self._client: Any = None
        self._ledger: Any = None
        self._key: str | None = None

    @property
    def has_stalled(self) -> bool:
        return time.monotonic() - self._began_s > STALL_S

    async def run(
        self, client: Any, ledger: Any, steps: Sequence[Step], key: str | None
    ) -> list[BaseException | None]:
        """Makes the call, and returns the error of each of its transactions."""
        self._client, self._ledger, self._steps, self._key = client, ledger, steps, key
        try:
            return await getattr(self, f"_{self._call.form}")() or [None]
        except (Exception, asyncio.CancelledError) as error:
            return [error] * (len(steps) if self._call.form == "write_many" else 1)

    def _options(self) -> dict[str, object]:
        return {"idempotency_key": self._key} | ({"verify": True} if self._call.verify else {})

    def _keep(self, done: Any) -> None:
        if self._call.verify:
            self.verified += [(done.seq, each) for each in getattr(done, "revisions", [done])]

    async def _single(self) -> None:
        self._compete()
        self._keep(await result(_send(self._ledger, self._steps[0], **self._options())))

    async def _write(self) -> None:
        self._compete()
        self._keep(await result(self._ledger.write([*map(_operation, self._steps)], **self._options())))

    async def _write_with_reads(self) -> None:
        if not self._reads:  # A repeat must be the same request.
            self._reads = [await result(self._ledger.get(TABLE, each.key)) for each in self._steps]
        self._compete()
        puts = [
            Put(TABLE, step.key, {"n": read.data["n"] + step.amount})
            for step, read in zip(self._steps, self._reads, strict=True)
        ]
        self._keep(await result(self._ledger.write(puts, reads=self._reads, **self._options())))

    async def _write_many(self) -> list[SteleError | None]:
        self._compete()
        first, *others = map(_operation, self._steps)
        writes = [Write([first], idempotency_key=self._key), *(Write([each]) for each in others)]
        try:
            outcomes = await result(self._ledger.write_many(writes))
        except SteleError as error:
            if (outcomes := getattr(error, "outcomes", None)) is None:  # Release 0.4.0 lacks WritesFailed.
                raise
        return [each if isinstance(each, SteleError) else None for each in outcomes]

    async def _sql_autocommit(self) -> None:
        self._compete()
        connection = sql.Connection(self._client, self._ledger.name, autocommit=True)
        connection.cursor().execute(_ADD, (self._steps[0].amount, self._steps[0].key))

    async def _sql_transaction(self) -> None:
        connection, slip = sql.Connection(self._client, self._ledger.name), self._call.slip
        cursor = connection.cursor()
        rows: list[Any] = [(each.amount, each.key) for each in self._steps]
        statements = [_ADD] * len(rows)
        if slip == "bad parameters":
            rows[-1] = {"n": 1}
        if slip == "misspelt statement":
            statements[-1] = _ADD.replace("UPDATE", "UPDTE")
        sends: list[tuple[Callable[[str, Any], object], str, Any]]
        if self._call.form == "sql_executemany":
            sends = [(cursor.executemany, _ADD, rows[:1]), (cursor.executemany, statements[-1], rows[1:])]
        else:
            sends = [(cursor.execute, text, row) for text, row in zip(statements, rows, strict=True)]
        for send, statement, parameters in sends:
            try:
                send(statement, parameters)
            except sql.Error:
                if not slip:
                    connection.rollback()
                    raise
        self._compete()
        connection.commit()

    _sql_executemany = _sql_transaction

    async def _begin(self) -> None:
        if self._is_async:
            async with await self._ledger.begin() as tx:
                await self._work(tx)
        else:
            with self._ledger.begin() as tx:
                await self._work(tx)
        await self._after_the_end(tx)

    async def _transact(self) -> None:
        def generator(tx: Any) -> Iterator[Any]:
            yield run_blocking(self._work(tx))

        async def async_generator(tx: Any) -> AsyncIterator[Any]:
            yield await self._work(tx)

        work: Any = self._work if self._is_async else lambda tx: run_blocking(self._work(tx))
        if self._call.slip == "generator":
            work = async_generator if self._is_async else generator
        tx = await result(self._ledger.transact(work, **self._options()))
        if getattr(tx, "committed", None):
            self._keep(tx.committed)
        await self._after_the_end(tx)

    async def _after_the_end(self, tx: Any) -> None:
        if self._call.slip == "step after the end":
            await self._step(tx, self._steps[-1])
            await result(tx.commit())

    async def _work(self, tx: Any) -> Any:
        self.runs += 1
        if self.runs > _RUNS_MAX:
            raise OwnError("the function runs again and again")
        if self._call.slip == "id with iterator":
            for step in self._steps if self.has_stalled else self._iterator:
                _ = tx.id
                await self._step(tx, step)
            return tx
        if self._call.reads_first:
            await result(tx.get(TABLE, self._steps[0].key))
        for step in self._steps[:-1]:
            await self._step(tx, step)
        self._compete()
        await self._write_outside(tx)
        if self._call.slip == "returned step":
            return _send(tx, self._steps[-1])
        await self._last_step(tx, self._steps[-1])
        await self._end(tx)
        return tx

    async def _step(self, tx: Any, step: Step) -> None:
        if self._call.slip == "caught error":
            with suppress(SteleError):
                await result(_send(tx, step))
                return
        if self._call.slip == "caught cancellation":
            with suppress(asyncio.CancelledError):
                self.tasks.append(asyncio.create_task(_send(tx, step)))
                await self.tasks[-1]
                return
        await result(_send(tx, step))

    async def _write_outside(self, tx: Any) -> None:
        slip, step = self._call.slip, self._call.outside_step
        if slip in OWN_CONFLICTS:
            await result(tx.get(TABLE, step.key))
        if slip == "nested transact":
            await result(self._ledger.transact(lambda inner: _send(inner, step)))
        elif slip == "ledger for tx":
            await result(_send(self._ledger, step))
        elif slip == "unrelated outside write":  # Without a key, a rerun may not write outside again.
            await result(
                _send(self._ledger, step, idempotency_key=f"outside-{self._call.number}-{self.runs}")
            )

    async def _last_step(self, tx: Any, step: Step) -> None:
        slip = self._call.slip
        if slip == "unawaited step":
            _send(tx, step)
        elif slip == "unawaited helper":
            self._step(tx, step)  # type: ignore[unused-coroutine]
        elif slip == "create_task":
            self.tasks.append(asyncio.create_task(self._step(tx, step)))
        elif slip == "raise":
            raise OwnError("the function fails before its last step")
        elif slip not in EARLY_COMMITS:
            await self._step(tx, step)

    async def _end(self, tx: Any) -> None:
        slip = self._call.slip
        if "commit" in slip:
            await result(tx.commit())
        if slip == "commit in the middle":
            await self._step(tx, self._steps[-1])
        elif slip == "read after commit":
            await result(tx.get(TABLE, self._steps[0].key))
        elif slip == "abort after commit":
            await result(tx.abort())
        elif slip == "raise after commit":
            raise OwnError("the function fails after its commit")
        elif slip == "caught refusal":
            with suppress(NotFound):
                await result(tx.delete(TABLE, "missing"))


def _send(target: Any, step: Step, **options: object) -> Any:
    """Calls a ledger or a transaction, without awaiting it."""
    if step.verb == "put":
        return target.put(TABLE, step.key, {"n": step.amount}, **options)
    if step.verb == "update":
        return target.update(TABLE, step.key, add={"n": step.amount}, **options)
    if step.verb == "delete":
        return target.delete(TABLE, step.key, **options)
    return target.query(_ADD, step.amount, step.key, **options)


def _operation(step: Step) -> Put | Update | Delete:
    if step.verb == "put":
        return Put(TABLE, step.key, {"n": step.amount})
    if step.verb == "update":
        return Update(TABLE, step.key, add={"n": step.amount})
    return Delete(TABLE, step.key)
