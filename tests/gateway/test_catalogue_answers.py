"""The catalogue against a real PostgreSQL with equal tables.

The vectors in catalogue_queries.jsonl are what psql 15 and 18, JDBC, ODBC, SQLAlchemy, psycopg and asyncpg sent
to PostgreSQL 15: on each line a statement and its parameters, with `<name>` for the OID of a relation.
"""

# ruff: noqa: E501, S608

import re

import psycopg
import pytest
from msgspec.structs import replace

from stele.gateway.catalogue import is_catalogue_query
from stele.gateway.catalogue.messages import Contents, Request
from stele.gateway.catalogue.system_types import TYPES
from stele.gateway.catalogue.worker import Worker
from stele.query.syntax.declarations import parse_declaration
from stele.rules.declaration import Field, Reference
from stele.wire.ledgers import IndexInfo, TableInfo
from tests.postgres_server import postgres_server  # noqa: F401
from tests.vectors import lines

pytestmark = pytest.mark.system

SCHEMA = """
CREATE TABLE accounts (id bigint PRIMARY KEY, name text NOT NULL CONSTRAINT named CHECK (id > 0),
    balance numeric(12,2) NOT NULL, opened date, seen timestamptz, active boolean, rate float8, extra jsonb,
    tags text[], code varchar(5), "order" int DEFAULT 7);
CREATE TABLE transfers (day date, n bigint, account bigint CONSTRAINT owner REFERENCES accounts, "Note" text,
    PRIMARY KEY (day, n));
CREATE TABLE "Free's" (key text PRIMARY KEY, data jsonb);
CREATE UNIQUE INDEX accounts_name ON accounts (name);
CREATE INDEX transfers_account ON transfers (account, day);
CREATE INDEX by_city ON "Free's" ((data -> 'city'));
"""
SENT = lines("vectors/catalogue_queries")
PUBLIC = "FROM pg_class WHERE relnamespace = 'public'::regnamespace"
WRITTEN = [
    *(
        [f"SELECT * FROM information_schema.{view} WHERE table_schema = $1 {rest}", "public"]
        for view, rest in [
            ("tables", "ORDER BY table_name"),
            ("columns", "ORDER BY table_name, ordinal_position"),
            ("key_column_usage", "ORDER BY constraint_name, ordinal_position"),
            ("table_constraints", "AND constraint_name NOT LIKE '%\\_not\\_null' ORDER BY constraint_name"),
        ]
    ),
    ["SELECT * FROM pg_tables WHERE schemaname = 'public' ORDER BY 2"],
    [f"SELECT relname, reltype > 0, pg_get_functiondef(oid), (' -' || relnatts)::int8 {PUBLIC}"],
    ["SELECT * FROM pg_indexes WHERE schemaname = current_schema ORDER BY indexname DESC"],
    [f"SELECT relkind, count(*), sum(relnatts) / 2, max(relname) {PUBLIC} GROUP BY relkind ORDER BY 1"],
    [
        f"SELECT oid::regclass, quote_ident(relname), upper(relname) {PUBLIC} ORDER BY 2 LIMIT $1 OFFSET 1",
        "3",
    ],
    [f"SELECT array_agg(relname || ' x' ORDER BY relname), string_agg(DISTINCT relkind::text, ',') {PUBLIC}"],
    [f"SELECT relname {PUBLIC} AND relname = ANY($1) ORDER BY 1", '{accounts,"Free\'s",NULL}'],
    [f"SELECT relname {PUBLIC} AND relname = $1", "x' OR true --"],
    [
        "SELECT udt_name::regtype, upper(udt_name)::regtype, ('\"pg_catalog\".\"' || udt_name || '\"')::regtype, "
        "('\"' || table_catalog || '\".public.' || table_name)::regclass FROM information_schema.columns "
        "WHERE table_name = 'accounts' ORDER BY ordinal_position"
    ],
    ["""SELECT '"pg_catalog"."int4"'::regtype, 'PG_CATALOG."text"[]'::regtype, '"char"'::regtype"""],
    [
        "SELECT to_regclass('\"Free''s\"'), to_regclass('nothing'), to_regtype('integer[]'), 'varchar'::regtype"
    ],
    [
        "SELECT user, current_user, current_database(), -7 / 2, -7 % 2, 1 = ANY('{2,NULL}'), substring('abc' from 0 for 2)"
    ],
    [
        f"SELECT nullif(relnatts, 2), (SELECT 2::int), string_to_array(relname, NULL) {PUBLIC} ORDER BY relname"
    ],
    ["SELECT typname, typlen, typarray, typelem FROM pg_type WHERE oid IN (20, 1016, 1700, 19) ORDER BY oid"],
    [
        "SELECT k.* FROM pg_index, unnest(indkey) WITH ORDINALITY k(a, n) WHERE indrelid = <transfers> ORDER BY 1, 2"
    ],
    [
        "SELECT k.* FROM pg_constraint, unnest(confkey, conkey, '{a,b,c}'::text[]) WITH ORDINALITY k(f) WHERE conrelid = <transfers>"
    ],
    ["SELECT k.* FROM pg_index, unnest(indkey, indoption) k(a, b) WHERE indrelid = <transfers>"],
    [
        "SELECT typname, typtype, typinput, typoutput, typreceive, typsend, typsend != 0, '0' = typsend "
        "FROM pg_type WHERE typname = ANY($1)",
        f"{{{','.join(TYPES)}}}",
    ],
    ["SELECT count(*) FROM pg_type WHERE typsend != 0 AND typreceive > 0::oid AND oid IN (16, 1033, 1700)"],
    [
        f"SELECT relname, NULL a, NULL AS b, '7' c, NULL d {PUBLIC} UNION ALL "
        "SELECT conname, conrelid, conkey, 1, NULL FROM pg_constraint WHERE connamespace = 2200"
    ],
    ["(SELECT $1 FROM pg_am) UNION SELECT oid FROM pg_am WHERE amname = 'heap' ORDER BY 1", "5"],
    [f"SELECT relname, pg_get_partkeydef(oid) {PUBLIC}"],
    [
        "SELECT pg_stat_get_numscans(<by_city>), pg_stat_get_numscans(NULL), pg_relation_size(7) FROM pg_am WHERE oid = 2"
    ],
    ["SELECT parse_ident($1), (parse_ident('A.b'))[2], parse_ident(NULL)", ' Ab$1 . "x.""Y" .Éa'],
    [
        "SELECT coalesce(NULL::oid[]::regtype[], ''::oidvector::regtype[])::text[], 'trigger'::regtype, "
        "'{23,0,NULL,1009,7}'::oid[]::regtype[]::text[]"
    ],
    [
        "SELECT proname, coalesce(proallargtypes::regtype[], proargtypes::regtype[])::text[] FROM pg_proc "
        "WHERE pronamespace = 2200 AND prorettype::regtype <> 'trigger'::regtype"
    ],
    ["SELECT * FROM information_schema.referential_constraints"],
    ["SELECT * FROM information_schema.constraint_column_usage WHERE table_schema = current_schema()"],
    ["SELECT * FROM pg_stat_user_tables"],
    [
        "SELECT bool_or(attidentity = 'a'::char), max(attname::char) FROM pg_attribute WHERE attrelid = <transfers> AND attnum > 0"
    ],
    *(
        [f"SELECT * FROM {name}"]
        for name in ("pg_default_acl", "pg_event_trigger", "pg_foreign_data_wrapper", "pg_policies")
    ),
    ["SELECT * FROM pg_trigger WHERE NOT tgisinternal"],
    ["SELECT attmissingval FROM pg_attribute WHERE attrelid = <transfers> AND attnum > 0"],
    [
        "SELECT pg_my_temp_schema(), pg_tablespace_location(1663), pg_get_ruledef(7), pg_get_triggerdef(7) FROM pg_am WHERE oid = 2"
    ],
    [
        f"SELECT format('%s: %I, %L, 100%% %1$s {{}}', relkind, relname, relname), format('%s|%L', NULL, reloptions[1]), "
        f"concat(relhasindex, NULL, oid::regclass, relnatts), quote_literal(relname || '\\'), format(NULL) {PUBLIC}"
    ],
    [
        f"SELECT format('%I.%I', 'public', relname)::regclass, format('\"public\".\"%s\"', relname)::regclass {PUBLIC}"
    ],
    [f"SELECT relname::char, relkind = 'right'::char, CAST(relnatts AS character) || 'x' {PUBLIC}"],
    [
        "WITH a AS NOT MATERIALIZED (SELECT 1 AS select, 2 AS from, amname AS table, 4 AS all FROM pg_am WHERE oid = 2) "
        "SELECT a.select, a.table AS order, a.* FROM a"
    ],
    [
        "SELECT indkey::varchar, indkey[0:0], indkey[1:], indkey[:-2], indkey[-1:9], indkey[NULL:1], indkey[-1], "
        "(ARRAY[4, 5, 6])[indnatts:2], ''::int2vector::text FROM pg_index WHERE indrelid = <transfers>"
    ],
    [
        "SELECT has_table_privilege(oid, 'SELECT'), has_table_privilege(current_user, oid::regclass::text, 'trigger , Delete'), "
        f"has_any_column_privilege(10::oid, oid, 'insert'), has_table_privilege(oid, NULL) {PUBLIC} AND relkind = 'r'"
    ],
    ["SELECT has_table_privilege($1, $2, $3)", "postgres", "PUBLIC.accounts", "update"],
    [
        "SELECT has_schema_privilege('public', 'create'), has_schema_privilege(user, 11, 'usage'), "
        "has_database_privilege(current_database(), 'connect'), has_table_privilege(NULL, 'select')"
    ],
    [f"SELECT pg_get_serial_sequence(oid::regclass::text, 'n') {PUBLIC} AND relname = 'transfers'"],
    [
        "SELECT relname, k.*, pg_get_indexdef(oid, k.n, false), indoption[k.n - 1] & 1::smallint "
        "FROM pg_class JOIN pg_index ON indexrelid = oid "
        "JOIN information_schema._pg_expandarray(indkey) k ON 1 = 1 WHERE indrelid = 'transfers'::regclass"
    ],
    [
        "SELECT (k).x, (k).n, (s.p).n FROM information_schema._pg_expandarray(ARRAY[5, 6]) k, "
        "(SELECT p FROM information_schema._pg_expandarray(ARRAY[7]) p) s, pg_class "
        "WHERE relname = 'transfers'"
    ],
]
# Only their columns are compared: they list sizes, or PostgreSQL's own databases, roles, types or keywords.
OF_THE_SERVER = re.compile(
    r"pg_table_size|pg_database d|pg_roles r WHERE r\.|version\(\)|pg_get_keywords|pg_opclass\.opcdefault"
    r"|indclass|t\.typrelid = 0|as type_cat, n|pg_type\.oid FROM pg_catalog\.pg_type LEFT JOIN .*nspoid = typnamespace ORDER"
)
ORDERED = re.compile(r"order by (?!\S*(relid|depth))[^()]*$", re.IGNORECASE)


