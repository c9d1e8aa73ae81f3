"""Match ledger tables with PostgreSQL's tables across renames and replacements.

A ledger table mirrors whichever PostgreSQL table has the original name. If none has that name, it keeps
mirroring the renamed table. Column exclusions pass to every table that has or had the same rows.

PostgreSQL does not record that one table is a copy of another, so the source has to guess. If a new table
has most of a followed table's recorded columns, the source treats it as a copy, and excludes the same
columns. If a similar table replaces the followed table and lacks the excluded column, that column may have
been renamed. The source then excludes the columns with new names, unless they belong to the key.

Names count before OIDs, because applications and auditors use names, and a migration by copy and rename must
not end a history. Exclusions and erasures belong to the rows, so they follow the OID.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from typing import TypeVar

from msgspec.structs import replace

from stele.source.catalogue import Catalogue, Definition
from stele.source.state import Followed, Settings
from stele.source.tables import stele_name
from stele.source.values import TYPE_MAP

_REMEMBERED_MAX = 16

Entries = dict[str, Followed]
T = TypeVar("T")


def assigned(catalogue: Catalogue, entries: Entries) -> dict[str, Definition]:
    """Map ledger table names to the PostgreSQL tables that they follow, one to one."""
    ways: tuple[Callable[[Followed], Definition | None], ...] = (
        lambda entry: catalogue.by_name.get(entry.names[0]),
        lambda entry: catalogue.by_name.get(entry.sql_name),
        lambda entry: catalogue.tables.get(entry.oid),
    )
    found: dict[str, Definition] = {}
    taken = set()
    for way in ways:
        for name, entry in entries.items():
            table = None if name in found else way(entry)
            if table is not None and not table.is_partition and table.oid not in taken:
                found[name] = table
                taken.add(table.oid)
    return found


def enter(entries: Entries, table: Definition, *, is_removed: bool = False) -> str:
    """Add a PostgreSQL table to `entries`, and return the name of its ledger table.

    The entry's OID is 0 until `identified()` fills it in. With `is_removed`, the table is not replicated.
    """
    name = stele_name(table.schema, table.name)
    while name in entries:
        name = f"{name[:100]}_{table.oid}"
    entries[name] = Followed(0, table.sql_name, type_map=TYPE_MAP, is_removed=is_removed)
    return name


def identified(catalogue: Catalogue, settings: Settings) -> Entries:
    """Match each ledger table to its current PostgreSQL table, and update its excluded columns.

    New tables in followed schemas are added. The OID is 0 if no PostgreSQL table matches.
    """
    before = {name: with_exclusions(catalogue, each) for name, each in settings.tables.items()}
    entries = dict(before)
    taken = {each.oid for each in assigned(catalogue, entries).values()}
    for table in catalogue.tables.values():
        is_wanted = table.schema in settings.schemas and not table.sql_name.startswith(
            settings.excluded_prefixes
        )
        if is_wanted and not table.is_partition and table.oid not in taken:
            is_removed = any(
                each.is_removed and not each.is_kept and each.has_had(table.oid) for each in before.values()
            )
            enter(entries, table, is_removed=is_removed)
    tables = assigned(catalogue, entries)
    for name, entry in entries.items():
        found = tables.get(name)
        if entry.oid and (found is None or found.oid != entry.oid):
            entry = _without_table(entry)
        if found is not None:
            if entry.is_kept:
                entry = replace(entry, is_kept=False, is_removed=False)
            if not entry.oid:
                entry = _successor(name, replace(entry, oid=found.oid, shape=None), found, before)
            first_name = "" if entry.names[0] == found.sql_name else entry.names[0]
            entry = replace(entry, sql_name=found.sql_name, first_name=first_name)
        entries[name] = entry
    return _with_shared_rows(catalogue, entries, before)


def without_oids(settings: Settings) -> Settings:
    """Clear all OIDs and column numbers, which mean nothing in another database."""
    tables = {
        name: replace(
            each, oid=0, former_oids=(), excluded_numbers=(), former_excluded_numbers={}, shape=None
        )
        for name, each in settings.tables.items()
    }
    return replace(settings, tables=tables)


def _without_table(entry: Followed) -> Followed:
    oids = _newest((*entry.former_oids, entry.oid))
    numbers = {oid: found for oid in oids if (found := entry.excluded_in(oid))}
    return replace(entry, oid=0, former_oids=oids, excluded_numbers=(), former_excluded_numbers=numbers)


def _successor(name: str, entry: Followed, table: Definition, before: Entries) -> Followed:
    """Return the replication state `entry`, extended from the ledger tables that held `table`'s rows before.

    Columns that those tables excluded from replication stay excluded. The tables are added to `relatives`,
    so that rows erased there are not restored.
    """
    excluded, relatives = {*entry.excluded}, [*entry.relatives]
    is_known = any(each.has_had(table.oid) for each in before.values())
    for other_name, other in before.items():
        if other.has_had(table.oid):
            excluded |= {*other.excluded, *_names(table, other.excluded_in(table.oid))}
        elif other_name == name:
            excluded |= set() if is_known else _possibly_renamed(other, table)
        elif _is_copy(table, other):
            excluded |= {*other.excluded}
        else:
            continue
        if other.is_recorded:
            relatives += [*other.relatives, other_name]
    relatives = [each for each in dict.fromkeys(relatives) if each != name]
    return replace(entry, excluded=tuple(sorted(excluded)), relatives=_newest(relatives))


def _is_copy(table: Definition, other: Followed) -> bool:
    """Guess from column names whether `table` is a copy of the replicated table `other`.

    A copy has over half of `other`'s replicated columns, and a column that `other` keeps out of the ledger.
    A guess is needed because PostgreSQL keeps no record of CREATE TABLE … LIKE, or of a detached partition.
    """
    return any(each.name in other.excluded for each in table.attributes) and _resembles(table, other)


def _possibly_renamed(before: Followed, table: Definition) -> set[str]:
    """The new columns of a replacement table that may be an excluded column under another name."""
    names = {each.name for each in table.attributes}
    if len(names & {*before.excluded}) >= len(before.excluded_numbers) or not _resembles(table, before):
        return set()
    return names - {*before.columns, *(table.key.columns if table.key else ())}


def _resembles(table: Definition, other: Followed) -> bool:
    recorded = other.shape.columns if other.shape else {}
    return 2 * sum(each.name in recorded for each in table.attributes) > len(recorded)


def _with_shared_rows(catalogue: Catalogue, entries: Entries, before: Entries) -> Entries:
    """Return `entries` with column exclusions propagated between tables that share rows.

    A column that is kept out of the ledger for a parent is also kept out for inheriting tables. A newly
    attached partition passes its exclusions to its root table. The root also records the partition's former
    ledger table, so that rows erased there are not restored.
    """
    result = dict(entries)
    present = {each.oid: name for name, each in entries.items()}
    former = {oid: name for name, each in before.items() for oid in each.former_oids}
    for name, each in before.items():
        former |= dict.fromkeys([each.oid, *(each.shape.partitions if each.shape else ())], name)
    for name, entry in entries.items():
        excluded = with_exclusions(catalogue, entry).excluded
        known = entry.shape.partitions if entry.shape else {}
        for child in catalogue.descendants(entry.oid):
            if child.oid in present:
                heir = present[child.oid]
                result[heir] = with_exclusions(catalogue, result[heir], excluded)
            elif child.is_partition and former.get(child.oid, name) != name and child.oid not in known:
                attached = former[child.oid]
                result[name] = _successor(name, result[name], child, {attached: before[attached]})
    return {name: with_exclusions(catalogue, each) for name, each in result.items()}


def with_exclusions(catalogue: Catalogue, entry: Followed, added: Collection[str] = ()) -> Followed:
    """Keep columns excluded when they are renamed, and when they are dropped and added again."""
    if not (excluded := {*entry.excluded, *added}) or (table := catalogue.tables.get(entry.oid)) is None:
        return entry
    excluded |= _names(table, entry.excluded_numbers)
    streamed = [each.name for each in table.attributes if not each.is_generated]
    return replace(
        entry,
        excluded=tuple(sorted(excluded)),
        excluded_numbers=tuple(each.number for each in table.attributes if each.name in excluded),
        columns=tuple(dict.fromkeys((*entry.columns, *streamed))),
    )


def _names(table: Definition, numbers: Collection[int]) -> set[str]:
    return {each.name for each in table.attributes if each.number in numbers}


def _newest(items: Iterable[T]) -> tuple[T, ...]:
    return tuple(items)[-_REMEMBERED_MAX:]
