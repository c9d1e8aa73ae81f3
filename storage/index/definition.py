"""Definitions of indexes, which are part of the catalogue, and their build progress."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Literal

import msgspec

from stele.format.errors import InvalidName
from stele.format.index_keys import KeyTooLarge, encode
from stele.format.names import check_index_name
from stele.rules.index_layout import Document, IndexInvalid, Layout, layout_of, parse_field
from stele.rules.provable import Provable, provable_of
from stele.rules.table import IndexDefinition, TableEntry
from storage import keys, limits
from storage.index.provable import StoredTree
from storage.index.survey import Survey

State = Literal["building", "ready", "failed", "dropped"]


class IndexValueTooLarge(Exception):
    """The values of a document's indexed fields take more than `limits.INDEX_VALUES_SIZE_BYTES_MAX`."""


class Progress(msgspec.Struct, array_like=True, frozen=True):
    """Build progress of an index: how many documents are in it, up to the key `after`.

    Reads as of block `ready_seq` or later can use the index. `detail` says why the build failed, or why the
    index is being rebuilt (RESTORING, REKEYING). For a failed provable index, `ready_seq` is the ledger's
    newest block at the time of the failure.
    """

    state: State = "building"
    documents_done: int = 0
    after: str = ""
    ready_seq: int = 0
    detail: str = ""


BEGUN: Final = Progress()
RESTORING: Final = Progress(detail="it is rebuilt after an import, and writes to its table wait")
"""The initial build state of an imported unique index. Writes wait for the build, to preserve uniqueness."""
REKEYING: Final = Progress(detail="it is rebuilt after ALTER TABLE, and writes to its table wait")
"""The initial build progress of a unique index that is rebuilt because ALTER TABLE changed its keys.

Do not reword any of these details: the text is stored, and is compared to recognize the state.
"""
VALIDATED: Final = Progress(detail="it is built after its transaction, and writes to its table wait")
"""The initial build progress of a unique index that a run creates, whose leader has found no duplicates."""

_PLAIN: Final = Document(b"{}")
"""A placeholder for `Survey.note_columns`, which expects the document that the indexed values came from.

Values decoded in bulk have no single document. An empty document is equivalent, because bulk decoding covers
no field names in another letter case, and no Amazon Ion types.
"""

encode_progress = msgspec.msgpack.Encoder().encode
decode_progress = msgspec.msgpack.Decoder(Progress).decode


@dataclass(slots=True)
class Index:
    """An index of a table as of the newest applied command."""

    definition: IndexDefinition
    ledger: int
    table: int
    progress: Progress = BEGUN
    number: int = field(init=False)
    prefix: bytes = field(init=False)
    """The key prefix of this index's entries."""
    layout: Layout = field(init=False)
    survey: Survey = field(init=False)
    provable: Provable | None = field(init=False, default=None)
    tree: StoredTree | None = field(init=False, default=None)
    """The Merkle tree of a provable index, once it is loaded or written to."""

    def __post_init__(self) -> None:
        self.number = self.definition.created_seq
        self.prefix = keys.index_entries(self.ledger, self.table, self.number)
        self.layout = layout_of(self.definition.fields, None)
        self.survey = Survey(len(self.definition.fields))

    def declare(self, entry: TableEntry) -> None:
        """Derive the key layout from the table's entry. The caller rebuilds the index if `is_rekeyed`."""
        self.layout = layout_of(self.definition.fields, entry.declaration, entry.sql)
        self.provable = provable_of(self.definition, entry.declaration) if self.definition.provable else None

    @property
    def tree_prefix(self) -> bytes:
        return keys.index_tree(self.ledger, self.table, self.number)

    def has_passed(self, key: str) -> bool:
        """Whether the build has seen the document with this key."""
        return self.progress.state == "ready" or key <= self.progress.after

    @property
    def is_kept(self) -> bool:
        """Whether writes to the table update this index, which they do unless its build has failed."""
        return self.progress.state != "failed"

    @property
    def is_restoring(self) -> bool:
        return self.progress.state == "building" and self.progress.detail in (
            RESTORING.detail,
            REKEYING.detail,
            VALIDATED.detail,
        )

    def values_of(self, document: Document) -> list[Any]:
        """The document's value of each indexed field; None if it is null or missing.

        Also records the kinds of these values in `survey`.
        """
        return surveyed(self.survey, self.layout, document)

    def columns_of(self, payloads: Sequence[bytes]) -> list[list[Any]]:
        """The indexed values of many documents, as one list for each field. Faster than `values_of`."""
        columns, left = self.layout.columns(payloads)
        self.survey.note_columns(_PLAIN, self.layout.paths, columns)
        for at in left:
            for column, value in zip(columns, self.values_of(Document(payloads[at])), strict=True):
                column[at] = value
        return columns

    def encoded(self, values: list[Any]) -> bytes:
        """The values as an index key. Raises IndexValueTooLarge."""
        try:
            return encode(values, limits.INDEX_VALUES_SIZE_BYTES_MAX)
        except KeyTooLarge:
            raise IndexValueTooLarge(
                f"the values of {', '.join(self.definition.fields)} take more than the "
                f"{limits.INDEX_VALUES_SIZE_BYTES_MAX} bytes that index {self.definition.name!r} holds of a "
                "document: shorten them, or drop the index"
            ) from None


def surveyed(survey: Survey, layout: Layout, document: Document) -> list[Any]:
    """Return a document's typed values of the indexed fields, and record them in `survey`."""
    document = layout.completed(document)  # The survey examines the document, too.
    values = layout.typed([document.value_at(path) for path in layout.paths])
    survey.note(document, layout.paths, values)
    return values


def check(name: str, fields: tuple[str, ...]) -> None:
    """Raises IndexInvalid for an index that no table can have."""
    try:
        check_index_name(name)
    except InvalidName as error:
        raise IndexInvalid("name", str(error)) from error
    if not 0 < len(fields) <= limits.INDEX_FIELDS_MAX:
        raise IndexInvalid("fields", f"an index has 1 to {limits.INDEX_FIELDS_MAX} fields, not {len(fields)}")
    if len(set(map(parse_field, fields))) < len(fields):
        raise IndexInvalid("fields", "an index cannot have the same field twice")
