"""Gives out the numbers of serial and identity columns.

A counter is a document of a system table, with the first unreserved number. The leader reserves
a range with a conditional write, and gives it out from memory. A range is valid only while the document is
the one that this process has written, so another leader or another copy of the ledger ends it.

Each reservation is a block of its own. Released verifiers refuse a system table that they do not know, so
`_stele_counters` looks like a user's table to them.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass, field

from msgspec.json import decode

from node.access.roles import NODE
from node.ledger.committer import CommitUnknown, Overloaded
from node.ledger.planned import definition_condition
from node.ledger.transaction import CounterPlace, Transaction
from node.problems import Problem
from node.service.writer import Writer, refusal
from stele.format.canonical import canonicalize
from stele.format.names import table_name
from stele.query.postgres.sqlstates import NOT_SUPPORTED
from stele.rules.declaration import Declaration, field_named, identities_of
from stele.rules.field_notes import Identity
from stele.rules.system import counter_key, restart_key
from storage.commands import Condition, Operation, Transact
from storage.outcomes import Refused
from storage.view import Revision, View

RANGE_COUNT_MIN = 32
RANGE_COUNT_MAX = 65_536
"""The most serial numbers reserved in advance. Each reservation is twice the previous one."""

RANGE_SHARE_MAX = 1_024
"""A reservation takes at most 1/RANGE_SHARE_MAX of a serial column's possible values.

