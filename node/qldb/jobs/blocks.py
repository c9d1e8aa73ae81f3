"""Reads a journal block with all the data that QLDB-compatible exports and streams need."""

from __future__ import annotations

from functools import cache

from node.qldb.strand import Strand, Strands
from node.query.qldb_records import WholeBlock
from stele.format.names import table_name, table_number
from stele.qldb.native import NativeBlock, NativeRevision
from stele.rules.declaration import Declaration
from stele.verify.history import CATALOGUE
from storage.journal.blocks import decode_leaf


def whole_block(strands: Strands, ledger: str, strand: Strand, number: int) -> WholeBlock:
    journal, view = strands.store.journal(ledger), strands.store.view(ledger)
    block, seq = strand.block(number), strand.seq(number)
    stored = journal.block(seq)
    leaves = [decode_leaf(each) for each in stored.leaves]

    @cache
    def id_of(table: str) -> str:
        is_own = table == CATALOGUE or journal.is_system(table)
        return "" if is_own else strands.id_of(view, table_number(table), table_name(table))

    if block.outline is not None:
        tables = [(table_name(each.table), id_of(each.table)) for each in leaves]
        erased = [at for at, each in enumerate(leaves) if each.op == "put" and not block.contents[at]]
        return WholeBlock(block, tables=tables, erased=erased)
    revisions = []
    for leaf, (text, row) in zip(leaves, journal.revisions(stored), strict=True):
        revision = NativeRevision(text.decode(), id_of(leaf.table))
        if not journal.is_system(leaf.table):
            revision.salt = row.salt.hex()
            revision.set_content(row.payload)
        revisions.append(revision)
    declarations: dict[str, Declaration | None] = {}
    for table in filter(id_of, {each.table for each in leaves}):
        info = strands.store.view(ledger, seq).table(table_name(table))
        declarations[table] = None if info is None else info.declaration
    return WholeBlock(block, NativeBlock(stored.header.decode(), revisions), declarations)
