"""Keeps updates from carrying the values of dropped columns into later revisions.

DROP COLUMN rewrites no row, so a row's next update removes the value. A value that a client writes after the
drop is an ordinary undeclared field, and stays.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import TYPE_CHECKING, Any

from msgspec.json import decode, encode
from msgspec.structs import replace

from stele.format.canonical import canonicalize
from stele.rules.declaration import ION
from stele.rules.redeclaration import dropped_columns
from stele.rules.updates import decode_change, fault_of
from storage.commands import Operation
from storage.store import Store
from storage.view import View

if TYPE_CHECKING:
    from node.ledger.transaction import Transaction
    from node.query.messages import Write


def without_stale_values(
    store: Store, transaction: Transaction, writes: Sequence[Write], hash_of: Callable[[bytes], bytes]
) -> list[Write]:
    """A statement's writes without the dropped columns' values that it has only read, and not assigned."""
    view, tables = transaction.view, {each.table for each in writes}
    dropped = {table: names for table in tables if (names := _dropped_in(view, table))}
    if not dropped:
        return [*writes]

    def stale_in(write: Write) -> dict[str, Any]:
        if (old := transaction.get(write.table, write.key)) is None:
            return {}
        then = store.view(view.ledger, view.seq if old.revision is None else old.revision.seq)
        return _values_in(old.payload, dropped[write.table] - _dropped_in(then, write.table))

    found = [*writes]
    for place, each in enumerate(writes):
        if each.document is None or each.table not in dropped:
            continue
        if not (kept := _values_in(each.document, dropped[each.table].difference(each.undeclared))):
            continue
        previous = writes[max(place - 1, 0)]  # A row with a new key is a delete and then a put.
        stale = stale_in(previous if previous.document is None and previous.table == each.table else each)
        # As JSON, because Python's True equals 1.
        if repeated := [
            name for name in kept.keys() & stale.keys() if encode(kept[name]) == encode(stale[name])
        ]:
            document = _without_fields(each.document, repeated)
            found[place] = replace(each, document=document, hash=each.hash and hash_of(document))
    return found


def removing_stale_values(store: Store, ledger: str, update: Operation) -> Operation:
    """An update that also removes the values of dropped columns, except those that it names itself."""
    state = store.machine.ledgers.get(ledger)
    table = None if state is None else state.tables.get(update.table)
    if (
        table is None
        or not table.active
        or not (dropped := dropped_columns(table.entry.declaration, table.entry.sql))
    ):
        return update
    old = store.view(ledger).get(update.table, update.key)
    if old is None or old.op != "put" or old.erased_by is not None:
        return update
    stale = _values_in(old.payload, dropped - _dropped_in(store.view(ledger, old.seq), update.table))
    change = decode_change(update.payload)
    named = {path[0] for path, _ in change.add + change.set} | {path[0] for path in change.remove}
    change = replace(change, remove=(*change.remove, *[(each,) for each in stale if each not in named]))
    return update if not stale or fault_of(change) else replace(update, payload=encode(change))


def _dropped_in(view: View, table: str) -> frozenset[str]:
    return (
        frozenset()
        if (info := view.table(table)) is None
        else dropped_columns(info.declaration, info.entry.sql)
    )


def _values_in(payload: bytes, names: Collection[str]) -> dict[str, Any]:
    return {name: value for name, value in decode(payload).items() if name in names} if names else {}


def _without_fields(payload: bytes, names: Collection[str]) -> bytes:
    document = {name: each for name, each in decode(payload).items() if name not in names}
    if type(types := document.get(ION)) is dict:  # The type of a decimal has its digits.
        document[ION] = {name: each for name, each in types.items() if name not in names}
        if not document[ION]:
            del document[ION]
    return canonicalize(document)
