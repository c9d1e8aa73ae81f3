"""The operations of a run's clients: registers, deletes, a bank, lists, inserts and reads of the past."""

from __future__ import annotations

import asyncio
import itertools
import random
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import NamedTuple

from chaos import limits, rounds
from chaos.checkers.lists import LIST
from chaos.checkers.registers import CLIENTS_A_KEY_MAX
from chaos.history import Operation
from chaos.workloads.client import Client, Request, document_path
from chaos.workloads.inserts import insert
from chaos.workloads.past import Past

ACCOUNTS = 8
OPENING_BALANCE = 100
_REGISTER, _LIST = "register-", "list-"
_REGISTERS = 16
_LISTS = 4
_OPEN_REGISTERS = 8
_READERS_ONE_IN = 3


def accounts_of(number: int) -> tuple[str, ...]:
    """The bank accounts of a round."""
    return tuple(rounds.key_in(number, f"account-{each}") for each in range(ACCOUNTS))


def is_list(key: str) -> bool:
    return key.partition(".")[2].startswith(_LIST)


def is_register(key: str) -> bool:
    """Whether this document has few enough clients for the search in checkers/registers.py."""
    return key.partition(".")[2].startswith(_REGISTER)


class _Act(NamedTuple):
    weight: int
    do: Callable[[Client], Awaitable[object]]


