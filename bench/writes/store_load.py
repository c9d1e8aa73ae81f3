"""Writes documents and seals to a store without a cluster."""

import random
from collections.abc import Iterable
from uuid import UUID

from bench.common.connection import BenchmarkError
from bench.common.documents import LEDGER, TABLE
from stele.rules.declaration import Declaration, Field
from storage.commands import (
    Command,
    CreateLedger,
    CreateProvableIndex,
    CreateTable,
    DeclareTable,
    Operation,
    Seal,
    Transact,
    encode_group,
)
from storage.outcomes import Committed, LedgerChanged
from storage.store import Store

LEDGER_ID = bytes(range(16))
START_US = 1_790_000_000_000_000


class Load:
    """Documents and seals for one store, stamped as by a leader, from a fixed seed."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self._random = random.Random(1)
        self._index = 0

    def begin(self) -> None:
        at, some = START_US, self._random.randbytes
        self._apply(
            CreateLedger(LEDGER, LEDGER_ID, some(16), at, "bench", True),
            CreateTable(LEDGER, TABLE, some(16), at, "bench", some(32)),
        )

    def create_index(self, fields: tuple[Field, ...], summed: Field) -> None:
        """Declare the fields, and create a provable index. Call before the first write."""
        some, names = self._random.randbytes, tuple(each.name for each in fields)
        first, second = ((some(16), START_US, "bench", some(32)) for _ in range(2))
        declaration = Declaration((*fields, summed))
        self._apply(
            DeclareTable(LEDGER, TABLE, *first, LEDGER_ID, "", declaration, False, None, None),
            CreateProvableIndex(LEDGER, TABLE, "proved", names, False, *second, sum=summed.name),
        )

    def write(self, documents: Iterable[tuple[str, bytes]], *, as_request: bool = False) -> None:
        """Write one transaction, as in a bulk load or, with an idempotency key, like a request of the SDK."""
        some = self._random.randbytes
        operations = tuple(Operation("put", TABLE, key, payload, some(32)) for key, payload in documents)
        key = f"expires-2026-10-21-{UUID(bytes=some(16), version=4)}"
        request = (key, some(16)) if as_request else (None, b"")
        self._apply(
            Transact(
                LEDGER,
                some(16),
                START_US,
                "bench",
                operations,
                idempotency_key=request[0],
                request_digest=request[1],
            )
        )

    def seal(self) -> None:
        sealed = self.store.sealed(LEDGER)
        size, root = (0, bytes(32)) if sealed is None else (sealed.size, sealed.root)
        command = Seal(LEDGER, LEDGER_ID, self._random.randbytes(16), START_US, "bench", size, root)
        self._apply(command)

    def _apply(self, *commands: Command) -> None:
        payload = encode_group(commands, START_US)
        self._index += 1
        outcomes = self.store.machine.apply(self._index, payload)
        if not all(isinstance(each, Committed | LedgerChanged) for each in outcomes):
            raise BenchmarkError(f"the store refused a command of the benchmark: {outcomes}")
        self.store.machine.work_ahead([LEDGER])