def table(name, definitions, indexes, **more):
    declaration = parse_declaration(definitions)
    if more:
        declaration = replace(declaration, **{part: change(declaration) for part, change in more.items()})
    listed = [IndexInfo(index, fields, unique, "ready", 1, 0, 0) for index, fields, unique in indexes]
    return TableInfo(name, f"{name}@1", "active", 1, listed, declaration=declaration)


CONTENTS = Contents(
    "postgres",
    "postgres",
    {},
    [
        table(
            "accounts",
            [
                *("id INT", "name STRING NOT NULL", "balance DECIMAL(12, 2) NOT NULL", "opened DATE"),
                *("seen TIMESTAMP", "active BOOL", "rate FLOAT", "extra OBJECT", "tags ARRAY<STRING>"),
                *("CONSTRAINT named CHECK (id > 0)", "PRIMARY KEY (id)"),
            ],
            [("accounts_name", ["name"], True)],
            fields=lambda declaration: (
                *declaration.fields,
                Field("STRING", "code", subtype="varchar", length=5),
                Field("INT", "order", subtype="int4", default="7"),
            ),
        ),
        table(
            "transfers",
            ["day DATE", "n INT", "account INT", '"Note" STRING', "PRIMARY KEY (day, n)"],
            [("transfers_account", ["account", "day"], False)],
            references=lambda _: (Reference("owner", (("account",),), "accounts"),),
        ),
        table("Free's", [], [("by_city", ["city"], False)]),
    ],
    writable=frozenset(["accounts", "transfers", "Free's"]),
    may_define=True,
)


