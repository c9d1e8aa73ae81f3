"""Enums, as ORMs define, change and read them. PostgreSQL judges."""

# ruff: noqa: S608, F811

import asyncio
import enum

import asyncpg
import psycopg
import pytest
import sqlalchemy
from psycopg.types.enum import EnumInfo, register_enum

from stele.client import SteleError
from tests.gateway.test_initial_values import judged, ledger, outcome, sql  # noqa: F401
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

FILLED = [
    "CREATE TYPE mood AS ENUM ('sad', 'ok', 'happy')",
    "CREATE TABLE t (id int PRIMARY KEY, m mood DEFAULT 'ok'::mood, ms public.mood[] DEFAULT '{ok}')",
    "INSERT INTO t VALUES (1, 'happy', '{happy,sad}'), (2, 'sad', '{sad}'), (3, NULL, NULL)",
    "INSERT INTO t (id) VALUES (4), (5)",
]
READS = [
    "SELECT id, m, ms::text FROM t ORDER BY m, id",
    "SELECT id FROM t ORDER BY m DESC, id LIMIT 2",
    "SELECT id FROM t ORDER BY ms, id",
    "SELECT min(m), max(m), count(DISTINCT m), array_agg(DISTINCT m)::text FROM t",
    "SELECT id FROM t WHERE m > 'sad' ORDER BY id",
    "SELECT id FROM t WHERE m BETWEEN 'sad' AND 'ok' ORDER BY id",
    "SELECT id FROM t WHERE m = 'ok' OR m IN ('sad', 'happy') ORDER BY id",
    "SELECT m, count(*) FROM t GROUP BY m ORDER BY m",
]
OF_RAILS = """DO $$ BEGIN
    IF NOT EXISTS (
        SELECT 1 FROM pg_type t JOIN pg_namespace n ON t.typnamespace = n.oid
        WHERE t.typname = '{0}' AND n.nspname = ANY (current_schemas(false))
    ) THEN CREATE TYPE "{0}" AS ENUM ('x'); END IF;
END $$;"""
CATALOGUE = [
    "SELECT typname, typtype, typcategory, typlen, format_type(t.oid, NULL), typelem::regtype::text, "
    "typarray::regtype::text, typinput::text FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace "
    "WHERE nspname = 'public' AND typname ILIKE '%mood%' ORDER BY format_type(t.oid, NULL) COLLATE \"C\"",
    "SELECT typname, array_agg(enumlabel ORDER BY enumsortorder) FROM pg_type t JOIN pg_enum e "
    "ON t.oid = enumtypid GROUP BY 1 ORDER BY 1",
    "SELECT table_name, column_name, data_type, udt_schema, udt_name, column_default "
    "FROM information_schema.columns WHERE table_schema = 'public' ORDER BY table_name, ordinal_position",
    "SELECT attname, format_type(atttypid, atttypmod), attlen FROM pg_attribute "
    "WHERE attrelid = 't'::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum",
    "SELECT ('\"' || udt_schema || '\".\"' || udt_name || '\"')::regtype::text "
    "FROM information_schema.columns WHERE table_name = 't' ORDER BY ordinal_position",
    "SELECT tablename FROM pg_tables WHERE schemaname = 'public' ORDER BY 1",
]


def test_values_sort_by_position_with_and_without_an_index(judged):
    judged(*FILLED, *READS, "CREATE INDEX ON t (m)", *READS)
    judged("BEGIN", "ALTER TYPE mood ADD VALUE 'zzz' BEFORE 'sad'", *READS, "COMMIT")
    judged("INSERT INTO t VALUES (6, 'zzz', '{zzz}')", *READS, *CATALOGUE)