class Mix:
    """Closed loops over a few contended documents. Every document written is unique."""

    def __init__(self, rng: random.Random, clients: int) -> None:
        self._rng = rng
        # So that each register has few enough clients for the search in checkers/registers.py.
        self._groups = -(-clients // CLIENTS_A_KEY_MAX)
        self._registers = max(_REGISTERS, self._groups)
        self._count = itertools.count(1)
        self._began_s = time.monotonic()
        self._opened = -1
        """The newest round whose accounts are known to exist."""
        self._generations = [0] * _LISTS
        self._past = Past()
        acts = (
            _Act(4, self._put),
            _Act(4, self._get),
            _Act(2, self._compare_and_set),
            _Act(2, self._delete),
            _Act(2, self._transfer),
            _Act(2, self._append),
            _Act(1, self._append_in_steps),
            _Act(2, self._append_in_turn),
            _Act(1, self._insert),
            _Act(2, self._past.read),
        )
        self._acts = [act.do for act in acts for _ in range(act.weight)]
        self._looks = [self._get, self._get, self._look_at_list, self._past.read]

    def remember(self, operation: Operation) -> None:
        """Keeps an acknowledged operation for reads of the past."""
        self._past.remember(operation)

    def _round(self) -> int:
        return int((time.monotonic() - self._began_s) / limits.ROUND_S)

    def _key(self, name: str) -> str:
        return rounds.key_in(self._round(), name)

    def _document(self, **members: object) -> dict[str, object]:
        return {"n": next(self._count), **members}

    async def work(self, client: Client, stopped: asyncio.Event) -> None:
        """Runs one client until `stopped`."""
        # Clients switch nodes when a write to an isolated node times out. Only clients that never write keep
        # asking it, and can detect stale reads from a deposed leader.
        acts = self._looks if client.number % _READERS_ONE_IN == 0 else self._acts
        while not stopped.is_set():
            await self._rng.choice(acts)(client)

    async def work_on_lists(self, client: Client, stopped: asyncio.Event) -> None:
        """Like `work`, but only lists, in interactive transactions."""
        while not stopped.is_set():
            await self._rng.choice((self._append_in_steps, self._append_in_turn, self._look_at_list))(client)

    async def open_act(self, client: Client) -> None:
        """One operation of the open loop, on its own registers: too many clients for the search."""
        key = self._key(f"open-{self._rng.randrange(_OPEN_REGISTERS)}")
        if self._rng.random() < 0.5:
            await client.put(key, self._document())
        else:
            await client.get(key)

    def loads(self) -> Iterator[list[tuple[str, dict[str, object]]]]:
        """The documents of each bulk load."""
        for number in itertools.count():
            # All documents of an operation are in the same round (chaos/rounds.py).
            at = self._round()
            yield [
                (rounds.key_in(at, f"load-{number}-{line}"), self._document())
                for line in range(limits.LOAD_LINES)
            ]

    def _register(self, client: Client) -> str:
        number = self._rng.choice(range(client.number % self._groups, self._registers, self._groups))
        return self._key(f"{_REGISTER}{number}")

    async def _put(self, client: Client) -> None:
        await client.put(self._register(client), self._document())

    async def _get(self, client: Client) -> None:
        account = self._rng.choice(accounts_of(self._round()))
        await client.get(self._rng.choice([self._register(client), account]))

    async def _compare_and_set(self, client: Client) -> None:
        key = self._register(client)
        shown = await client.get(key)
        if shown.outcome == "ok" and shown.version is not None and shown.data is not None:
            await client.put(key, self._document(), over=shown)

    async def _delete(self, client: Client) -> None:
        await client.delete(self._register(client))

    async def _insert(self, client: Client) -> None:
        document = self._document()
        await insert(client, self._key(f"insert-{document['n']}"), document)

    async def _transfer(self, client: Client) -> None:
        number = self._round()
        if self._opened < number:
            await self._open_accounts(client, number)
            return
        payer, payee = self._rng.sample(accounts_of(number), 2)
        read = [await client.get(account) for account in (payer, payee)]
        balances = [each.data["balance"] for each in read if each.data is not None]
        versions = {each.key: each.version for each in read if each.version is not None}
        if len(balances) < 2 or len(versions) < 2:
            return
        amount = self._rng.randint(1, 10)
        paid = [int(str(balances[0])) - amount, int(str(balances[1])) + amount]
        documents = {
            name: self._document(balance=balance) for name, balance in zip(versions, paid, strict=True)
        }
        await client.transact("transfer", documents, versions)

    async def _open_accounts(self, client: Client, number: int) -> None:
        """Creates the accounts of a round; fails for all but the first client."""
        accounts = accounts_of(number)
        documents = {name: self._document(balance=OPENING_BALANCE) for name in accounts}
        opening = await client.transact("transfer", documents, dict.fromkeys(accounts))
        if opening.outcome == "ok" or opening.error == "condition-failed":
            self._opened = max(self._opened, number)

    def _list(self, at: int, number: int) -> str:
        """The key of a list in round `at`."""
        return rounds.key_in(at, f"{_LIST}{number}-{self._generations[number]}")

    async def _look_at_list(self, client: Client) -> None:
        await client.get(self._list(self._round(), self._rng.randrange(_LISTS)))

    def _lists(self) -> list[int]:
        """Selects one or two lists."""
        return sorted(self._rng.sample(range(_LISTS), self._rng.randint(1, 2)))

    def _longer(self, number: int, data: Mapping[str, object] | None) -> dict[str, object]:
        """The list with a new element appended."""
        found = None if data is None else data[LIST]
        elements = list(found) if isinstance(found, list) else []
        if len(elements) + 1 >= limits.LIST_ELEMENTS_MAX:
            self._generations[number] += 1
        return {LIST: [*elements, next(self._count)]}

    async def _append(self, client: Client) -> None:
        """Appends an element to some lists if they have not changed since they were read."""
        documents: dict[str, dict[str, object]] = {}
        versions: dict[str, int | None] = {}
        at = self._round()
        for number in self._lists():
            shown = await client.get(self._list(at, number))
            if shown.outcome != "ok":
                return
            documents[shown.key] = self._longer(number, shown.data)
            versions[shown.key] = shown.version
        await client.transact("append", documents, versions)

    async def _append_in_steps(self, client: Client) -> None:
        """Like `_append`, but in an interactive transaction."""
        at = self._round()
        transaction = await client.begin()
        if transaction is None:
            return
        documents = await self._longer_in(client, transaction, at, self._lists())
        if documents is not None:
            await client.commit("append", transaction, documents)

    async def _append_in_turn(self, client: Client) -> None:
        """Like `_append_in_steps`, but as the SDK does it: queued, and with fewer requests."""
        at, numbers = self._round(), self._lists()
        self._rng.shuffle(numbers)  # Transactions may then wait for each other.
        key = self._list(at, numbers[0])
        opened = await client.begin_queued(key)
        if opened is None:
            return
        transaction, begun = opened
        if "result" not in begun and not begun.get("problem", {}).get("type", "").endswith(":not-found"):
            await client.ask(Request("DELETE", transaction))  # A node of an earlier release has not read.
            return
        first = self._longer(numbers[0], begun.get("result", {}).get("data"))
        others = await self._longer_in(client, transaction, at, numbers[1:])
        if others is not None:
            await client.commit_with_puts("append", transaction, {key: first, **others})

    async def _longer_in(
        self, client: Client, transaction: str, at: int, numbers: list[int]
    ) -> dict[str, dict[str, object]] | None:
        """Reads lists in a transaction, and returns them with a new element; None if a read fails."""
        documents: dict[str, dict[str, object]] = {}
        for number in numbers:
            key = self._list(at, number)
            shown = await client.ask(Request("GET", transaction + document_path(key)))
            if shown.outcome != "ok" and shown.error != "not-found":
                return None
            documents[key] = self._longer(number, shown.body.get("data"))
        return documents
