"""The gateway answers each conversation with the messages that PostgreSQL sends."""

import random
from decimal import Decimal

import pytest
from pygwire.messages import Bind, Close, Describe, Execute, Flush, Parse, Query, Sync

from stele.gateway import binary
from tests.gateway.frontend import Frontend, errors, rows
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

SETUP = [
    "CREATE TABLE t (id int PRIMARY KEY, v numeric(9, 2))",
    "INSERT INTO t VALUES (1, 1.5), (2, NULL), (3, 3)",
]
ALL = "SELECT id, v FROM t ORDER BY id"


def once(text, *values, rows_max=0):
    return [Parse("", text), Bind("", "", [], [*values]), Describe("P"), Execute("", rows_max)]


SESSION = [
    *("", " ; -- nothing", "COMMIT", "ROLLBACK", "SAVEPOINT a", "RELEASE a", "COMMIT AND CHAIN", "BEGIN x"),
    *("SET application_name = 'a;b'", "SHOW application_name", "SHOW nothing", "SET nothing = 1"),
    *("BEGIN; SET application_name TO b", "BEGIN", "ROLLBACK", "SET application_name = c; SHOW nothing"),
    *(
        "BEGIN; SET LOCAL my.x = 1; SHOW my.x; SET my.x = 2; SET LOCAL my.x = 3; COMMIT; SHOW my.x",
        "RESET my.x",
    ),
    *("START TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY", "COMMIT AND CHAIN"),
    *("SHOW TRANSACTION ISOLATION LEVEL; SHOW transaction_read_only", "DISCARD ALL", "SHOW my.x", "END"),
    *("BEGIN; SAVEPOINT a; SET my.x = 4; SAVEPOINT b", "RELEASE c", "ROLLBACK TO a; SHOW my.x", "RELEASE b"),
    *("ABORT", "SET statement_timeout = 60000; SHOW statement_timeout", "SET statement_timeout = 'x'"),
    *[
        f"SET statement_timeout = '{each}'; SHOW statement_timeout"
        for each in (
            "5min",
            "1.5 h",
            "1.51min",
            ".5d",
            "1e4",
            "+9s",
            "2500000us",
            "24d",
            "25d",
            "5S",
            "-1",
            "0s",
        )
    ],
    *("SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL;", "SET server_version = 1"),
    *(
        "SELECT current_schema(), current_setting('my.y', true), set_config('my.x', 'z', false) AS s",
        "CLOSE c",
    ),
    [*once("SELECT set_config('my.x', $1, $2)", b"q", b"f"), *once("SHOW my.x"), *once(""), Sync()],
    [Parse("s", "SHOW my.x"), Describe("S", "s"), Parse("s", "BEGIN"), *once("BEGIN"), Sync()],
    [Bind("", "s", [], [b"1"]), Sync()],
    [Bind("p", "s"), Bind("p", "s"), Sync()],
    [Execute("p"), Sync()],
    [Parse("", "BEGIN; COMMIT"), Flush(), Sync()],
    [Close("S", "none"), Close("P", "none"), Describe("S", "none"), Sync()],
    *("DEALLOCATE s", "DEALLOCATE s", "DEALLOCATE ALL", "DISCARD ALL", "DISCARD TEMP"),
    [b"Q\0\0\0\6\xff\0"],
]
LEDGER = [
    *SETUP,
    *(ALL, "SELECT id FROM t WHERE id = 9", "SELECT nothing FROM t", "SELECT $1"),
    "INSERT INTO t VALUES (4, 4); SELECT 1 / (id - id) FROM t WHERE id = 4",
    "INSERT INTO t VALUES (5, 5); COMMIT; INSERT INTO t VALUES (6, 6); SELECT nothing",
    *[
        "INSERT INTO t VALUES (20, 0); COMMIT; " + each  # noqa: S608
        for each in ("SELEC 1", "BEGIN x", "DELETE t", "ALTER TABLE t ADD")
    ],
    *("BEGIN; SELECT 1; SELECT (", ALL),
    *("UPDATE t SET v = 0 WHERE id = 1; BEGIN; DELETE FROM t WHERE id = 2", "ROLLBACK", ALL),
    *("BEGIN", "INSERT INTO t VALUES (1, 1)", ALL, [*once(ALL), Sync()], "COMMIT"),
    *(
        "BEGIN READ ONLY",
        ALL,
        "DELETE FROM t",
        "ROLLBACK",
        "BEGIN READ ONLY",
        ALL,
        "SET TRANSACTION READ WRITE",
    ),
    *[
        "ROLLBACK; BEGIN READ ONLY; " + each
        for each in (
            "SELECT * FROM t FOR UPDATE",
            "SELECT 1 WHERE 1 IN (SELECT id FROM t FOR KEY SHARE)",
            "SELECT 'for update' AS a FROM t WHERE id = 1 FOR READ ONLY",
            "WITH w AS (SELECT 1 AS a) SELECT a FROM w FOR UPDATE",
        )
    ],
    *("ROLLBACK", "BEGIN; INSERT INTO t VALUES (7, 7); SAVEPOINT a", "INSERT INTO t VALUES (7, 8)"),
    *("ROLLBACK TO a; UPDATE t SET v = 1 WHERE id = 99; ROLLBACK TO a; RELEASE a; COMMIT", ALL),
    [*once("INSERT INTO t VALUES ($1, $2)", b"8", None), *once("SELECT nothing"), *once(ALL), Sync()],
    [*once("INSERT INTO t VALUES ($1, $2)", b"9", b"9.999"), *once(ALL), Sync()],
    [*once("UPDATE t SET v = v + $1 WHERE id = $2 RETURNING v", b"1", b"1"), Sync()],
    [*once(ALL, rows_max=2), Execute("", 2), Execute("", 2), Execute("", 2), Execute(), Sync()],
    [*once(ALL, rows_max=1), Sync()],
    [Parse("s", "SELECT * FROM t WHERE id = $1"), Describe("S", "s"), Sync()],
    [Bind("", "s", [1], [b"\0\0\0\1"], [0, 1]), Describe("P"), Execute(), Sync()],
    [Parse("", "SELECT v FROM t WHERE id = $1"), Bind("", "", [1], [b"\0\0\0\3"], [1]), Execute(), Sync()],
    [Bind("", "s", [1], [b"\0\0\0\0\1"]), Sync()],
    [*once("BEGIN"), Parse("all", ALL), Bind("a", "all"), Bind("b", "all"), Execute("a", 1), Sync()],
    [Execute("b", 2), Execute("a", 1), *once("COMMIT"), Execute("a", 1), Sync()],
    [*once("BEGIN"), Bind("a", "all"), Parse("bad", "SELECT 1 / (id - id) FROM t"), Bind("b", "bad"), Sync()],
    [Parse("many", "SELECT n FROM t, generate_series(1, 1500) n ORDER BY n"), Bind("c", "many"), Sync()],
    *("DELETE FROM t WHERE id = 1", "DELETE FROM t WHERE id = 2"),
    [Describe("P", "a"), Execute("a", 1), Execute("a"), Execute("c"), *once(ALL), Sync()],
    *([Execute("b"), Sync()], "ROLLBACK"),
    "BEGIN; CREATE TABLE u (id int PRIMARY KEY); ROLLBACK",
    *("SELECT id FROM u", "BEGIN; CREATE TABLE u (id int PRIMARY KEY)", "COMMIT", "SELECT id FROM u"),
]


