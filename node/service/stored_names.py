"""Keeps a request from reaching another table or field than the one meant, after a rename.

Outside PostgreSQL's dialect, a table has its stored name. People also know it by its label, which may be the
stored name of another table. An id always means one table.
"""

from __future__ import annotations

from collections.abc import Iterable

from node.access.roles import Principal
from node.ledger.labels import check_unlabelled
from node.problems import Problem
from node.query.messages import Write
from node.service.statement_tables import tables_of
from stele.format.names import is_table_id, table_name
from storage.errors import TableDropped
from storage.view import TableInfo, View


def labelled_table(view: View, name: str) -> TableInfo | None:
    """The table that the dialect knows, or last knew, as `name`, if it has another stored name."""
    named = view.table(name)
    if named is not None and named.state == "active" and named.entry.label == name:
        return None
    found = [each for each in tables_of(view) if each.entry.label == name != each.name]
    return max(found, key=lambda each: (each.state == "active", each.created_seq), default=None)


def check_unambiguous(view: View, principal: Principal, table: str) -> None:
    """Raise Problem (invalid-name) if `table` is the stored name of one table, and the label of another."""
    named = None if is_table_id(table) else view.table(table)
    if named is None or (other := labelled_table(view, table)) is None:
        return
    shown = other.id if principal.may("verify", view.ledger, other.name) else "a table without your role"
    state = "is dropped" if named.state == "dropped" else f"has the label {named.entry.label!r}"
    raise Problem(
        "invalid-name",
        f"{table!r} is the stored name of {named.id}, which {state}, but PostgreSQL's dialect knows "
        f"{shown} by that name: give the id of the table that you mean, to a command of `stele` or a call",
        field="table",
    )


def stored_name(view: View, principal: Principal, table: str) -> str:
    """The stored name of a table that is given by name or id.

    Raises as `check_unambiguous`, and TableUnknown or TableDropped unless an id is that of the name's table.
    """
    check_unambiguous(view, principal, table)
    if is_table_id(table):
        view.check_table(table)
        if (named := view.table(table_name(table))) is None or named.id != table:
            raise TableDropped(table)
    return table_name(table)


def check_written_fields(view: View, writes: Iterable[Write]) -> None:
    """Raise LabelWritten if a statement sets an undeclared field that is the label of a column."""
    for write in writes:
        if write.undeclared and (info := view.table(write.table)) is not None:
            check_unlabelled(info.entry, write.undeclared)


def label_hint(view: View, principal: Principal, name: str) -> str:
    """The end of the message that there is no table `name`; empty unless it is a label."""
    found = labelled_table(view, name)
    if found is None or not principal.may("verify", view.ledger, found.name):
        return ""
    return f"; that is the label of {found.id}, whose stored name is {found.name!r}"
