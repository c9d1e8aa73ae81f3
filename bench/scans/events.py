"""A seeded log of events with random keys, and the answers that queries over it must give."""

import heapq
import random
from collections import Counter
from collections.abc import Iterator
from decimal import Decimal
from typing import NamedTuple

import msgspec

LEDGER, TABLE = "b", "e"
DEFINITIONS = (
    "CREATE TABLE e (tenant STRING, actor STRING, action STRING, happened TIMESTAMP, "
    "amount DECIMAL(12,2), note STRING)",
    "CREATE INDEX by_tenant ON e (tenant, happened)",
)
TENANT, ACTOR, TEXT = "t7", "u5", "abcde"
"""What the queries search for."""
FIRST_TENANT, END_TENANT = "t1", "t2"
"""A range with 111 of the 500 tenants."""
TIME_FORMAT = "%Y-%m-%dT%H:%M:%S.%fZ"

Rows = list[list[str]]


class Event(NamedTuple):
    key: str
    tenant: str
    actor: str
    action: str
    happened: str
    cents: int
    note: str

    def document(self) -> str:
        """As JSON, with all values in their stored form."""
        return (
            f'{{"action":"{self.action}","actor":"{self.actor}","amount":"{_amount(self.cents)}",'
            f'"happened":"{self.happened}","note":"{self.note}","tenant":"{self.tenant}"}}'
        )


class Answers(msgspec.Struct):
    """The rows that the queries must return, as texts."""

    by_action: Rows
    old_by_action: Rows
    of_actor: Rows
    with_text: Rows
    largest: Rows
    of_tenants: Rows
    newest: Rows


def events(count: int) -> Iterator[Event]:
    """One year of 500 tenants and 12 actions. An actor has about 50 events."""
    chance = random.Random(1)
    for number in range(count):
        yield Event(
            f"{chance.getrandbits(128):032x}",
            f"t{chance.randrange(500)}",
            f"u{chance.randrange(count // 50)}",
            f"a{chance.randrange(12)}",
            f"2026-{1 + number * 12 // count:02}-{1 + number % 28:02}T10:{number % 60:02}:00.000000Z",
            chance.randrange(10**6),
            chance.randbytes(20).hex(),
        )


def old_count(count: int) -> int:
    """The number of events in the ledger at its old block."""
    return count * 9 // 10


def answers_of(count: int) -> Answers:
    counts, cents, old = Counter[str](), Counter[str](), old_count(count)
    old_by_action: Rows = []
    largest, times = [0] * 10, []
    of_actor = with_text = cents_of_tenants = 0
    for number, event in enumerate(events(count)):
        if number == old:
            old_by_action = _groups(counts, cents)
        counts[event.action] += 1
        cents[event.action] += event.cents
        of_actor += event.actor == ACTOR
        with_text += TEXT in event.note
        heapq.heappushpop(largest, event.cents)
        if FIRST_TENANT <= event.tenant < END_TENANT:
            cents_of_tenants += event.cents
        if event.tenant == TENANT:
            times.append(event.happened)
    return Answers(
        by_action=_groups(counts, cents),
        old_by_action=old_by_action,
        of_actor=[[str(of_actor)]],
        with_text=[[str(with_text)]],
        largest=[[_amount(each)] for each in sorted(largest, reverse=True)],
        of_tenants=[[_amount(cents_of_tenants)]],
        newest=[[each] for each in heapq.nlargest(50, times)],
    )


def _groups(counts: Counter[str], cents: Counter[str]) -> Rows:
    return [[action, str(counts[action]), _amount(cents[action])] for action in sorted(counts)]


def _amount(cents: int) -> str:
    return str(Decimal(cents).scaleb(-2))
