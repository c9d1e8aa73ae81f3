"""The commit conditions that the definitions with which statements were planned still hold."""

from __future__ import annotations

from msgspec.structs import replace

from stele.rules.table import TableEntry
from storage.commands import Condition
from storage.ledger_state import CATALOGUE_TABLE
from storage.view import View


def for_statements(entry: TableEntry) -> TableEntry:
    """The entry without the members that no plan uses. They can be large, and each statement would send them.

    The commit enforces holds, retention and approvals, and `Table.indexes` has the indexes that are ready.
    """
    return replace(
        entry,
        created_seq=None,
        undropped_seq=None,
        indexes=(),
        retention=None,
        approvals=None,
        holds=(),
        released_by=(),
        released_in=None,
    )


def definition_condition(table: str, snapshot: View, newest: View | None) -> Condition:
    """The condition that a table's entry is that of `snapshot`, or that of `newest` if it plans alike."""
    if newest is not None and newest.table_use(CATALOGUE_TABLE).last_seq > snapshot.seq:
        then, now = snapshot.table(table), newest.table(table)
        revision = newest.get(CATALOGUE_TABLE, table)
        if then and now and revision and for_statements(then.entry) == for_statements(now.entry):
            return Condition(CATALOGUE_TABLE, table, None, revision.version, "version")
    return Condition(CATALOGUE_TABLE, table, None, None, "unchanged")
