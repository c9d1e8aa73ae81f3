"""Keeps the values of dropped columns out of the later revisions of their rows.

DROP COLUMN rewrites no row, so a row's next write removes the value. A value that a client writes after the
drop is an ordinary undeclared field, and stays, unless it equals the old value. The commit cannot tell that
value from one that was only read and sent back, so a statement that sets it is refused.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Any

from msgspec.json import decode, encode
from msgspec.structs import replace

from node.ledger.committer import CommitError
from stele.format.canonical import canonicalize
from stele.rules.declaration import ION, Declaration
from stele.rules.redeclaration import dropped_columns
from stele.rules.updates import decode_change, fault_of
from storage.commands import Operation
from storage.store import Store


class DroppedValueSigned(CommitError):
    """A signed document has the value of a dropped column, which the leader cannot remove."""


def stale_values(
    store: Store, ledger: str, table: str, key: str, pending: Declaration | None = None
) -> dict[str, Any]:
    """A stored document's values in the columns that were dropped after its write.

    `pending` is the table's declaration in a transaction that has changed it.
    """
    if not (names := dropped_columns(pending or store.declaration(ledger, table))):
        return {}
    view = store.view(ledger)
    info = view.table(table)
    found = view.get(table, key) if info is not None and info.state == "active" else None
    if found is None or found.op != "put" or found.erased_by is not None:
        return {}
    document = decode(found.payload)
    if names := names.intersection(document):
        names -= dropped_columns(store.view(ledger, found.seq).declaration(table))
    return {name: document[name] for name in names}


def repeated(payload: bytes, stale: Iterable[dict[str, Any]]) -> dict[str, Any]:
    """The fields of a new document that repeat a stale value."""
    values = [each for found in stale for each in found.items()]
    document = decode(payload) if values else {}
    # As JSON, because Python's True equals 1.
    return {
        name: value for name, value in values if name in document and encode(document[name]) == encode(value)
    }


def without_fields(payload: bytes, names: Collection[str]) -> bytes:
    if not names:
        return payload
    document = {name: each for name, each in decode(payload).items() if name not in names}
    if type(types := document.get(ION)) is dict:  # The type of a decimal has its digits.
        document[ION] = {name: each for name, each in types.items() if name not in names}
        if not document[ION]:
            del document[ION]
    return canonicalize(document)


def removing(update: Operation, names: Collection[str]) -> Operation:
    """An update that also removes these fields, except those that it names itself."""
    if not names:
        return update
    change = decode_change(update.payload)
    named = {path[0] for path, _ in change.add + change.set} | {path[0] for path in change.remove}
    change = replace(change, remove=(*change.remove, *[(each,) for each in names if each not in named]))
    return update if fault_of(change) else replace(update, payload=encode(change))
