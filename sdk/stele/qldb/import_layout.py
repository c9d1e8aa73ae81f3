"""Check that a ledger's journal is exactly the one that importing a QLDB export makes.

Anything else is a deviation, however harmless it seems: the owner deletes the export once this is proved.
node/api/v1/qldb_imports.py makes the journal up to QLDB's last block, and `LedgerTables.define` the rest.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import Any

import msgspec
from msgspec import Raw

from stele.client.times import is_future
from stele.format.canonical import canonicalize
from stele.format.times import parse_time
from stele.qldb.export.definitions import Definitions
from stele.qldb.ids import following_id, id_bytes
from stele.qldb.original import ERASED_AT_ORIGIN, REDACTED
from stele.verify.history import CATALOGUE

Block = dict[str, Any]
"""A block as served: header, info, revisions."""

_Change = tuple[str, bytes | None]
"""A table's creation, as (name, transaction id), or its drop, as (name, None)."""

_CHANGES_KEPT_MAX = 4_096
"""The most table changes remembered between two imported blocks.

This is ample: a QLDB block has at most 40 documents, so it needs at most 40 new tables.
"""

_GENESIS_LEAD_US = 1_000
_RULES = frozenset(("retention", "holds", "approvals"))


class _Revision(msgspec.Struct):
    id: str
    table: str
    table_id: str
    data: Raw = Raw()


class Line(msgspec.Struct):
    """A line for POST …/import/qldb. `at` is in microseconds since the epoch, `block` is Ion text."""

    tx: str
    at: int
    block: str
    revisions: list[_Revision]


@dataclass(slots=True)
class _Table:
    tx: bytes
    created_seq: int
    indexes: list[dict[str, Any]] = field(default_factory=list)
    is_filled: bool = False


def is_of_import(block: Block) -> bool:
    """Whether a block could be an import's own bookkeeping: it changes no documents or table rules."""
    return block["header"]["kind"] in ("genesis", "tx", "seal") and all(
        each["leaf"]["table"] == CATALOGUE and "data" in each and _RULES.isdisjoint(each["data"])
        for each in block["revisions"]
    )


def _has_only(block: Block, information: dict[str, str]) -> bool:
    """Whether a block has no signed revisions, and its `info` is exactly `information` plus "by"."""
    return block["info"] == {"by": block["info"].get("by"), **information} and not any(
        "signed" in each["leaf"] for each in block["revisions"]
    )


