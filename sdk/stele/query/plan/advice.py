"""Advise on missing, unused and redundant indexes, from observed statements."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

import msgspec

from stele.query.plan.observed import Observed
from stele.query.syntax.schema import Index, create_index, path_of, quoted

DOCUMENTS_MIN = 1_000
"""Suggest an index only if statements read this many documents on average. Fewer take only milliseconds."""


class Advice(msgspec.Struct, frozen=True):
    """A recommendation to create or drop an index, with the `statement` that does so."""

    table: str
    kind: Literal["missing", "unused", "redundant"]
    statement: str
    reason: str


def advise(observed: Sequence[Observed], indexes: Mapping[str, Sequence[Index]], since: str) -> list[Advice]:
    """Recommend indexes to create or drop, based on the `observed` statements.

    Missing indexes come first, sorted by how many document reads each would have avoided.
    """
    missing = _missing(observed, indexes)
    advice = [
        Advice(table, "missing", create_index(table, fields), _reason(statements))
        for (table, fields), statements in missing.items()
    ]
    # With OR, an index is used only once each side has one.
    incomplete = {reads.table for group in missing.values() for reads in group if reads.has_alternatives}
    for table, known in sorted(indexes.items()):
        used = {reads.index for reads in observed if reads.table == table}
        for index in known:
            wider = next((other for other in known if _is_covered(index, other, known)), None)
            if wider is not None:
                kind: Literal["unused", "redundant"] = "redundant"
                reason = f"{wider.name} ({', '.join(wider.fields)}) begins with the same fields"
            elif index.name not in used and not (index.unique or index.provable or table in incomplete):
                kind, reason = "unused", f"no statement has used it since {since}"
            else:
                continue
            statement = f"DROP INDEX {quoted(index.name)} ON {quoted(table)}"
            advice.append(Advice(table, kind, statement, reason))
    return advice


_Wanted = dict[tuple[str, tuple[str, ...]], list[Observed]]
"""The statements that an index would serve, by its table and fields."""


def _missing(observed: Iterable[Observed], indexes: Mapping[str, Sequence[Index]]) -> _Wanted:
    wanted: _Wanted = {}
    for reads in observed:
        known = [tuple(map(path_of, index.fields)) for index in indexes.get(reads.table, ())]
        paths = tuple(map(path_of, reads.missing))
        is_there = any(other[: len(paths)] == paths for other in known)
        if paths and not is_there and reads.documents >= DOCUMENTS_MIN * reads.statements:
            wanted.setdefault((reads.table, reads.missing), []).append(reads)
    for table, fields in sorted(wanted, key=lambda key: len(key[1])):
        # An index also serves conditions on its first fields only.
        wider = next((other for other in wanted if other[0] == table and _begins(other[1], fields)), None)
        if wider is not None:
            wanted[wider] += wanted.pop((table, fields))
    return dict(sorted(wanted.items(), key=lambda pair: -sum(reads.documents for reads in pair[1])))


def _begins(fields: tuple[str, ...], first: tuple[str, ...]) -> bool:
    return len(fields) > len(first) and fields[: len(first)] == first


def _reason(observed: Sequence[Observed]) -> str:
    statements = sum(each.statements for each in observed)
    documents = sum(each.documents for each in observed)
    conditions = ", ".join(dict.fromkeys(each.conditions or "their order" for each in observed))
    read = f"{statements:,} statement{'s' if statements > 1 else ''} read {documents:,} documents"
    return f"{read} for {conditions}"


def _is_covered(index: Index, other: Index, known: Sequence[Index]) -> bool:
    """Whether `other` makes the index redundant. Of two equal indexes, the newer one is redundant."""
    if other is index or index.unique or index.provable or other.fields[: len(index.fields)] != index.fields:
        return False
    does_more = len(other.fields) > len(index.fields) or other.unique or other.provable
    return does_more or known.index(other) < known.index(index)
