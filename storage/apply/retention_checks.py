"""Enforces retentions and holds: when contents can be erased, and a ledger deleted."""

from __future__ import annotations

from collections.abc import Container, Sequence
from functools import partial

from stele.format.names import table_name, table_number
from stele.format.times import format_time
from stele.rules.changes import UNREQUIRE
from stele.rules.erasure import Protection
from stele.rules.errors import RuleBroken, Waiver
from stele.rules.system import check_context_free, check_file_ended
from storage import keys, rows
from storage.apply.system_facts import StoredFacts
from storage.apply.transition import Transition
from storage.commands import Expiry
from storage.erasure.holds import opened_holds
from storage.erasure.retention import deletable_at_us
from storage.errors import InvariantBroken
from storage.ledger_state import CATALOGUE_NUMBER, LedgerState, decode_entry, last_change, table_changed
from storage.outcomes import Refused


def contents_kept(
    state: LedgerState,
    transition: Transition,
    key: str,
    table_id: str,
    number: int,
    revisions: Sequence[rows.RevisionRow],
    expiry: Expiry | None,
    going: Container[bytes] = (),
) -> Refused | None:
    """The refusal to erase the contents of these revisions of a document, if a rule protects any of them.

    An automatic `expiry` is also refused if the document or its retention has changed since it was proposed.
    `going` has the storage keys of revisions to treat as erased already.
    """
    protection = protection_of(state, transition, table_id)
    if expiry is not None:
        days = None if protection.retention is None else protection.retention.erase_after_days
        stem = keys.revisions_of_table(state.number, number) + key.encode() + b"\0"
        _, newest = next(transition.revisions(stem, stem))
        if (expiry.days, expiry.version) != (days, rows.decode_revision(newest).version):
            detail = f"document {key!r} or the retention of {table_id!r} has changed: it is not erased yet"
            return Refused("retained", detail)
    facts = _facts(state, transition, going)
    written_us = max((each.at for each in revisions), default=None)
    is_older = transition.legacy.erases_kept_contexts
    try:
        check_file_ended(table_id, key, facts)
        if max(
            protection.check_not_kept(key, written_us, transition.at),
            check_context_free(table_id, key, facts, transition.at, may_be_older=is_older),
        ):
            # A replica whose own clock disagrees stops here, before it erases anything.
            transition.check_time(transition.at)
    except RuleBroken as error:
        return Refused(error.code, str(error))
    return None


def _facts(state: LedgerState, transition: Transition, going: Container[bytes] = ()) -> StoredFacts:
    return StoredFacts(state, transition, state.size, partial(protection_of, state, transition), going)


def check_imported_erasure(
    state: LedgerState, transition: Transition, table_id: str, key: str, written_us: int | None, at_us: int
) -> None:
    """Raises RuleBroken if a retention, hold or other rule forbids an imported erasure."""
    waived = transition.legacy.waived_in_imports
    facts = _facts(state, transition)
    facts.protection(table_id).check_not_kept(key, written_us, at_us, waived)
    check_context_free(table_id, key, facts, at_us, may_be_older=True)
    if Waiver.SYSTEM_DOCUMENTS not in waived:
        check_file_ended(table_id, key, facts)


def protection_of(state: LedgerState, transition: Transition, table_id: str) -> Protection:
    """The retention, holds and approval rule that restrict erasure in a table, even a replaced table."""
    found = _recorded_protection(state, transition, table_id)
    return found._replace(holds=tuple(opened_holds(found.holds, partial(transition.block, state))))


def _recorded_protection(state: LedgerState, transition: Transition, table_id: str) -> Protection:
    name, number = table_name(table_id), table_number(table_id)
    table = state.tables[name]
    if table.number == number:
        return Protection.of(table.id, table.definition, None)
    stem = keys.revisions_of_table(state.number, CATALOGUE_NUMBER) + name.encode() + b"\0"
    start = last_change(transition.disk, stem, number) or stem
    for row_key, row in transition.revisions(stem, start):
        revision = rows.decode_revision(row)
        if table_changed(revision, keys.place_of(row_key[len(stem) :])[0]) == number:
            return Protection.of(table_id, table.definition, decode_entry(revision.payload).retention)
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
        if table.entry.rules:
            detail = f"deleting ledger {state.name!r} would end the approval rules of table {table.name!r}"
            return Refused("approval-required", f"{detail}: {UNREQUIRE}")
        if table.entry.holds:
            hold = table.entry.holds[0]
            detail = f"table {table.name!r} has holds, such as {hold.id}: release them first"
            return Refused("held", detail)
    return None


def ledger_kept(state: LedgerState, transition: Transition) -> Refused | None:
    """The refusal to delete a ledger that has contents under retention or hold, or approval rules."""
    if state.phase == "copying" and not transition.legacy.keeps_unfinished_copies:
        return None
    refused = tables_kept(state)
    if refused is not None:
        return refused
    kept_us = deletable_at_us(state, transition.legacy)
    if not kept_us:
        return None
    if transition.at < kept_us:
        start = "block" if transition.legacy.keeps_ledgers_after_any_block else "write"
        detail = (
            f"ledger {state.name!r} is kept until {format_time(kept_us)}: its longest retention, of "
            f"{state.row.keep_days} days, counts from its latest {start}. Erase documents instead, once "
            "their own retention has ended"
        )
        return Refused("retained", detail)
    transition.check_time(transition.at)  # As for an erasure.
    return None
