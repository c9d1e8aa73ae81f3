"""Compare a ledger's tables with those at the end of an exported QLDB journal, and create what is missing."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from uuid import uuid4

from stele.client import Conflict, Invalid
from stele.client.blocking import BlockingLedger
from stele.qldb.export.definitions import Definitions
from stele.query.syntax.schema import create_index

NAMED_MAX = 10
"""The maximum number of names listed in one message."""


def named(names: Sequence[str]) -> str:
    """Join up to NAMED_MAX names with commas, and add " and 3 more" or the like for the rest."""
    more = len(names) - NAMED_MAX
    return ", ".join(names[:NAMED_MAX]) + (f" and {more} more" if more > 0 else "")


class LedgerTables:
    """The tables of a ledger that has all blocks of an export."""

    def __init__(self, ledger: BlockingLedger, wanted: Definitions, *, verify: bool | None = None) -> None:
        self._verify = verify
        self._ledger = ledger
        self._wanted = wanted
        self._active = {each.name: each.created_seq for each in ledger.tables() if each.state == "active"}
        self._lacking = [name for name in wanted.tables if name not in self._active]
        self._replaced = [name for name, tx in wanted.filled.items() if self._creator(name) not in (None, tx)]
        """The names of the export's non-empty tables that now refer to different tables in the ledger."""

        self._outdated = [name for name, tx in wanted.emptied.items() if self._creator(name) == tx]
        """Tables that QLDB had dropped, and then created again without documents."""

    def _creator(self, name: str) -> bytes | None:
        """The transaction that created a table; None if there is no such table."""
        seq = self._active.get(name)
        if seq is None:
            return None
        return bytes.fromhex(self._ledger.block(seq, verify=self._verify)["header"]["tx"])

    def differences(self) -> Iterator[str]:
        """Notes on how the tables of a finished ledger differ from those of the export."""
        if self._lacking:
            yield f"the ledger lacks tables of the export, which were dropped: {named(self._lacking)}"
        if self._replaced:
            names = named(self._replaced)
            yield f"the ledger has new tables in place of those of the export, which were dropped: {names}"
        if self._outdated:
            yield f"the ledger has documents of tables that were dropped in QLDB: {named(self._outdated)}"
        added = [name for name in self._active if name not in self._wanted.tables]
        if added:
            yield f"the ledger has tables that the export lacks: {named(added)}"

    def check(self) -> None:
        """Raise Conflict if a table with documents was dropped during the import.

        Nodes of earlier versions did not refuse that.
        """
        lost = [name for name in self._lacking if name in self._wanted.filled] + self._replaced
        if lost:
            raise Conflict(
                f"tables of ledger {self._ledger.name!r} were dropped while it was being imported, so it "
                f"lacks documents: {named(lost)}. Import the export into another ledger, with --ledger"
            )

    def define(self) -> Iterator[str]:
        """Create and drop tables, and create indexes, to match the export. Yields notes on failures."""
        outdated = {*self._outdated, *(self._active.keys() & self._wanted.dropped.keys())}
        for name in outdated:
            self._ledger.drop_table(name)
        for table, indexes in self._wanted.tables.items():
            if table not in self._active or table in outdated:
                try:
                    self._ledger.create_table(table)
                except Invalid as error:
                    yield f"table {table} was not created: {error}"
                    continue
            # An earlier run, which was interrupted, may have created some.
            known = {tuple(each.fields): each.name for each in self._ledger.indexes(table)} if indexes else {}
            for each in indexes:
                if each.provable:
                    again = create_index(table, each.fields, provable=True, sum=each.sum)
                    yield f"index {each.name} is no longer provable: declare its fields, and run {again}"
                if each.fields in known:
                    continue
                # Names are made of the letters and digits of the fields, so two indexes may have the same.
                name = f"by_{uuid4().hex}" if each.name in known.values() else each.name
                try:
                    self._ledger.create_index(table, name, each.fields, unique=each.unique)
                except (Invalid, Conflict) as error:
                    yield f"the index of table {table} on {', '.join(each.fields)} was not created: {error}"
                known[each.fields] = name
