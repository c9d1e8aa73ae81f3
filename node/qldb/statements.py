"""Runs statements of QLDB's drivers in their open transaction."""

from __future__ import annotations

import re
from dataclasses import dataclass

from msgspec.structs import replace

from node import limits
from node.access.roles import Principal, require
from node.ledger.transaction import Transaction
from node.qldb.conversions import Conversions
from node.qldb.errors import QldbError
from node.qldb.properties import TAGS_MAX
from node.qldb.reads import DriverReads
from node.qldb.sessions import Definition, Open, Redaction
from node.qldb.strand import Strands
from node.query.ion_codec import row_of
from node.query.messages import Answer, StatementRequest
from node.query.qldb_blocks import MakeInformation, Written, parameter
from node.service.schema.changes import changed_table, command_of
from node.service.schema.steps import check_name
from node.service.sender import Sender
from node.service.statements import Statements
from node.service.views import Views
from node.service.writer import Definition as SchemaCommand
from node.service.writer import Writer, same_index
from stele.format.names import check_table_name, table_name
from stele.qldb.ids import id_text
from stele.query.syntax.schema import (
    AlterTable,
    CreateIndex,
    CreateTable,
    DropIndex,
    DropTable,
    SchemaChange,
    Table,
    UndropTable,
)
from storage import commands
from storage.index.definition import check as check_index
from storage.journal.blocks import decode_leaf
from storage.view import View

QLDB_TURN_WAIT_S_MAX = 25.0
"""The total time that a transaction queues for contended documents.

Drivers give up after a few conflicts, so a transaction waits for most of its lifetime.
"""

# A block's address as a parameter or an Ion literal, and the ids of a table and a document.
_redaction = re.compile(
    r"\s*EXEC\s+REDACT_REVISION\s+(?:\?|`([^`]*)`)\s*,\s*(?:\?|'(\w+)')\s*,\s*(?:\?|'(\w+)')\s*;?\s*",
    re.IGNORECASE,
).fullmatch


def check_definition(principal: Principal, ledger: str, change: Definition) -> None:
    """Raise Problem (forbidden) if the sender may not make this schema change or erasure."""
    table = table_name(change.table_id if isinstance(change, UndropTable) else change.table)
    require(principal, "erase" if isinstance(change, Redaction) else "define", ledger, table)


def _created(open_: Open) -> list[Table]:
    """The tables that a transaction creates at its commit."""
    changes = [each for _, each in open_.definitions if isinstance(each, CreateTable)]
    return [Table.new(each.table, each.declaration) for each in changes]


def _newest_table(view: View, open_: Open, name: str) -> tuple[str | None, bool]:
    """Return (id, is active) for table `name`, as if the pending schema changes were applied.

    A table that the transaction creates has no id yet.
    """
    found = view.table(name)
    table_id, is_active = (None, False) if found is None else (found.id, found.state == "active")
    for _, each in open_.definitions:
        if isinstance(each, CreateTable | DropTable | UndropTable) and changed_table(each) == name:
            table_id = None if isinstance(each, CreateTable) else table_id
            is_active = not isinstance(each, DropTable)
    return table_id, is_active


def _check_restorable(view: View, open_: Open, table_id: str) -> None:
    """Raise QldbError unless the table can be undropped.

    This runs before the commit, where a refusal would be a conflict that drivers retry.
    """
    name = table_name(table_id)
    newest, is_active = _newest_table(view, open_, name)
    if newest != table_id:
        detail = f"a later table took the name {name}, so this one cannot be restored: read it with history()"
        raise QldbError("BadRequestException", detail)
    if is_active:
        raise QldbError("BadRequestException", f"Table with name: {name} is not dropped")


def _is_made(view: View, open_: Open, change: CreateIndex) -> bool:
    """Whether the index exists after the transaction's earlier statements."""
    for _, each in reversed(open_.definitions):
        if each in (change, replace(change, is_optional=False)):
            return True
        if each == DropIndex(change.table, change.name):
            return False
    return same_index(view, change.table, change) is not None


def _check_new(open_: Open, change: SchemaChange) -> None:
    """Raise QldbError if the transaction creates this index already."""
    if isinstance(change, CreateIndex) and any(each == change for _, each in open_.definitions):
        raise QldbError("BadRequestException", f"{change.table} has an index on {change.fields[0]} already")


