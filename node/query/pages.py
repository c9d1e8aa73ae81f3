"""Requests of a statement to the node, and the node's responses."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

import msgspec

from stele.format.limits import INTEGER_MAX
from stele.query.plan.journal import Walk
from stele.query.plan.past import History, JournalRange, Past, Period, Snapshot
from stele.query.values.indexed import Contents
from stele.query.values.key_ranges import KeyRange, KeyShapes
from stele.query.values.needles import Needle
from stele.rules.declaration import Declaration
from stele.rules.table import TableEntry

_Ranges = tuple[tuple[bytes, bytes], ...]
"""The lower and upper bounds of ranges of an index (stele.format.index_keys)."""


class _Request(msgspec.Struct, frozen=True, tag=True):
    table: str


class _Read(_Request, frozen=True, kw_only=True):
    """A request for at most `rows` documents. `past` selects an AS OF snapshot or the history."""

    past: Snapshot | History | None = None
    rows: int = 1
    members: frozenset[str] | None = None
    """The fields of each revision record that the statement uses (node.query.revisions); None for all."""
    is_watched: bool = True
    """False if the transaction's read set covers the wanted documents already. For ByIndex and Between."""


class ByKey(_Read, frozen=True):
    """Requests the document with `key`; in a history, one `version` or the revisions after `after`."""

    key: str
    version: int | None = None
    after: str = ""


class ByVersions(ByKey, frozen=True):
    """Requests a document's revisions from version `oldest` to `newest`, or the reverse."""

    oldest: int = 0
    newest: int = INTEGER_MAX
    descending: bool = False


class TimesAscend(_Request, frozen=True):
    """Asks whether the ledger's clock was never set back."""


class Scan(_Read, frozen=True):
    """Requests the documents whose keys begin with `prefix`, continuing from the cursor `after`."""

    prefix: str = ""
    after: str = ""
    field: str | None = None
    """If set, the scan skips documents that certainly lack this field. Such a scan only serves to resolve an
    identifier in the statement, so its documents do not count as read.
    """
    needle: Needle | None = None
    """The scan may skip documents that do not match. They count as read."""
    period: Period | None = None
    """A history may skip the revisions outside this period."""


class Between(_Read, frozen=True):
    """Requests the documents in a range of keys, continuing from the cursor `after`."""

    keys: KeyRange
    after: str = ""
    is_scan: bool = False
    """Whether its documents count towards the limit of a scan that lacks an index."""


class WatchKeys(_Request, frozen=True):
    """Adds ranges of document keys to the transaction's read set."""

    ranges: tuple[KeyRange, ...]


class SurveyKeys(_Request, frozen=True):
    """Asks for the summary of a table's keys. The node may read a page of keys to find out."""

    past: Snapshot | None


class ByIndex(_Read, frozen=True):
    """Requests the documents in an index range, continuing after the index entry `place`."""

    index: str
    low: bytes
    high: bytes
    descending: bool = False
    place: bytes = b""


class HasTarget(_Request, frozen=True):
    """Asks whether `key` is a valid target for a foreign key."""

    key: str


class WithoutDropped(_Request, frozen=True):
    """Asks again for those of the documents that have old values of dropped columns, without these values."""

    keys: list[str]
    names: frozenset[str]
    past: Snapshot | None


class SurveyIndex(_Request, frozen=True):
    """Asks whether queries compare some indexed values differently from the index, as with time strings.

    The node may read `rows` documents to find out.
    """

    index: str
    rows: int


class WatchRanges(_Request, frozen=True):
    """Adds ranges of an index to the transaction's read set."""

    index: str
    ranges: _Ranges


class HoldIndex(_Request, frozen=True):
    """Asks the node to prepare an index for reads of the table at an earlier moment, `past`."""

    index: str
    past: Snapshot


class WeighRanges(_Request, frozen=True):
    """Asks whether a table scan is cheaper than reading `ranges`. The first range resumes at `place`."""

    index: str
    ranges: _Ranges
    place: bytes
    past: Snapshot | None


class Total(_Request, frozen=True):
    """Requests the count and the sum over ranges of an index."""

    index: str
    ranges: _Ranges


class CountEntries(_Request, frozen=True):
    """Requests the number of entries in ranges of an index, as a `total`. The node may decline."""

    index: str
    ranges: _Ranges
    most: int | None = None
    """If set, an estimate suffices: it may stop at this number, and ignore a transaction's writes."""


class GroupTotals(_Request, frozen=True):
    """Requests counts and sums grouped by an index's first `fields` fields. `place` is the cursor."""

    index: str
    ranges: _Ranges
    fields: int
    place: bytes = b""


