"""The requests of `DeclaredWorkload`, and provable indexes."""

from __future__ import annotations

import json
from collections.abc import Sequence

from msgspec.structs import replace

from chaos.simulation.declared import fits
from chaos.simulation.declared_workload import POSTING_KEYS, POSTINGS, DeclaredWorkload, creation_of, origin
from chaos.simulation.model import Place
from chaos.simulation.state import Index, Table
from chaos.simulation.workload import LEDGERS, Make
from node.stamps import Stamps
from storage.commands import BuildIndex, Command, CreateIndex, DropIndex, Operation, Transact

BUILD_DOCUMENTS = 16
"""The limit INDEX_BUILD_DOCUMENTS for this workload: postings are indexed in up to three steps."""

_NAMES = ("proved", "summed")
_FIELDS = ("amount", "booked", "mark", "n")


class ProvableWorkload(DeclaredWorkload):
    """Indexes of postings are never unique: the model does not know uniqueness during a build."""

    def place(self) -> Place:
        ledger, table, key = super().place()
        if self._rng.random() < 0.2:
            return ledger, POSTINGS, f"p{self._rng.randrange(POSTING_KEYS)}"
        return ledger, table, key

    def request(self) -> Make:
        kind, (ledger, name, _) = self._rng.random(), self.place()
        table = self._table(ledger, name)
        if table is None or kind > 0.35:
            return super().request()
        if name == POSTINGS and table.active and len(table.documents) < POSTING_KEYS // 2:
            return self._load(ledger, table)
        if kind < 0.15:
            return self._change_of_provable(ledger, name, table)
        steps = [
            BuildIndex(each, POSTINGS, index.created_seq)
            for each in LEDGERS
            if (postings := self._table(each, POSTINGS))
            for index in postings.indexes.values()
            if index.state == "building"
        ]
        return (lambda stamps: steps) if steps else super().request()

    def _change_of_index(self) -> Make:
        make = super()._change_of_index()
        return lambda stamps: [
            replace(each, unique=False) if isinstance(each, CreateIndex) and each.table == POSTINGS else each
            for each in make(stamps)
        ]

    def _change_of_provable(self, ledger: str, name: str, table: Table) -> Make:
        """Drops an index, or creates one, mostly on declared fields."""
        rng, index = self._rng, self._rng.choice(_NAMES)
        if index in table.indexes and (table.indexes[index].failed or rng.random() < 0.4):
            return lambda stamps: [DropIndex(ledger, name, index, *origin(stamps))]
        declared = [each.name for each in table.declaration.fields] if table.declaration else []
        fields = declared if declared and rng.random() < 0.9 else _FIELDS
        unique = name != POSTINGS and rng.random() < 0.3
        summed = rng.choice((None, *fields, *fields))
        wanted = Index(0, rng.choice(fields), unique, 0, provable=True, sum=summed)
        return lambda stamps: [creation_of(ledger, name, index, wanted, stamps)]

    def _load(self, ledger: str, table: Table) -> Make:
        """About as many postings as fit into a bucket, so that later writes split and merge it."""
        payloads = {}
        for key in (f"p{number}" for number in range(POSTING_KEYS - 4)):
            for _ in range(0 if key in table.documents else 4):
                payload = self._operation((ledger, POSTINGS, key))[3]
                if payload and fits(table.declaration, payload) and json.loads(payload).get("amount"):
                    payloads[key] = payload
                    break

        def make(stamps: Stamps) -> Sequence[Command]:
            puts = [Operation("put", POSTINGS, key, each, stamps.salt()) for key, each in payloads.items()]
            return [Transact(ledger, *origin(stamps)[:3], tuple(puts))]

        return make