MANY = "SELECT n FROM t, generate_series(1, 4000) n ORDER BY n"
"""More rows than a node sends in one page."""

CURSORS = [
    *SETUP,
    *(f"DECLARE c CURSOR FOR {ALL}", "FETCH c", "MOVE c", f"DECLARE c CURSOR FOR {ALL}; FETCH 2 c"),
    *(f"BEGIN; DECLARE c NO SCROLL CURSOR WITHOUT HOLD FOR {ALL}", "FETCH c", "DELETE FROM t WHERE id = 2"),
    *("FETCH NEXT FROM c; FETCH FORWARD 5 IN c; FETCH ALL c; MOVE 1 c", "CLOSE c", "FETCH c", "ROLLBACK"),
    f'BEGIN; DECLARE "C" CURSOR FOR {MANY}; DECLARE c CURSOR FOR ({MANY})',
    *('MOVE 11990 "C"; FETCH 2 c', ALL, 'FETCH 10 "C"; FETCH "C"; MOVE FORWARD ALL c', "COMMIT", "FETCH c"),
    *(f"BEGIN; DECLARE c CURSOR FOR {ALL}; DECLARE c CURSOR FOR {ALL}", "ROLLBACK"),
    *("BEGIN; DECLARE c CURSOR FOR SELECT nothing", "ROLLBACK", "BEGIN; DECLARE c CURSOR FOR DELETE FROM t"),
    *("ROLLBACK", "DELETE FROM t; COMMIT; DECLARE c CURSOR FOR SELECT (", "DELETE FROM t; COMMIT; FETCH 1"),
    *(f"DECLARE a CURSOR WITH HOLD FOR {ALL}", f"BEGIN; DECLARE b CURSOR WITH HOLD FOR {MANY}; COMMIT"),
    *(f"BEGIN; DECLARE c CURSOR WITH HOLD FOR {ALL}; FETCH a; ROLLBACK", "FETCH a; MOVE 11998 b; FETCH 5 b"),
    *("FETCH c", "FETCH a", "DISCARD ALL", "FETCH a"),
    *(
        "BEGIN; DECLARE a CURSOR WITH HOLD FOR SELECT 1 / (id - 3) FROM t WHERE id < 3; END",
        "MOVE a; CLOSE a",
    ),
    *("DECLARE a CURSOR WITH HOLD FOR WITH w AS (VALUES (1)) SELECT * FROM w", "FETCH a; CLOSE a"),
    f"BEGIN; DECLARE a CURSOR FOR {ALL}; SAVEPOINT s; DECLARE b CURSOR FOR {ALL}; FETCH a; ROLLBACK TO s",
    *("FETCH a", "FETCH b", "ROLLBACK"),
    "BEGIN; DECLARE c CURSOR FOR SELECT relname FROM pg_class WHERE relname = 't'; FETCH c; CLOSE ALL; END",
    [*once("BEGIN"), *once("DECLARE c CURSOR FOR SELECT id FROM t WHERE id > $1 ORDER BY 1", b"1"), Sync()],
    [Describe("P", "c"), Parse("f", "FETCH c"), Describe("S", "f"), Bind("", "f", [], [], [1]), Sync()],
    [Execute(), Execute("c"), *once("FETCH c"), *once("MOVE c"), Sync()],
    [Parse("many", MANY), Bind("p", "many"), Execute("p", 1), *once(ALL), *once("MOVE 11997 p"), Sync()],
    [Execute("p"), *once("COMMIT"), Sync()],
]
SEARCH_PATH = [
    *SETUP,
    *("SET search_path = pg_catalog", "SHOW search_path; SELECT current_schema()", ALL, "DELETE FROM t"),
    *("WITH w AS (SELECT id FROM public.t) SELECT max(id) FROM w", "SELECT 1 FROM public.t a, t b"),
    *("SELECT pg_catalog.set_config('search_path', '', false)", "SELECT current_schema()", "TABLE t"),
    *("CREATE TABLE public.u (id int PRIMARY KEY, t int REFERENCES t)", "ALTER TABLE ONLY t ADD w text"),
    *("CREATE TABLE public.u (id int PRIMARY KEY, t int REFERENCES public.t)", "CREATE INDEX i ON u (t)"),
    *("CREATE INDEX i ON public.u (t)", "DROP TABLE u", "INSERT INTO public.u VALUES (1, 1)"),
    *("""SET search_path TO "$user", Other, 'public'""", "SHOW search_path; SELECT current_schema()", ALL),
    *("SET search_path = 'other, public'", "SHOW search_path", ALL, "SET SCHEMA 'public'", ALL),
    *("SELECT set_config('search_path', 'a,,b', false)", "RESET search_path; SHOW search_path"),
    "CREATE SCHEMA IF NOT EXISTS public",
]
ZONES = [
    "CREATE TABLE z (at timestamptz)",
    *[
        f"SET TIME ZONE {each}; SHOW TIME ZONE; INSERT INTO z VALUES ('2026-07-01 12:00') RETURNING at"  # noqa: S608
        for each in ("'america/new_york'", "-5", "5.5", "INTERVAL '+02:00' HOUR TO MINUTE", "'GMT+3'", "'x'")
    ],
    *(
        "BEGIN; SET LOCAL timezone = 'Asia/Tokyo'; SELECT at FROM z ORDER BY 1",
        "COMMIT",
        "SELECT min(at) FROM z",
    ),
    [Parse("s", "SELECT $1::timestamptz"), Bind("", "s", [], [b"2026-01-01"], [1]), Execute(), Sync()],
    "SET TIME ZONE 'Europe/Berlin'",
    [Bind("", "s", [], [b"2026-01-01"], [1]), Execute(), Bind("", "s", [1], [bytes(8)]), Execute(), Sync()],
    [Parse("", "SELECT $1::timestamptz"), Bind("", "", [], [b"1800-01-01"], [1]), Execute(), Sync()],
]
FAILING_CURSOR = "DECLARE h CURSOR WITH HOLD FOR SELECT 1 / (g - 20000) FROM generate_series(1, 20000) g"
LATE_ROWS = [
    *("CREATE TABLE a (id int)", f"BEGIN; INSERT INTO a VALUES (1); {FAILING_CURSOR}", "COMMIT"),  # noqa: S608
    *("TABLE a", "FETCH h", FAILING_CURSOR, "FETCH h"),
    "BEGIN; DECLARE c CURSOR FOR SELECT t, ARRAY[t] FROM "
    "(VALUES ('2026-07-01 12:00Z'::timestamptz), (NULL)) v (t)",
    "SET TIME ZONE 'Asia/Tokyo'; FETCH ALL c; COMMIT",
]
PADDING = "repeat('x', 4400)"
"""With this value, 1,000 rows exceed a transaction."""
FULL_PART = ", ".join(f"({n}, {PADDING})" for n in range(1000))
UPSERT = f"INSERT INTO b VALUES {FULL_PART}, (%s, '') ON CONFLICT (id) DO UPDATE SET v = 1"  # noqa: S608
PARTS = [
    "CREATE TABLE a (id int, padding text, seen timestamptz)",
    "CREATE TABLE b (id int PRIMARY KEY, padding text, v int)",
    "SET client_min_messages = warning; SET stele.commit_in_parts = on",
    f"BEGIN; INSERT INTO a SELECT g, {PADDING}, now() FROM generate_series(1, 600) g",  # noqa: S608
    f"INSERT INTO b SELECT g, {PADDING} FROM generate_series(1, 600) g",  # noqa: S608
    "DELETE FROM a WHERE seen <> now(); CREATE TABLE c (id int)",
    "SELECT count(*) FROM a WHERE seen = now(); END",
    *("DELETE FROM a WHERE seen < now()", UPSERT % 0, "SELECT count(*) FROM b", UPSERT % 1000),
]
CONVERSATIONS = {
    "late rows": LATE_ROWS,
    "parts": PARTS,
    "session": SESSION,
    "ledger": LEDGER,
    "cursors": CURSORS,
    "path": SEARCH_PATH,
    "zones": ZONES,
}


