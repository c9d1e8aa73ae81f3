"""The work that Stele and immudb both get, and the loop of a process that holds a product's client.

Uses only the standard library, because immudb's client may need an environment of its own. Keys are
integers or ascending, as immudb's guide advises, and statements have their constants in the text.
"""

import json
import random
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any, Protocol

ACCOUNTS, OPENING_BALANCE = 1_000, 1_000_000
READ_KEYS = 1_000
TENANT_ROWS = 20
AMOUNTS = 10_007


def event(number: int, rows: int) -> dict[str, Any]:
    return {
        "id": number,
        "tenant": _tenant(number * 7_919 % (rows // TENANT_ROWS)),
        "amount": number * 104_729 % AMOUNTS,
        "note": random.Random(number).randbytes(50).hex(),
    }


def _tenant(number: int) -> str:
    return f"t{number:06d}"


def document() -> dict[str, Any]:
    return {"n": random.randrange(10**6), "note": random.randbytes(90).hex()}


def fresh_key() -> str:
    return f"{time.time_ns():x}{random.getrandbits(32):08x}"


def read_key() -> str:
    return f"r{random.randrange(READ_KEYS)}"


def two_accounts() -> list[int]:
    return random.sample(range(ACCOUNTS), 2)


def questions(rows: int) -> dict[str, Callable[[], tuple[str, list[int]]]]:
    """By name, a function that returns a statement, and the sorted ids that it must find."""
    by_tenant: dict[str, list[int]] = {}
    by_amount: dict[int, list[int]] = {}
    for each in (event(number, rows) for number in range(rows)):
        by_tenant.setdefault(each["tenant"], []).append(each["id"])
        by_amount.setdefault(each["amount"], []).append(each["id"])
    tenants, amounts = list(by_tenant.items()), list(by_amount.items())

    def where(condition: str, value: object, ids: list[int]) -> tuple[str, list[int]]:
        return f"SELECT id, tenant, amount, note FROM events WHERE {condition.format(value)}", ids  # noqa: S608

    return {
        "indexed": lambda: where("tenant = '{}'", *random.choice(tenants)),
        "filter": lambda: where("amount = {}", *random.choice(amounts)),
        "newest": lambda: ("SELECT id FROM events ORDER BY id DESC LIMIT 10", list(range(rows - 10, rows))),
    }


def check(found: object, expected: object) -> None:
    if found != expected:
        raise ValueError(f"a wrong answer: {found!s:.140} instead of {expected!s:.140}")


def until(end_s: float) -> Iterator[None]:
    """Yield once, and then again until the monotonic clock has reached `end_s`."""
    yield
    while time.monotonic() < end_s:
        yield


class User(Protocol):
    """A product's client. Its further methods are operations, which `repeat` calls by their names."""

    def create(self) -> None:
        """Create the tables, the accounts, and the documents that are read."""

    def connect(self, clients: int) -> None:
        """Have connections for at least so many clients."""

    def reconnect(self) -> None:
        """Connect one client to a server that has restarted."""

    def load(self, events: list[dict[str, Any]]) -> None:
        """Return when the index has these events."""

    def repeat(self, operation: str, clients: int, end_s: float) -> int:
        """Let each client repeat an operation `until(end_s)`. Returns their number."""

    def balance(self) -> int:
        """The sum of all accounts."""


def serve(user: User, rows: int) -> None:
    """For each order in a line of JSON, print its result and seconds. An error ends the process."""
    for line in sys.stdin:
        name, *arguments = json.loads(line)
        if name == "load":
            arguments = [[event(number, rows) for number in range(*arguments)]]
        began_s = time.monotonic()
        if name == "repeat":
            arguments[-1] += began_s
        result = getattr(user, name)(*arguments)
        print(json.dumps([result, time.monotonic() - began_s]), flush=True)
