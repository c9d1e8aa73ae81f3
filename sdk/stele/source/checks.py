"""Check that PostgreSQL is set up for replication into a ledger, and return the fixes as SQL."""

from __future__ import annotations

import re

from psycopg2.extensions import connection as Connection

from stele.source.catalogue import Catalogue, Definition
from stele.source.database import query
from stele.source.sensitive import is_secret_key
from stele.source.tables import Table, UnfitTable, identifier

VERSION_MIN = 14_00_00
_GENERATED_IN_IDENTITY_FROM_VERSION = 18_00_00
_INDEX_RISK = "-- Prefer a primary key: updates fail once this index is replaced, or a partition is added."

_standby_name = re.compile(r'"((?:[^"]|"")*)"|([^\s,()"]+)')


def server_advice(connection: Connection, new_slots: int) -> list[str]:
    """SQL that fixes the server settings and role attributes that replication needs."""
    if connection.server_version < VERSION_MIN:
        return ["-- A source needs PostgreSQL 14 or later."]
    ((level, role, may_replicate, slots_max, slots, senders_max),) = query(
        connection,
        "SELECT current_setting('wal_level'), quote_ident(rolname), rolsuper OR rolreplication OR EXISTS ("
        "SELECT FROM pg_roles g WHERE g.rolname = 'rds_replication' AND pg_has_role(g.oid, 'USAGE')), "
        "current_setting('max_replication_slots')::int, (SELECT count(*) FROM pg_replication_slots), "
        "current_setting('max_wal_senders')::int FROM pg_roles WHERE rolname = current_user",
    )
    advice, restart = [], "-- Then restart PostgreSQL."
    if level != "logical":
        advice.append(f"ALTER SYSTEM SET wal_level = logical; {restart}")
    if new_slots and slots + new_slots > slots_max:
        advice.append(f"ALTER SYSTEM SET max_replication_slots = {slots + 4}; {restart}")
    if senders_max < 2:
        advice.append(f"ALTER SYSTEM SET max_wal_senders = 10; {restart}")
    if not may_replicate:
        advice.append(f"ALTER ROLE {role} REPLICATION;")
    return advice + standby_advice(connection)


def standby_advice(connection: Connection) -> list[str]:
    """The SQL fix if PostgreSQL could count the source's connection as a synchronous standby."""
    ((setting, own),) = query(
        connection, "SELECT current_setting('synchronous_standby_names'), current_setting('application_name')"
    )
    listed = setting.partition("(")[2] if re.match(r"\s*(?:\w+\s+)?\d+\s*\(", setting) else setting
    names = {(plain or quoted.replace('""', '"')).lower() for quoted, plain in _standby_name.findall(listed)}
    problem = f"synchronous_standby_names is {setting}, so commits could wait for the source."
    if "*" in names:
        return [
            comment(f"{problem} Replace * with the application_name of each real standby:"),
            "ALTER SYSTEM SET synchronous_standby_names = '…'; SELECT pg_reload_conf();",
        ]
    return [comment(f"{problem} Give the source another application_name.")] if own.lower() in names else []


def identity_advice(catalogue: Catalogue, table: Table) -> list[str]:
    """SQL that gives a table and its partitions a usable key and replica identity.

    Without the fixes, the stream could not identify rows, or publishing the table would make updates fail.
    """
    root = catalogue.tables[table.oid]
    try:
        table.check_key()
    except UnfitTable as error:
        return [comment(str(error)), *([] if table.key else _key_advice(root, table))]
    advice = []
    refuses_full = table.generated and catalogue.server_version >= _GENERATED_IN_IDENTITY_FROM_VERSION
    for each in (root, *catalogue.partitions(table.oid)):
        name = each.sql_name
        if each.kind == "f":
            advice.append(comment(f"The partition {name} is a foreign table, which has no stream."))
        elif each.persistence != "p":
            advice.append(f"ALTER TABLE {name} SET LOGGED;")
        elif table.is_insert_only:
            continue
        elif each.identity == "f" and refuses_full:
            advice.append(f"ALTER TABLE {name} REPLICA IDENTITY DEFAULT; -- It has generated columns.")
        elif each.identity != "f" and _identity_columns(each) != set(table.key):
            wanted = {"d": "DEFAULT", "n": "DEFAULT"}.get(table.identity, "FULL")
            advice.append(
                f"ALTER TABLE {name} REPLICA IDENTITY {'FULL' if each.identity == 'd' else wanted};"
            )
    return advice


def _key_advice(root: Definition, table: Table) -> list[str]:
    warnings = []
    for index in sorted(root.indexes, key=lambda each: len(each.columns)):
        if (
            index.is_valid
            and index.is_immediate
            and index.is_not_null
            and table.fields.keys() >= {*index.columns}
        ):
            if not is_secret_key(table, index.columns):
                using = f"USING INDEX {identifier(index.name)}"
                return [f"ALTER TABLE {table.sql_name} REPLICA IDENTITY {using}; {_INDEX_RISK}"]
            shown = ", ".join(index.columns)
            warnings.append(comment(f"Do not make {shown} the key: it looks like a secret."))
    other = comment("Or, if its rows are only ever inserted, name it with --insert-only.")
    return [*warnings, f"ALTER TABLE {table.sql_name} ADD PRIMARY KEY (…); {other}"]


def _identity_columns(table: Definition) -> set[str]:
    """The columns of the table's replica identity index; empty if it has no usable index."""
    for each in table.indexes:
        is_chosen = {"d": each.is_primary, "i": each.is_identity}.get(table.identity)
        if is_chosen and each.is_valid and each.is_immediate:
            return set(each.columns)
    return set()


def reading_advice(catalogue: Catalogue, table: Table) -> list[str]:
    """SQL that grants the privileges that the role lacks to read the whole table."""
    found, role = catalogue.tables[table.oid], catalogue.role
    may_read = all(each.may_read for each in found.attributes if each.name in table.fields)
    needs = (
        (not found.may_use_schema, f"GRANT USAGE ON SCHEMA {identifier(table.schema)} TO {role};"),
        (not may_read, f"GRANT SELECT ON {table.sql_name} TO {role};"),
        (found.has_row_security, f"ALTER ROLE {role} BYPASSRLS; -- Row security would hide rows."),
    )
    return [statement for is_needed, statement in needs if is_needed]


def is_wal_bounded(connection: Connection) -> bool:
    return bool(query(connection, "SHOW max_slot_wal_keep_size")[0][0] != "-1")


def comment(text: str) -> str:
    """Format `text` as a one-line SQL comment, replacing line breaks with spaces."""
    return "-- " + " ".join(text.split())