class ImportLayout:
    """Checks that a ledger has exactly the blocks that an import from QLDB would write.

    Pass it all blocks in order, from the first.
    """

    def __init__(self, strand: str) -> None:
        """Start the check for the export whose QLDB journal has the id `strand` (its strandId)."""
        self._strand = strand
        self._deviation: str | None = None
        self._genesis_us: int | None = None
        """The time of block 0; None once it has been checked against the first block from QLDB."""

        self._last_us = 0
        self._last_kind = ""
        self._is_in_step = True
        self._tables: dict[str, _Table] = {}
        self._changes: deque[_Change] = deque(maxlen=_CHANGES_KEPT_MAX)
        """The tables created and dropped since the last block from QLDB."""

        self._wanted: dict[str, str] = {}
        """Maps each table name to the QLDB table id that was last written under that name."""

        self._used: set[bytes] = set()
        """The transactions that an import has used to create tables."""

        self._stand_ins: dict[int, dict[str, Any]] = {}
        """The placeholder revisions that an import writes, and then erases, for content the export lacks.

        Maps the number of the block that erases a placeholder to the placeholder's metadata (its leaf).
        """

    def erases_stand_in(self, block: Block) -> bool:
        """Whether a block is the import's own erasure of a placeholder for missing content."""
        header = block["header"]
        if (leaf := self._stand_ins.get(header["seq"])) is None or is_future(header["at"]):
            return False
        named = {"table": leaf["table"], "key": leaf["key"], "versions": [[leaf["version"]] * 2]}
        return bool(block["info"].get("erasure") == named | {"reason": ERASED_AT_ORIGIN})

    def add_own(self, block: Block) -> None:
        """Check a block that is not from QLDB. Record a mismatch unless the import itself adds it."""
        header = block["header"]
        kind, at_us = header["kind"], parse_time(header["at"])
        if self.erases_stand_in(block):
            self._is_in_step = False
        elif not is_of_import(block):
            self._deviate(f"it was changed from block {header['seq']} on")
        elif not _has_only(block, {"qldb": f'{{strandId:"{self._strand}"}}'} if kind == "genesis" else {}):
            self._deviate(f"its block {header['seq']} has other information than an import gives it")
        elif kind == "genesis":
            self._genesis_us = at_us
        else:
            # Until its end, an import dates blocks of its own one microsecond after the block before.
            self._is_in_step &= at_us == self._last_us + 1
            if kind == "seal":
                is_expected = self._last_kind != "seal" and (self._is_in_step or not is_future(header["at"]))
            else:
                is_expected = self._is_in_step and self._change_table(block)
            if not is_expected:
                self._deviate(f"its block {header['seq']} changes a table or the time as no import does")
        self._last_us, self._last_kind = at_us, kind

    def add_imported(self, block: Block, line: Line) -> None:
        """Compare an imported block with the export's `line`, and record any deviation.

        The block must already be known to have the documents and table names of `line`.
        """
        seq, at_us = block["header"]["seq"], parse_time(block["header"]["at"])
        contents = [canonicalize(each["data"]) if "data" in each else b"" for each in block["revisions"]]
        for place, each in enumerate(block["revisions"]):
            if "erased" in each and bytes(line.revisions[place].data) == REDACTED:
                self._stand_ins[each["erased"]], contents[place] = each["leaf"], REDACTED
        is_same = contents == [bytes(each.data) for each in line.revisions]
        if not (is_same and _has_only(block, {"qldb": line.block})):
            self._deviate(
                f"its block {seq} has another text than the export. Unless it was imported from other files, "
                "such as those of another format, the node that took the import may be compromised"
            )
        if list(self._changes) != self._changes_for(line):
            self._deviate(f"its tables are changed before block {seq} as no import does")
        is_on_time = self._is_in_step and at_us == max(line.at, self._last_us + 1)
        if not is_on_time or self._genesis_us not in (None, max(0, line.at - _GENESIS_LEAD_US)):
            self._deviate(f"its block {seq}, or one before it, has another time than an import gives it")
        for name in {each.table for each in line.revisions} & self._tables.keys():
            self._tables[name].is_filled = True
        self._changes.clear()
        self._genesis_us, self._last_us, self._last_kind = None, at_us, "tx"

    def deviation(self, wanted: Definitions) -> str | None:
        """Describe the first difference from a clean import, or return None. Call after adding all blocks."""
        if self._deviation is not None:
            return self._deviation
        filled = {name: each.tx for name, each in self._tables.items() if each.is_filled}
        if filled != wanted.filled or self._tables.keys() != wanted.tables.keys():
            return "it has other tables"
        for name, indexes in wanted.tables.items():
            found = {(tuple(each["fields"]), each["unique"]) for each in self._tables[name].indexes}
            if not found <= {(each.fields, each.unique) for each in indexes}:
                return f"table {name} has an index that the export lacks"
        return None

    def _deviate(self, how: str) -> None:
        self._deviation = self._deviation or how

    def _change_table(self, block: Block) -> bool:
        """Record a block's change of a table. Returns False if an import would not make that change."""
        if len(block["revisions"]) != 1:
            return False
        header, (revision,) = block["header"], block["revisions"]
        name, entry = revision["leaf"]["key"], revision["data"]
        created = {"name": name, "state": "active", "indexes": []}
        table = self._tables.get(name)
        if table is None:
            table = self._tables[name] = _Table(bytes.fromhex(header["tx"]), header["seq"])
            self._changes.append((name, table.tx))
            return bool(entry == created)
        if entry == created | {"state": "dropped"}:
            del self._tables[name]
            self._changes.append((name, None))
            # An empty table with this name would get the rules that are meant for a dropped one.
            return table.is_filled
        self._changes.append((name, table.tx))
        table.indexes += entry["indexes"][-1:]
        return bool(entry == created | {"created_seq": table.created_seq, "indexes": table.indexes})

    def _changes_for(self, line: Line) -> list[_Change]:
        """Return the table creations and drops that an import must insert before this QLDB block."""
        changes: list[_Change] = []
        for each in line.revisions:
            if self._wanted.get(each.table) != each.table_id:
                tx = id_bytes(each.table_id)
                while tx in self._used:
                    tx = following_id(tx)
                self._used.add(tx)
                changes += [(each.table, None)] * (each.table in self._wanted) + [(each.table, tx)]
                self._wanted[each.table] = each.table_id
        return changes
