"""`stele usage`: show the storage used by ledgers and tables."""

from __future__ import annotations

from stele.cli.options.connection import SESSION, Session, Unverified

LEDGER_COLUMNS = (
    "ledger",
    "tables",
    "documents",
    "revisions",
    "content_size_bytes",
    "blocks_size_bytes",
    "quota_size_bytes",
)
TABLE_COLUMNS = ("table", "documents", "revisions", "content_size_bytes")


def usage(
    ledger: str | None = None, /, *, unverified: Unverified = False, session: Session = SESSION
) -> None:
    """Show the storage used by each ledger, or by each table of one.

    It counts the contents of all revisions, as JSON without spaces. A quota limits the sum of contents and
    blocks. A node's disk needs about twice as much (docs/operate/disk.md).

    Parameters
    ----------
    ledger
        Show the tables of this ledger.
    """
    with session.open_unproved("the storage used", unverified=unverified) as client:
        if ledger is not None:
            session.printer().items(client.ledger(ledger).usage().tables, TABLE_COLUMNS)
            return
        found = ((each.name, client.ledger(each.name).usage()) for each in client.ledgers())
        session.printer().items(
            (
                {
                    "ledger": name,
                    "tables": len(tables := [table for table in each.tables if table.table != "$tables"]),
                    "documents": sum(table.documents for table in tables),
                    "revisions": sum(table.revisions for table in tables),
                    "content_size_bytes": each.content_size_bytes,
                    "blocks_size_bytes": each.blocks_size_bytes,
                    "quota_size_bytes": each.quota_size_bytes or None,
                }
                for name, each in found
            ),
            LEDGER_COLUMNS,
        )
