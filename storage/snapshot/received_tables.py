"""Checks the changes of tables in a received store, as storage/apply/catalogue.py checks commands."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from stele.format.errors import FormatError
from stele.format.hold import check_recorded
from stele.format.signed_write import ApprovalRule, disagreeing
from storage import keys, rows
from storage.engine import Engine
from storage.errors import RulesViolated
from storage.ledger_state import (
    CATALOGUE_NUMBER,
    CATALOGUE_TABLE,
    CatalogueEntry,
    LedgerState,
    TableState,
    table_changed,
    table_id,
)
from storage.retention import Retention, RuleInvalid, check_retention, expires_sooner, holds_on

_decode_entry = msgspec.json.Decoder(CatalogueEntry).decode


class TableChange(NamedTuple):
    """A revision of the catalogue in block `seq`, about the table with this `number`."""

    seq: int
    at_us: int
    number: int
    entry: CatalogueEntry
    leaf_index: int = 0


def changes_of(received: Engine, ledger_number: int, name: str, since_seq: int) -> Iterator[TableChange]:
    """The changes of tables with this name from block `since_seq` on, the oldest first."""
    stem = keys.revisions_of_table(ledger_number, CATALOGUE_NUMBER) + name.encode() + b"\0"
    # The keys are in the order of descending blocks.
    end = stem + keys.revision_suffix(since_seq, 0) + b"\0"
    while (row := received.last(stem, end)) is not None:
        end = row[0]
        seq, leaf_index = keys.place_of(end[len(stem) :])
        revision = rows.decode_revision(row[1])
        number = table_changed(revision, seq)
        entry = _decode_entry(revision.payload)
        yield TableChange(seq, revision.at, seq if number is None else number, entry, leaf_index)


def check_table_numbers(received: Engine, found: LedgerState) -> None:
    """Check that each change creates a table, or is about the table that had the name. Raises RulesViolated.

    Rules are found by a table's name, and rows by its number: a second name would escape the rules.
    """
    for name in found.tables:
        number = None
        for change in changes_of(received, found.number, name, 0):
            if name == CATALOGUE_TABLE or change.leaf_index or change.number not in (number, change.seq):
                raise RulesViolated(
                    "table-change",
                    f"the leader's snapshot lacks a valid change of table {name!r} in block {change.seq}, of "
                    f"ledger {found.name!r}: it has the number of another table",
                )
            number = change.number


def approval_rules(table: TableState | CatalogueEntry) -> tuple[ApprovalRule, ...]:
    """The approval rules of a table, if it has any."""
    return () if table.approvals is None else table.approvals.rules


def check_tables(
    received: Engine, own: LedgerState | None, found: LedgerState, *, is_foreign: bool, is_strict: bool
) -> None:
    """Check the changes that lead from the tables of `own` to those of `found`. Raises RulesViolated.

    `own` is None if this node lacks the ledger. `is_foreign`: the changes may be of another cluster, so only
    what matters for later ones is checked. `is_strict`: the log has required STRICT_VERSION before them.
    """
    # Versions before 5 did not record the signatures of releases.
    records_releases = own is not None or is_strict
    known = {} if own is None else own.tables
    for name in sorted({*known, *found.tables} - {CATALOGUE_TABLE}):
        present = _present(known[name]) if name in known else None
        for change in changes_of(received, found.number, name, 0 if own is None else own.size):
            try:
                _check_numbers(present, change)
                if present is not None and not is_foreign:
                    _check_change(found.row.id.hex(), name, present, change, records_releases, is_strict)
            except (FormatError, RuleInvalid) as error:
                raise RulesViolated(
                    "table-change",
                    f"the leader's snapshot lacks a valid change of table {name!r} in block {change.seq}, of "
                    f"ledger {found.name!r}: {error}",
                ) from error
            present = change
        table = found.tables.get(name)
        if table is None or present is None or _rules(_present(table)) != _rules(present):
            raise RulesViolated(
                "table-change",
                f"the leader's snapshot lacks the rules of table {name!r}, of ledger {found.name!r}",
            )


def _present(table: TableState) -> TableChange:
    """A change that leads to the table's present rules."""
    entry = CatalogueEntry(
        table.name,
        (),
        "active" if table.active else "dropped",
        retention=table.retention,
        holds=table.holds,
        approvals=table.approvals,
    )
    return TableChange(0, 0, table.number, entry)


def _rules(change: TableChange) -> tuple[object, ...]:
    entry = change.entry
    return change.number, entry.state, entry.retention, entry.holds, entry.approvals


def _check_numbers(present: TableChange | None, change: TableChange) -> None:
    """Check that new holds and rules have the number of their block. Raises RuleInvalid.

    Signatures name that number: with an earlier one, those of an earlier release or removal would be valid.
    """
    after = change.entry
    holds, approvals = ((), None) if present is None else (present.entry.holds, present.entry.approvals)
    placed = [each for each in after.holds if each not in holds]
    if (
        len(placed) > 1
        or len(set(after.holds)) < len(after.holds)
        or any(each.id != change.seq for each in placed)
    ):
        raise RuleInvalid("a new hold does not have the number of its block")
    if after.approvals is None:
        if approvals is not None and change.number != change.seq:
            raise RuleInvalid("it lacks approvals of a change of the rules")
    elif after.approvals.since != change.seq and (
        after.approvals != approvals or change.number == change.seq
    ):
        raise RuleInvalid("new approval rules do not have the number of their block")


def _check_change(
    ledger: str, name: str, present: TableChange, change: TableChange, records_releases: bool, is_strict: bool
) -> None:
    """Raises RuleInvalid and FormatError."""
    before, after, table = present.entry, change.entry, table_id(name, change.number)
    is_replaced = change.number != present.number
    is_dropped = is_replaced or (before.state, after.state) == ("active", "dropped")
    if is_dropped and (approval_rules(before) or holds_on(before.holds)):
        raise RuleInvalid("it drops a table with approval rules or holds")
    if before.retention is not None and not is_replaced:
        check_retention(before.retention, after.retention or Retention(-1))
    needs_approvals = before.approvals is not None and before.approvals.rule("erase") is not None
    if needs_approvals and expires_sooner(_expiry_days(before), _expiry_days(after)):
        raise RuleInvalid("it lets contents expire sooner, and erasing them needs approvals")
    for hold in before.holds:
        if hold not in after.holds:
            is_signed = check_recorded(ledger, table, hold, after.released_by, after.released_in)
            if records_releases and not is_signed:
                raise RuleInvalid(f"it lacks the signatures that release hold {hold.id}")
    if approval_rules(before) and after.approvals is not None and after.approvals != before.approvals:
        operations = {each.operation for each in approval_rules(before)}
        is_added = is_strict and any(each.operation not in operations for each in after.approvals.rules)
        demanded = approval_rules(before) if is_added else None
        if disagreeing(ledger, table, before.approvals, after.approvals, change.at_us, demanded) is not None:
            raise RuleInvalid("it lacks approvals of a change of the rules")


def _expiry_days(entry: CatalogueEntry) -> int | None:
    return None if entry.retention is None else entry.retention.erase_after_days
