"""The requests of `ProvableWorkload`, and transactions that combine them as steps."""

from __future__ import annotations

import random
from collections.abc import Sequence

from msgspec.structs import asdict, replace

from chaos.simulation.declared_workload import origin
from chaos.simulation.provable_workload import ProvableWorkload
from chaos.simulation.workload import LEDGERS, Make
from node.stamps import Stamps
from stele.rules.sql import Sql
from storage.commands import (
    AlterTable,
    Command,
    CreateDeclaredTable,
    CreateIndex,
    CreateSqlTable,
    CreateTable,
    DeclareTable,
    DropIndex,
    DropTable,
    StartCounter,
    Step,
    Steps,
    Transact,
)

_Definition = CreateTable | DeclareTable | DropTable | CreateIndex | DropIndex
_SQL = None, Sql(comment="first"), Sql(comment="second")
_REQUESTS_MAX = 8


class SteppedWorkload(ProvableWorkload):
    """Some runs get a step that must fail, at any position."""

    def request(self) -> Make:
        if self._setup or self._rng.random() > 0.4:
            return super().request()
        return self.run(self._rng.choice(LEDGERS))

    def run(self, ledger: str) -> Make:
        """A transaction with the commands that a few other requests have for this ledger."""
        count = self._rng.randint(1, _REQUESTS_MAX)
        requests = [ProvableWorkload.request(self) for _ in range(count)]
        seed, found = self._rng.getrandbits(64), self._model.ledgers.get(ledger)
        checked_seq = 0 if found is None else found.size - 1
        present = {} if found is None else {name: each.sql for name, each in found.tables.items()}
        key, digest = self._idempotency(ledger)

        def make(stamps: Stamps) -> Sequence[Command]:
            rng = random.Random(seed)
            commands = [each for request in requests for each in request(stamps) if each.ledger == ledger]
            run = _combined(Steps(ledger, *origin(stamps)[:3], (), checked_seq=checked_seq), commands)
            steps = [each for step in run.steps for each in _varied(step, present, rng)]
            if rng.random() < 0.2:
                steps.insert(rng.randint(0, len(steps)), DropTable(ledger, "missing", *origin(stamps)))
            if steps and type(last := steps[-1]) is Transact:
                run, steps = replace(run, operations=last.operations), steps[:-1]
            if run.operations or not all(isinstance(each, DeclareTable) for each in steps):  # It has a block.
                run = replace(run, idempotency_key=key, request_digest=digest)
            return [replace(run, steps=tuple(steps))]

        return make


def _combined(run: Steps, commands: Sequence[Command]) -> Steps:
    """Add the commands that can be steps. Their conditions and validations become those of the run."""
    changed: set[str] = set()
    for each in commands:
        if type(each) is Transact:
            changed |= {operation.table for operation in each.operations}
            if each.conditions and not run.conditions:
                run = replace(run, conditions=each.conditions, read_seq=each.read_seq)
            each = replace(each, conditions=(), read_seq=None, idempotency_key=None)
        elif isinstance(each, DeclareTable) and each.table not in changed:  # The validation saw no step.
            run = replace(run, checked_tables=(*run.checked_tables, each.table))
            each = replace(each, checked_seq=None)
        elif isinstance(each, DeclareTable) or not isinstance(each, _Definition):
            continue
        run = replace(run, steps=(*run.steps, each))
    return run


def _varied(step: Step, present: dict[str, Sql | None], rng: random.Random) -> list[Step]:
    """The step, or its variant with properties of the dialect."""
    if rng.random() < 0.5:
        return [step]
    if isinstance(step, DeclareTable):
        return [AlterTable(**asdict(step), sql=rng.choice(_SQL), replaced_sql=present.get(step.table))]
    if isinstance(step, CreateDeclaredTable):
        counter = StartCounter(step.table, "n", 1, step.salt, replaces=rng.random() < 0.5)
        return [CreateSqlTable(**asdict(step), sql=rng.choice(_SQL)), *[counter] * rng.choice((0, 1, 1, 2))]
    return [step]