A failover loses the unused numbers of a reservation.
"""

RANGES_KEPT = 4_096


@dataclass
class _Range:
    """The numbers from `first` to before `end`, which the transaction `tx` has reserved."""

    tx: bytes = b""
    first: int = 0
    end: int = 0
    spare_count: int = RANGE_COUNT_MIN
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class Counters:
    """Allocates the values of serial and identity columns.

    Its methods raise Problem, and what reading and committing raise, but never CommitUnknown.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._ranges: OrderedDict[tuple[bytes, str], _Range] = OrderedDict()

    async def prepare(self, view: View) -> str:
        """Create the ledger's table of counters unless it exists, and return its name."""
        self._writer.store.check_identity(view.ledger, view.ledger_id)
        name = self._writer.store.counters_name(view.ledger)
        try:
            await self._writer.make_system_table(view.ledger, name, view.ledger_id)
        except CommitUnknown as error:
            raise _interrupted() from error
        return name

    async def take(self, transaction: Transaction, table: str, column: str, count: int) -> Sequence[int]:
        """Allocate `count` values of a serial column; fewer if the column runs out.

        A replay of a committed transaction gets the values that it committed.
        """
        if own := _unstored(transaction, table, column):
            place, first, identity = own
            taken = range(first, first + count * identity.step, identity.step)
            if taken[-1] > identity.most:
                return []
            transaction.numbers[place] = taken.stop
            return [*taken]
        repeated = self._repeated(transaction, table, column)
        found = [repeated.pop() for _ in range(min(count, len(repeated)))]
        if len(found) < count:
            found += await self._advance(transaction, table, column, count - len(found))
        if transaction.taken_numbers is not None:
            transaction.taken_numbers.setdefault((table, column), []).extend(found)
        return found

    async def _advance(self, transaction: Transaction, table: str, column: str, count: int) -> range:
        view, (key, identity) = transaction.view, _used(transaction, table, column)
        held, step = self._range(view, key), identity.step
        async with held.lock:
            stored, first = await self._read(view, key, held, identity)
            self._require_unchanged(transaction, restart_key(key))
            taken = range(first, first + count * step, step)
            if taken[-1] > identity.most:
                return range(0)
            if not held.tx or taken.stop > held.end:
                spare = min(held.spare_count, (identity.most - identity.start) // step // RANGE_SHARE_MAX)
                await self._write(view, key, held, stored, taken.stop + spare * step)
                held.spare_count = min(2 * held.spare_count, RANGE_COUNT_MAX)
            held.first = taken.stop
            return taken

    async def skip_to(self, transaction: Transaction, table: str, column: str, number: int) -> None:
        """Make `number` the next value of a serial column, unless the counter is already there or beyond."""
        if own := _unstored(transaction, table, column):
            place, first, _ = own
            transaction.numbers[place] = max(first, number)
            return
        view, (key, identity) = transaction.view, _used(transaction, table, column)
        held = self._range(view, key)
        async with held.lock:
            stored, first = await self._read(view, key, held, identity)
            if number > first:
                await self._write(view, key, held, stored, number)
                held.first = number

    async def restart(self, transaction: Transaction, table: str, column: str, number: int) -> None:
        """Set the next value of a serial column. Raises Problem if a stored counter would go back."""
        if _unstored(transaction, table, column):
            transaction.restart_counter(table, column, number)
            return
        view, (key, identity) = transaction.view, _used(transaction, table, column)
        held = self._range(view, key)
        async with held.lock:
            stored, first = await self._read(view, key, held, identity)
            if number < first:
                detail = f"a counter never goes back: restart column {column!r} with {first} or more"
                raise Problem("query-invalid", detail, sqlstate=NOT_SUPPORTED)
            await self._write(view, key, held, stored, number)
            held.first = number

    async def restart_all(self, transaction: Transaction, table: str) -> None:
        """Return the counters of a table that TRUNCATE has emptied to their first values."""
        view = transaction.view
        for column, identity in identities_of(view.declaration(table)).items():
            if not transaction.is_new(table):
                if not view.has_counter(view.id_of(table), column):
                    continue
                key = counter_key(view.id_of(table), column)
                async with (held := self._range(view, key)).lock:
                    held.end = held.first  # The next number needs a reservation, which the commit notices.
                    self._require_unchanged(transaction, key)
            transaction.restart_counter(table, column, identity.start)

    async def require_unused(self, transaction: Transaction, table: str) -> None:
        """Let the commit fail if another transaction has ever advanced a counter of the table."""
        view = transaction.view
        for column in () if transaction.is_new(table) else identities_of(view.declaration(table)):
            name, key = await self.prepare(view), counter_key(view.id_of(table), column)
            transaction.counter_conditions[key] = _at_version(name, key, None)

    def _require_unchanged(self, transaction: Transaction, key: str) -> None:
        store, ledger = self._writer.store, transaction.view.ledger
        if key not in transaction.counter_conditions:
            name = store.counters_name(ledger)
            transaction.counter_conditions[key] = _at_version(name, key, store.view(ledger).get(name, key))

    def _range(self, view: View, key: str) -> _Range:
        found = self._ranges.setdefault((view.ledger_id, key), _Range())
        self._ranges.move_to_end((view.ledger_id, key))
        if len(self._ranges) > RANGES_KEPT:
            self._ranges.popitem(last=False)
        return found

    async def _read(
        self, view: View, key: str, held: _Range, identity: Identity
    ) -> tuple[Revision | None, int]:
        """Return a counter's newest revision and its first free number.

        Invalidates the reserved numbers in `held` if another transaction has written the counter since.
        """
        name, store = await self.prepare(view), self._writer.store
        stored = store.view(view.ledger).get(name, key)
        if stored is not None and stored.tx == held.tx:
            return stored, max(held.first, identity.start)
        held.tx = b""
        await self._writer.reads.strong()  # After a change of leader, the store may lag behind.
        store.check_identity(view.ledger, view.ledger_id)
        stored = store.view(view.ledger).get(name, key)
        first = identity.start if stored is None else int(decode(stored.payload)["next"])
        return stored, max(first, identity.start)

    async def _write(self, view: View, key: str, held: _Range, stored: Revision | None, end: int) -> None:
        writer, name = self._writer, self._writer.store.counters_name(view.ledger)
        put = Operation("put", name, key, canonicalize({"next": str(end)}), writer.stamps.salt())
        conditions = [_at_version(name, key, stored)]
        if stored is None:  # A rename may have replaced a counter that was never used.
            conditions.append(
                definition_condition(table_name(key.partition(":")[0]), view, writer.store.view(view.ledger))
            )
        tx, at_us = writer.new_stamp()
        command = Transact(
            view.ledger,
            tx,
            at_us,
            NODE.name,
            (),
            (*conditions,),
            view.seq,
            ledger_id=view.ledger_id,
            system=(put,),
        )
        held.tx = b""  # After an unknown outcome, the range may be smaller than it was.
        try:
            outcome = await writer.committer.submit(command)
        except CommitUnknown as error:
            raise _interrupted() from error
        if isinstance(outcome, Refused):
            raise _interrupted() if outcome.reason == "version-mismatch" else refusal(outcome)
        held.tx, held.end = tx, end

    def _repeated(self, transaction: Transaction, table: str, column: str) -> list[int]:
        """The serial values that a replayed transaction has yet to take over from its original commit.

        The largest value is first. Outside a replay, these are the values of a statement's earlier run.
        """
        if (seq := transaction.replayed_seq) is None:
            return transaction.replayed_numbers.get((table, column), [])
        if (table, column) not in transaction.replayed_numbers:
            before, store = transaction.view, self._writer.store
            journal, after = store.journal(before.ledger), store.view(before.ledger, seq)
            keys = {
                each.key for each in journal.own_leaves(journal.block(seq)) if table_name(each.table) == table
            }
            old, new = (
                {
                    decode(each.payload).get(column)
                    for key in keys
                    if (each := view.get(table, key)) and each.payload
                }
                for view in (before, after)
            )
            numbers = sorted([int(each) for each in new - old if each is not None], reverse=True)
            transaction.replayed_numbers[table, column] = numbers
        return transaction.replayed_numbers[table, column]


def _at_version(table: str, key: str, stored: Revision | None) -> Condition:
    version = None if stored is None else stored.version
    return Condition(table, key, None, version, "absent" if stored is None else "version")


def _used(transaction: Transaction, table: str, column: str) -> tuple[str, Identity]:
    """As `_counter`, for a transaction that moves the stored counter, and so has not replaced it."""
    key, identity = _counter(transaction.view, table, column)
    transaction.counter_conditions.pop(key, None)
    return key, identity


def _counter(view: View, table: str, column: str) -> tuple[str, Identity]:
    """Return (document key of a column's counter, the column's identity settings)."""
    info = view.table(table)
    found = info and field_named((info.declaration or Declaration()).fields, column)
    if info is None or found is None or (identity := found.notes.identity) is None:
        raise Problem("condition-failed", f"table {table!r} was altered meanwhile: repeat the statement")
    return counter_key(info.id, found.name), identity


def _unstored(transaction: Transaction, table: str, column: str) -> tuple[CounterPlace, int, Identity] | None:
    """The place, next number and settings of a counter that the transaction keeps; None for any other."""
    if not (transaction.is_new(table) or transaction.pending.restarts):
        return None
    _, identity = _counter(transaction.view, table, column)
    if (place := transaction.counter_place(table, column)) is None:
        return None
    return place, max(transaction.numbers.get(place, identity.start), identity.start), identity


def _interrupted() -> Overloaded:
    return Overloaded("the reservation of numbers was interrupted: repeat the statement")
