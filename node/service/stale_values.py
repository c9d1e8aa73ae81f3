"""Removes old values of dropped columns from reads and writes (node.ledger.dropped_columns)."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import cache
from typing import Any

from msgspec.json import encode
from msgspec.structs import replace

from node.ledger.dropped_columns import dropped_in, values_in, without_fields
from node.ledger.transaction import Transaction
from node.query.messages import Write
from node.query.pages import WithoutDropped
from storage.store import Store
from storage.view import View


def current_contents(
    store: Store, view: View, transaction: Transaction | None, wanted: WithoutDropped
) -> Iterator[tuple[str, bytes]]:
    """The wanted documents that were written before the drop of a column, without its value."""
    stale_at = cache(lambda seq: wanted.names - dropped_in(store.view(view.ledger, seq), wanted.table))
    for key in wanted.keys:
        stored = view.get(wanted.table, key)
        if (found := stored if transaction is None else transaction.get(wanted.table, key)) is None:
            continue
        seq = stored.seq if stored is not None and stored.payload == found.payload else view.seq
        if found.payload and (names := stale_at(seq)):
            yield key, without_fields(found.payload, names)


def without_stale_values(
    store: Store, transaction: Transaction, writes: Sequence[Write], hash_of: Callable[[bytes], bytes]
) -> list[Write]:
    """A statement's writes without the dropped columns' values that it has only read, and not assigned."""
    view, tables = transaction.view, {each.table for each in writes}
    dropped = {table: names for table in tables if (names := dropped_in(view, table))}
    if not dropped:
        return [*writes]

    def stale_in(write: Write) -> dict[str, Any]:
        if (old := transaction.get(write.table, write.key)) is None:
            return {}
        then = store.view(view.ledger, view.seq if old.revision is None else old.revision.seq)
        return values_in(old.payload, dropped[write.table] - dropped_in(then, write.table))

    found = [*writes]
    for place, each in enumerate(writes):
        if each.document is None or each.table not in dropped:
            continue
        if not (kept := values_in(each.document, dropped[each.table].difference(each.undeclared))):
            continue
        previous = writes[max(place - 1, 0)]  # A row with a new key is a delete and then a put.
        stale = stale_in(previous if previous.document is None and previous.table == each.table else each)
        # As JSON, because Python's True equals 1.
        if repeated := [
            name for name in kept.keys() & stale.keys() if encode(kept[name]) == encode(stale[name])
        ]:
            document = without_fields(each.document, repeated)
            found[place] = replace(each, document=document, hash=each.hash and hash_of(document))
    return found
