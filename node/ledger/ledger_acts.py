"""Creates, changes, imports, moves and deletes ledgers (an "act"), and records who did so in $access.

These commands have no field for a principal, and a deletion leaves no journal. So the record is a second
command in the same Raft entry, and both are applied or neither.

The leader proposes an act only after it has applied all earlier commands. It therefore knows in advance
whether the act will be refused, and can record the final root hash of a ledger that is being deleted.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

import structlog

from node.ledger.committer import Committer
from node.ledger.own_ledgers import ACCESS_LEDGER, LEDGERS_TABLE, WRITTEN_BY
from node.ledger.reads import Reads
from node.stamps import Stamps
from stele.format.block import parse_header
from stele.format.canonical import canonicalize
from storage.apply.imported import id_to_import
from storage.apply.machine import LedgerAct
from storage.commands import (
    Command,
    CreateLedger,
    CreateTable,
    DropLedger,
    Import,
    MoveLedger,
    Operation,
    SetLedger,
    Transact,
)
from storage.limits import LEDGERS_MAX
from storage.outcomes import LedgerChanged, Outcome, Refused
from storage.store import Store
from storage.versions.command_versions import LATEST_VERSION

Record = dict[str, str | int]

_log = structlog.get_logger("node.access")


@dataclass
class LedgerActs:
    """Creates, changes and deletes ledgers, on the leader."""

    store: Store
    committer: Committer
    stamps: Stamps
    reads: Reads

    def __post_init__(self) -> None:
        self._removed_ids: deque[str] = deque(maxlen=LEDGERS_MAX)
        """Ids of ledgers whose removal is recorded in $access, so that an import does not record it again."""

    async def submit(self, command: LedgerAct, by: str) -> Outcome:
        """Commit a command on a whole ledger, such as its deletion; return the outcome, even a refusal.

        If the command changes anything, $access records it with the principal `by`. Raises what Reads.strong
        and Committer.submit raise.
        """
        # Many clients may do this at their start, and each act takes a Raft entry of its own.
        if self._changes_nothing(command):
            await self.reads.strong()
            if self._changes_nothing(command):
                return LedgerChanged(created=False)
        record: Record = {}

        def recording(at_us: int) -> list[Command]:
            if self.store.machine.accepts(command, at_us):
                record.update(self._record(command))
                if isinstance(command, DropLedger):
                    self._removed_ids.append(self.store.id_of(command.ledger).hex())
            return self._writing(command.ledger, by, record) if record else []

        outcome = await self.committer.submit_first(command, recording)
        if record:
            _log.info("a ledger was changed", ledger=command.ledger, principal=by, **record)
            if self.store.ledger(ACCESS_LEDGER) is None:
                _log.error("only this log records the change: the cluster has too many ledgers for $access")
        return outcome

    async def submit_import(self, command: Import, by: str, check: Callable[[], None]) -> Outcome:
        """Commit a step of an import, as Committer.commit_step does.

        The state machine deletes an imported ledger whose data contradicts a state root in its own journal.
        The leader cannot predict that, so it records such a deletion in $access afterwards.
        """
        info, first_id = self.store.ledger(command.ledger), id_to_import(command)
        ledger_id = None if info is None else info.id.hex()
        if first_id is None:
            outcome = await self.committer.commit_step(command, check=check)
        else:
            if self.store.required_version < LATEST_VERSION:
                # Admission proposes the newest version, which these blocks may need. They would overtake it.
                self.committer.admit(command)
                await self.committer.settle()
            if self.store.machine.accepts(command, self.stamps.now_us()):
                ledger_id = first_id
            outcome = await self.submit(command, by)
        is_gone = self.store.ledger(command.ledger) is None and ledger_id not in self._removed_ids
        if ledger_id and is_gone and isinstance(outcome, Refused) and outcome.reason == "import-refused":
            self._removed_ids.append(ledger_id)
            record: Record = {"act": "discard", "ledger_id": ledger_id, "reason": outcome.detail}
            for each in self._writing(command.ledger, by, record):
                await self.committer.submit(each)
        return outcome

    def _changes_nothing(self, command: LedgerAct) -> bool:
        info = self.store.ledger(command.ledger)
        if info is not None and isinstance(command, SetLedger):
            return command.ledger_id in (b"", info.id) and not self._record(command)
        return info is not None and isinstance(command, CreateLedger)

    def _record(self, command: LedgerAct) -> Record:
        """The audit record for an acceptable command on a whole ledger; empty if it changes nothing."""
        if isinstance(command, CreateLedger):
            protected = command.deletion_protection
            return {"act": "create", "ledger_id": command.id.hex(), "deletion_protection": protected}
        if isinstance(command, Import):
            return {"act": "import", "ledger_id": parse_header(command.blocks[0].header).ledger}
        state = self.store.machine.ledgers[command.ledger]
        row = state.row
        record: Record = {"ledger_id": row.id.hex(), "size": state.size}
        if isinstance(command, DropLedger):
            return record | {"act": "delete", "root": self.store.journal(state.name).root(state.size).hex()}
        if isinstance(command, MoveLedger):
            is_new = command.state != ("live" if row.move is None else row.move.state)
            return (
                record | {"act": "move", "state": command.state, "target": command.target} if is_new else {}
            )
        changed = {
            name: value
            for name in ("deletion_protection", "quota_size_bytes")
            if (value := getattr(command, name)) not in (None, getattr(row, name))
        }
        return record | {"act": "change", **changed} if changed else {}

    def _writing(self, ledger: str, by: str, record: Record) -> list[Command]:
        """The commands that store an audit record in $access.

        The record's key is only a transaction id, because some roles may see keys but not contents.
        """
        stamps, commands = self.stamps, list[Command]()
        at_us = stamps.now_us()
        if self.store.ledger(ACCESS_LEDGER) is None:
            tx = stamps.transaction_id(at_us)
            commands.append(CreateLedger(ACCESS_LEDGER, stamps.ledger_id(), tx, at_us, WRITTEN_BY, True))
        if commands or self.store.view(ACCESS_LEDGER).table(LEDGERS_TABLE) is None:
            tx = stamps.transaction_id(at_us)
            commands.append(CreateTable(ACCESS_LEDGER, LEDGERS_TABLE, tx, at_us, WRITTEN_BY, stamps.salt()))
        tx, document = (
            stamps.transaction_id(at_us),
            canonicalize({"ledger": ledger, "principal": by, **record}),
        )
        put = Operation("put", LEDGERS_TABLE, tx.hex(), document, stamps.salt())
        return [*commands, Transact(ACCESS_LEDGER, tx, at_us, by, (put,))]
