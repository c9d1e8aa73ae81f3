"""Checks the changes of tables in a received store, as storage/apply/catalogue.py checks commands."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from stele.format.errors import FormatError
from stele.rules.changes import check_change, table_of
from stele.rules.errors import ApprovalsMissing, RuleBroken, Waiver
from stele.rules.table import TableEntry
from storage import keys, rows
from storage.database.engine import Engine
from storage.errors import RulesViolated
from storage.ledger_state import CATALOGUE_NUMBER, CATALOGUE_TABLE, LedgerState, decode_entry


class TableChange(NamedTuple):
    """A revision of the catalogue in block `seq`, about the table with this `number`."""

    seq: int
    at_us: int
    number: int
    entry: TableEntry
    leaf_index: int
    prev_seq: int | None


def changes_of(received: Engine, ledger_number: int, name: str, since_seq: int) -> Iterator[TableChange]:
    """The changes of tables with this name from block `since_seq` on, the oldest first."""
    stem = keys.revisions_of_table(ledger_number, CATALOGUE_NUMBER) + name.encode() + b"\0"
    # The keys are in the order of descending blocks.
    end = stem + keys.revision_suffix(since_seq, 0) + b"\0"
    while (row := received.last(stem, end)) is not None:
        end = row[0]
        seq, leaf_index = keys.place_of(end[len(stem) :])
        revision = rows.decode_revision(row[1])
        entry = decode_entry(revision.payload)
        number = entry.number(seq, revision.prev_seq)
        yield TableChange(
            seq, revision.at, seq if number is None else number, entry, leaf_index, revision.prev_seq
        )


def check_table_numbers(received: Engine, found: LedgerState) -> None:
    """Check that each catalogue revision creates a table, or keeps the table number that its name had.

    Rules are looked up by table name, and rows by table number. So a second name for the same number would
    give access to the rows without their rules. Raises RulesViolated.
    """
    for name in found.tables:
        number = None
        for change in changes_of(received, found.number, name, 0):
            if name == CATALOGUE_TABLE or change.leaf_index or change.number not in (number, change.seq):
                raise _invalid(found, name, change, "it has the number of another table")
            number = change.number


def check_tables(received: Engine, own: LedgerState | None, found: LedgerState, waived: Waiver) -> None:
    """Check a snapshot's new catalogue changes against the tables' rules. Raises RulesViolated.

    `found` is the snapshot's ledger. `own` is this node's, or None if this node lacks the ledger.
    """
    known = {} if own is None else own.tables
    for name in sorted({*known, *found.tables} - {CATALOGUE_TABLE}):
        before = known[name].definition if name in known else None
        for change in changes_of(received, found.number, name, 0 if own is None else own.size):
            try:
                after = table_of(name, change.entry, change.seq, change.prev_seq)
                check_change(found.row.id.hex(), before, after, change.seq, change.at_us, waived)
            except ApprovalsMissing as error:
                raise _invalid(found, name, change, "it lacks approvals of a change of the rules") from error
            except RuleBroken as error:
                raise _invalid(found, name, change, error.fact) from error
            except FormatError as error:
                raise _invalid(found, name, change, str(error)) from error
            before = after
        if name not in found.tables or found.tables[name].definition != before:
            raise RulesViolated(
                "table-change",
                f"the leader's snapshot lacks the rules of table {name!r}, of ledger {found.name!r}",
            )


def _invalid(found: LedgerState, name: str, change: TableChange, why: str) -> RulesViolated:
    what = f"a valid change of table {name!r} in block {change.seq}, of ledger {found.name!r}"
    return RulesViolated("table-change", f"the leader's snapshot lacks {what}: {why}")
