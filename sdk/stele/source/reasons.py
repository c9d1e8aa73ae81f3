"""Why a table must be reconciled, and which row differences are then expected.

These structures are stored in journals, so their format must stay compatible.

The source considers a column rewritten if the column was altered in any way and PostgreSQL has written the
table to a new file. `VACUUM FULL` also writes a new file.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from functools import reduce
from typing import Literal, get_args

import msgspec
from msgspec.structs import replace

Cause = Literal["copy", "gap", "request", "resumed", "schema"]
"""The kind of event that led to a reconcile.

If several apply, the reconcile's revisions are labelled with the first in this order.
"""

CAUSES: tuple[Cause, ...] = get_args(Cause)
Hold = Literal["", "possible", "held", "lifted"]
_TEXTS_MAX = 6


class Reason(msgspec.Struct, frozen=True, omit_defaults=True):
    """Why a table must be reconciled (resynchronized): rows may have changed without replication events.

    The reason says which differences are expected: all (`explains_all`), deleted rows (`explains_deletes`),
    values in `fields`, or rows in `partitions`. The `rewritten` fields may have new values of the same type.
    The `withheld` columns are not recorded until the reconcile: each might be a renamed excluded column.
    `hold` is "possible" if keys may have changed, "held" if the reconcile has stopped because it could
    restore erased rows, and "lifted" after a user has requested it anyway.
    """

    cause: Cause
    texts: tuple[str, ...]
    explains_all: bool = False
    explains_deletes: bool = False
    fields: tuple[str, ...] = ()
    partitions: tuple[int, ...] = ()
    withheld: tuple[str, ...] = ()
    hold: Hold = ""
    rewritten: tuple[str, ...] = ()

    @property
    def only_adds_partitions(self) -> bool:
        return self.texts == PARTITION_WRITTEN.texts and not self.explains_deletes

    def after(self, other: Reason) -> Reason:
        """Return this reason to resynchronize a table, unblocked if `other` is a user's explicit request.

        A resynchronization is blocked ("held") when it could restore erased rows.
        """
        return replace(self, hold="lifted") if (self.hold, other.cause) == ("held", "request") else self

    def __str__(self) -> str:
        return "; ".join(self.texts)


PARTITION_WRITTEN = Reason("schema", ("a partition was attached",), explains_deletes=True)
"""The reason to reconcile after rows of a new partition were streamed.

The partition may have been truncated or detached since.
"""
PARTITION_REMOVED = Reason("schema", ("a partition was detached or dropped",), explains_deletes=True)


def whole(cause: Cause, text: str) -> Reason:
    """Build a reason to resynchronize a table. Under this reason, any row is expected to differ."""
    return Reason(cause, (text,), explains_all=True)


def of_keys(text: str) -> Reason:
    """Build a reason to resynchronize a table after a schema change that may have changed every row's key."""
    return Reason("schema", (text,), explains_all=True, hold="possible")


def merged(*reasons: Reason | None) -> Reason | None:
    """Merge reasons to resynchronize a table, uniting their expected differences; None if there are none."""
    given = [each for each in reasons if each is not None]
    return reduce(_merged, given) if given else None


def _merged(first: Reason, second: Reason) -> Reason:
    cause = min(first.cause, second.cause, key=CAUSES.index)
    texts = tuple(dict.fromkeys((*first.texts, *second.texts)))
    if len(texts) > _TEXTS_MAX:
        texts = (*texts[:_TEXTS_MAX], "…")
    withheld = tuple(sorted({*first.withheld, *second.withheld}))
    rewritten = tuple(sorted({*first.rewritten, *second.rewritten}))
    if first.explains_all or second.explains_all:
        hold = max(first.hold, second.hold, key=get_args(Hold).index)
        return Reason(cause, texts, explains_all=True, withheld=withheld, hold=hold, rewritten=rewritten)
    return Reason(
        cause,
        texts,
        explains_deletes=first.explains_deletes or second.explains_deletes,
        fields=tuple(sorted({*first.fields, *second.fields})),
        partitions=tuple(sorted({*first.partitions, *second.partitions})),
        withheld=withheld,
        rewritten=rewritten,
    )


def of_fields(text: str, fields: Collection[str], key: Collection[str]) -> Reason:
    """Build a reason to resynchronize the values in `fields`, or whole rows if a field is part of `key`."""
    if set(fields) & set(key):
        return of_keys(text)
    return Reason("schema", (text,), fields=tuple(sorted(fields)))


class ColumnShape(msgspec.Struct, frozen=True, array_like=True):
    """The saved state of a PostgreSQL column, used to detect schema changes.

    `type` is a hash of the type's definition, and `version` the transaction that altered the column.
    """

    number: int
    type: str = ""
    version: int = 0


