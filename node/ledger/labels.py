"""Refuses a write to the label of a column, because PostgreSQL's dialect would never show the value."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.json import decode

from node.ledger.committer import CommitError
from stele.rules.declaration import Declaration, field_named
from stele.rules.table import TableEntry
from stele.rules.updates import decode_change


class LabelWritten(CommitError):
    """A write sets an undeclared field that is the label of a column."""


def written_names(op: str, payload: bytes) -> Iterator[str]:
    """The top-level fields that a put or an update sets."""
    if op == "put":
        yield from decode(payload)
    else:
        change = decode_change(payload)
        yield from [path[0] for path, _ in change.add + change.set]


def check_unlabelled(entry: TableEntry | None, names: Iterable[str]) -> None:
    """Raise LabelWritten if one of a write's top-level fields is only a label."""
    if entry is None or entry.sql is None:
        return
    labels = {each.label: each.name for each in entry.sql.columns if each.label}
    for name in names if labels else ():
        if name in labels and not field_named((entry.declaration or Declaration()).fields, name):
            raise LabelWritten(
                f"{name!r} is the label of a column of {entry.name}, which would not show the value: write "
                f"its stored name, {labels[name]!r}"
            )
