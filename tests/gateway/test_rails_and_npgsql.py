"""Statements in the forms that Rails 7 and 8, Npgsql and EF Core send. PostgreSQL judges."""

# ruff: noqa: E501, S608

import pytest

from stele.gateway.catalogue.system_types import TYPES
from tests.gateway.test_advisory_locks import connect  # noqa: F401
from tests.gateway.test_counter_functions import outcome
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

KNOWN = ", ".join(str(each.oid) for each in TYPES.values())
INTERVALS = "'{0, 1 year 2 mons, -3 days 04:05:06.5, -00:00:00.25, 100:00, 1 mon -1 day -00:01}'::interval[]"
FINDS_LOWER = """SELECT exists(SELECT * FROM pg_proc WHERE proname = 'lower' AND proargtypes = ARRAY['{0}'::regtype]::oidvector),
    exists(SELECT * FROM pg_proc JOIN pg_cast ON proargtypes = ARRAY[casttarget]::oidvector
        WHERE castsource = '{0}'::regtype AND proname = 'lower')"""


@pytest.fixture
def alike(connect, database, postgres):  # noqa: F811
    """A function that runs statements on both servers. Each must succeed, with the same result."""
    ours, theirs = connect(database), connect(postgres)

    def run(*statements, binary=None):
        for each in statements:
            results = []
            for connection in (ours, theirs):
                found = connection.execute(each, binary=binary).pgresult
                places = range(found.nfields)
                rows = [[found.get_value(row, place) for place in places] for row in range(found.ntuples)]
                results.append((found.command_status, [*map(found.ftype, places)], rows))
            assert results[0] == results[1], each

    return run


def test_the_functions_of_types(alike):
    alike(
        *(
            f"""SELECT typname, {column}, {column}::regprocedure, p.oid, proname, pronargs, proargtypes, prorettype
            FROM pg_type t LEFT JOIN pg_proc p ON p.oid = t.{column} WHERE t.oid IN ({KNOWN}) ORDER BY t.oid"""
            for column in ("typinput", "typoutput", "typreceive", "typsend")
        ),
        f"""SELECT t.oid, typelem, typdelim, typinput::text, rngsubtype, typtype, typbasetype
        FROM pg_type t LEFT JOIN pg_range ON oid = rngtypid WHERE t.oid IN ({KNOWN})
        AND (typinput = 'array_in(cstring,oid,integer)'::regprocedure OR typsend = 'pg_catalog.int4send'::regproc)
        ORDER BY 1""",
        "SELECT 'pg_catalog.Array_In (cstring, oid, int4)'::regprocedure, '-'::regproc, 0::regproc, 2400::regproc",
        *map(FINDS_LOWER.format, ("text", "character varying(40)", "character(2)", "integer", "uuid")),
    )


def test_an_unknown_function_or_style_is_refused(connect, database):  # noqa: F811
    connection = connect(database)
    for each in (
        "SELECT 'array_in(text)'::regprocedure",
        "SELECT 'sin'::regproc",
        "SET IntervalStyle = sql_standard",
    ):
        assert outcome(connection, each) == "0A000"


def test_intervals_follow_the_style(alike):
    printing = (
        f"SELECT i, i::text, 'x' || i, concat(i), to_json(i), ARRAY[i] FROM unnest({INTERVALS}) i",
        "SELECT interval '36 hours' WHERE 1 = 1",
        "INSERT INTO spans (note) VALUES (interval '2 days') RETURNING *",
        "SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef",
    )
    alike(
        "SET intervalstyle = iso_8601", "CREATE TABLE spans (span interval DEFAULT '1 day 02:00', note text)"
    )
    alike(*printing, "SHOW IntervalStyle")
    alike(printing[0], binary=True)
    alike("BEGIN", f"DECLARE c CURSOR FOR SELECT i, ARRAY[i] FROM unnest({INTERVALS}) i", "FETCH 2 c")
    alike("RESET intervalstyle", "FETCH 2 c", "COMMIT", *printing)


