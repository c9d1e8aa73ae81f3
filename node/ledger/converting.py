"""Converts the unsigned documents of commands to the stored form of their tables, on the leader."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from node.ledger.committer import CommandTooLarge
from node.ledger.dropped_columns import DroppedValueSigned, removing, repeated, stale_values, without_fields
from node.ledger.transaction_size import check_size
from stele.rules.conversion import stored_payload
from stele.rules.declaration import Declaration, quoted
from stele.rules.redeclaration import dropped_columns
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

DECLARED_VALUES_MAX = 300_000
"""The most JSON values that one command may write to declared tables, counted by commas.

Every replica checks all of these values without a pause.
"""

TOO_MANY_VALUES = f"a transaction may write {DECLARED_VALUES_MAX} values to declared tables: split it"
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
            declared = partial(self.store.declaration, command.ledger)
            found = self._steps(command) if type(command) is Steps else self._written(command, declared)
            check_size(self.store, found)
            return found
        if isinstance(command, RequestApproval) and isinstance(command.wanted, Transact):
            declared = partial(self.store.declaration, command.ledger)
            return replace(command, wanted=self._written(command.wanted, declared))
        return command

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
        return self._transaction(self._without_dropped(command, declared), declared)

    def _without_dropped(self, command: Transact, declared: Declared) -> Transact:
        tables = {each.table for each in command.operations}
        if not any(dropped_columns(declared(each)) for each in tables):
            return command
        operations = [*command.operations]
        stale = [
            stale_values(self.store, command.ledger, each.table, each.key, declaration)
            if (declaration := declared(each.table))
            else {}
            for each in operations
        ]
        # A row with a new key is a delete and a put.
        deleted = [
            (each.table, values)
            for each, values in zip(operations, stale, strict=True)
            if values and each.op == "delete"
        ]
        for index, each in enumerate(operations):
            if each.op == "update":
                operations[index] = removing(each, stale[index])
            elif each.op == "put":
                moved = [values for table, values in deleted if table == each.table]
                found = repeated(each.payload, [stale[index], *moved])
                if not (command.signed and command.signed[index]):
                    operations[index] = replace(each, payload=without_fields(each.payload, found))
                elif names := [quoted(name) for name, value in found.items() if value is not None]:
                    raise DroppedValueSigned(
                        f"the signed document {each.key!r} of table {each.table!r} has values of dropped "
                        f"columns: leave out {', '.join(names)}, in a statement with UPDATE … REMOVE"
                    )
        return replace(command, operations=tuple(operations))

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
