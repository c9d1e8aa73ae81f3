"""Converts the unsigned documents of commands to the stored form of their tables, on the leader."""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from node.ledger.committer import CommandTooLarge
from stele.rules.conversion import stored_payload
from storage.commands import Command, Operation, RequestApproval, Transact
from storage.store import Store

DECLARED_VALUES_MAX = 300_000
"""The most JSON values that one command may write to declared tables, counted by commas.

Every replica checks all of these values without a pause.
"""

TOO_MANY_VALUES = f"a transaction may write {DECLARED_VALUES_MAX} values to declared tables: split it"


@dataclass
class Converting:
    """Converts a command's documents to the stored form that their tables declare.

    This is the last step before the command is queued, so that it uses the newest declaration.
    """

    store: Store

    def converted(self, command: Command) -> Command:
        """The command, with its documents converted to their tables' field types. Raises CommandTooLarge."""
        if isinstance(command, Transact):
            return self._transaction(command)
        if isinstance(command, RequestApproval) and isinstance(command.wanted, Transact):
            return replace(command, wanted=self._transaction(command.wanted))
        return command

    def _transaction(self, command: Transact) -> Transact:
        changed: dict[int, Operation] = {}
        table, declaration, values = None, None, 0
        for index, operation in enumerate(command.operations):
            if operation.op != "put":
                continue
            if operation.table != table:
                table, declaration = operation.table, self.store.declaration(command.ledger, operation.table)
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