def test_rails_reads_a_schema(alike):
    visible = "JOIN pg_namespace n ON n.oid = c.relnamespace WHERE n.nspname = ANY (current_schemas(false))"
    alike(
        "SET client_min_messages TO 'warning'",
        "SET SESSION timezone TO 'UTC'",
        "SET SESSION statement_timeout TO DEFAULT",
        "CREATE TABLE a (id bigserial PRIMARY KEY, code uuid DEFAULT gen_random_uuid(), at timestamp(6))",
        'CREATE TABLE b (y int, x int, "A" bigint REFERENCES a, PRIMARY KEY (x, y), CONSTRAINT u UNIQUE ("A", y))',
        "SELECT extname FROM pg_extension e JOIN pg_namespace n ON n.oid = e.extnamespace WHERE extname <> 'plpgsql'",
        "SELECT installed_version IS NOT NULL FROM pg_available_extensions WHERE name = 'none'",
        "SELECT DISTINCT ON (attrelid, 2) attname, attnotnull FROM pg_attribute WHERE attrelid = 'b'::regclass AND attnum > 0 ORDER BY attrelid, 2, attnum DESC",
        "SELECT 'float'::regtype::oid, 'float(24)'::regtype, 'decimal(9,2)[]'::regtype, to_regtype('floats')",
        "SELECT nspname FROM pg_namespace WHERE nspname !~ '^pg_.*' AND nspname NOT IN ('information_schema')",
        """SELECT t.typname, t.OID, array_agg(e.enumlabel ORDER BY e.enumsortorder) AS value
        FROM pg_enum AS e JOIN pg_type AS t ON (t.oid = e.enumtypid) GROUP BY t.OID, t.typname""",
        """SELECT attname FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = ANY(indkey)
        WHERE indrelid = '"b"'::regclass AND indisprimary ORDER BY array_position(indkey, attnum)""",
        """SELECT attname, array_position(indkey, attnum), array_position(ARRAY[NULL, 2], nullif(attnum, 1)::int)
        FROM pg_index JOIN pg_attribute ON attrelid = indrelid WHERE indexrelid = 'u'::regclass AND attnum > 0 ORDER BY 1""",
        """SELECT attname FROM (SELECT indrelid, indkey, generate_subscripts(indkey, 1) idx FROM pg_index
        WHERE indrelid = 'b'::regclass AND indisprimary) i
        JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[idx] ORDER BY idx""",
        f"""SELECT DISTINCT c.relname, indkey, pg_get_indexdef(indexrelid), obj_description(c.oid, 'pg_class'),
        ARRAY(SELECT pg_get_indexdef(indexrelid, k + 1, true) FROM generate_subscripts(indkey, 1) AS k ORDER BY k)
        FROM pg_index JOIN pg_class c ON c.oid = indexrelid {visible} AND indisprimary = 'f' ORDER BY c.relname""",
        f"""SELECT conname, confrelid::regclass::text, (SELECT array_agg(attname ORDER BY idx)
            FROM (SELECT idx, k.conkey[idx] AS number FROM generate_subscripts(k.conkey, 1) AS idx) numbers
            JOIN pg_attribute ON attrelid = c.oid AND attnum = numbers.number)
        FROM pg_constraint k JOIN pg_class c ON c.oid = conrelid {visible} ORDER BY conname""",
        f"""SELECT DISTINCT ON (c.relname) c.relname, pg_get_partkeydef(c.oid) FROM pg_class c {visible}
        ORDER BY c.relname, array_position(current_schemas(false), n.nspname)""",
        """SELECT CASE WHEN d !~* 'nextval' THEN NULL ELSE substr(split_part(d, '''', 2), strpos(d, '.') + 1) END,
        split_part(d, '_', -1), split_part(d, '_', 9), split_part(NULL, '_', 1)
        FROM (SELECT pg_get_expr(adbin, adrelid) d FROM pg_attrdef) t ORDER BY d""",
        'SELECT seqmin FROM pg_sequence WHERE seqrelid = \'"public"."a_id_seq"\'::regclass',
        'SELECT setval(\'"public"."a_id_seq"\', 1, false)',
    )


def test_npgsql_loads_the_types(alike, connect, database):  # noqa: F811
    types = f"""SELECT nspname, t.oid, typname, kind, typnotnull, element FROM (
        -- An array has the kind b, and is known by its receive function.
        SELECT own.*, e.oid AS element, CASE WHEN ep.proname='array_recv' THEN 'a' ELSE e.typtype END AS element_kind
        FROM (
            SELECT typ.oid, typnamespace, typname, typnotnull, relkind,
                CASE WHEN proc.proname='array_recv' THEN 'a' ELSE typ.typtype END AS kind,
                CASE WHEN proc.proname='array_recv' THEN typ.typelem WHEN typ.typtype='r' THEN rngsubtype
                    WHEN typ.typtype='m' THEN (SELECT rngtypid FROM pg_range WHERE rngmultitypid = typ.oid)
                    WHEN typ.typtype='d' THEN typ.typbasetype END AS inner_oid
            FROM pg_type AS typ LEFT JOIN pg_class AS cls ON (cls.oid = typ.typrelid)
            LEFT JOIN pg_proc AS proc ON proc.oid = typ.typreceive
            LEFT JOIN pg_range ON (pg_range.rngtypid = typ.oid)
        ) AS own
        LEFT JOIN pg_type AS e ON e.oid = inner_oid LEFT JOIN pg_proc AS ep ON ep.oid = e.typreceive
    ) AS t JOIN pg_namespace AS ns ON (ns.oid = typnamespace)
    WHERE t.oid IN ({KNOWN}) AND (kind IN ('b', 'e') OR -- Plain types
        (kind = 'c' AND relkind='c') OR (kind = 'p' AND typname IN ('void', 'unknown')) OR
        (kind = 'a' AND element_kind IN ('b', 'e')))
    ORDER BY CASE WHEN kind IN ('b', 'e', 'p') THEN 0 WHEN kind = 'a' THEN 5 END, t.oid"""
    labels = """-- The labels of enums
    SELECT typ.oid, enumlabel FROM pg_enum JOIN pg_type AS typ ON typ.oid = enumtypid ORDER BY oid, enumsortorder"""
    alike(types, labels)
    cursor = connect(database).execute(f"SELECT version();\n\n{types};\n\n{labels};")
    assert [each.rowcount > 0 for each in cursor.results()] == [True, True, False]
    alike(
        "SET SESSION AUTHORIZATION DEFAULT;RESET ALL;CLOSE ALL;UNLISTEN *;SELECT pg_advisory_unlock_all();"
        "DISCARD SEQUENCES;DISCARD TEMP"
    )


