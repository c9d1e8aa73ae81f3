"""The requests of `Workload` on tables that are declared or write-once, and updates."""

from __future__ import annotations

import json
import random
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from decimal import Decimal
from fractions import Fraction
from typing import Literal

from msgspec.structs import astuple, replace

from chaos.simulation.declared import fits, stored
from chaos.simulation.model import Model, Place
from chaos.simulation.state import Index, Table
from chaos.simulation.workload import LEDGERS, TABLES, Make, Workload
from node.stamps import Stamps
from stele.format.index_keys import between
from stele.rules import declaration as forms
from stele.rules.declaration import Check, Declaration, Field
from storage.commands import (
    Command,
    Condition,
    CreateDeclaredTable,
    CreateIndex,
    CreateProvableIndex,
    CreateTable,
    DeclareTable,
    DropTable,
    Transact,
    UndropWithIndexes,
    Updating,
)

POSTINGS = "postings"
"""The table that is mostly write-once. It has more keys, because each can be written only once."""
POSTING_KEYS = 40
_BY = "simulation"

_AMOUNT = Field("DECIMAL", "amount", precision=38, scale=2)
_BOOKED = Field("TIMESTAMP", "booked")
_OTHERS = Field("INT", "mark"), Field("INT", "n", not_null=True)


def _compared(op: forms.Operator, number: str) -> forms.Condition:
    return forms.Condition(
        op, (forms.Condition("field", path=("amount",)), forms.Condition("number", value=number))
    )


_COVERED = Check("covered", _compared(">=", "0"))
# A float cannot tell the limit from the amount below it.
_LIMITED = Check("limited", forms.Condition("and", (_compared(">=", "-3"), _compared("<", f"{10**30}.02"))))
_DECLARATIONS = (
    None,
    Declaration((_AMOUNT,)),
    Declaration((_BOOKED,)),
    Declaration((replace(_AMOUNT, scale=4), _BOOKED), (_LIMITED,)),
    Declaration((replace(_AMOUNT, precision=5), *_OTHERS)),
    Declaration((replace(_AMOUNT, not_null=True), _BOOKED, *_OTHERS), (_COVERED,), closed=True),
)
_AMOUNTS = (
    "0",
    "0.01",
    "7",
    "9.5",
    "25.1",
    "100",
    "999.99",
    "1000",
    "-3",
    "-20",
    *(f"{10**30}.0{n}" for n in "12"),
)
_TIMES = (
    "2026-03-29T09:00:00Z",
    "2026-03-29T11:00:00+02:00",
    "2026-03-29T10:30:00+02:00",
    "2026-03-29T09:00:00.000001Z",
    "2026-03-28T23:45:00-10:00",
    "1969-12-31T23:59:59.5Z",
)
_ODD_MEMBERS: tuple[Mapping[str, object], ...] = (
    *({"amount": each} for each in (None, 9.5, 100, "9.5", "9.505", "-0.00", "09.50", "lots")),
    *(
        {"booked": each}
        for each in (None, 5, "2026-03-29T09:00:00", "2026-02-30T09:00:00.000000Z", *_TIMES[:2])
    ),
    {"amont": "lots"},
    {"n": None},
    {"n": "1"},
)
_ADDED = ("0.01", "-0.01", "7", -3, 0.5, "-25.10", "1e2", "0.005", f"{10**30}")
_CHANGES: tuple[Mapping[str, object], ...] = (
    *({"add": [[["amount"], each]]} for each in _ADDED),
    *({"add": [[["n"], each]], "set": [[["amount"], "9.5"]]} for each in (1, "-1", 0.5, 2**53 - 1)),
    *({"add": [[["mark"], each], [["n"], 1]]} for each in (1, -1, "2.0")),
    *({"set": [[["amount"], each]]} for each in (7, "100", 25.1, "-20", "lots", None)),
    *({"set": [[["booked"], each]], "add": [[["n"], 1]]} for each in (*_TIMES[:3], 5)),
    *({"remove": [[each]]} for each in ("amount", "booked", "mark", "n", "note")),
    {"set": [[["note", "count"], 0.1]]},
    {"add": [[["note", "count"], 0.2]]},
    {"remove": [["note", "count"]], "add": [[["n"], 1]]},
    {"set": [[["n", "part"], 1]]},
    {"remove": [["booked", "part"]]},
    {"set": [[["Amount"], 1]], "remove": [["amount"]]},
)
"""The payloads of updates."""


