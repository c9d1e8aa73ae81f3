"""The transfers of the bank benchmark, and the clients that make them.

Uses only the standard library, because pyqldb's environment imports it too.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import count
from time import perf_counter
from typing import NamedTuple

from bench import limits
from bench.connection import BenchmarkError, Measurement

OPENING_BALANCE = Decimal("1000000.00")
BUSY_ACCOUNT = limits.BANK_ACCOUNTS - 1
"""The last one, so that PostgreSQL, which locks accounts in order, holds its lock for the shortest time."""


class Case(NamedTuple):
    """A way to use a database. With `busy`, every transfer credits the same account."""

    system: str
    form: str
    busy: bool = False
    clients: int = limits.BANK_CLIENTS
    chained: bool = False

    @property
    def name(self) -> str:
        words = [self.system, self.form, "chained" * self.chained, "busy" if self.busy else "uniform"]
        return " ".join(filter(None, [*words, "alone" * (self.clients == 1)]))


class Transfer(NamedTuple):
    posting: int
    payer: int
    payee: int
    amount: Decimal


@dataclass
class Result:
    """What the clients of a case achieved.

    `postings` and `given_up` include the warm-up. `given_up` counts transfers that ran out of retries.
    """

    measured: Measurement = field(default_factory=Measurement)
    transfers_a_call: int = 1
    postings: int = 0
    given_up: int = 0

    @property
    def per_s(self) -> float:
        return self.measured.answered_per_s * self.transfers_a_call


class GaveUp(Exception):
    """A transfer ran out of retries, and wrote nothing."""


def transfers(*, busy: bool) -> Iterator[Transfer]:
    """The same endless sequence for every database."""
    chance = random.Random(1)
    for posting in count():
        payer, payee = chance.sample(range(BUSY_ACCOUNT if busy else limits.BANK_ACCOUNTS), 2)
        amount = Decimal(chance.randrange(1, 1000)).scaleb(-2)
        yield Transfer(posting, payer, BUSY_ACCOUNT if busy else payee, amount)


def phases_s(seconds: float) -> tuple[float, float]:
    """The durations of the warm-up and of the measurement."""
    return seconds * limits.BANK_WARM_UP_SHARE, seconds


async def drive(call: Callable[[int], Awaitable[int]], clients: int, seconds: float) -> Result:
    """Let each client repeat `call`, which takes the client's number and returns the postings it added.

    The measurement lasts until the last call has ended, so that the slowest calls are part of it.
    """
    result = Result()

    async def client(number: int, until_s: float) -> None:
        while (began_s := perf_counter()) < until_s:
            try:
                added = await call(number)
            except GaveUp:
                result.given_up += 1
            else:
                result.postings += added
                result.measured.latencies_s.append(perf_counter() - began_s)

    for phase_s in phases_s(seconds):
        result.measured, began_s = Measurement(), perf_counter()
        try:
            async with asyncio.TaskGroup() as group:
                for number in range(clients):
                    group.create_task(client(number, began_s + phase_s))
        except ExceptionGroup as errors:
            raise BenchmarkError(f"a client failed: {errors.exceptions[0]!r}") from errors
        result.measured.elapsed_s = perf_counter() - began_s
    return result


def check_books(case: Case, result: Result, total: Decimal, postings: int) -> None:
    """Raise BenchmarkError if money or a posting was lost or doubled."""
    opening = OPENING_BALANCE * limits.BANK_ACCOUNTS
    if total != opening:
        raise BenchmarkError(f"{case.name}: the balances add up to {total}, not to {opening}")
    if postings != result.postings:
        raise BenchmarkError(f"{case.name}: {postings} postings for {result.postings} committed transfers")
