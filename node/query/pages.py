"""Requests of a statement for documents, and the node's responses."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import msgspec

from stele.format.limits import INTEGER_MAX
from stele.query.plan.journal import Walk
from stele.query.plan.past import Past
from stele.query.values.indexed import Contents
from stele.rules.declaration import Declaration


class Wanted(msgspec.Struct, frozen=True):
    """A request for documents of a table.

    Requests the document with `key`; or those after the key `after` whose keys begin with `prefix`; or those
    in the range from `low` to `high` of an `index` (stele.format.index_keys), after the entry `place`. `past`
    selects an earlier moment or revisions; in a history, `after` is the value from the previous page. `rows`
    is the largest number of documents.

    Five requests about an `index` return no documents. `is_survey` asks for its contents, for which the node
    may read `rows` documents. `watched` are ranges to add to the transaction's read set. `is_hold` asks to
    make it readable as of `past`. `totalled` are ranges whose count and sum it asks for; with
    `group_fields`, for each value of so many first fields, in pages that continue if `place` is not empty.
    `weighed` are ranges, the first from `place` on, of which it asks whether a scan costs less.

    Revisions need only the `members` that a statement uses (node.query.revisions). With `key`, `version`
    selects one revision of a history.

    `is_declaration` asks only for the declaration of `past` (`declaration_of`). `is_target` asks only
    whether a reference may name `key`. A scan with `field` leaves out documents that cannot have a field of
    that name, and they do not count as read: the scan only decides what a name in the statement means.
    """

    table: str
    after: str = ""
    key: str | None = None
    prefix: str = ""
    index: str | None = None
    low: bytes = b""
    high: bytes = b""
    descending: bool = False
    place: bytes = b""
    past: Past | None = None
    rows: int = 1
    is_survey: bool = False
    watched: tuple[tuple[bytes, bytes], ...] = ()
    is_hold: bool = False
    totalled: tuple[tuple[bytes, bytes], ...] = ()
    is_declaration: bool = False
    group_fields: int = 0
    is_target: bool = False
    field: str | None = None
    weighed: tuple[tuple[bytes, bytes], ...] = ()
    members: frozenset[str] | None = None
    version: int | None = None
    numbered: str | None = None
    """Asks only for `rows` numbers from the counter of this column."""
    walk: Walk | None = None
    """For `changes()`, whose used columns are the `members`."""
    is_lag: bool = False
    """Asks only for warnings about commits of a source that `past` may lack."""
    is_cosigned: bool = False
    """With `is_lag`: only the warnings that replicas of 0.4.0 sign, too."""
    is_coverage: bool = False
    """Asks only for warnings about what the finished walks of `changes()` have left out."""


def history_after(key: str, seq: int = INTEGER_MAX, leaf_index: int = 0) -> str:
    """`after` of a history that continues behind a revision; by default behind all those of the key."""
    return f"{seq} {leaf_index} {key}"


class Page(msgspec.Struct, frozen=True):
    """Keys and documents.

    The next page begins after the key `after` or the index entry `place`. `outlines` are only for revisions
    in QLDB's format (qldb_blocks.py). A survey has `contents` if it is complete, or `after` if it can go on.
    """

    documents: list[tuple[str, bytes]]
    after: str | None = None
    place: bytes | None = None
    outlines: dict[int, str] = {}
    contents: tuple[Contents, ...] | None = None
    declarations: Sequence[Declaration | None] = ()
    """For the past: the declarations that give the documents their types."""
    declared_by: Sequence[int] = ()
    """In a history: for each revision, the place of its declaration."""
    is_held: bool = False
    """Whether the index can show the past."""
    total: tuple[int, str] | None = None
    """The count and the sum in units, if the index has them. MessagePack has no integers beyond 64 bits."""
    subtotals: list[tuple[bytes, int, str]] | None = None
    """Addends of groups: encoded values, count and sum. None if the documents must be read after all."""
    has_key: bool = False
    is_key_taken: bool = False
    """Whether an erased document keeps the wanted key."""
    prefers_scan: bool = False
    numbers: Sequence[int] = ()
    warnings: Sequence[str] = ()

    @property
    def count(self) -> int:
        """The number of documents."""
        return len(self.documents)

    @property
    def size_bytes(self) -> int:
        return sum([len(document) for _, document in self.documents])


ReadPages = Callable[[Sequence[Wanted]], Sequence[Page]]
"""Returns the first requested pages, at least one."""

ReadAhead = Callable[[Wanted], None]
"""Announces the next request, so that the node reads that page while the statement evaluates this one."""