class PastDeclaration(_Request, frozen=True):
    """Requests the table declaration (column types) for a historical read, such as AS OF."""

    past: Past
    by_label: bool = False
    """Whether AS OF a block or a time of the ledger names its table by the label that it had then."""


class WalkChanges(_Request, frozen=True):
    """Requests up to `rows` rows of `changes()` with these `columns`, from the cursor `after`."""

    past: JournalRange
    walk: Walk
    columns: frozenset[str]
    after: str = ""
    rows: int = 1


class CoverageWarnings(_Request, frozen=True):
    """Asks for warnings about rows that `changes()` left out. Sent after its reads have finished."""

    past: JournalRange


class LagWarnings(_Request, frozen=True):
    """Asks for warnings if a table mirrored from PostgreSQL may lack commits as of the queried time."""

    past: Snapshot | JournalRange
    is_cosigned: bool
    """Whether to omit warnings that replicas of 0.8.0 do not sign, so that all sign the same result."""


class TakeNumbers(_Request, frozen=True):
    """Allocates `count` values of a serial or identity column. Unlike most requests, it writes."""

    column: str
    count: int


class SkipNumbers(_Request, frozen=True):
    """Moves a column's counter forward to `number`, which is a text because it may exceed 63 bits."""

    column: str
    number: str


DocumentRead = ByKey | ByVersions | Scan | ByIndex

Wanted = (
    DocumentRead
    | Between
    | HasTarget
    | WithoutDropped
    | SurveyIndex
    | SurveyKeys
    | WatchKeys
    | WatchRanges
    | HoldIndex
    | WeighRanges
    | Total
    | CountEntries
    | TimesAscend
    | GroupTotals
    | PastDeclaration
    | WalkChanges
    | CoverageWarnings
    | LagWarnings
    | TakeNumbers
    | SkipNumbers
)
"""Any request for data from a running statement to its own node. `StatementReads.page` answers it."""


def history_after(key: str, seq: int = INTEGER_MAX, leaf_index: int = 0) -> str:
    """The history cursor that resumes after a revision; by default after all revisions of `key`."""
    return f"{seq} {leaf_index} {key}"


class Page(msgspec.Struct, frozen=True):
    """The node's response to a statement's request. Each kind of request sets only some fields.

    `documents` has (key, content) pairs. The next page begins after the key `after` or the index entry
    `place`. For revisions in QLDB's format, `outlines` has their blocks as Ion text without documents.

    A finished `SurveyIndex` sets `contents`: which kinds of values in each indexed field need special
    comparison. A finished `SurveyKeys` sets `shapes`. An unfinished survey sets `after` if it can continue.
    """

    documents: list[tuple[str, bytes]]
    after: str | None = None
    place: bytes | None = None
    outlines: dict[int, str] = {}
    contents: tuple[Contents, ...] | None = None
    declarations: Sequence[Declaration | None] = ()
    """For historical reads: the table declarations that give the documents their types."""
    declared_by: Sequence[int] = ()
    """In a history: each revision's index into `declarations`."""
    entry: TableEntry | None = None
    """For `PastDeclaration`: the table's name, declaration and `sql`."""
    is_held: bool = False
    """For `HoldIndex`: whether the index can be read at the requested moment."""
    total: tuple[int, str] | None = None
    """(count, sum as a scaled integer) of the requested index ranges, if the index stores totals.

    The sum is a string because MessagePack has no integers beyond 64 bits.
    """
    subtotals: list[tuple[bytes, int, str]] | None = None
    """Partial totals: encoded group values, count and sum. None if the documents must be read instead."""
    has_key: bool = False
    is_key_taken: bool = False
    """Whether the requested key is not free for INSERT, because it belongs to an erased document."""
    prefers_scan: bool = False
    numbers: Sequence[int] = ()
    warnings: Sequence[str] = ()
    times_ascend: bool = False
    shapes: KeyShapes | None = None
    skipped: int = 0
    """The number of keys that were examined, and left out."""

    @property
    def count(self) -> int:
        """The number of documents."""
        return len(self.documents)

    @property
    def size_bytes(self) -> int:
        return sum([len(document) for _, document in self.documents])


class Reader(Protocol):
    """A statement's access to its data: bound to storage in the node, and to the pipe in a worker."""

    def read(self, wanted: Wanted) -> Page: ...

    def read_several(self, wanted: Sequence[Wanted]) -> Sequence[Page]:
        """Answer the first request, and further ones if that saves round trips."""
        return [self.read(wanted[0])]

    def read_ahead(self, wanted: Wanted) -> None:
        """Announce the next request, which may then be read while the statement evaluates this page."""
        return
