"""Keep the schemas of ledger tables in step with the columns of the PostgreSQL tables that they mirror."""

from __future__ import annotations

import logging

from msgspec.structs import replace

from stele.client import Conflict, ConstraintViolation, Ledger, NotFound
from stele.query.syntax.declarations import definitions_of
from stele.rules.declaration import Declaration
from stele.source.tables import Table, identifier

_logger = logging.getLogger("stele.source")


async def check_unused(ledger: Ledger, name: str) -> None:
    """Raise Conflict if a table has documents, which a reconcile would delete."""
    try:
        documents = [each async for each in ledger.scan(name, limit=1)]
    except NotFound:
        return
    if documents:
        raise Conflict(f"table {name} of the ledger has documents of another writer: use a new ledger")


async def create(ledger: Ledger, name: str, table: Table) -> None:
    """Create a declared table unless it exists."""
    known = {each.name: each.state for each in await ledger.tables()}
    if known.get(name) == "dropped":
        # A new table would get the contents that were erased in this one.
        raise Conflict(
            f"table {name} of the ledger is dropped: undrop it, or use `stele source remove --table`"
        )
    if name not in known:
        await ledger.create_table(name, definitions_of(table.declaration))


async def relax(ledger: Ledger, name: str, table: Table) -> None:
    """Undeclare the ledger's fields whose PostgreSQL column is gone or retyped, so that new rows fit."""
    wanted = {
        each.name: (each.type, each.precision, each.scale, each.items) for each in table.declaration.fields
    }
    drops = [
        f"DROP {identifier(each.name)}"
        for each in ((await ledger.table(name)).declaration or Declaration()).fields
        if wanted.get(each.name) != (each.type, each.precision, each.scale, each.items)
    ]
    if drops:
        await ledger.query(f"ALTER TABLE {identifier(name)} {', '.join(drops)}")


async def complete(ledger: Ledger, name: str, table: Table) -> None:
    """Add `table`'s new columns to the schema of ledger table `name`, and record their PostgreSQL types.

    Call this after the documents have been resynchronized with PostgreSQL's rows.
    """
    current = (await ledger.table(name)).declaration or Declaration()
    fields = {each.name: each for each in current.fields}
    for each in table.declaration.fields:
        if each.mirrors:  # In the order of the columns.
            fields[each.name] = replace(fields.pop(each.name, each), default=each.default)
        else:
            fields.setdefault(each.name, each)
    wanted = replace(current, fields=tuple(fields.values()))
    try:
        if wanted != current:
            await ledger.declare_table(name, definitions_of(wanted))
    except ConstraintViolation as error:
        _logger.warning("the new columns of %s stay undeclared: %s", name, error)
