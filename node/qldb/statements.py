"""Runs statements of QLDB's drivers in their open transaction."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import assert_never

from msgspec.structs import replace

from node import limits
from node.api.edge.connection import unless_client_leaves
from node.api.edge.gate import require
from node.api.edge.route import Call
from node.api.v1.query_workers import QueryWorkers
from node.api.v1.statements import check_name
from node.api.v1.views import Views
from node.api.v1.writes import Definition as SchemaCommand
from node.api.v1.writes import Writer
from node.ledger.transaction import Transaction
from node.qldb.conversions import Conversions
from node.qldb.errors import QldbError
from node.qldb.properties import TAGS_MAX
from node.qldb.reads import DriverReads
from node.qldb.sessions import Definition, Open, Redaction
from node.qldb.strand import Strands
from node.query.ion_codec import row_of
from node.query.qldb_blocks import MakeInformation, Written, parameter
from node.query.worker import Ask
from stele.format.names import check_table_name
from stele.qldb.ids import id_text
from stele.query.schema import (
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
from storage.limits import OPERATIONS_PER_TRANSACTION_MAX
from storage.view import View

# A block's address as a parameter or an Ion literal, and the ids of a table and a document.
_redaction = re.compile(
    r"\s*EXEC\s+REDACT_REVISION\s+(?:\?|`([^`]*)`)\s*,\s*(?:\?|'(\w+)')\s*,\s*(?:\?|'(\w+)')\s*;?\s*",
    re.IGNORECASE,
).fullmatch


def check_definition(call: Call, change: Definition) -> None:
    """Raise Problem (forbidden) if the sender may not make this schema change or erasure."""
    table = (change.table_id if isinstance(change, UndropTable) else change.table).partition("@")[0]
    require(call.principal, "erase" if isinstance(change, Redaction) else "define", call.names[0], table)


@dataclass
class DriverStatements:
    views: Views
    writer: Writer
    workers: QueryWorkers
    strands: Strands
    conversions: Conversions

    async def run(
        self, call: Call, transaction: Transaction, open_: Open, text: str, parameters: list[bytes | str]
    ) -> tuple[list[bytes], int]:
        """Run a statement; return its rows (binary Ion in base64) and the documents read.

        Raises Problem, QldbError, and what the transaction raises.
        """
        redaction = _redaction(text)
        if redaction is not None and redaction.groups().count(None) == len(parameters):
            return [await self._redact(call, transaction.view, open_, redaction, parameters)], 1
        reads = DriverReads(call, self.views, transaction.view, transaction, strands=self.strands)
        pieces: list[bytes] = []

        async def take(lines: bytes) -> None:
            pieces.append(lines)

        with reads.tables() as tables:
            ask = Ask(
                text,
                list(parameters),
                [*(each for each in tables if each.name not in open_.created), *map(Table, open_.created)],
                None,
                limits.QLDB_UNREAD_SIZE_BYTES_MAX,
                OPERATIONS_PER_TRANSACTION_MAX,
                limits.TRANSACTION_SIZE_BYTES_MAX,
                "ion",
                ledger_id=transaction.view.ledger_id,
                transaction=open_.text,
            )
            async with unless_client_leaves(call):
                found = await self.workers.answer(ask, reads.page, take)
        open_.tables_shown.update(reads.names.intersection(each.name for each in tables if each.may_read))
        if found.schema_change is not None:
            if isinstance(found.schema_change, CreateTable):
                row = self._define(call, transaction.view, open_, found.schema_change)
                transaction.create_table(found.schema_change.table)
                return [row], 1
            return [self._define(call, transaction.view, open_, found.schema_change)], 1
        place = len(open_.statements) - 1
        for each in found.writes:
            transaction.write(each.table, each.key, each.document)
            writers = open_.writers.setdefault((each.table, each.key), [])
            if place not in writers:
                writers.append(place)
            open_.hashes[each.table, each.key] = each.hash
        return b"".join(pieces).splitlines(), found.documents_read

    async def information(
        self, call: Call, transaction: Transaction, open_: Open, command: commands.Transact
    ) -> bytes:
        """Build the information of the transaction's block, with QLDB's hashes."""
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
        return await self.conversions.execute(call, made)

    async def _redact(
        self, call: Call, view: View, open_: Open, redaction: re.Match[str], parameters: list[bytes | str]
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
        require(call.principal, "erase", view.ledger, table.partition("@")[0])
        leaves = map(decode_leaf, self.writer.store.journal(view.ledger).block(strand.seq(number)).leaves)
        version = next((leaf.version for leaf in leaves if (leaf.table, leaf.key) == (table, document)), None)
        if version is None:
            raise QldbError("BadRequestException", f"that block has no revision of document {document}")
        (newest,) = view.revisions(table, view.seq, key=document).revisions
        if newest.version == version and newest.op == "put":
            raise QldbError("BadRequestException", "the current revision of a document cannot be redacted")
        tx = self.writer.stamps.transaction_id(self.writer.stamps.now_us())
        open_.definitions.append((tx, Redaction(table, document, version)))
        return row_of(
            {
                "blockAddress": strand.address(number).ion(),
                "tableId": table_id,
                "documentId": document,
                "version": version,
            }
        )

    def _define(self, call: Call, view: View, open_: Open, change: SchemaChange) -> bytes:
        """Add a schema change, executed at the commit.

        Returns a row with the table's id.
        """
        tx = self.writer.stamps.transaction_id(self.writer.stamps.now_us())
        if isinstance(change, UndropTable):
            found_id = self.strands.table_of(view.ledger, change.table_id)
            if found_id is None:
                raise QldbError("BadRequestException", f"No table with id {change.table_id}")
            require(call.principal, "define", view.ledger, found_id.partition("@")[0])
            open_.definitions.append((tx, UndropTable(found_id)))
            return row_of({"tableId": change.table_id})
        require(call.principal, "define", view.ledger, change.table)
        found = view.table(change.table)
        exists = found is not None and found.state == "active"
        if isinstance(change, CreateTable):
            check_name(check_table_name, change.table)
            if exists or change.table in open_.created:
                raise QldbError("BadRequestException", f"Table with name: {change.table} already exists")
            if len(change.tags) > TAGS_MAX:
                raise QldbError("BadRequestException", f"a table has at most {TAGS_MAX} tags")
            table_id = id_text(tx)
        elif change.table in open_.created:
            if isinstance(change, CreateIndex):
                check_name(check_index, change.name, change.fields)
            table_id = open_.created[change.table]
        elif not exists:
            raise QldbError("BadRequestException", f"No such table: {change.table}")
        elif isinstance(change, CreateIndex) and any(
            each.fields == change.fields for each in view.indexes(change.table)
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
                change = replace(change, index=index)
            table_id = self.strands.table_id(view, change.table)
        open_.definitions.append((tx, change))
        return row_of({"tableId": table_id})

    def command(
        self, call: Call, tx: bytes, change: Definition, ledger_id: bytes
    ) -> SchemaCommand | commands.Erase:
        """The command that executes a schema change or erasure at the commit.

        `ledger_id` is that of the transaction's ledger. Another one may have its name by then.
        """
        (ledger,) = call.names
        stamps, by = self.writer.stamps, call.principal.name
        made = tx, stamps.now_us(), by, stamps.salt(), ledger_id
        match change:
            case CreateTable(table=table):
                return commands.CreateTable(ledger, table, *made)
            case DropTable(table=table):
                return commands.DropTable(ledger, table, *made)
            case CreateIndex(table=table, fields=fields, unique=unique, name=name):
                return commands.CreateIndex(ledger, table, name, fields, unique, *made)
            case DropIndex(table=table, index=index):
                return commands.DropIndex(ledger, table, index, *made)
            case UndropTable(table_id):
                return commands.UndropTable(ledger, table_id.partition("@")[0], table_id, *made)
            case Redaction(table, key, version):
                reason = "redacted by a client of QLDB"
                return commands.Erase(
                    ledger,
                    table,
                    key,
                    (version,),
                    reason,
                    *made[:3],
                    ledger_id=ledger_id,
                    ignores_deletions=True,
                )
            case _:
                assert_never(change)
