"""Keep the declarations in the ledger in step with the columns in the database."""

from __future__ import annotations

import logging

from stele.client import Conflict, ConstraintViolation, Ledger, NotFound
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


async def create(ledger: Ledger, name: str, table: Table) -> bool:
    """Create a declared table unless it exists, and return whether it is new."""
    known = {each.name: each.state for each in await ledger.tables()}
    if known.get(name) == "dropped":
        # A new table would get the contents that were erased in this one.
        raise Conflict(
            f"table {name} of the ledger is dropped: undrop it, or use `stele source remove --table`"
        )
    if name not in known:
        await ledger.create_table(name, table.field_texts)
    return name not in known


async def relax(ledger: Ledger, name: str, table: Table) -> None:
    """Undeclare the fields that the table lacks or has with another type, so that its rows fit."""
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
    """Declare the remaining columns, once all documents have their present form."""
    info = await ledger.table(name)
    declared = {each.name for each in (info.declaration or Declaration()).fields}
    pairs = zip(table.declaration.fields, table.field_texts, strict=True)
    if added := [text for each, text in pairs if each.name not in declared]:
        try:
            await ledger.declare_table(name, [*(info.definitions or ()), *added])
        except ConstraintViolation as error:
            _logger.warning("the new columns of %s stay undeclared: %s", name, error)
