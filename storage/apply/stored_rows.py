"""A read cache for applying one Raft entry, which prefetches most database rows in one batch."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from storage import keys, limits
from storage.commands import Command, Transact
from storage.database.disk import Disk
from storage.ledger_state import LedgerState


class StoredRows(dict[bytes, bytes | None]):
    """A read-through cache of small database rows as of before the current Raft entry; None if missing."""

    __slots__ = ("_disk",)

    def __init__(self, disk: Disk) -> None:
        self._disk = disk

    def __missing__(self, key: bytes) -> bytes | None:
        if len(self) >= limits.ENTRY_ROWS_KEPT_MAX:
            self.clear()
        row = self[key] = self._disk.get(key)
        return row

    def last_key(self, prefix: bytes) -> bytes:
        """The greatest stored key with this prefix; the prefix itself if there is none."""
        found = self._disk.last(prefix, keys.end_of(prefix))
        return prefix if found is None else found[0]

    def prefetch(self, commands: Iterable[Command], ledgers: Mapping[str, LedgerState]) -> None:
        """Reads the rows of the transactions' ids, idempotency keys and documents in one call.

        Call before the first command is applied. This only saves time: the commands may need other rows.
        """
        wanted = []
        for command in commands:
            if not isinstance(command, Transact) or (state := ledgers.get(command.ledger)) is None:
                continue
            if state.last_transaction_key == keys.BEHIND_ALL:
                state.last_transaction_key = self.last_key(state.transactions_prefix)
            if (key := state.transactions_prefix + command.tx) > state.last_transaction_key:
                self[key] = None
            else:
                wanted.append(key)
            if command.idempotency_key is not None:
                wanted.append(keys.idempotency(state.number, keys.request_hash(command.idempotency_key)))
            for operation in command.operations:
                table = state.tables.get(operation.table)
                if table and (key := table.current_prefix + operation.key.encode()) <= table.last_key:
                    wanted.append(key)
        del wanted[limits.ENTRY_ROWS_KEPT_MAX :]
        self.update(zip(wanted, self._disk.get_many(wanted), strict=True))