@pytest.mark.parametrize("steps", CONVERSATIONS.values(), ids=CONVERSATIONS)
def test_conversations_are_those_of_postgres(database, postgres, steps):  # noqa: F811
    with Frontend(database.port) as ours, Frontend(postgres.port) as theirs:
        assert ours.log_in(database.name)[-1] == theirs.log_in(postgres.database)[-1] == ("Z", b"I")
        for step in steps:
            messages = [Query(step)] if isinstance(step, str) else step
            found, wanted = ours.exchange(*messages), theirs.exchange(*messages)
            found = [each for each in found if not (each[0] == "S" and each[1].startswith(b"stele."))]
            if errors(wanted):  # An error may be found at a later message, and before the columns are known.
                found, wanted = ([each for each in side if each[0] not in "12Tn"] for side in (found, wanted))
            assert found == wanted, step


def test_binary_values_are_those_of_postgres(postgres):  # noqa: F811
    chance = random.Random(5)
    numbers = [
        f"{Decimal(chance.randint(-(10**n), 10**n)).scaleb(chance.randint(-20, 9)):f}" for n in range(30)
    ]
    samples = {
        "numeric": ["0", "0.000", "10000", "0.00001", "NaN", *numbers],
        "bool": ["t", "f"],
        "int2": ["-32768"],
        "oid": ["4294967295"],
        "float4": ["0.1", "-Infinity", "3.4028235e38"],
        "float8": ["1e-320", "NaN", "-0"],
        "date": ["0001-01-01", "2000-01-01", "9999-12-31", "infinity"],
        "timestamp": ["1999-12-31 23:59:59.999999", "-infinity"],
        "timestamptz": ["2026-03-01 00:00:00.5+02"],
        "interval": [
            "0",
            "1 year",
            "-1 year -2 mons +3 days -04:05:06.7",
            "-1 day +100:00:00",
            "-0.000001 s",
        ],
        "jsonb": ['{"é": [1.50, null]}'],
        "uuid": ["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"],
        "char": ["r", ""],
        "_text": ["{}", r'{a,NULL,"NULL",""," ","\"\\,{}"}'],
        "_timestamptz": ['{"2026-03-01 00:00:00+00",NULL}'],
    }
    with Frontend(postgres.port) as judge:
        judge.log_in(postgres.database, timezone="UTC")

        def forms(name, text):
            parse = Parse("", "SELECT $1, $1", [binary.OIDS[name]])
            [found] = rows(
                judge.exchange(parse, Bind("", "", [], [text.encode()], [0, 1]), Execute(), Sync())
            )
            return found[0].decode(), found[1]

        for name, texts in samples.items():
            for each in texts:
                text, content = forms(name, each)
                assert binary.encoder(name)(text) == content, text
                assert forms(name, binary.decode(name, content)) == (text, content)


