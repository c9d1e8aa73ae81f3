"""Refuse a transaction that takes too long to apply, or whose block could not be imported.

The limits of a transaction follow from two facts. Every replica applies a Raft entry without a pause, which
bounds the rows, their index entries and the conditions (storage/limits.py). And a block moves to another
cluster in one command, which bounds the bytes (node/limits.py). tests/node/ledger/test_transaction_size.py
asserts how these limits relate.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from json.encoder import encode_basestring as json_text

from node import limits
from node.ledger.committer import CommandTooLarge
from node.ledger.read_set import ReadSet
from stele.format.limits import HEADER_SIZE_BYTES_MAX, TRANSACTION_ROWS_ASSURED
from stele.format.signed_write import encode_signed
from storage import limits as storage_limits
from storage.commands import (
    CreateIndex,
    CreateProvableIndex,
    CreateTable,
    DropIndex,
    Steps,
    Transact,
    Updating,
)
from storage.store import Store
from storage.versions.legacy import legacy_at

DECLARED_VALUES_MAX = 300_000
"""The most JSON values that one command may write to declared tables, counted by commas.

Every replica checks all of these values without a pause.
"""

TOO_MANY_VALUES = f"a transaction may write {DECLARED_VALUES_MAX} values to declared tables: split it"

REVISION_SIZE_BYTES = 222
"""An imported revision without its table, key and document, if its numbers have up to 12 digits."""

BLOCK_SIZE_BYTES = HEADER_SIZE_BYTES_MAX + (4 << 10)
"""An import's command without revisions and statements: a header, a principal and an idempotency key."""


def new_read_set(store: Store) -> ReadSet:
    """An empty read set with as many entries as the cluster's version lets a command have."""
    is_small = legacy_at(store.required_version).has_small_transactions
    return ReadSet(TRANSACTION_ROWS_ASSURED if is_small else storage_limits.READ_SET_ENTRIES_MAX)


def work_of_row(are_provable: Iterable[bool]) -> int:
    """The work of writing a row, given whether each index of its table is provable."""
    return 1 + sum(storage_limits.PROVABLE_INDEX_WORK if each else 1 for each in are_provable)


def excess_work(rows: int, work: int, *, has_steps: bool) -> str | None:
    """Why a transaction may not have so much work; None if it may."""
    work_max = storage_limits.RUN_WORK_MAX if has_steps else storage_limits.TRANSACTION_WORK_MAX
    if rows <= TRANSACTION_ROWS_ASSURED or work <= work_max:
        return None
    which = "a transaction with definitions" if has_steps else "a transaction"
    return (
        f"{which} may write {work_max} rows and index entries, where an entry of a provable index counts as "
        f"{storage_limits.PROVABLE_INDEX_WORK}: split it into transactions of at most "
        f"{max(TRANSACTION_ROWS_ASSURED, rows * work_max // work)} rows"
    )


def check_size(store: Store, command: Transact) -> None:
    """Raise CommandTooLarge for a transaction beyond the limits of its work or of a block."""
    steps = command.steps if isinstance(command, Steps) else ()
    if not steps and len(command.operations) <= TRANSACTION_ROWS_ASSURED and not command.information:
        return
    rows, work = _rows_and_work(store, command)
    if (detail := excess_work(rows, work, has_steps=bool(steps))) is not None:
        raise CommandTooLarge(detail)
    for each in (*steps, command):
        if (
            isinstance(each, Transact)
            and (size_bytes := block_size_bytes(each)) > limits.COMMAND_SIZE_BYTES_MAX
        ):
            raise CommandTooLarge(
                f"the transaction's block could have {size_bytes} bytes, and {limits.COMMAND_SIZE_BYTES_MAX} "
                "is the limit: split the transaction"
            )


def block_size_bytes(command: Transact) -> int:
    """An upper bound for the size of the command that imports this transaction's block."""
    size_bytes = BLOCK_SIZE_BYTES + len(command.information)
    for each in (*command.operations, *command.system):
        size_bytes += REVISION_SIZE_BYTES + len(each.table) + len(json_text(each.key).encode())
        size_bytes += len(each.payload)
    size_bytes += sum(len(b',"signed":' + encode_signed(each.signed)) for each in command.signed if each)
    return size_bytes + (storage_limits.UPDATED_SIZE_BYTES_MAX if isinstance(command, Updating) else 0)


def _rows_and_work(store: Store, command: Transact) -> tuple[int, int]:
    state = store.machine.ledgers.get(command.ledger)
    indexes: dict[str, dict[str, bool]] = {}

    def indexes_of(name: str) -> dict[str, bool]:
        """Whether each index of a table is provable, after the steps so far."""
        if name not in indexes:
            table = None if state is None else state.tables.get(name)
            indexes[name] = (
                {}
                if table is None
                else {key: each.provable is not None for key, each in table.indexes.items()}
            )
        return indexes[name]

    rows = work = 0
    for step in (*(command.steps if isinstance(command, Steps) else ()), command):
        if isinstance(step, Transact):
            rows += len(step.operations)
            counts = Counter(each.table for each in step.operations)
            work += sum(count * work_of_row(indexes_of(table).values()) for table, count in counts.items())
        elif isinstance(step, CreateTable):
            indexes[step.table] = {}
        elif isinstance(step, CreateIndex):
            indexes_of(step.table)[step.index] = isinstance(step, CreateProvableIndex)
        elif isinstance(step, DropIndex):
            indexes_of(step.table).pop(step.index, None)
    return rows, work
