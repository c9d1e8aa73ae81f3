"""Check whether a table may take a name. The leader enforces this; journal verification does not."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from stele.format.times import format_time
from stele.rules import erasure
from stele.rules.errors import RuleBroken
from stele.rules.table import Table


class ProtectedTable(NamedTuple):
    """A table whose name no new table may take before `until_us`.

    If `until_us` is None, the name is reserved for as long as the table's rules stay.
    """

    id: str
    until_us: int | None


def name_protection(table: Table, changed_us: int, has_revisions: bool) -> ProtectedTable | None:
    """Compute how long a table's rules reserve its name; None if they do not.

    `changed_us` is the time of the table's entry in the catalogue.
    """
    entry = table.entry
    is_kept = entry.keep_days and entry.state == "active"
    if entry.rules or entry.has_own_holds or entry.write_once_seq or is_kept:
        return ProtectedTable(table.id, None)
    until_us = min(changed_us + entry.keep_days * erasure.DAY_US, erasure.END_OF_TIME_US)
    return ProtectedTable(table.id, until_us) if entry.keep_days and has_revisions else None


def check_label_free(label: str, others: Mapping[str, ProtectedTable], at_us: int) -> None:
    """Raise RuleBroken if a table known as `label` would hide a protected table from PostgreSQL's dialect.

    `others` are the other protected tables that the dialect knows by this name, ignoring case.
    """
    if any(each.until_us is None or each.until_us > at_us for each in others.values()):
        fact = f"the name {label!r} belongs to a table that is write-once or has other protection"
        raise RuleBroken("retained", fact, "choose another name")


def check_name_free(name: str, namesakes: Mapping[str, ProtectedTable], at_us: int) -> None:
    """Raise RuleBroken if a new table called `name` would hide a protected table from reads.

    `namesakes` are the protected tables with this name, ignoring case.
    """
    own = namesakes.get(name)
    if own is not None and own.until_us is not None and own.until_us > at_us:
        fact = f"the dropped table {name!r} keeps its contents and its name until {format_time(own.until_us)}"
        raise RuleBroken("retained", fact, f'choose another name, or run UNDROP TABLE "{own.id}"')
    for other, (_, until_us) in namesakes.items():
        if other != name and (until_us is None or until_us > at_us):
            fact = (
                f"table {other!r} is write-once or has a retention, holds or approval rules, and queries "
                f"could take {name!r} for it, because they ignore case"
            )
            raise RuleBroken("retained", fact, "choose another name")