@pytest.fixture
def client(database):
    with Frontend(database.port) as frontend:
        frontend.log_in(database.name)
        for each in SETUP:
            assert not errors(frontend.query(each))
        yield frontend


def test_wrong_syntax_stops_the_statements_before_it(client):
    for wrong in ("SELECT * FROM pg_class WHERE", "CREATE TABLE (", "SELECT 1 1", "FETCH 1.5 c", "COMMIT 1"):
        assert errors(client.query(f"DELETE FROM t; COMMIT; {wrong}")), wrong  # noqa: S608
        assert len(rows(client.query(ALL))) == 3, wrong
    # This error has the same SQLSTATE, but depends on the table.
    assert errors(client.query("DELETE FROM t; COMMIT; INSERT INTO t (id) VALUES (1, 2)")) == ["42601"]
    assert rows(client.query(ALL)) == []


def test_a_conflict_is_a_serialization_failure(client, database):
    client.query(f"BEGIN; {ALL}; INSERT INTO t VALUES (4, 4)")  # noqa: S608
    with Frontend(database.port) as other:
        other.log_in(database.name)
        assert not errors(other.query("INSERT INTO t VALUES (5, 5)"))
    assert client.query("COMMIT") == [("E", "ERROR", "40001"), ("Z", b"I")]


def test_a_changed_result_type_is_refused_before_anything_is_written(client):
    client.exchange(Parse("read", "SELECT * FROM t"), Parse("write", "DELETE FROM t RETURNING *"), Sync())
    client.query("ALTER TABLE t ADD COLUMN w text")
    for name in ("read", "write"):
        assert errors(client.exchange(Bind("", name), Execute(), Sync())) == ["0A000"]
    assert len(rows(client.query(ALL))) == 3


@pytest.mark.parametrize("begin", ["", "BEGIN"])
def test_a_streamed_result_can_be_cancelled_and_timed_out(client, begin):
    client.query("INSERT INTO t VALUES " + ",".join(f"({n}, 0)" for n in range(4, 200)))  # noqa: S608
    endless = "SELECT a.id, b.id, c.id FROM t a, t b, t c"
    client.query(begin)
    client.send(Query(endless))
    assert [client.receive()[0] for _ in range(2)] == ["T", "D"]
    client.cancel()
    assert errors(client.exchange()) == ["57014"]
    client.query("ROLLBACK; SET statement_timeout = 50")
    assert errors(client.query(endless)) == ["57014"]
    assert rows(client.query("RESET ALL; SELECT count(*) FROM t")) == [(b"199",)]
