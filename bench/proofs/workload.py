"""The postings, and questions about them with their right answers.

Half of the postings belong to one huge account. Every other account has ten.
"""

import random
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Iterator
from datetime import date, timedelta
from decimal import Decimal
from itertools import accumulate
from typing import NamedTuple

from stele.client import Ledger

TABLE = "postings"
FIELDS = ("account STRING NOT NULL", "booked DATE NOT NULL", "amount DECIMAL(38, 2) NOT NULL")
INDEX = "CREATE PROVABLE INDEX by_account ON postings (account, booked) SUM (amount)"

GET = "verified get"
SUM = "proved sum"
SMALL_UNVERIFIED = "unverified sum, ten postings"
HUGE_UNVERIFIED = "unverified sum, huge account"

_HUGE = "DE50000000"
_SMALL_POSTINGS = 10
_POSTINGS_A_DAY = 300
_FIRST_DAY = date(2017, 1, 1)
_PAGE_ROWS = 100


class Posting(NamedTuple):
    """Sorts as the index does."""

    account: str
    booked: date
    key: str
    cents: int


class Question(NamedTuple):
    ask: Callable[[Ledger], Awaitable[object]]
    expected: object


class Books:
    """All postings so far."""

    def __init__(self) -> None:
        self._postings: list[Posting] = []
        self._small: list[str] = []
        self._running_cents = [0]

    def grow(self, size: int) -> Iterator[bytes]:
        """The lines of a bulk load up to `size` postings: by day, and to accounts all over the index."""
        first, chance = len(self._postings), random.Random(size)
        numbers = range(len(self._small), size // 2 // _SMALL_POSTINGS)
        # The factor has no divisor in common with the modulus, so the names differ.
        opened = [f"DE{number * 61_803_399 % 10**8:08}" for number in numbers]
        self._small += opened
        accounts = opened * _SMALL_POSTINGS
        accounts += [_HUGE] * (size - first - len(accounts))
        chance.shuffle(accounts)
        for number, account in enumerate(accounts, first):
            new = Posting(account, _day(number), f"p{number:09}", chance.randrange(-100_000, 150_000))
            self._postings.append(new)
            data = f'{{"account":"{account}","amount":"{_amount(new.cents)}","booked":"{new.booked}"}}'
            yield f'{{"key":"{new.key}","data":{data}}}'.encode()

    def close(self) -> None:
        """Prepare the answers after a load."""
        self._postings.sort()
        self._running_cents = list(accumulate((each.cents for each in self._postings), initial=0))

    def questions(self, chance: random.Random) -> dict[str, Question]:
        """One random question of each case."""
        small, other = sorted(chance.sample(self._small, 2))
        first, last = sorted(_day(chance.randrange(len(self._postings))) for _ in range(2))
        end, posting = last + timedelta(days=1), chance.choice(self._postings)
        of_small, of_huge = (self._span((each,), (each, date.max)) for each in (small, _HUGE))
        before, period = self._span((_HUGE,), (_HUGE, end)), self._span((_HUGE, first), (_HUGE, end))
        one, dated = "WHERE account = ?", "WHERE account = ? AND booked >= ? AND booked < ?"
        page = f"SELECT VALUE amount FROM postings {dated} ORDER BY booked LIMIT {_PAGE_ROWS}"  # noqa: S608

        async def get(ledger: Ledger) -> object:
            return (await ledger.get(TABLE, posting.key, verify=True)).data["amount"]

        return {
            GET: Question(get, _amount(posting.cents)),
            f"{SUM}, ten postings": self._sum(of_small, one, small),
            f"{SUM}, huge account": self._sum(of_huge, one, _HUGE),
            f"{SUM}, huge account before a day": self._sum(before, f"{one} AND booked < ?", _HUGE, end),
            f"{SUM}, huge account between days": self._sum(period, dated, _HUGE, first, end),
            f"{SUM}, range of accounts": self._sum(
                self._span((small,), (other,)), "WHERE account >= ? AND account < ?", small, other
            ),
            f"{SUM}, everything": self._sum(range(len(self._postings)), ""),
            f"proved page of {_PAGE_ROWS} rows": Question(
                lambda ledger: ledger.query(page, _HUGE, first, end, complete=True),
                [_amount(self._postings[each].cents) for each in period[:_PAGE_ROWS]],
            ),
            SMALL_UNVERIFIED: self._sum(of_small, one, small, complete=False),
            HUGE_UNVERIFIED: self._sum(of_huge, one, _HUGE, complete=False),
        }

    def _span(self, low: tuple[object, ...], high: tuple[object, ...]) -> range:
        return range(bisect_left(self._postings, low), bisect_left(self._postings, high))

    def _sum(self, span: range, where: str, *parameters: object, complete: bool = True) -> Question:
        statement = f"SELECT COUNT(*) AS n, SUM(amount) AS total FROM postings {where}"  # noqa: S608
        total = _amount(self._running_cents[span.stop] - self._running_cents[span.start]) if span else None
        return Question(
            lambda ledger: ledger.query(statement, *parameters, complete=complete),
            [{"n": len(span), "total": total}],
        )


def _day(number: int) -> date:
    return _FIRST_DAY + timedelta(days=number // _POSTINGS_A_DAY)


def _amount(cents: int) -> Decimal:
    return Decimal(cents).scaleb(-2)