class DeclaredWorkload(Workload):
    """It reads `model` where a leader reads its store. Requests may be outdated when they are applied."""

    tables = (*TABLES, POSTINGS)
    indexes = (
        *Workload.indexes,
        ("by_amount", "amount", False),
        ("one_amount", "amount", True),
        ("by_time", "booked", False),
    )

    def __init__(self, rng: random.Random, model: Model) -> None:
        super().__init__(rng)
        self._model = model

    def place(self) -> Place:
        ledger, table, key = super().place()
        if self._rng.random() < 0.2:
            return ledger, POSTINGS, f"p{self._rng.randrange(POSTING_KEYS)}"
        return ledger, table, key

    def request(self) -> Make:
        kind = self._rng.random()
        ledger, name = self._rng.choice(LEDGERS), self._rng.choice(self.tables)
        table = self._table(ledger, name)
        if table is None or kind > 0.3:
            return super().request()
        if kind > 0.25:
            return self._erasure()
        if kind < 0.1:
            return self._change_of_index()
        if kind < 0.12 or (not table.active and kind < 0.23):
            return self._restoration(ledger, name, table)
        return self._declaration(ledger, name, table)

    def _table(self, ledger: str, name: str) -> Table | None:
        found = self._model.ledgers.get(ledger)
        return None if found is None else found.tables.get(name)

    def _create_table(self, ledger: str, table: str, stamps: Stamps) -> CreateTable:
        write_once = table == POSTINGS and self._rng.random() < 0.6
        plain = astuple(super()._create_table(ledger, table, stamps))
        return replace(
            CreateDeclaredTable(*plain), declaration=self._rng.choice(_DECLARATIONS), write_once=write_once
        )

    def _declaration(self, ledger: str, name: str, table: Table) -> Make:
        """A declaration that the present documents fit. Sometimes it switches write-once on, or off."""
        payloads = table.live().values()
        possible = [each for each in _DECLARATIONS if all(fits(each, one, is_new=False) for one in payloads)]
        is_switched = self._rng.random() < (0.3 if name == POSTINGS else 0.02)
        wanted = self._rng.choice(possible), (table.write_once_seq is not None) != is_switched
        basis = table.declaration, self._model.ledgers[ledger].size - 1
        table_id = f"{name}@{table.created_seq}"
        return lambda stamps: [DeclareTable(ledger, name, *origin(stamps), b"", table_id, *wanted, *basis)]

    def _restoration(self, ledger: str, name: str, table: Table) -> Make:
        """Drops a table unless it is dropped, and restores it with its unique and provable indexes."""
        is_active, table_id = table.active, f"{name}@{table.created_seq}"
        indexes = table.indexes if is_active else table.indexes_at_drop
        kept = [(each, index) for each, index in indexes.items() if index.unique or index.provable]

        def make(stamps: Stamps) -> Sequence[Command]:
            restored = tuple([creation_of(ledger, name, each, index, stamps) for each, index in kept])
            undrop = UndropWithIndexes(ledger, name, table_id, *origin(stamps), indexes=restored)
            return [DropTable(ledger, name, *origin(stamps)), undrop] if is_active else [undrop]

        return make

    def _operation(self, place: Place) -> tuple[Literal["put", "delete"], str, str, bytes]:
        op, name, key, payload = super()._operation(place)
        if op == "delete":
            return op, name, key, payload
        table = self._table(place[0], name)
        fields = table.declaration.fields if table and table.declaration else ()
        amount, booked = self._rng.choice(_AMOUNTS), self._rng.choice(_TIMES)
        values = {"amount": Fraction(amount), "booked": datetime.fromisoformat(booked)}
        document = json.loads(payload) | {"amount": amount, "booked": booked}
        document |= {each.name: stored(each, values[each.name]) for each in fields if each.name in values}
        chance = self._rng.random()
        if chance < 0.12:
            document |= self._rng.choice(_ODD_MEMBERS)
        elif chance < 0.13:
            document["Amount"] = document.pop("amount")
        elif chance < 0.16:
            del document["amount"]
        return op, name, key, json.dumps(document, sort_keys=True, separators=(",", ":")).encode()

    def _transaction(self) -> Callable[[Stamps], Transact]:
        """Every third one has updates, some of a document that it has just written."""
        plain = super()._transaction()
        if self._rng.random() > 1 / 3:
            return plain
        seed = self._rng.getrandbits(64)

        def make(stamps: Stamps) -> Updating:
            rng, command = random.Random(seed), plain(stamps)
            kept = [each for each in command.operations if rng.random() < 0.3]
            updates = [
                replace(
                    each, op="update", payload=json.dumps(rng.choice(_CHANGES)).encode(), salt=stamps.salt()
                )
                for each in rng.choices(command.operations, k=rng.choice((1, 1, 2)))
            ]
            place = rng.choice((0, len(kept), len(kept)))
            operations = *kept[:place], *updates, *kept[place:]
            return Updating(*astuple(replace(command, operations=operations)))

        return make

    def _condition(self, place: Place) -> Condition:
        if self._rng.random() < 0.7:
            return super()._condition(place)
        low, high = between([], Decimal(self._rng.choice(_AMOUNTS)))
        return Condition(place[1], None, None, None, "unchanged", index="by_amount", low=low, high=high)


def creation_of(ledger: str, table: str, name: str, index: Index, stamps: Stamps) -> CreateIndex:
    members = ledger, table, name, (index.field,), index.unique, *origin(stamps)
    return CreateProvableIndex(*members, sum=index.sum) if index.provable else CreateIndex(*members)


def origin(stamps: Stamps) -> tuple[bytes, int, str, bytes]:
    at = stamps.now_us()
    return stamps.transaction_id(at), at, _BY, stamps.salt()
