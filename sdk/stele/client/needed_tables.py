"""Which names in a statement are tables, if the client evaluates it and does not trust the server."""

from __future__ import annotations

from collections.abc import Iterable

from stele.query.errors import QueryInvalid
from stele.query.selection import plan


def needed_tables(statement: str, tables: Iterable[str]) -> list[str]:
    """Those of `tables` without which the statement is invalid.

    Any administrator can create a table with the name of a variable or field, and would then supply its
    values. So only the text decides what a name means. Raises QueryInvalid, also for a table's name in
    another case.
    """
    needed = sorted(tables)
    plan(statement, needed, exact_tables=True)
    for table in tuple(needed):
        others = [each for each in needed if each != table]
        try:
            plan(statement, others, exact_tables=True)
        except QueryInvalid:
            continue
        needed = others
    return needed
