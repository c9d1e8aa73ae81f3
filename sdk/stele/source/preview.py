"""List the PostgreSQL tables that `stele source postgres` would replicate with the given options."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from typing import Literal, NamedTuple

import msgspec

from stele.client import Ledger
from stele.source import slots
from stele.source.database import connect, database_errors, same_server
from stele.source.options import Options
from stele.source.start import planned_start, slot_name
from stele.source.state import read_state


class Previewed(msgspec.Struct, frozen=True):
    """One table in a preview. `advice` has the SQL that fixes its problems, if any."""

    table: str
    state: Literal["followed", "insert-only", "excluded", "not followed"]
    advice: str
    ledger_table: str | None = None
    key: tuple[str, ...] = ()
    excluded: tuple[str, ...] = ()


class Preview(NamedTuple):
    """The tables that a source would follow. `advice` has the SQL needed before it can start."""

    tables: list[Previewed]
    warnings: list[str]
    advice: list[str]


async def preview(ledger: Ledger, options: Options) -> Preview:
    """List what a source would follow, without changing the database or the ledger."""
    with database_errors(), closing(connect(options.dsn)) as connection:
        name = slot_name(connection, ledger.name, await read_state(ledger), options.slot)
        slot, state = slots.find_slot(connection, name), await read_state(ledger)
        if state is not None:
            state.settings.check_key_secret(options.key_secret)
        options = replace(options, dsn=same_server(options.dsn, connection))
        start = planned_start(connection, options, name, slot, state)
    surveyed = start.surveyed
    rows = {each: Previewed(each, "not followed", advice) for each, advice in surveyed.troubles.items()}
    rows |= {each: Previewed(each, "excluded", surveyed.troubles.get(each, "")) for each in surveyed.excluded}
    warnings = [*map(str, start.gaps), *start.warnings]
    for name, entry in surveyed.settings.tables.items():
        if (table := surveyed.tables.get(name)) is not None:
            attributes = start.catalogue.tables[entry.oid].attributes
            rows[entry.sql_name] = Previewed(
                entry.sql_name,
                "insert-only" if entry.is_insert_only else "followed",
                ledger_table=name,
                key=() if entry.is_insert_only else table.key,
                excluded=tuple(each.name for each in attributes if each.name in entry.excluded),
                advice=entry.trouble,
            )
            warnings += surveyed.questions.get(name, ())
    return Preview([rows[each] for each in sorted(rows)], warnings, start.advice)
