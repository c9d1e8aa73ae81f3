"""The transfers, and the check of the books afterwards."""

import random
from collections.abc import Awaitable, Callable, Iterator
from decimal import Decimal
from itertools import count
from typing import NamedTuple

from bench import limits
from bench.common.connection import BenchmarkError
from bench.common.rounds import repeat

OPENING_BALANCE = Decimal("1000000.00")
BUSY_ACCOUNT = limits.BANK_ACCOUNTS - 1
"""The last one, so that PostgreSQL, which locks accounts in order, holds its lock for the shortest time."""

Turn = Callable[[float], Awaitable[float]]
"""Makes transfers for some seconds, and returns their rate."""


class Case(NamedTuple):
    """A way to use a database. With `busy`, every transfer credits the same account."""

    form: str
    busy: bool

    @property
    def name(self) -> str:
        return f"{self.form}, {'busy account' if self.busy else 'uniform'}"


class Transfer(NamedTuple):
    posting: int
    payer: int
    payee: int
    amount: Decimal


def transfers(*, busy: bool) -> Iterator[Transfer]:
    """The same endless sequence for every database."""
    chance = random.Random(1)
    for posting in count():
        payer, payee = chance.sample(range(BUSY_ACCOUNT if busy else limits.BANK_ACCOUNTS), 2)
        amount = Decimal(chance.randrange(1, 1000)).scaleb(-2)
        yield Transfer(posting, payer, BUSY_ACCOUNT if busy else payee, amount)


class Tellers:
    """The clients of one bank. `call` takes a client's number, and returns the postings that it has added."""

    def __init__(self, call: Callable[[int], Awaitable[int]]) -> None:
        self._call = call
        self.postings = 0

    async def turn(self, seconds: float) -> float:
        async def counted(client: int) -> None:
            added = await self._call(client)
            self.postings += added

        before = self.postings
        done = await repeat(counted, limits.BANK_CLIENTS, seconds)
        return (self.postings - before) / done.elapsed_s

    def check_books(self, total: Decimal, postings: int) -> None:
        """Raise BenchmarkError if money or a posting was lost or doubled."""
        opening = OPENING_BALANCE * limits.BANK_ACCOUNTS
        if total != opening:
            raise BenchmarkError(f"the balances add up to {total}, not to {opening}")
        if postings != self.postings:
            raise BenchmarkError(f"{postings} postings for {self.postings} committed transfers")
