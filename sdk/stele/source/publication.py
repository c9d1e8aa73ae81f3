"""Keep a source's publications equal to the set of tables that it follows.

Tables without a key have a separate publication for inserts, because PostgreSQL refuses to update such a
table if its updates are published.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import psycopg2
from psycopg2.extensions import connection as Connection

from stele.source.catalogue import Catalogue, Definition, Publication, Scope, read_catalogue
from stele.source.checks import comment, identity_advice
from stele.source.database import query
from stele.source.errors import Gap
from stele.source.reasons import Reason
from stele.source.state import Published, Settings

# Longer than PostgreSQL's default deadlock_timeout, after which an autovacuum gives way.
_BEGIN = "BEGIN; SET LOCAL lock_timeout = '1500ms'"
_OUTDATED_CODES = ("3F000", "42501", "42704", "42710", "42809", "42P01")
"""SQLSTATEs which mean that a table, its owner or its membership changed after the catalogue was read."""


class Change(NamedTuple):
    """A statement that changes a publication. It is only valid while `table`, if any, is unchanged."""

    statement: str
    table: Definition | None = None
    is_addition: bool = False


def membership(catalogue: Catalogue, name: str, oid: int) -> str:
    """The "oid:xmin" of a table's row in pg_publication_rel; "" if unpublished or filtered."""
    found = catalogue.publications.get(name)
    return found.members.get(oid, "") if found else ""


def gaps_of(catalogue: Catalogue, settings: Settings) -> list[Gap]:
    """Find publication changes since `settings` were saved that may have made replication miss writes."""
    reasons = [settings.gap] if settings.gap else []
    for name, known in settings.publications.items():
        found = catalogue.publications.get(name)
        if found is None or found.oid != known.oid:
            reasons.append(f"the publication {name} was dropped or renamed")
        elif not _is_whole(found, settings):
            reasons.append(f"the publication {name} was narrowed")
        elif found.version != known.version and found.owner == known.owner:
            reasons.append(f"the publication {name} was altered, and then restored")
    for entry in settings.tables.values():
        table = catalogue.tables.get(entry.oid)
        if not entry.is_published or table is None or table.is_partition:
            continue
        name = settings.publication_of(entry)
        if now := membership(catalogue, name, entry.oid):
            is_whole = entry.membership in ("", now)
        else:  # If the source's role cannot unpublish a table without a key, the owner must.
            is_own = name in settings.publications and settings.publications[name].is_owned
            is_whole = not is_own and bool(identity_advice(catalogue, catalogue.table(entry)))
        if not is_whole:
            reasons.append(f"table {table.sql_name} was taken out of the publication {name}")
    return [Gap(each, keeps_slot=True) for each in reasons]


def reason_of(catalogue: Catalogue, settings: Settings) -> Reason | None:
    """A reason to resynchronize all tables, if a publication's owner has changed.

    After a change of owner, other alterations of the publication cannot be detected. The change itself alters
    no rows, so any row that differs counts as unexpected.
    """
    for name, known in settings.publications.items():
        if (found := catalogue.publications.get(name)) and known.owner not in (0, found.owner):
            return Reason("schema", ("the publication got another owner",))
    return None


def states(catalogue: Catalogue, settings: Settings) -> dict[str, Published]:
    """Each publication's OID, version, owner and LSN, to be saved in the settings.

    Omits publications whose options no longer publish all the changes that replication needs.
    """
    found = {}
    for name, each in catalogue.publications.items():
        known = settings.publications.get(name)
        if _is_whole(each, settings):
            lsn = known.lsn if known and known.oid == each.oid else 0
            found[name] = Published(each.oid, each.version, each.owner, lsn, each.is_owned)
    return found


