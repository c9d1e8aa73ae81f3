"""Read ledger documents to compare with PostgreSQL: from the verified journal, or a table's current state."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Callable, Collection, Iterable
from contextlib import aclosing, suppress

import msgspec

from stele.client import Ledger, NotFound
from stele.client.limits import PAGE_SIZE_MAX
from stele.format.canonical import canonicalize, parse
from stele.format.names import table_name
from stele.rules.table import TableEntry
from stele.source.differences import Differences, Recorded
from stele.verify import shape
from stele.verify.history import CATALOGUE

_decode_block = msgspec.json.Decoder(shape.Block).decode


async def read_journal(
    ledger: Ledger, differences: Differences, tables: Collection[str], is_later: Callable[[shape.Block], bool]
) -> int:
    """Load `tables` from the verified journal into `differences`. Return the last loaded block's seq.

    From the first block for which `is_later` is true, blocks are only verified. Raises VerificationFailed.
    """
    last_seq, has_ended = 0, False
    dropped: set[str] = set()
    async with aclosing(ledger.export(verify=True)) as lines:
        await anext(lines)
        async for line in lines:
            if has_ended or (has_ended := is_later(block := _decode_block(line))):
                continue
            last_seq = block.header.seq
            _read_block(differences, block, tables, dropped)
    for name in dropped:
        differences.forget_recorded(name)
    return last_seq


def _read_block(
    differences: Differences, block: shape.Block, tables: Collection[str], dropped: set[str]
) -> None:
    revisions = []
    for revision in block.revisions:
        leaf, data = revision.leaf, revision.data
        if leaf.table == CATALOGUE and leaf.key in tables and isinstance(data, msgspec.Raw):
            entry = msgspec.json.decode(data, type=TableEntry)
            (dropped.add if entry.state == "dropped" else dropped.discard)(leaf.key)
            if entry.is_creation:
                differences.forget_recorded(leaf.key)
        elif (name := table_name(leaf.table)) in tables:
            # The journal proves the canonical form, whichever form the node has sent.
            content = parse(bytes(data))[1] if leaf.op == "put" and isinstance(data, msgspec.Raw) else None
            revisions.append(Recorded(name, leaf.key, leaf.op == "put", content))
    differences.add_recorded(revisions)


async def read_present(
    ledger: Ledger, differences: Differences, name: str, relatives: Iterable[str], has_erasures: bool
) -> None:
    """Load a ledger table's current documents and erasures into `differences`, without proofs.

    The erasures of `relatives`, the tables that have mirrored the same rows, are loaded too.
    The cost grows with the size of these tables, not of the journal.
    """
    for table in (name, *relatives) if has_erasures else ():
        with suppress(NotFound):
            async for revisions in _erased(ledger, table):
                differences.add_recorded(revisions)
    page = []
    async for document in ledger.scan(name, limit=sys.maxsize):
        page.append(Recorded(name, document.key, True, canonicalize(document.data)))
        if len(page) == PAGE_SIZE_MAX:
            differences.add_recorded(page)
            page = []
    differences.add_recorded(page)


async def read_by_keys(ledger: Ledger, differences: Differences, name: str) -> None:
    """Read from the ledger the documents for the PostgreSQL rows in `differences`, and add them to it.

    The ledger table `name` must have no erasures.
    """
    for key in differences.row_keys():
        with suppress(NotFound):
            document = await ledger.get(name, key, verify=False)
            differences.add_recorded([Recorded(name, key, True, canonicalize(document.data))])


async def _erased(ledger: Ledger, table: str) -> AsyncIterator[list[Recorded]]:
    """Yield a list for each document whose last put was erased: that put, then any later delete."""
    kept: list[Recorded] = []
    async for page in ledger._stored_pages(table, None, {"limit": str(PAGE_SIZE_MAX)}):
        for each in page:
            if kept and kept[0].key != each.key:
                yield kept
                kept = []
            if not each.is_delete:
                kept = [] if each.erased is None else [Recorded(table, each.key, True, None)]
            elif kept:
                kept.append(Recorded(table, each.key, False, None))
    yield kept
