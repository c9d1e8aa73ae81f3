"""`stele ledger` and `stele table`: create, inspect, change and delete ledgers and tables."""

from __future__ import annotations

import warnings
from collections.abc import Sequence
from typing import Annotated, Any

from cyclopts import App, Parameter

from stele.cli.options.connection import CONNECTION, SESSION, Connection, Session, Unverified
from stele.cli.process.exits import complain
from stele.cli.terminal.output import Printer, item_of
from stele.client import BlockingClient, LedgerInfo, QueryNotice, TableInfo, local

LEDGER_COLUMNS = ("name", "size", "created_at", "deletion_protection", "id", "importing")
TABLE_COLUMNS = ("name", "state", "created_seq", "id")

ledger_app = App(name="ledger", help="Create, list and delete ledgers.")
ledger_app.command(
    "stele.cli.journal.moves:move", name="move", help="Move a ledger to another cluster while it is in use."
)
table_app = App(name="table", help="Create, declare, list and drop tables.")

Fields = Annotated[list[str] | None, Parameter(negative=(), json_list=False)]


def table_item(info: TableInfo) -> dict[str, Any]:
    """A table for printing, with its declaration as text only, and only if it has one."""
    item = item_of(info) | {"declaration": None, "closed": info.declaration and info.declaration.closed}
    item.pop("warnings", None)
    item |= {"label": info.label if info.label != info.name else None, "labels": info.labels or None}
    optional = ("declaration", "definitions", "closed", "write_once_seq", "sql", "label", "labels")
    return {name: value for name, value in item.items() if value is not None or name not in optional}


def print_tables(printer: Printer, tables: Sequence[TableInfo]) -> None:
    """Print a list of tables, with a column for their labels if one has been renamed."""
    has_labels = any(each.label != each.name for each in tables)
    printer.items(map(table_item, tables), (*TABLE_COLUMNS, *["label"] * has_labels))


def warn_of_single_import(target: BlockingClient, ledger: str) -> None:
    """Warn that a cluster accepts a ledger's import only once, unless `target` already has the ledger."""
    if all(each.name != ledger for each in target.ledgers()):
        complain(
            f"a cluster takes ledger {ledger!r} only once: after this copy is finished or deleted, it "
            "refuses a newer export or another move. Rehearse in another cluster"
        )


def _warn_of_final_deletion(info: LedgerInfo) -> None:
    if info.importing or info.copy_id or info.move:
        complain(
            f"warning: once ledger {info.name!r} is deleted, this cluster refuses every import or move of it"
        )


@ledger_app.command(name="create")
def create_ledger(
    ledger: str,
    /,
    *,
    deletion_protection: bool | None = None,
    quota_size_bytes: int | None = None,
    session: Session = SESSION,
) -> None:
    """Create a ledger, or change the given settings of an existing one.

    Parameters
    ----------
    ledger
        Its name.
    deletion_protection
        Whether it refuses to be deleted. On by default for a new ledger.
    quota_size_bytes
        Maximum bytes of its contents and blocks together; 0 for no limit.
    """
    if session.local is not None:
        local.open(session.local, name=ledger).close()
    with session.open() as client:
        created = client.create_ledger(
            ledger, deletion_protection=deletion_protection, quota_size_bytes=quota_size_bytes
        )
    session.printer().item(created)
    if deletion_protection is False:
        _warn_of_final_deletion(created)


@ledger_app.command(name="list")
def list_ledgers(*, unverified: Unverified = False, session: Session = SESSION) -> None:
    """List all ledgers."""
    with session.open_unproved("a list of ledgers", unverified=unverified) as client:
        session.printer().items(client.ledgers(), LEDGER_COLUMNS)


