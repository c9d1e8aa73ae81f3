"""The messages that Kafka and webhooks receive."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import sha256
from typing import Any, NamedTuple

import msgspec

from stele.format.names import table_name
from stele.sink.changes import RawChange
from stele.verify.history import CATALOGUE


class Event(NamedTuple):
    """One message. `id` stays the same on redelivery. Events with the same `key` must stay in order."""

    id: str
    type: str
    key: str
    body: bytes


def events_of(ledger: str, changes: Iterable[RawChange]) -> Iterator[Event]:
    """An event for each revision and erasure, in the journal's order."""
    for change in changes:
        for each in change.revisions:
            kind = "table.changed" if each.table_id == CATALOGUE else f"document.{each.op}"
            members = {"version": each.version, "document": each.data or None, "erased": each.erased}
            yield _event(ledger, change, kind, each.table_id, each.key, members)
        if (erasure := change.erasure) is not None:
            kind = "context.erased" if change.erases_context else "document.erased"
            yield _event(ledger, change, kind, erasure.table_id, erasure.key, {"versions": erasure.versions})


def _event(
    ledger: str, change: RawChange, kind: str, table_id: str, key: str, members: dict[str, Any]
) -> Event:
    # The position has the block's hash, so no id is reused in another ledger or after a recovery.
    identity = f"{change.position}/{table_id}/{key}/{members.get('version')}"
    event_id = f"{change.seq}-{sha256(identity.encode()).hexdigest()[:32]}"
    table = table_name(table_id)
    data = {"ledger": ledger, "table": table, "table_id": table_id, "key": key, **members}
    data |= {"seq": change.seq, "tx": change.tx, "principal": change.principal}
    data |= {"context": change.context or None, "context_erased": change.context_erased}
    data |= {"continues": change.continues or None}
    known = {name: value for name, value in data.items() if value is not None}
    body = msgspec.json.encode({"id": event_id, "type": kind, "timestamp": change.at, "data": known})
    return Event(event_id, kind, f"{ledger}/{table}/{key}", body)
