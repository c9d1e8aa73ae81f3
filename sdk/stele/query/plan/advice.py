"""Advise on missing, unused and redundant indexes, from observed statements."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

import msgspec

from stele.query.plan.observed import Observed
from stele.query.syntax.schema import Index, create_index, path_of, quoted

DOCUMENTS_MIN = 1_000
"""Statements that read fewer documents take only milliseconds without an index."""


class Advice(msgspec.Struct, frozen=True):
    """An advice. Running `statement` carries it out."""

    table: str
    kind: Literal["missing", "unused", "redundant"]
    statement: str
    reason: str


def advise(observed: Sequence[Observed], indexes: Mapping[str, Sequence[Index]], since: str) -> list[Advice]:
    """`observed` are all statements since a time, `indexes` are those of each table.

    Missing indexes come first, sorted by the documents that they would have saved.
    """
    found = [*_missing(observed, indexes)]
    for table, known in sorted(indexes.items()):
        used = {each.index for each in observed if each.table == table}
        # With OR, an index is used only once each side has one.
        lacks_one = any(
            each.table == table and each.kind == "missing" and " OR " in each.reason for each in found
        )
        for index in known:
            wider = next((each for each in known if _is_covered(index, each, known)), None)
            if wider is not None:
                kind: Literal["unused", "redundant"] = "redundant"
                reason = f"{wider.name} ({', '.join(wider.fields)}) begins with the same fields"
            elif index.name not in used and not (index.unique or index.provable or lacks_one):
                kind, reason = "unused", f"no statement has used it since {since}"
            else:
                continue
            statement = f"DROP INDEX {quoted(index.name)} ON {quoted(table)}"
            found.append(Advice(table, kind, statement, reason))
    return found


def _missing(observed: Iterable[Observed], indexes: Mapping[str, Sequence[Index]]) -> list[Advice]:
    wanted: dict[tuple[str, tuple[str, ...]], list[Observed]] = {}
    for each in observed:
        known = [tuple(map(path_of, index.fields)) for index in indexes.get(each.table, ())]
        paths = tuple(map(path_of, each.missing))
        is_there = any(other[: len(paths)] == paths for other in known)
        if paths and not is_there and each.documents >= DOCUMENTS_MIN * each.statements:
            wanted.setdefault((each.table, each.missing), []).append(each)
    for table, fields in sorted(wanted, key=lambda each: len(each[1])):
        # An index also serves conditions on its first fields only.
        wider = next((other for other in wanted if other[0] == table and _begins(other[1], fields)), None)
        if wider is not None:
            wanted[wider] += wanted.pop((table, fields))
    ranked = sorted(wanted.items(), key=lambda pair: -sum(each.documents for each in pair[1]))
    return [
        Advice(table, "missing", create_index(table, fields), _reason(statements))
        for (table, fields), statements in ranked
    ]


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
