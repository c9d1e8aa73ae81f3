"""Converts the unsigned documents of commands to the stored form of their tables, on the leader."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from node.ledger.committer import CommandTooLarge
from node.ledger.dropped_columns import removing_stale_values
from node.ledger.labels import check_unlabelled, written_names
from node.ledger.transaction_size import DECLARED_VALUES_MAX, TOO_MANY_VALUES, check_size
from stele.rules.conversion import stored_payload
from stele.rules.declaration import Declaration
from storage.commands import (
    Command,
    CreateDeclaredTable,
    CreateTable,
    DeclareTable,
    Operation,
    RequestApproval,
    Step,
    Steps,
    Transact,
)
from storage.limits import STEPS_MAX
from storage.store import Store

TOO_MANY_STEPS = (
    f"a transaction may have {STEPS_MAX} steps, which are definitions and the groups of writes between "
    "them: split it"
)

Declared = Callable[[str], Declaration | None]
"""Gives a table's declaration by its name."""


@dataclass
class Converting:
    """Converts a command's documents to the stored form that their tables declare.

    This is the last step before the command is queued, so that it uses the newest declaration.
    """

    store: Store

    def converted(self, command: Command) -> Command:
        """The command, with its documents converted to their tables' field types. Raises CommitError."""
        if isinstance(command, Transact):
            if not command.information:  # Statements may keep such a field, and are checked when they run.
                self._check_labels(command)
            declared = partial(self.store.declaration, command.ledger)
            found = self._steps(command) if type(command) is Steps else self._written(command, declared)
            check_size(self.store, found)
            return found
        if isinstance(command, RequestApproval) and isinstance(command.wanted, Transact):
            declared = partial(self.store.declaration, command.ledger)
            return replace(command, wanted=self._written(command.wanted, declared))
        return command

    def _check_labels(self, command: Transact) -> None:
        if (state := self.store.machine.ledgers.get(command.ledger)) is None:
            return
        for each in command.operations:
            if (table := state.tables.get(each.table)) is not None and table.active and each.payload:
                check_unlabelled(table.entry, written_names(each.op, each.payload))

    def _steps(self, command: Steps) -> Transact:
        """Convert each step's documents to the declarations that the steps before it leave."""
        if len(command.steps) > STEPS_MAX:
            raise CommandTooLarge(TOO_MANY_STEPS)
        if sum(each.payload.count(b",") for each in command.all_operations) > DECLARED_VALUES_MAX:
            raise CommandTooLarge(TOO_MANY_VALUES)
        pending: dict[str, Declaration | None] = {}

        def declared(table: str) -> Declaration | None:
            return pending[table] if table in pending else self.store.declaration(command.ledger, table)

        steps: list[Step] = []
        for step in command.steps:
            if isinstance(step, Transact):
                step = self._written(replace(step, ledger=command.ledger), declared)
            elif isinstance(step, CreateDeclaredTable | DeclareTable):
                pending[step.table] = step.declaration
            elif isinstance(step, CreateTable):
                pending[step.table] = None
            steps.append(step)
        return self._written(replace(command, steps=tuple(steps)), declared)

    def _written(self, command: Transact, declared: Declared) -> Transact:
        if any(each.op == "update" for each in command.operations):
            operations = [
                removing_stale_values(self.store, command.ledger, each) if each.op == "update" else each
                for each in command.operations
            ]
            command = replace(command, operations=tuple(operations))
        return self._transaction(command, declared)

    def _transaction(self, command: Transact, declared: Declared) -> Transact:
        changed: dict[int, Operation] = {}
        table, declaration, values = None, None, 0
        for index, operation in enumerate(command.operations):
            if operation.op != "put":
                continue
            if operation.table != table:
                table, declaration = operation.table, declared(operation.table)
            if declaration is None:
                continue
            values += operation.payload.count(b",")
            if values > DECLARED_VALUES_MAX:
                raise CommandTooLarge(TOO_MANY_VALUES)
            if command.signed and command.signed[index] is not None:
                continue
            if (payload := stored_payload(declaration, operation.payload)) is not operation.payload:
                changed[index] = replace(operation, payload=payload)
        if not changed:
            return command
        return replace(
            command, operations=tuple([changed.get(*each) for each in enumerate(command.operations)])
        )