def test_ef_core_migrates(alike):
    history, counter = '"__EFMigrationsHistory"', """pg_get_serial_sequence('"Blogs"', 'Id')"""
    checks = (
        f"SELECT pg_catalog.to_regclass('{history}') IS NOT NULL",
        """SELECT CASE WHEN COUNT(*) = 0 THEN FALSE ELSE TRUE END FROM pg_class AS c
        WHERE relnamespace = 2200 AND relkind IN ('r', 'p') AND NOT EXISTS (SELECT 1 FROM pg_depend
            WHERE classid=(SELECT c.oid FROM pg_class AS c WHERE relname='pg_class') AND objid=c.oid AND deptype IN ('e', 'x'))""",
    )
    migrations = [
        (
            """CREATE TABLE "Blogs" ("Id" integer GENERATED BY DEFAULT AS IDENTITY, "Url" character varying(200) NOT NULL,
            "Rating" numeric NOT NULL, "Tags" text[], CONSTRAINT "PK_Blogs" PRIMARY KEY ("Id"))""",
            """CREATE TABLE "Posts" ("Id" uuid NOT NULL, "BlogId" integer NOT NULL, "Title" text, "Takes" interval,
            CONSTRAINT "PK_Posts" PRIMARY KEY ("Id"),
            CONSTRAINT "FK_Posts_Blogs_BlogId" FOREIGN KEY ("BlogId") REFERENCES "Blogs" ("Id") ON DELETE CASCADE)""",
            """INSERT INTO "Blogs" ("Id", "Url", "Rating", "Tags") VALUES (1, 'a', 1.5, ARRAY['x']::text[])""",
            'CREATE INDEX "IX_Posts_BlogId" ON "Posts" ("BlogId")',
            f'SELECT setval({counter}, GREATEST((SELECT MAX("Id") FROM "Blogs") + 1, nextval({counter})), false)',
        ),
        (
            'ALTER TABLE "Posts" DROP CONSTRAINT "FK_Posts_Blogs_BlogId"',
            'ALTER TABLE "Blogs" DROP CONSTRAINT "PK_Blogs"',
            'ALTER TABLE "Blogs" RENAME TO "Sites"',
            'ALTER TABLE "Sites" RENAME COLUMN "Url" TO "Address"',
            'ALTER INDEX "IX_Posts_BlogId" RENAME TO "IX_Posts_SiteId"',
            """UPDATE "Posts" SET "Title" = '' WHERE "Title" IS NULL""",
            'ALTER TABLE "Posts" ALTER COLUMN "Title" SET NOT NULL',
            """ALTER TABLE "Sites" ADD "Made" timestamp with time zone NOT NULL DEFAULT TIMESTAMPTZ '2020-01-01T00:00:00Z'""",
            """ALTER TABLE "Sites" ADD "Pause" interval NOT NULL DEFAULT INTERVAL '00:00:00'""",
            """ALTER TABLE "Sites" ADD "Icon" bytea NOT NULL DEFAULT BYTEA E'\\\\x'""",
            'ALTER TABLE "Sites" ADD CONSTRAINT "PK_Sites" PRIMARY KEY ("Id")',
            'ALTER TABLE "Posts" ADD CONSTRAINT "FK_Posts_Sites" FOREIGN KEY ("BlogId") REFERENCES "Sites" ("Id")',
        ),
    ]
    alike(
        *checks,
        f"""CREATE TABLE IF NOT EXISTS {history} ("MigrationId" character varying(150) NOT NULL,
        CONSTRAINT "PK___EFMigrationsHistory" PRIMARY KEY ("MigrationId"))""",
        *checks,
        binary=True,
    )
    for number, steps in enumerate(migrations):
        alike(
            "BEGIN TRANSACTION ISOLATION LEVEL READ COMMITTED",
            f"LOCK TABLE {history} IN ACCESS EXCLUSIVE MODE",
            f'SELECT "MigrationId" FROM {history} ORDER BY "MigrationId"',
            *steps,
            f"INSERT INTO {history} VALUES ('{number}')",
            "COMMIT",
            binary=True,
        )
    alike("""INSERT INTO "Sites" ("Address", "Rating") VALUES ('b', 2) RETURNING *""", binary=True)
