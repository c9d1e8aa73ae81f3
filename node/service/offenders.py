"""Checks the documents of a table against a new declaration, while the table is written to."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from node import limits
from stele.rules.declaration import Declaration
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated
from storage.journal.blocks import Journal, decode_leaf
from storage.view import View

_BLOCKS_AT_ONCE = 100
_decode = msgspec.json.Decoder().decode


class Offence(Exception):
    """A document does not fit the declaration."""

    def __init__(self, key: str, cause: ConstraintViolated) -> None:
        super().__init__(cause.fact)
        self.key, self.cause = key, cause


class OffenderSearch:
    """Reads a table once, and then the blocks that were written meanwhile."""

    def __init__(self, view: View, table: str, wanted: Declaration | None) -> None:
        self._table = table
        self._rules = rules_of(wanted or Declaration())
        self._after: str | None = ""
        self.seq = view.seq
        """Once the table is read, no document as of this block offends."""

    def is_done(self, view: View) -> bool:
        return self._after is None and self.seq >= view.seq

    def step(self, view: View, journal: Journal, table_id: str) -> None:
        """Check the next documents. `view` is the newest one. Raises Offence."""
        if self._after is not None:
            documents, after = view.contents(
                self._table, "", self._after, limits.QUERY_PAGE_ROWS, limits.QUERY_PAGE_SIZE_BYTES
            )
            self._check(documents)
            self._after = after
            return
        marker, keys, seq = f'"table":"{table_id}"'.encode(), dict[str, None](), self.seq
        while seq < min(view.seq, self.seq + _BLOCKS_AT_ONCE) and len(keys) < limits.QUERY_PAGE_ROWS:
            seq += 1
            keys |= {decode_leaf(each).key: None for each in journal.block(seq).leaves if marker in each}
        self._check([(key, payload) for key in keys if (payload := self._content(view, key))])
        self.seq = seq

    def _content(self, view: View, key: str) -> bytes:
        found = view.get(self._table, key)
        return b"" if found is None or found.erased_by is not None else found.payload

    def _check(self, documents: Iterable[tuple[str, bytes]]) -> None:
        for key, payload in documents:
            try:
                self._rules.check(self._rules.stored(_decode(payload)))
            except ConstraintViolated as error:
                raise Offence(key, error) from None