def test_expressions(judged):
    judged(*FILLED, "CREATE TYPE other AS ENUM ('ok')")
    each_row = [
        "m::text || 'x'", "m || 'x'", "m::varchar(2)", "m::int", "m::other", "m = 'ok'::other",
        "m = 'ok'::text", "m = 'no'", "m LIKE 'o%'", "upper(m)", "coalesce(m, 'sad')",
        "coalesce(m, 'ok'::other)", "nullif(m, 'ok')", "greatest(m, 'ok')", "least(m, 'ok')", "m = ANY (ms)",
        "m < ANY (ms)", "m = ANY ('{ok,sad}')", "ms[1]", "ms @> '{sad}'", "ms && ARRAY['ok']::mood[]",
        "(ms || m)::text", "ms::text[]", "ms < '{ok}'", "CASE m WHEN 'ok' THEN m ELSE 'sad' END",
        "m IS DISTINCT FROM 'ok'", "(m, id) > ('ok', 4)", "to_jsonb(m)", "to_json(ms)", "concat(m, 1)",
        "rank() OVER (ORDER BY m)", "max(m) OVER (ORDER BY id)", "m IN (SELECT m FROM t WHERE id = 1)",
        "m::text::\"public\".\"mood\"",
    ]  # fmt: skip
    judged(*[f"SELECT {each} FROM t ORDER BY id" for each in each_row])
    judged(
        "SELECT 'sad'::mood < 'ok', CAST('ok' AS public.mood), enum_range(NULL::mood)::text",
        "SELECT 'no'::mood",
        "SELECT 'ok'::mood(1)",
        "SELECT * FROM unnest(enum_range(NULL::mood)) m ORDER BY m DESC",
        "SELECT DISTINCT m FROM t ORDER BY m",
        "SELECT DISTINCT ON (m) m, id FROM t ORDER BY m, id",
        "SELECT m FROM t UNION SELECT 'ok' ORDER BY 1",
        "SELECT string_agg(m::text, ',' ORDER BY m) FROM t",
        "SELECT count(*) FROM t a JOIN t b USING (m)",
        "INSERT INTO t VALUES (7, 'no')",
        "INSERT INTO t VALUES (7, 'ok', '{no}')",
        "INSERT INTO t VALUES (7, 'ok'::text)",
        "UPDATE t SET m = (m::text || 'x')::mood",
        "CREATE TABLE k (m mood PRIMARY KEY CHECK (m <> 'sad'))",
        "INSERT INTO k VALUES ('sad')",
        "INSERT INTO k VALUES ('happy'), ('ok')",
        "SELECT * FROM k WHERE m >= 'ok' ORDER BY m",
        "CREATE TABLE c (o other REFERENCES k)",
        "CREATE TABLE c (m mood REFERENCES k ON DELETE CASCADE)",
        "INSERT INTO c VALUES ('sad')",
        "ALTER TABLE t ALTER m TYPE varchar(9)",
        "INSERT INTO t (id) VALUES (8) RETURNING m",
    )


def test_definitions(judged):
    ignoring = "DO {0}BEGIN CREATE TYPE {1} AS ENUM (); EXCEPTION WHEN duplicate_object THEN null; END{0}"
    judged(
        *FILLED,
        "CREATE TYPE mood AS ENUM ('a')",
        "CREATE TYPE t AS ENUM ('a')",
        "CREATE TYPE x AS ENUM ('a', 'a')",
        f"CREATE TYPE x AS ENUM ('{'a' * 64}')",
        "CREATE TABLE x (m mood DEFAULT 'no')",
        "ALTER TYPE x ADD VALUE 'a'",
        "ALTER TYPE mood ADD VALUE 'ok'",
        "ALTER TYPE mood ADD VALUE 'a' AFTER 'no'",
        "ALTER TYPE mood ADD VALUE IF NOT EXISTS 'ok'",
        "ALTER TYPE public.mood ADD VALUE IF NOT EXISTS 'it''s' AFTER 'sad'",
        "ALTER TYPE mood ADD VALUE ''",
        "DROP TYPE mood",
        "DROP TYPE x",
        "DROP TYPE IF EXISTS x",
        ignoring.format("'", "mood"),
        ignoring.format("$$", '"public"."Other Mood"'),
        OF_RAILS.format("mood"),
        OF_RAILS.format("rails_mood"),
        "ALTER TYPE \"Other Mood\" ADD VALUE 'b'",
        'ALTER TYPE "Other Mood" RENAME TO mood',
        "ALTER TABLE t ADD o \"Other Mood\" NOT NULL DEFAULT 'b'",
        "ALTER TABLE t RENAME m TO n",
        'ALTER TYPE mood RENAME TO "Mood"',
        "INSERT INTO t (id) VALUES (6) RETURNING n, o",
        *CATALOGUE,
        "SELECT '\"Mood\"'::regtype::text, to_regtype('public.\"Mood\"[]')::text, to_regtype('mood')",
        "BEGIN",
        "SAVEPOINT s",
        "ALTER TYPE \"Mood\" ADD VALUE 'lost'",
        "ROLLBACK TO s",
        "DROP TABLE t",
        'DROP TYPE "Mood", "Other Mood"',
        *FILLED,
        "COMMIT",
        *CATALOGUE,
    )


