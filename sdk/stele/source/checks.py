"""What a database needs before a source changes anything in it, as comments and statements of SQL."""

from __future__ import annotations

from psycopg2.extensions import connection as Connection

from stele.source.database import query
from stele.source.tables import Table, UnfitTable, identifier

VERSION_MIN = 14_00_00
_GENERATED_IN_IDENTITY_FROM_VERSION = 18_00_00

MEMBERS = """
WITH RECURSIVE member (oid) AS (
    SELECT %s::oid UNION SELECT inhrelid FROM pg_inherits JOIN member ON inhparent = member.oid
    JOIN pg_class c ON c.oid = inhrelid AND c.relispartition
)"""
"""A table and its partitions. Unlike pg_partition_tree, this waits for no lock."""

_IDENTITIES = f"""{MEMBERS}
SELECT c.oid::regclass::text, relkind, relpersistence, relreplident,
    ARRAY(SELECT attname::text FROM pg_index i JOIN pg_attribute ON attrelid = indrelid
        AND attnum = ANY ((indkey::int2[])[:indnkeyatts - 1]) WHERE indrelid = c.oid AND indisvalid
        AND indimmediate AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END)
FROM member JOIN pg_class c USING (oid) ORDER BY 1
"""  # noqa: S608 - constants


def server_advice(connection: Connection, new_slots: int) -> list[str]:
    """What the server and the role lack."""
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
    return advice


def identity_advice(connection: Connection, table: Table) -> list[str]:
    """Why the stream could not name the table's rows, or publishing it would make its updates fail."""
    try:
        table.check_key()
    except UnfitTable as error:
        advice = [comment(str(error))]
        return advice if table.key else [*advice, f"ALTER TABLE {table.sql_name} ADD PRIMARY KEY (…);"]
    advice = []
    refuses_full = table.generated and connection.server_version >= _GENERATED_IN_IDENTITY_FROM_VERSION
    for name, kind, persistence, identity, columns in query(connection, _IDENTITIES, table.oid):
        if kind == "f":
            advice.append(comment(f"The partition {name} is a foreign table, which has no stream."))
        elif persistence != "p":
            advice.append(f"ALTER TABLE {name} SET LOGGED;")
        elif identity == "f" and refuses_full:
            advice.append(f"ALTER TABLE {name} REPLICA IDENTITY DEFAULT; -- It has generated columns.")
        elif identity != "f" and set(columns) != set(table.key):
            wanted = {"d": "DEFAULT", "n": "DEFAULT"}.get(table.identity, "FULL")
            advice.append(f"ALTER TABLE {name} REPLICA IDENTITY {'FULL' if identity == 'd' else wanted};")
    return advice


def reading_advice(connection: Connection, table: Table) -> list[str]:
    """What the role lacks to read all rows of the table."""
    ((role, may_use, may_read, is_filtered),) = query(
        connection,
        "SELECT quote_ident(current_user), has_schema_privilege(%s, 'USAGE'), "
        "(SELECT bool_and(has_column_privilege(%s::oid, name, 'SELECT')) FROM unnest(%s::text[]) name), "
        "row_security_active(%s::oid)",
        *(table.schema, table.oid, [each.name for each in table.columns], table.oid),
    )
    needs = (
        (not may_use, f"GRANT USAGE ON SCHEMA {identifier(table.schema)} TO {role};"),
        (not may_read, f"GRANT SELECT ON {table.sql_name} TO {role};"),
        (is_filtered, f"ALTER ROLE {role} BYPASSRLS; -- Row security would hide rows."),
    )
    return [statement for is_needed, statement in needs if is_needed]


def is_wal_bounded(connection: Connection) -> bool:
    return bool(query(connection, "SHOW max_slot_wal_keep_size")[0][0] != "-1")


def comment(text: str) -> str:
    """An SQL comment of one line, even if a name has line breaks."""
    return "-- " + " ".join(text.split())
