"""Report a violated constraint at its statement, as PostgreSQL does, and not only at the commit.

The commit checks everything again, so these reads stay out of the read set. Tables that the principal may not
read are left to the commit, because a check that writes nothing would be a way to read them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice

from node.access.roles import Principal
from node.ledger.reads import Reads
from node.ledger.transaction import Transaction
from node.problems import Problem
from node.query.messages import Write
from stele.format.index_keys import encode, end_of
from stele.rules.errors import ConstraintViolated, RuleBroken
from stele.rules.index_layout import Document
from stele.rules.references import references_of
from stele.rules.table import TableEntry
from stele.rules.writes import check_revision
from storage.errors import IndexUnknown
from storage.index.reading import IndexInfo, IndexRange
from storage.view import TableInfo

CHECKS_AT_ONCE = 32

_Written = Mapping[str, bytes | None]


async def check_writes(
    reads: Reads, by: Principal, transaction: Transaction, writes: Sequence[Write]
) -> None:
    """Raise Problem if the commit would refuse the writes of a statement, which are not made yet."""
    steps = _Checks(by, transaction, writes).steps()
    try:
        has_more = len([*islice(steps, CHECKS_AT_ONCE)]) == CHECKS_AT_ONCE
        while has_more:
            async with reads.turn():
                has_more = len([*islice(steps, CHECKS_AT_ONCE)]) == CHECKS_AT_ONCE
    except ConstraintViolated as error:
        raise Problem(error.code, str(error), field=error.field, rule=error.rule) from error
    except RuleBroken as error:
        raise Problem(error.code, str(error)) from error


class _Checks:
    def __init__(self, by: Principal, transaction: Transaction, writes: Sequence[Write]) -> None:
        self._by = by
        self._transaction = transaction
        self._view = transaction.view
        self._new: dict[str, dict[str, bytes | None]] = {}
        for each in writes:
            self._new.setdefault(each.table, {})[each.key] = each.document

    def steps(self) -> Iterator[None]:
        """Yield after each small step. Raises RuleBroken and Problem."""
        for name, new in self._new.items():
            table = self._view.table(name)
            if table is None or not self._may_read(name):
                continue
            for key, payload in new.items():
                self._check_revision(table, key, payload)
                yield
            for index in self._view.indexes(name):
                if index.unique and index.state == "ready":
                    with suppress(IndexUnknown):  # It was dropped meanwhile.
                        yield from self._check_unique(name, index, new)

    def _may_read(self, table: str) -> bool:
        return self._by.may("read", self._view.ledger, table)

    def _check_revision(self, table: TableInfo, key: str, payload: bytes | None) -> None:
        name, references = table.name, self._view.references
        # The statement has checked the rest of the declaration.
        declaration = table.declaration if references_of(table.declaration) else None
        entry = TableEntry(name, "active", declaration=declaration, write_once_seq=table.write_once_seq)
        is_first = table.write_once_seq is None or (
            key not in self._transaction.writes_of(name) and self._view.get(name, key) is None
        )
        op = "delete" if payload is None else "put"
        document = check_revision(entry, op, key, payload or b"", is_first=is_first)
        if payload is None and self._is_stored(name, key):
            references.check_delete(name, key)
        if (referring := references.referring(entry, key, document)) is not None:
            referring.check_written(self._may_exist)

    def _is_stored(self, table: str, key: str) -> bool:
        return (found := self._view.get(table, key)) is not None and found.op == "put"

    def _may_exist(self, table: str, key: str) -> bool:
        for written in (self._new.get(table, {}), self._transaction.writes_of(table)):
            if key in written:
                return written[key] is not None
        return not self._may_read(table) or self._is_stored(table, key)

    def _check_unique(self, table: str, index: IndexInfo, new: _Written) -> Iterator[None]:
        layout, written = self._view.index_layout(table, index.name), self._transaction.writes_of(table)
        known = self._transaction.unique_entries.setdefault((table, index.created_seq), {})

        def entry_of(key: str, payload: bytes) -> bytes:
            """Empty if a value is null, which equals no other."""
            if key not in known or known[key][0] != payload:
                document = Document(payload)
                values = layout.typed([document.value_at(path) for path in layout.paths])
                known[key] = payload, b"" if None in values else encode(values)
            return known[key][1]

        taken = {entry_of(key, each) for key, each in written.items() if each and key not in new}
        for key, payload in new.items():
            if payload is None or not (entry := entry_of(key, payload)):
                continue
            holders = self._view.index_range(table, index.name, IndexRange(entry, end_of(entry)), 1).revisions
            if entry in taken or any(each.key not in new and each.key not in written for each in holders):
                detail = (
                    f"another document in {table!r} has the same {', '.join(index.fields)} as {key!r}, "
                    f"and index {index.name!r} is unique"
                )
                raise Problem("unique-violation", detail)
            taken.add(entry)
            yield