def in_postgres(connection, statement, parameters):
    prepared = connection.pgconn.prepare(b"", statement.encode())
    assert not prepared.error_message
    described = connection.pgconn.describe_prepared(b"")
    result = connection.pgconn.exec_prepared(
        b"", [each if each is None else each.encode() for each in parameters]
    )
    places = range(result.nfields)
    rows = [[result.get_value(row, place) for place in places] for row in range(result.ntuples)]
    return (
        [described.param_type(place) for place in range(described.nparams)],
        [(result.fname(place).decode(), result.ftype(place)) for place in places],
        [[each if each is None else each.decode() for each in row] for row in rows],
    )


def in_stele(worker, statement, parameters, contents=CONTENTS):
    reply = worker.reply(Request(contents, statement, [], parameters))
    assert reply.answer, reply.message
    columns = [(each.name, each.oid) for each in reply.answer.columns]
    return reply.answer.parameter_oids, columns, reply.answer.rows


@pytest.fixture(scope="module")
def askers(postgres_server):  # noqa: F811
    """For both systems, a function that answers with names in place of OIDs."""

    def asker(run, system):
        oids = dict(run(system, f"SELECT relname, oid {PUBLIC}", [])[2])
        names = {oid: name for name, oid in oids.items()}

        def ask(query):
            statement, *parameters = [
                each and re.sub(r"<(\w+)>", lambda m: oids[m[1]], each) for each in query
            ]
            types, columns, rows = run(system, statement, parameters)
            return types, columns, [[names.get(each, each) for each in row] for row in rows]

        return ask

    postgres_server.sql(f"SET track_counts = off; {SCHEMA}")
    postgres_server.sql("ALTER SCHEMA public OWNER TO postgres")
    with psycopg.connect(
        postgres_server.dsn, autocommit=True, options="-c jit=off -c track_counts=off"
    ) as connection:
        yield asker(in_stele, Worker()), asker(in_postgres, connection)