def test_the_usual_replacement_leaves_the_past_as_it_was(judged, sql, ledger):
    judged(*FILLED)
    past = f"SELECT id, m FROM t AS OF SEQ {ledger.table('t').read_seq} WHERE m >= 'sad'::mood ORDER BY m, id"
    before = outcome(sql, past)
    assert outcome(sql, "ALTER TYPE mood RENAME VALUE 'ok' TO 'fine'") == "0A000"
    judged(
        "BEGIN",
        "ALTER TYPE mood RENAME TO mood_old",
        "CREATE TYPE mood AS ENUM ('happy', 'fine', 'sad')",
        "ALTER TABLE t ALTER m DROP DEFAULT",
        "SAVEPOINT s",
        "ALTER TABLE t ALTER m TYPE mood USING m::text::mood",
        "ROLLBACK TO s",
        "ALTER TABLE t ALTER m TYPE mood",
        "ROLLBACK TO s",
        "ALTER TABLE t ALTER m TYPE mood USING replace(m::text, 'ok', 'fine')::mood",
        "ALTER TABLE t ALTER m SET DEFAULT 'fine'",
        "SAVEPOINT s",
        "DROP TYPE mood_old",
        "ROLLBACK TO s",
        "ALTER TABLE t DROP ms",
        "DROP TYPE mood_old",
        "COMMIT",
        "SELECT * FROM t ORDER BY m, id",
        *CATALOGUE,
    )
    assert outcome(sql, past) == before == [(2, "sad"), (4, "ok"), (5, "ok"), (1, "happy")]
    restoring = past.replace("id,", "id + 10,").replace(">=", "=")
    assert outcome(sql, f"INSERT INTO t {restoring} RETURNING m") == [("sad",)]


def test_other_writers_need_a_label(sql, ledger):
    for each in FILLED:
        sql(each)
    ledger.put("t", "6", {"id": 6, "m": "ok", "ms": ["sad", None]})
    for write in (
        lambda: ledger.put("t", "7", {"id": 7, "m": "no"}),
        lambda: ledger.put("t", "7", {"id": 7, "ms": ["no"]}),
        lambda: ledger.query("UPDATE t SET m = 'no'"),
    ):
        with pytest.raises(SteleError) as refused:
            write()
        assert refused.value.slug == "constraint-violation"


@pytest.mark.parametrize("type_is_first", [True, False])
def test_a_new_column_conflicts_with_a_change_of_its_type(sql, database, type_is_first):
    sql(FILLED[0])
    first, second = ["DROP TYPE mood", FILLED[1]][:: 1 if type_is_first else -1]
    with psycopg.connect(database.dsn) as late:
        late.execute(second)
        sql(first)
        with pytest.raises(psycopg.errors.SerializationFailure):
            late.commit()


def test_drivers_use_the_oids(sql, database):
    for each in FILLED:
        sql(each)
    mood = enum.Enum("mood", "sad ok happy")
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        register_enum(EnumInfo.fetch(connection, "mood"), connection, mood)
        for mark in "tb":
            query = f"SELECT m, ms, %{mark} < 'ok' FROM t WHERE m = ANY (%{mark})"
            found = connection.execute(query, [mood.sad, [mood.happy]], binary=mark == "b").fetchall()
            assert found == [(mood.happy, [mood.happy, mood.sad], True)]
        with connection.cursor().copy("COPY t FROM STDIN") as copy:
            copy.write("6\tsad\t{ok}\n")

    async def with_asyncpg():
        connection = await asyncpg.connect(database.dsn)
        await connection.execute("INSERT INTO t VALUES (7, $1, $2)", "happy", ["ok"])
        await connection.copy_records_to_table("t", records=[(8, "ok", ["sad"])])
        found = await connection.fetch("SELECT m, ms FROM t WHERE id > 5 AND m >= $1 ORDER BY m", "sad")
        await connection.close()
        return [*map(tuple, found)]

    assert asyncio.run(with_asyncpg()) == [("sad", ["ok"]), ("ok", ["sad"]), ("happy", ["ok"])]


def test_sqlalchemy_creates_reflects_and_drops(database):
    engine = sqlalchemy.create_engine(database.dsn.replace("postgresql:", "postgresql+psycopg:"))
    column = sqlalchemy.Column("m", sqlalchemy.Enum("b", "a", name="mood"), server_default="a")
    table = sqlalchemy.Table("t", sqlalchemy.MetaData(), column)
    with engine.begin() as connection:
        table.metadata.create_all(connection)
        connection.execute(table.insert(), [{"m": "a"}, {"m": "b"}])
        assert connection.scalars(table.select().order_by(column)).all() == ["b", "a"]
        (found,) = sqlalchemy.inspect(connection).get_columns("t")
        assert (found["type"].enums, found["default"]) == (["b", "a"], "'a'::mood")
        table.metadata.drop_all(connection)
        assert sqlalchemy.inspect(connection).get_enums() == []
    engine.dispose()


def test_the_table_of_types_cannot_be_dropped(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        connection.execute("CREATE TYPE unused AS ENUM ('a')")
        with pytest.raises(psycopg.errors.DependentObjectsStillExist):
            connection.execute("DROP TABLE _stele_types CASCADE")
        assert connection.execute("SELECT 'a'::unused::text").fetchall() == [("a",)]