@dataclass
class DriverStatements:
    views: Views
    writer: Writer
    statements: Statements
    strands: Strands
    conversions: Conversions

    async def run(
        self, sender: Sender, transaction: Transaction, open_: Open, text: str, parameters: list[bytes | str]
    ) -> tuple[list[bytes], int]:
        """Run a statement; return its rows (binary Ion in base64) and the documents read.

        Raises Problem, QldbError, and what the transaction raises.
        """
        redaction = _redaction(text)
        if redaction is not None and redaction.groups().count(None) == len(parameters):
            return [await self._redact(sender, transaction.view, open_, redaction, parameters)], 1
        size_bytes_max = limits.QLDB_UNREAD_SIZE_BYTES_MAX
        ask = StatementRequest(
            text,
            list(parameters),
            [],
            size_bytes_max=size_bytes_max,
            codec="ion",
            transaction=open_.text,
            user=sender.principal.name,
            ledger=transaction.view.ledger,
        )

        async def read() -> Answer:
            reads = DriverReads(sender, self.views, transaction.view, transaction, strands=self.strands)
            with reads.tables() as tables:
                known = [*(each for each in tables if each.name not in open_.created), *_created(open_)]
                found = await self.statements.evaluate(reads, known, ask)
            open_.tables_shown.update(reads.names.intersection(each.name for each in tables if each.may_read))
            return found

        found = await self.writer.read_in_turn(
            transaction,
            sender.principal,
            read,
            wait_s_max=QLDB_TURN_WAIT_S_MAX,
            unless_gone=sender.unless_gone,
        )
        if isinstance(found.schema_change, SchemaChange):
            row = self._define(sender, transaction.view, open_, found.schema_change)
            if isinstance(found.schema_change, CreateTable):
                transaction.create_table(found.schema_change.table)
            return [row], 1
        place = len(open_.statements) - 1
        for each in found.writes:
            transaction.write(each.table, each.key, each.document)
            writers = open_.writers.setdefault((each.table, each.key), [])
            if place not in writers:
                writers.append(place)
            open_.hashes[each.table, each.key] = each.hash
        return found.lines.splitlines(), found.documents_read

    async def information(
        self, sender: Sender, transaction: Transaction, open_: Open, command: commands.Transact
    ) -> bytes:
        """Build the metadata stored with the transaction's block: its statements and QLDB's hashes."""
        view, created = transaction.view, open_.created
        table_ids = {
            table: created.get(table) or self.strands.table_id(view, table)
            for table in transaction.tables_written
        }
        written = []
        for operation in command.operations:
            place = operation.table, operation.key
            before = None if operation.table in created else view.get(*place)
            version = 0 if before is None else before.version + 1
            written.append(
                Written(
                    operation.key,
                    version,
                    operation.table,
                    table_ids[operation.table],
                    open_.hashes[place],
                    open_.writers[place],
                )
            )
        made = MakeInformation(open_.text, command.at, open_.statements, written)
        return await self.conversions.execute(sender, made)

    async def _redact(
        self, sender: Sender, view: View, open_: Open, redaction: re.Match[str], parameters: list[bytes | str]
    ) -> bytes:
        """Add an erasure, executed at the commit. Returns a row that describes it."""
        if max(map(len, [redaction[0], *parameters])) > limits.QLDB_CONVERTED_AT_ONCE_SIZE_BYTES_MAX:
            raise QldbError("BadRequestException", "a redaction takes a block's address and two ids")
        given = map(parameter, parameters)
        address = next(given) if redaction[1] is None else parameter(redaction[1])
        table_id, document = [next(given) if each is None else each for each in redaction.group(2, 3)]
        if not isinstance(table_id, str) or not isinstance(document, str):
            raise QldbError("BadRequestException", "the ids of the table and the document must be strings")
        strand = await self.strands.of(view.ledger)
        number = strand.number_of(address)
        table = self.strands.table_of(view.ledger, table_id)
        if number is None or table is None:
            raise QldbError("BadRequestException", "there is no such block, or no such table")
        require(sender.principal, "erase", view.ledger, table_name(table))
        leaves = map(decode_leaf, self.writer.store.journal(view.ledger).block(strand.seq(number)).leaves)
        version = next((leaf.version for leaf in leaves if (leaf.table, leaf.key) == (table, document)), None)
        if version is None:
            raise QldbError("BadRequestException", f"that block has no revision of document {document}")
        (newest,) = view.revisions(table, view.seq, key=document).revisions
        if newest.version == version and newest.op == "put":
            raise QldbError("BadRequestException", "the current revision of a document cannot be redacted")
        tx, _ = self.writer.new_stamp()
        open_.definitions.append((tx, Redaction(table, document, version)))
        return row_of(
            {
                "blockAddress": strand.address(number).ion(),
                "tableId": table_id,
                "documentId": document,
                "version": version,
            }
        )

    def _define(self, sender: Sender, view: View, open_: Open, change: SchemaChange) -> bytes:
        """Add a schema change, executed at the commit.

        Returns a row with the table's id.
        """
        if isinstance(change, AlterTable):
            raise QldbError(
                "BadRequestException", "ALTER TABLE cannot be in a transaction: use `stele query`"
            )
        tx, _ = self.writer.new_stamp()
        if isinstance(change, UndropTable):
            found_id = self.strands.table_of(view.ledger, change.table_id)
            if found_id is None:
                raise QldbError("BadRequestException", f"No table with id {change.table_id}")
            require(sender.principal, "define", view.ledger, table_name(found_id))
            _check_restorable(view, open_, found_id)
            open_.definitions.append((tx, UndropTable(found_id)))
            return row_of({"tableId": change.table_id})
        require(sender.principal, "define", view.ledger, change.table)
        _, exists = _newest_table(view, open_, change.table)
        found = view.table(change.table)
        was_active = found is not None and found.state == "active"
        if (
            exists
            and isinstance(change, CreateIndex)
            and change.is_optional
            and _is_made(view, open_, change)
        ):
            return row_of(
                {"tableId": open_.created.get(change.table) or self.strands.table_id(view, change.table)}
            )
        _check_new(open_, change)
        if isinstance(change, CreateTable):
            check_name(check_table_name, change.table)
            if exists or was_active or change.table in open_.created:
                raise QldbError("BadRequestException", f"Table with name: {change.table} already exists")
            if len(change.tags) > TAGS_MAX:
                raise QldbError("BadRequestException", f"a table has at most {TAGS_MAX} tags")
            table_id = id_text(tx)
        elif exists and change.table in open_.created:
            if isinstance(change, CreateIndex):
                check_name(check_index, change.name, change.fields)
            table_id = open_.created[change.table]
        elif not (exists and was_active):
            raise QldbError("BadRequestException", f"No such table: {change.table}")
        elif isinstance(change, CreateIndex) and any(
            (each.fields, each.provable, each.sum) == (change.fields, change.provable, change.sum)
            for each in view.indexes(change.table)
        ):
            raise QldbError(
                "BadRequestException", f"{change.table} has an index on {change.fields[0]} already"
            )
        else:
            if isinstance(change, CreateIndex):
                if any(each.name == change.name for each in view.indexes(change.table)):
                    # An index on another field has this name.
                    change = replace(change, name=f"by_{id_text(tx)}")
                check_name(check_index, change.name, change.fields)
            if isinstance(change, DropIndex):
                index = self.strands.index_of(view, change.table, change.index)
                if index is None:
                    detail = f"No such index on {change.table}: {change.index}"
                    raise QldbError("BadRequestException", detail)
                change = DropIndex(change.table, index)
            table_id = self.strands.table_id(view, change.table)
        open_.definitions.append((tx, change))
        return row_of({"tableId": table_id})

    def command(self, view: View, by: str, tx: bytes, change: Definition) -> SchemaCommand | commands.Erase:
        """Build the command that executes a schema change or erasure when the transaction commits.

        The command carries the ledger's id, because another ledger may have the same name by then.
        """
        made = self.writer.origin(tx, self.writer.stamps.now_us(), by, view.ledger_id)
        if not isinstance(change, Redaction):
            return command_of(view.ledger, change, made)
        erased = change.table, change.key, (change.version,), "redacted by a client of QLDB"
        return commands.Erase(
            view.ledger, *erased, *made[:3], ledger_id=view.ledger_id, ignores_deletions=True
        )