class PartitionShape(msgspec.Struct, frozen=True, array_like=True):
    """The saved state of a PostgreSQL partition, used to detect schema changes.

    `excluded` has the numbers of the columns that are not replicated. `version` changes with each ATTACH.
    """

    excluded: tuple[int, ...]
    file: int = 0
    version: str = ""


class Shape(msgspec.Struct, frozen=True, omit_defaults=True):
    """The parts of a table's definition whose change can alter rows without replication events.

    `columns` maps field names to recorded columns. `key` has the numbers of the key's columns, and `key_oid`
    identifies its constraint. `excluded` maps an excluded column's number to the transaction that altered it.
    """

    columns: dict[str, ColumnShape] = {}
    partitions: dict[int, PartitionShape] = {}
    key: tuple[int, ...] = ()
    key_oid: int = 0
    file: int = 0
    excluded: dict[int, int] = {}

    @property
    def key_types(self) -> list[str]:
        types = {each.number: each.type for each in self.columns.values()}
        return [types.get(number, "") for number in self.key]

    def without_versions(self) -> Shape:
        """A copy without transaction ids and file numbers, for a new table that takes this table's place."""
        return Shape(
            {name: ColumnShape(each.number, each.type) for name, each in self.columns.items()},
            {oid: PartitionShape(each.excluded) for oid, each in self.partitions.items()},
            self.key,
        )


def between(before: Shape, after: Shape) -> Reason | None:
    """The reason to reconcile a table whose shape has changed; None if no row can have changed."""
    return merged(*_of_columns(before, after), *_of_partitions(before, after))


def _of_columns(before: Shape, after: Shape) -> Iterator[Reason]:
    if (before.key, before.key_oid) != (after.key, after.key_oid):
        yield of_keys("the key was changed")
    key = [name for name, each in after.columns.items() if each.number in after.key]
    names = {each.number: name for name, each in before.columns.items()}
    is_rewritten = before.file != after.file or any(
        each.file != before.partitions.get(oid, each).file for oid, each in after.partitions.items()
    )
    for name, column in after.columns.items():
        if (old := before.columns.get(name)) and old.number != column.number and old.type == column.type:
            yield Reason("schema", (), rewritten=(name,))
        if (former := names.pop(column.number, None)) is None:
            yield of_fields(f"column {name} was added", [name], key)
            continue
        if former != name:
            yield of_fields(f"column {former} was renamed to {name}", [former, name], ())
        if column.type != before.columns[former].type:
            yield of_fields(f"the type of column {name} was changed", [name], key)
        elif column.version != before.columns[former].version and is_rewritten:
            yield replace(of_fields(f"column {name} was rewritten", [name], key), rewritten=(name,))
    for name in names.values():
        yield of_fields(f"column {name} was dropped or excluded", [name], ())


def _of_partitions(before: Shape, after: Shape) -> Iterator[Reason]:
    if before.partitions.keys() - after.partitions.keys():
        yield PARTITION_REMOVED
    for oid, partition in after.partitions.items():
        if (former := before.partitions.get(oid)) is None:
            yield replace(PARTITION_WRITTEN, explains_deletes=False, partitions=(oid,))
        elif former.version != partition.version:
            yield replace(PARTITION_WRITTEN, cause="resumed", partitions=(oid,))
        elif former.file != partition.file:
            yield Reason("schema", ("a partition was truncated or rewritten",), explains_deletes=True)


def withholding(before: Shape, after: Shape, names: Collection[str]) -> Reason | None:
    """Keep a column that is excluded from replication from reaching the ledger under another name.

    Replication messages identify columns only by name. If an excluded column was altered between `before` and
    `after`, it may have had any of `names`, except those of unchanged or key columns. Returns a Reason that
    withholds the possible names until the table is resynchronized, or None if there are none.
    """
    if before.excluded.items() <= after.excluded.items():
        return None
    safe = {
        name
        for name, each in after.columns.items()
        if before.columns.get(name) == each or each.number in after.key
    }
    withheld = tuple(sorted({*names} - safe))
    return (
        Reason("schema", ("an excluded column was altered",), fields=withheld, withheld=withheld)
        if withheld
        else None
    )


def displaced(first: Sequence[str], second: Sequence[str]) -> set[str]:
    """The column names that both lists have, but in a different order. PostgreSQL never reorders columns."""
    common = set(first) & set(second)
    pairs = zip(filter(common.__contains__, first), filter(common.__contains__, second), strict=True)
    return {name for name, other in pairs if name != other}
