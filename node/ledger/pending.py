"""The definitions of an open transaction, and the view of the ledger that shows them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import NamedTuple

from node.ledger.validation import Validation
from stele.rules.index_layout import Layout, key_in
from stele.rules.references import References
from storage import limits
from storage.commands import CreateIndex, CreateTable, DeclareTable, DropIndex, DropTable
from storage.declarations import Declarations
from storage.index.reading import WHOLE_INDEX, IndexInfo, IndexRange
from storage.key_survey import KeySurvey
from storage.ledger_state import TableState
from storage.scans import Content, Revision
from storage.view import IndexPage, SchemaStamp, TableInfo, View

Definition = CreateTable | DeclareTable | DropTable | CreateIndex | DropIndex

Written = Mapping[str, Mapping[str, bytes | None]]
"""Buffered writes by table and key. None is a delete."""


class Writes(NamedTuple):
    """An ended step of buffered writes, with the number of the statements that were recorded until then."""

    number: int
    statements: int


class Validated(NamedTuple):
    """A validation, which the commit repeats for concurrent writes.

    `before` and `written` are the state of the transaction that it has checked.
    """

    validation: Validation
    before: Pending
    written: Written


@dataclass(frozen=True)
class Pending:
    """What a transaction has defined. It is immutable, so that a savepoint can keep it."""

    steps: tuple[Definition | Writes, ...] = ()
    tables: Mapping[str, TableState] = field(default_factory=dict)
    """The tables that the steps change. A new table has a provisional number beyond the snapshot."""
    indexes: Mapping[tuple[str, str], Validation | None] = field(default_factory=dict)
    """The indexes that the commit builds or rebuilds, by table and name, with their validations."""
    validated: tuple[Validated, ...] = ()
    restarts: Mapping[tuple[str, str], int] = field(default_factory=dict)
    """Identifies the last restart of each counter that was restarted, by table id and column."""

    def with_index(self, table: str, name: str, validation: Validation | None) -> Pending:
        return replace(self, indexes={**self.indexes, (table, name): validation})


class PendingView(View):
    """A snapshot with the definitions of a transaction. A new table is empty."""

    def __init__(self, base: View, pending: Pending) -> None:
        super().__init__(base._disk, base._state, base.seq, is_present=base._is_present)
        self._base, self._pending = base, pending

    def is_new(self, name: str) -> bool:
        return name in self._pending.tables and self._pending.tables[name].number > self.seq

    @property
    def references(self) -> References:
        return self._references

    @cached_property
    def _references(self) -> References:
        return References(each.entry for each in {**self._state.tables, **self._pending.tables}.values())

    def tables(
        self, after: str = "", limit: int = limits.SCAN_LIMIT_MAX
    ) -> tuple[list[TableInfo], str | None]:
        stored, behind = self._base.tables(after, limit)
        names = {each.name for each in stored}
        names |= {each for each in self._pending.tables if after < each and (behind is None or each < behind)}
        return [*filter(None, map(self.table, sorted(names)))], behind

    def schema_stamp(self) -> SchemaStamp | None:
        return None

    def declarations(self, table: str) -> Declarations:
        found = self._of_id(table)
        if found.number > self.seq:
            return Declarations().then(self.seq, found.entry.declaration)
        return self._base.declarations(found.id)

    def key_survey(self, table: str) -> KeySurvey | None:
        return KeySurvey(after=None) if self.is_new(table) else super().key_survey(table)

    def indexes(self, table: str) -> list[IndexInfo]:
        """As `View.indexes`. An index that the commit builds has the state "pending"."""
        if table not in self._pending.tables:
            return super().indexes(table)
        stored, found = {each.created_seq: each for each in super().indexes(table)}, []
        for each in self._active(table).entry.indexes:
            if (table, each.name) in self._pending.indexes:
                found.append(
                    IndexInfo(each.name, each.fields, each.unique, "pending", each.created_seq, 0, 0, "")
                )
            elif each.created_seq in stored:
                found.append(stored[each.created_seq])
        return found

    def index_layout(self, table: str, index: str) -> Layout:
        if (table, index) not in self._pending.indexes:
            return super().index_layout(table, index)
        return self._active(table).indexes[index].layout

    def index_range(
        self,
        table: str,
        index: str,
        wanted: IndexRange = WHOLE_INDEX,
        limit: int = 100,
        size_bytes_max: int = limits.SCAN_SIZE_BYTES_MAX,
    ) -> IndexPage:
        """As `View.index_range`. A pending index must be unique, and `wanted` must fix all of its fields."""
        if (validation := self._pending.indexes.get((table, index))) is None or not validation.is_unique:
            return super().index_range(table, index, wanted, limit, size_bytes_max)
        layout = self.index_layout(table, index)
        found = filter(None, [self.get(table, key) for key in validation.holders(wanted.low)])
        return IndexPage(
            [each for each in found if each.payload and key_in(layout, each.payload) == wanted.low], None
        )

    def _table_state(self, name: str) -> TableState | None:
        self._state.check_not_deleted()
        return self._pending.tables.get(name) or super()._table_state(name)

    def _as_declared(self, name: str) -> TableState | None:
        return self._table_state(name) if name in self._pending.tables else super()._as_declared(name)

    def _of_id(self, table: str) -> TableState:
        named = (each for each in self._pending.tables.values() if each.id == table)
        return next(named, None) or super()._of_id(table)

    def _indexed(self, name: str) -> TableState | None:
        now = super()._indexed(name)
        return None if self.is_new(name) else now


class WrittenView(PendingView):
    """A view for validations, whose `get` and `contents` also show buffered writes.

    `base` may be later than the snapshot `read_seq` of the transaction.
    """

    def __init__(self, base: View, pending: Pending, written: Written, read_seq: int) -> None:
        super().__init__(base, pending)
        self._written = written
        self._new = {name for name, each in pending.tables.items() if each.number > read_seq}

    def get(self, table: str, key: str) -> Revision | None:
        written = self._written.get(table, {})
        if key not in written:
            return None if table in self._new else super().get(table, key)
        payload = written[key]
        return None if payload is None else Revision(key, 0, self.seq, "put", b"", 0, payload, b"", None, 0)

    def contents(
        self, table: str, prefix: str, after: str, limit: int, size_bytes_max: int
    ) -> tuple[list[Content], str | None]:
        """Read a page of the stored documents that are not overwritten. See `own` for the others."""
        if table in self._new:
            return [], None
        found, end = super().contents(table, prefix, after, limit, size_bytes_max)
        return [each for each in found if each[0] not in self._written.get(table, {})], end

    def own(self, table: str) -> list[Content]:
        """The documents that the transaction has put into a table."""
        return [(key, payload) for key, payload in self._written.get(table, {}).items() if payload]
