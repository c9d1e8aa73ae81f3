"""Enforces retentions and holds: when contents can be erased, and a ledger deleted."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from stele.format.hold import Hold
from stele.format.times import format_time
from storage import keys, rows
from storage.apply.approved import rules_in_force
from storage.apply.transition import Transition
from storage.command_versions import IMPORT_DELETION_VERSION
from storage.commands import Expiry
from storage.errors import InvariantBroken
from storage.ledger_state import (
    CATALOGUE_NUMBER,
    CatalogueEntry,
    LedgerState,
    last_change,
    table_changed,
)
from storage.outcomes import Refused
from storage.retention import Retention, holds_on, kept_until_us, ledger_kept_until_us

_decode_entry = msgspec.json.Decoder(CatalogueEntry).decode


def contents_kept(
    state: LedgerState,
    transition: Transition,
    key: str,
    table_id: str,
    number: int,
    revisions: Sequence[rows.RevisionRow],
    expiry: Expiry | None,
) -> Refused | None:
    """The refusal to erase the contents of these revisions of a document, if a rule protects any of them.

    Also if they are erased because of an `expiry` that is outdated.
    """
    retention, holds = rules_of(state, transition, table_id, number)
    if expiry is not None:
        days = None if retention is None else retention.erase_after_days
        stem = keys.revisions_of_table(state.number, number) + key.encode() + b"\0"
        _, newest = next(transition.revisions(stem, stem))
        if (expiry.days, expiry.version) != (days, rows.decode_revision(newest).version):
            detail = f"document {key!r} or the retention of {table_id!r} has changed: it is not erased yet"
            return Refused("retained", detail)
    if retention is None and not holds:
        return None
    newest_at = max((each.at for each in revisions), default=0)
    kept = kept_until_us(retention if revisions else None, holds, key, newest_at)
    if isinstance(kept, Hold):
        detail = f"document {key!r} is on hold {kept.id} ({kept.reason}): nothing of it can be erased"
        return Refused("held", detail)
    if not kept:
        return None
    if transition.at < kept:
        detail = f"contents of {table_id!r} are kept: those of document {key!r} until {format_time(kept)}"
        return Refused("retained", detail)
    # A replica whose own clock disagrees stops here, before it erases anything.
    transition.check_time(transition.at)
    return None


def rules_of(
    state: LedgerState, transition: Transition, table_id: str, number: int
) -> tuple[Retention | None, tuple[Hold, ...]]:
    """The rules of a table, which may have been dropped and its name reused."""
    name = table_id.partition("@")[0]
    table = state.tables[name]
    if table.number == number:
        return table.retention, holds_on(table.holds)
    stem = keys.revisions_of_table(state.number, CATALOGUE_NUMBER) + name.encode() + b"\0"
    start = last_change(transition.disk, stem, number) or stem
    for row_key, row in transition.revisions(stem, start):
        revision = rows.decode_revision(row)
        if table_changed(revision, keys.place_of(row_key[len(stem) :])[0]) == number:
            return _decode_entry(revision.payload).retention, holds_on(table.holds, table_id)
    raise InvariantBroken(f"ledger {state.number}: the catalogue lacks table {table_id!r}")


def deletion_protected(state: LedgerState) -> Refused | None:
    """The refusal to delete a ledger whose deletion protection is on."""
    if not state.row.deletion_protection:
        return None
    detail = f"ledger {state.name!r} is protected from deletion; turn deletion_protection off first"
    return Refused("deletion-protected", detail)


def tables_kept(state: LedgerState) -> Refused | None:
    """The refusal to delete a ledger that has holds or approval rules."""
    for _, table in sorted(state.tables.items()):  # Their order in memory changes with a restart.
        refused = rules_in_force(table, f"deleting ledger {state.name!r}")
        if refused is not None:
            return refused
        if table.holds:
            hold = table.holds[0]
            detail = f"table {table.name!r} has holds, such as {hold.id} ({hold.reason}): release them first"
            return Refused("held", detail)
    return None


def ledger_kept(state: LedgerState, transition: Transition) -> Refused | None:
    """The refusal to delete a ledger that has contents under retention or hold, or approval rules."""
    if state.is_copy and transition.required_version >= IMPORT_DELETION_VERSION:
        return None
    refused = tables_kept(state)
    if refused is not None:
        return refused
    kept_us = ledger_kept_until_us(state.row, state.last_at)
    if not kept_us:
        return None
    if transition.at < kept_us:
        detail = (
            f"ledger {state.name!r} is kept until {format_time(kept_us)}: its longest retention, of "
            f"{state.row.keep_days} days, counts from its latest block. Erase documents instead, once their "
            "own retention has ended"
        )
        return Refused("retained", detail)
    transition.check_time(transition.at)  # As for an erasure.
    return None
