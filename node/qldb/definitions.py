"""Adds the definitions of QLDB's drivers to their transaction, with QLDB's ids and errors."""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from node.access.roles import require
from node.ledger.transaction import Transaction
from node.qldb.errors import QldbError
from node.qldb.properties import TAGS_MAX
from node.qldb.sessions import Open
from node.qldb.strand import Strands
from node.service.schema.changes import SchemaChanges
from node.service.sender import Sender
from stele.format.names import table_name
from stele.qldb.ids import id_text
from stele.query.syntax.schema import (
    AlterTable,
    CreateIndex,
    CreateTable,
    DropIndex,
    SchemaChange,
    UndropTable,
)


@dataclass
class DriverDefinitions:
    """Raises QldbError, Problem, and what the transaction raises."""

    schema: SchemaChanges
    strands: Strands
    sender: Sender
    transaction: Transaction
    open: Open

    async def add(self, change: SchemaChange) -> str:
        """Add a definition, and return QLDB's id of its table."""
        if isinstance(change, AlterTable):
            raise _refused("a driver cannot send ALTER TABLE: use `stele query`")
        if isinstance(change, UndropTable):
            self._undrop(change.table_id)
            return change.table_id
        view, name = self.transaction.view, change.table
        require(self.sender.principal, "define", view.ledger, name)
        exists = (found := view.table(name)) is not None and found.state == "active"
        if isinstance(change, CreateTable):
            # A table's id follows from its name, so a transaction can create a name only once.
            if exists or self.transaction.is_new(name) or name in map(table_name, self.open.restored):
                raise _refused(f"Table with name: {name} already exists")
            if len(change.tags) > TAGS_MAX:
                raise _refused(f"a table has at most {TAGS_MAX} tags")
        elif not exists:
            raise _refused(f"No such table: {name}")
        await self.schema.define(self.sender, self.transaction, self._as_step(change), awaits_builds=False)
        table_id = self.strands.table_id(self.transaction.view, name, self.open.id)
        if isinstance(change, CreateTable) and change.tags:
            self.open.tags[table_id] = change.tags
        return table_id

    def _as_step(self, change: SchemaChange) -> SchemaChange:
        view = self.transaction.view
        match change:
            case CreateTable():
                return replace(change, tags={})
            case CreateIndex():
                wanted, indexes = (change.fields, change.provable, change.sum), view.indexes(change.table)
                same = [each.name for each in indexes if (each.fields, each.provable, each.sum) == wanted]
                if same and not (change.is_optional and change.name in same):
                    raise _refused(f"{change.table} has an index on {change.fields[0]} already")
                if not same and any(each.name == change.name for each in indexes):  # On another field.
                    return replace(change, name=f"by_{id_text(self.schema.writer.new_stamp()[0])}")
            case DropIndex():
                index = self.strands.index_of(view, change.table, change.index, self.open.id)
                if index is None:
                    raise _refused(f"No such index on {change.table}: {change.index}")
                return DropIndex(change.table, index)
        return change

    def _undrop(self, qldb_id: str) -> None:
        """Note a table to restore. At the commit, a refusal would be a conflict that drivers retry."""
        view = self.transaction.view
        if (table_id := self.strands.table_of(view.ledger, qldb_id)) is None:
            raise _refused(f"No table with id {qldb_id}")
        name = table_name(table_id)
        require(self.sender.principal, "define", view.ledger, name)
        if (found := view.table(name)) is None or found.id != table_id:
            raise _refused(
                f"a later table took the name {name}, so this one cannot be restored: read it with history()"
            )
        if found.state == "active" or table_id in self.open.restored:
            raise _refused(f"Table with name: {name} is not dropped")
        if name in self.transaction.pending.tables:
            raise _refused(f"this transaction drops {name}: commit it, and restore the table in the next one")
        self.open.restored.append(table_id)


def _refused(detail: str) -> QldbError:
    return QldbError("BadRequestException", detail)
