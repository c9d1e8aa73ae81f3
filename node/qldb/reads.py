"""Reads for statements of QLDB's drivers, with QLDB's ids, addresses and hashes."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

import msgspec

from node.qldb.strand import Strand, Strands
from node.query import qldb_blocks
from node.query.pages import DocumentRead, HoldIndex, Page, PastDeclaration, Wanted, WeighRanges
from node.service.statement_reads import StatementReads, former_tables_of, provable_members, tables_of
from stele.qldb.document import to_json
from stele.qldb.ids import id_text
from stele.qldb.ion import IonValue
from stele.query.plan.past import USER_TABLES, Moment
from storage.index.reading import IndexInfo
from storage.view import Content, Revision, View

QLDB_REVISIONS_AT_ONCE_MAX = 16
"""The most revisions that a query reads in one step. Each is read with its block's metadata, which may be
several megabytes.
"""

_INDEX_STATES = {"pending": "BUILDING", "building": "BUILDING", "failed": "FAILED"}

_MayReadPast = DocumentRead | HoldIndex | WeighRanges | PastDeclaration


@dataclass(kw_only=True)
class DriverReads(StatementReads):
    strands: Strands
    tx: bytes
    _strand: Strand | None = field(default=None, init=False)
    _outlines: dict[int, str] = field(default_factory=dict, init=False)
    """By `seq`, the QLDB blocks of the current page's revisions, as Ion text without documents."""

    async def page(self, wanted: Wanted) -> Page:
        if isinstance(wanted, _MayReadPast) and wanted.past is not None:
            if wanted.table == USER_TABLES:
                if self.transaction is not None:
                    self.transaction.read_catalogue()
                return Page([(each, to_json(table)) for each, table in self._user_tables()], None)
            self._strand = await self.strands.of(self.view.ledger)
            self._outlines = {}
            if isinstance(wanted, DocumentRead):
                wanted = msgspec.structs.replace(wanted, rows=min(wanted.rows, QLDB_REVISIONS_AT_ONCE_MAX))
            page = await super().page(msgspec.structs.replace(wanted, table=self._table(wanted.table)))
            return msgspec.structs.replace(page, outlines=self._outlines)
        return await super().page(wanted)

    async def _seq_of(self, moment: Moment) -> int | None:
        """The newest block as of a time that clients compare with `txTime`.

        Stele sets `txTime` before the commit, so it is slightly earlier than the block's own time.
        """
        found = await super()._seq_of(moment)
        if found is None or moment.time_us is None or self._strand is None:
            return found
        while found < self.view.seq:
            time_us = self._strand.tx_time_us(found + 1)
            if time_us is None or time_us > moment.time_us:
                break
            found += 1
        return found

    def _table(self, name: str) -> str:
        """Convert QLDB's id of a table to the id in the catalogue."""
        if self.view.table(name) is not None:
            return name
        return self.strands.table_of(self.view.ledger, name) or name

    def _user_tables(self) -> Iterator[tuple[str, IonValue]]:
        """The rows of QLDB's information_schema.user_tables, including dropped tables."""
        for table in former_tables_of(self.view):
            if self._may_read(table.name):
                self.names.add(table.name)
                table_id = self.strands.id_of(self.view, table.created_seq, table.name)
                yield table_id, {"tableId": table_id, "name": table.name, "indexes": [], "status": "INACTIVE"}
        for table in tables_of(self.view):
            if self._may_read(table.name):
                self.names.add(table.name)
                indexes = self.view.indexes(table.name) if table.state == "active" else []
                yield (
                    table.name,
                    {
                        "tableId": self.strands.table_id(self.view, table.name, self.tx),
                        "name": table.name,
                        "indexes": [self._index(each) for each in indexes],
                        "status": "ACTIVE" if table.state == "active" else "INACTIVE",
                    },
                )

    def _index(self, index: IndexInfo) -> dict[str, IonValue]:
        shown: dict[str, IonValue] = {
            "indexId": self.strands.id_of(self.view, index.created_seq, tx=self.tx),
            "expr": "".join(f"[{each}]" for each in index.fields),
            "status": _INDEX_STATES.get(index.state, "ONLINE"),
            **provable_members(index),
        }
        return {**shown, "message": index.detail} if index.state == "failed" else shown

    def _committed(
        self, view: View, table: str, revisions: list[Revision], wanted: DocumentRead
    ) -> list[Content]:
        return [(each.key, self._with_metadata(each)) for each in revisions]

    def _with_metadata(self, revision: Revision) -> bytes:
        """Pack a revision and its block address for the query worker, which converts it to QLDB's format."""
        strand, seq = self._strand, revision.seq
        number = None if strand is None else strand.number(seq)
        if strand is not None and seq not in self._outlines:
            outline = strand.outline(seq)
            if outline is not None:
                self._outlines[seq] = outline
        return msgspec.msgpack.encode(
            qldb_blocks.Revision(
                revision.key,
                revision.version,
                revision.at,
                id_text(revision.tx),
                seq,
                revision.leaf_index,
                None if strand is None or number is None else strand.address(number),
                revision.payload if revision.op == "put" and revision.erased_by is None else b"",
            )
        )
