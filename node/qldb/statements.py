"""Runs statements of QLDB's drivers in their open transaction."""

from __future__ import annotations

import asyncio
import re
from dataclasses import dataclass

from msgspec.structs import replace

from node import limits
from node.access.roles import require
from node.ledger.transaction import Transaction
from node.qldb.conversions import Conversions
from node.qldb.definitions import DriverDefinitions
from node.qldb.errors import QldbError
from node.qldb.reads import DriverReads
from node.qldb.sessions import Open, Redaction
from node.qldb.strand import Strands
from node.query.ion_codec import IonCodec, row_of
from node.query.messages import Answer, StatementRequest, Write
from node.query.qldb_blocks import MakeInformation, Written, parameter
from node.service.schema.changes import SchemaChanges
from node.service.sender import Sender
from node.service.statements import Statements
from node.service.views import Views
from node.service.writer import Writer
from stele.format.names import table_name
from stele.query.syntax.schema import (
    SchemaChange,
)
from storage import commands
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


def _with_hashes(writes: list[Write]) -> list[Write]:
    """Add Ion's hashes to the documents that foreign keys have changed."""
    return [
        replace(each, hash=IonCodec().hash({}, each.document)) if each.is_action and each.document else each
        for each in writes
    ]


@dataclass
class DriverStatements:
    views: Views
    writer: Writer
    statements: Statements
    strands: Strands
    conversions: Conversions

    @property
    def schema(self) -> SchemaChanges:
        return self.statements.schema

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
            reads = DriverReads(
                sender, self.views, transaction.view, transaction, strands=self.strands, tx=open_.id
            )
            with reads.tables() as tables:
                found = await self.statements.evaluate(reads, tables, ask)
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
            definitions = DriverDefinitions(self.schema, self.strands, sender, transaction, open_)
            return [row_of({"tableId": await definitions.add(found.schema_change)})], 1
        place = len(open_.statements) - 1
        has_actions = any(each.is_action for each in found.writes)
        for each in await asyncio.to_thread(_with_hashes, found.writes) if has_actions else found.writes:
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
        view = transaction.view
        tables = {each.table for each in command.operations}
        table_ids = {table: self.strands.table_id(view, table, open_.id) for table in tables}
        written = []
        for operation in command.operations:
            place = operation.table, operation.key
            before = view.get(*place)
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
        open_.redactions.append(Redaction(table, document, version))
        return row_of(
            {
                "blockAddress": strand.address(number).ion(),
                "tableId": table_id,
                "documentId": document,
                "version": version,
            }
        )
