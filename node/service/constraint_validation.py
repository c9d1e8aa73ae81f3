"""Checks the documents of a table against a new declaration, while the table is written to."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec

from node import limits
from stele.format.names import table_name
from stele.rules.declaration import Declaration
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated
from stele.rules.index_layout import Document, is_rekeyed, key_of, parse_field
from stele.rules.keys import check_key
from stele.rules.references import new_targets
from stele.rules.table import TableEntry
from storage.index.reading import IndexInfo
from storage.journal.blocks import Journal, decode_leaf
from storage.ledger_state import CATALOGUE_TABLE
from storage.view import View

UNIQUE_VALUES_MAX = 500_000
"""Values of unique indexes that a check keeps in memory, to find those that become equal."""

_BLOCKS_AT_ONCE = 100
_decode = msgspec.json.Decoder().decode


class InvalidDocument(Exception):
    """A document does not fit the declaration."""

    def __init__(self, key: str, cause: ConstraintViolated) -> None:
        super().__init__(cause.fact)
        self.key, self.cause = key, cause


class Duplicate(Exception):
    """Two documents would have equal values in a unique index."""

    def __init__(self, index: str, keys: Sequence[str]) -> None:
        super().__init__(index)
        self.index, self.keys = index, keys


class TooManyValues(Exception):
    """A unique index has more than UNIQUE_VALUES_MAX entries. The argument is its name."""


class Validation:
    """Reads a table once, and then the blocks that were written meanwhile."""

    def __init__(
        self,
        view: View,
        table: str,
        before: Declaration | None,
        wanted: Declaration | None,
        dropped: View | None = None,
    ) -> None:
        """`dropped`: for a dropped table, the last view that has it. Only its references are checked."""
        self._table = table
        self._wanted = wanted
        self._entry = TableEntry(table, "active", declaration=wanted)
        self.targets = new_targets(before, wanted)
        """The newly referenced tables, which can still lose keys."""
        self.restarts = 0
        self._dropped = dropped
        self._rules = rules_of(wanted or Declaration())
        self.unique = [
            each
            for each in ([] if dropped else unique_indexes(view, table))
            if is_rekeyed(each.fields, before, wanted)
        ]
        self._holders: dict[int, str] = {}
        """Keys of documents, by the hash of an index's name and their values in it."""
        self._after: str | None = ""
        self.seq = view.seq
        """Once the table is read, all documents as of this block are valid."""

    def is_done(self, view: View) -> bool:
        return self._after is None and self.seq >= view.seq

    def step(self, view: View, journal: Journal, table_id: str) -> None:
        """Check more documents of the newest view. Raises InvalidDocument, Duplicate or TooManyValues."""
        if self._after is not None:
            documents, after = (self._dropped or view).contents(
                self._table, "", self._after, limits.QUERY_PAGE_ROWS, limits.QUERY_PAGE_SIZE_BYTES
            )
            self._check(view, documents)
            self._after = after
            return
        marker, keys, seq = f'"table":"{table_id}"'.encode(), dict[str, None](), self.seq
        while seq < min(view.seq, self.seq + _BLOCKS_AT_ONCE) and len(keys) < limits.QUERY_PAGE_ROWS:
            seq += 1
            leaves = journal.block(seq).leaves
            keys |= {decode_leaf(each).key: None for each in leaves if marker in each}
            if self.targets and any(map(self._changes_target, leaves)):
                # A document that was checked may have lost its target.
                self._after, self.seq, self.restarts = "", view.seq, self.restarts + 1
                return
        self._check(view, [(key, payload) for key in keys if (payload := self._content(view, key))])
        self.seq = seq

    def _changes_target(self, encoded: bytes) -> bool:
        leaf = decode_leaf(encoded)
        name = table_name(leaf.table)
        return (
            leaf.key in self.targets if name == CATALOGUE_TABLE else leaf.op != "put" and name in self.targets
        )

    def _content(self, view: View, key: str) -> bytes:
        found = view.get(self._table, key)
        return b"" if found is None or found.erased_by is not None else found.payload

    def _check(self, view: View, documents: Iterable[tuple[str, bytes]]) -> None:
        def exists(table: str, key: str) -> bool:
            source = self._dropped if self._dropped and table == self._table else view
            return (found := source.get(table, key)) is not None and found.op == "put"

        for key, payload in documents:
            try:
                self._rules.check(document := self._rules.stored(_decode(payload)))
                check_key(self._rules.declaration, key, document)
                if put := view.references.referring(self._entry, key, document):
                    put.check(exists)
            except ConstraintViolated as error:
                raise InvalidDocument(key, error) from None
            for index in self.unique:
                self._check_unique(view, index, key, payload)

    def _check_unique(self, view: View, index: IndexInfo, key: str, payload: bytes) -> None:
        document = Document(payload)
        if any(document.value_at(parse_field(each)) is None for each in index.fields):
            return
        values = key_of(index.fields, payload, self._wanted)
        place = hash((index.name, values))
        other = self._holders.get(place, key)
        # The other document may have changed since.
        now = b"" if other == key else self._content(view, other)
        if now and key_of(index.fields, now, self._wanted) == values:
            raise Duplicate(index.name, (other, key))
        self._holders[place] = key
        if len(self._holders) > UNIQUE_VALUES_MAX:
            raise TooManyValues(index.name)


def unique_indexes(view: View, table: str) -> list[IndexInfo]:
    return [each for each in view.indexes(table) if each.unique and each.state != "failed"]
