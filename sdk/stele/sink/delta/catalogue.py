"""The Delta table `catalogue`, which lists the copied tables. Its commits hold the sink's progress."""

from __future__ import annotations

import msgspec
import pyarrow as pa
from msgspec.structs import asdict

from stele.format.names import make_table_id
from stele.rules.sql import NO_SQL
from stele.sink.changes import RawChange
from stele.sink.delta.columns import Column
from stele.sink.delta.table import Table
from stele.sink.destination import Progress
from stele.sink.errors import DestinationRefused
from stele.verify.history import CATALOGUE

FOLDER = "catalogue"
PROGRESS = "stele.progress"
WRITER = "stele.writer"


class Entry(msgspec.Struct, frozen=True):
    """A table of the ledger. `fields` are its declared fields as JSON."""

    id: str
    name: str
    state: str
    folder: str
    fields: str

    def declared(self) -> tuple[Column, ...]:
        return msgspec.json.decode(self.fields, type=tuple[Column, ...])


SCHEMA = pa.schema(dict.fromkeys(Entry.__struct_fields__, pa.string()))


def read_progress(table: Table) -> Progress | None:
    """Read the sink's progress, or None if no sink has committed yet. Raises DestinationRefused."""
    text = table.metadata(PROGRESS)
    if table.schema.names != SCHEMA.names or (text is None and table.files()):
        raise DestinationRefused(f"another program has written the table {FOLDER}: use a new folder")
    return None if text is None else msgspec.json.decode(text, type=Progress)


def read_entries(table: Table) -> dict[str, Entry]:
    return {row["id"]: Entry(**row) for file in table.files() for row in table.open(file).read().to_pylist()}


def rows_of(entries: dict[str, Entry]) -> pa.Table:
    return pa.Table.from_pylist(msgspec.to_builtins(list(entries.values())), SCHEMA)


def note_change(entries: dict[str, Entry], change: RawChange) -> Entry | None:
    """If `change` creates, alters or drops a table, update that table's item in `entries` and return it."""
    if not change.revisions or change.revisions[0].table_id != CATALOGUE:
        return None
    table = change.revisions[0].table_entry()
    number = table.number(change.seq, None)
    if number is None:
        table_id = next(
            each.id for each in entries.values() if (each.name, each.state) == (table.name, "active")
        )
    else:
        table_id = make_table_id(table.name, number)
    sql, declared = table.sql or NO_SQL, table.declaration.fields if table.declaration else ()
    columns = [Column(**asdict(each), initial=sql.column(each.name).initial) for each in declared]
    fields = msgspec.json.encode(columns).decode()
    # In a path, Spark takes @ for time travel.
    entries[table_id] = Entry(table_id, table.name, table.state, table_id.replace("@", "-"), fields)
    return entries[table_id]