@pytest.mark.parametrize("query", SENT + WRITTEN, ids=range(len(SENT + WRITTEN)))
def test_a_query_gets_the_answer_of_postgres(askers, query):
    assert is_catalogue_query(query[0])
    ours, theirs = (ask(query) for ask in askers)
    assert ours[:2] == theirs[:2]
    if not OF_THE_SERVER.search(query[0]):
        order = list if ORDERED.search(query[0]) else lambda rows: sorted(rows, key=repr)
        assert order(ours[2]) == order(theirs[2])


@pytest.mark.parametrize("schemas", [(), ("pg_catalog",), ("public", "pg_catalog")])
def test_names_follow_the_search_path(askers, postgres_server, schemas):  # noqa: F811
    statements = [
        "SELECT current_schema, current_schemas(true), current_schemas(false), to_regclass('accounts')",
        f"SELECT oid::regclass, pg_table_is_visible(oid), pg_get_indexdef(oid, 0, true) {PUBLIC} ORDER BY relname",
        "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'f'",
    ]
    worker, contents = Worker(), replace(CONTENTS, schemas=schemas)
    with psycopg.connect(postgres_server.dsn, options=f"-c search_path={','.join(schemas)}") as connection:
        for each in statements:
            assert in_stele(worker, each, [], contents) == in_postgres(connection, each, [])
