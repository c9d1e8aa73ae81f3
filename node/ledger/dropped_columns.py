"""Keeps updates from carrying the values of dropped columns into later revisions.

DROP COLUMN rewrites no row, so a row's next update removes the value. A value that a client writes after the
drop is an ordinary undeclared field, and stays.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from msgspec.json import decode, encode
from msgspec.structs import replace

from stele.format.canonical import canonicalize
from stele.rules.declaration import ION
from stele.rules.redeclaration import dropped_columns
from stele.rules.updates import decode_change, fault_of
from storage.commands import Operation
from storage.store import Store
from storage.view import View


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
    stale = values_in(old.payload, dropped - dropped_in(store.view(ledger, old.seq), update.table))
    change = decode_change(update.payload)
    named = {path[0] for path, _ in change.add + change.set} | {path[0] for path in change.remove}
    change = replace(change, remove=(*change.remove, *[(each,) for each in stale if each not in named]))
    return update if not stale or fault_of(change) else replace(update, payload=encode(change))


def dropped_in(view: View, table: str) -> frozenset[str]:
    return (
        frozenset()
        if (info := view.table(table)) is None
        else dropped_columns(info.declaration, info.entry.sql)
    )


def values_in(payload: bytes, names: Collection[str]) -> dict[str, Any]:
    return {name: value for name, value in decode(payload).items() if name in names} if names else {}


def without_fields(payload: bytes, names: Collection[str]) -> bytes:
    document = {name: each for name, each in decode(payload).items() if name not in names}
    if type(types := document.get(ION)) is dict:  # The type of a decimal has its digits.
        document[ION] = {name: each for name, each in types.items() if name not in names}
        if not document[ION]:
            del document[ION]
    return canonicalize(document)