@ledger_app.command(name="show")
def show_ledger(ledger: str, /, *, unverified: Unverified = False, session: Session = SESSION) -> None:
    """Show a ledger: its size, id and verifier key."""
    with session.open_unproved("what a server says of a ledger", unverified=unverified) as client:
        info = client.ledger(ledger).info()
    session.printer().item(info)
    if info.move is not None:
        advice = "" if info.move.state == "moved" else "; if its move was interrupted, repeat it"
        complain(f"ledger {ledger!r} is read-only in this cluster{advice}")


@ledger_app.command(name="delete")
def delete_ledger(ledger: str, /, *, connection: Connection = CONNECTION) -> None:
    """Delete a ledger with all its history. Refused while deletion protection is on.

    It does not check that a backup, an export or another cluster has a copy.
    """
    with connection.open() as client:
        for info in client.ledgers():
            if info.name == ledger:
                _warn_of_final_deletion(info)
        client.delete_ledger(ledger)


@ledger_app.command(name="correct-time")
def correct_time(ledger: str, /, *, reason: str, session: Session = SESSION) -> None:
    """Set a ledger's time back to the present, after a fast clock had advanced it.

    Correct the clocks first. Blocks with a wrong time keep it, but count as committed at the time of the
    correction. Exit code 4: the time needs no correction.

    Parameters
    ----------
    ledger
        Its name; $system for the cluster's own.
    reason
        Why. It is stored in the journal permanently, readable by everybody.
    """
    with session.open() as client:
        corrected = client.correct_time(ledger, reason=reason)
    session.printer().item(corrected)


@table_app.command(name="create")
def create_table(
    ledger: str,
    table: str,
    /,
    *,
    field: Fields = None,
    closed: bool = False,
    write_once: bool = False,
    session: Session = SESSION,
) -> None:
    """Create a table. Idempotent.

    Parameters
    ----------
    field
        A declared field or a check, as in CREATE TABLE: 'balance DECIMAL(38, 2) CHECK (balance >= 0)'.
    closed
        Refuse fields that are not declared.
    write_once
        Never update or delete a document. This cannot be undone.
    """
    with session.open() as client:
        created = client.ledger(ledger).create_table(table, field or (), closed=closed, write_once=write_once)
    session.printer().item(table_item(created))


@table_app.command(name="declare")
def declare_table(
    ledger: str,
    table: str,
    /,
    *,
    field: Fields = None,
    closed: bool | None = None,
    write_once: bool | None = None,
    session: Session = SESSION,
) -> None:
    """Change the given parts of a table's declaration, if all its documents fit.

    Parameters
    ----------
    field
        As for `stele table create`. Repeat the existing fields and checks. To remove any, use ALTER TABLE.
    closed
        Refuse fields that are not declared.
    write_once
        Never update or delete a document after this. This cannot be undone.
    """
    with session.open() as client, warnings.catch_warnings(action="ignore", category=QueryNotice):
        declared = client.ledger(ledger).declare_table(table, field, closed=closed, write_once=write_once)
    session.printer().item(table_item(declared))
    for warning in declared.warnings or ():
        complain(f"warning: {warning}")


@table_app.command(name="list")
def list_tables(ledger: str, /, *, unverified: Unverified = False, session: Session = SESSION) -> None:
    """List the tables of a ledger, including dropped ones.

    Dropped tables whose name is in use again are only in information_schema.user_tables (stele query).
    """
    with session.open_unproved("a list of tables", unverified=unverified) as client:
        print_tables(session.printer(), client.ledger(ledger).tables())


@table_app.command(name="show")
def show_table(
    ledger: str, table: str, /, *, unverified: Unverified = False, session: Session = SESSION
) -> None:
    """Show one table."""
    with session.open_unproved("the state of a table", unverified=unverified) as client:
        session.printer().item(table_item(client.ledger(ledger).table(table)))


@table_app.command(name="drop")
def drop_table(ledger: str, table: str, /, *, session: Session = SESSION) -> None:
    """Drop a table. Its history stays readable."""
    with session.open() as client:
        session.printer().item(table_item(client.ledger(ledger).drop_table(table)))
