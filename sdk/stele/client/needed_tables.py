"""Which names in a statement are tables, if the client evaluates it and does not trust the server."""

from __future__ import annotations

from collections.abc import Iterable

from stele.query.errors import QueryInvalid
from stele.query.names import fold
from stele.query.selection import plan


def needed_tables(statement: str, tables: Iterable[str]) -> list[str]:
    """Those of `tables` without which the statement is invalid.

    Any administrator can create a table with the name of a variable or field, and would then supply its
    values. So only the text decides what a name means. Raises QueryInvalid, also for a table's name in
    another case.
    """
    needed = sorted(tables)
    # All spellings at once, so that a field may resemble a table that the statement does not read.
    for folded in sorted(set(map(fold, needed))):
        others = [each for each in needed if fold(each) != folded]
        needed = others if _is_valid(statement, others, exact_tables=False) else needed
    for table in tuple(needed):
        others = [each for each in needed if each != table]
        needed = others if _is_valid(statement, others, exact_tables=True) else needed
    plan(statement, needed, exact_tables=True)
    return needed


def _is_valid(statement: str, tables: Iterable[str], *, exact_tables: bool) -> bool:
    try:
        plan(statement, tables, exact_tables=exact_tables)
    except QueryInvalid:
        return False
    return True