def changes(catalogue: Catalogue, settings: Settings, wanted: Mapping[int, str]) -> list[Change]:
    """The statements that publish exactly the `wanted` tables, as far as the role may run them.

    `wanted` maps table OIDs to publication names.
    """
    drops, others = list[Change](), list[Change]()
    for name in (settings.slot, settings.inserts_publication):
        found = catalogue.publications.get(name)
        if _may_alter(catalogue, name) and (name == settings.slot or name in wanted.values()):
            others += map(Change, preparation(catalogue, settings, name))
        for oid, member in found.members.items() if found and found.is_owned else ():
            if (wanted.get(oid) != name or not member) and (table := catalogue.tables.get(oid)):
                drops.append(Change(_altering(name, "DROP", table), table))
    for oid, name in wanted.items():
        if not membership(catalogue, name, oid):
            table = catalogue.tables[oid]
            others.append(Change(_altering(name, "ADD", table), table, is_addition=True))
    return drops + others


def preparation(catalogue: Catalogue, settings: Settings, name: str) -> list[str]:
    """The SQL that creates publication `name` or resets its `publish` options; [] if it is correct."""
    options = f"(publish = '{_operations(settings, name)}', publish_via_partition_root = true)"
    if (found := catalogue.publications.get(name)) is None:
        return [f"CREATE PUBLICATION {name} WITH {options};"]
    return [] if _is_whole(found, settings) else [f"ALTER PUBLICATION {name} SET {options};"]


def adding_advice(catalogue: Catalogue, settings: Settings, name: str, oid: int) -> list[str]:
    """SQL for an administrator to add a table to a publication; empty if the source's role can do it."""
    table = catalogue.tables[oid]
    if table.is_owned and _may_alter(catalogue, name):
        return []
    who = f"{table.sql_name} belongs to {table.owner}. A superuser, or an owner of both, can publish it:"
    return [*preparation(catalogue, settings, name), comment(who), _altering(name, "ADD", table)]


def dropping_advice(catalogue: Catalogue, oid: int) -> list[str]:
    """SQL for an administrator to remove a table from publications that the source's role does not own."""
    return [
        f"{_altering(name, 'DROP', catalogue.tables[oid])} -- Until then, updates without a key fail."
        for name, each in catalogue.publications.items()
        if oid in each.members and not each.is_owned
    ]


def apply(connection: Connection, change: Change) -> bool:
    """Execute one change to a publication. Raises the errors of psycopg2.

    Rolls back and returns False if a concurrent schema change has made the statement outdated.
    """
    query(connection, _BEGIN)
    is_valid = False
    try:
        query(connection, change.statement)
        is_valid = change.table is None or _is_unchanged(connection, change.table)
    except psycopg2.Error as error:
        if error.pgcode not in _OUTDATED_CODES:
            raise
    finally:
        if not connection.closed:
            query(connection, "COMMIT" if is_valid else "ROLLBACK")
    return is_valid


def _is_unchanged(connection: Connection, table: Definition) -> bool:
    """Whether the table's name, key, indexes and parents in PostgreSQL still match `table`.

    Tables are locked by name, so a concurrent rename could have put the lock on a different table.
    """
    found = read_catalogue(connection, Scope(oids=[table.oid])).tables.get(table.oid)
    return found is not None and all(
        getattr(found, each) == getattr(table, each)
        for each in ("sql_name", "identity", "indexes", "parents")
    )


def _altering(name: str, verb: str, table: Definition) -> str:
    # Without ONLY, tables that inherit would be published too, and they may have no key.
    return f"ALTER PUBLICATION {name} {verb} TABLE ONLY {table.sql_name};"


def _may_alter(catalogue: Catalogue, name: str) -> bool:
    found = catalogue.publications.get(name)
    return found.is_owned if found else catalogue.may_create


def _operations(settings: Settings, name: str) -> str:
    return "insert, update, delete, truncate" if name == settings.slot else "insert, truncate"


def _is_whole(found: Publication, settings: Settings) -> bool:
    return found.is_via_root and found.operations == _operations(settings, found.name)
