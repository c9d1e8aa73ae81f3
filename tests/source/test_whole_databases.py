"""A source follows all that it can of a database, and names the rest."""

# ruff: noqa: F401, F811

import pytest

from tests.postgres_server import postgres, postgres_server
from tests.source.mirrors import mirror, node

pytestmark = pytest.mark.system


def statements(text):
    """The SQL that a command has printed for the administrator."""
    return [line for line in text.splitlines() if line.startswith(("CREATE", "ALTER", "GRANT"))]


def test_a_role_without_ownership_follows_the_others_when_one_table_loses_its_key(mirror):
    mirror.sql("CREATE TABLE u (id int PRIMARY KEY)")
    mirror.as_role()
    refused = mirror.run("postgres", "--once", "--table", "t", "--table", "u")
    assert (refused.code, mirror.sql("SELECT * FROM pg_publication")) == (1, [])
    mirror.sql("\n".join(statements(refused.err)))
    mirror.follow("--table", "t", "--table", "u")
    mirror.sql("ALTER TABLE u DROP CONSTRAINT u_pkey; INSERT INTO t VALUES (4)")
    assert "DROP TABLE" in mirror.follow("--table", "t", "--table", "u", code=1).err
    assert ("4" in mirror.rows(), [*mirror.compare(5)["not_followed"]]) == (True, ['"public"."u"'])
    removed = mirror.run("remove", "--table", "u", "-o", "json")
    assert removed.code == 1
    mirror.sql("\n".join(removed.json["advice"]))
    mirror.follow()
    assert mirror.published == {"t"}
    assert mirror.compare()["result"] == "equal"


def test_tables_in_trouble_do_not_prevent_the_first_start(mirror):
    mirror.sql("CREATE TABLE foreign_ (id int PRIMARY KEY); CREATE TABLE keyless (v int)")
    mirror.sql("CREATE TABLE taken (id int PRIMARY KEY)")
    role = mirror.as_role(f"GRANT CREATE ON DATABASE {mirror.database.database} TO {{}}")
    mirror.sql(";".join(f"ALTER TABLE {each} OWNER TO {role}" for each in ("t", "keyless", "taken")))
    mirror.ledger.create_table("taken")
    mirror.ledger.put("taken", "mine", {})
    mirror.follow("--table", "public.*", code=1)
    found = mirror.compare()
    assert (found["rows"], mirror.published, mirror.rows("taken")) == (3, {"t"}, {"mine": {}})
    assert found["not_followed"].keys() == {f'"public"."{each}"' for each in ("foreign_", "keyless", "taken")}
    mirror.sql("\n".join(statements(found["not_followed"]['"public"."foreign_"'])))
    mirror.follow(code=1)
    assert len(mirror.compare()["not_followed"]) == 2


def test_an_unreadable_table_is_streamed_and_waits_for_its_reconcile(mirror):
    mirror.sql("CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1)")
    mirror.follow("--table", "public.*")
    role = mirror.as_role("REVOKE pg_read_all_data FROM {0}; GRANT SELECT ON u TO {0}")
    mirror.sql("ALTER TABLE t ADD n int DEFAULT 5; INSERT INTO t VALUES (4)")
    assert "GRANT SELECT" in mirror.follow(code=1).err
    found = mirror.compare(5)
    assert ("4" in mirror.rows(), found["rows"], [*found["not_compared"]]) == (True, 1, ['"public"."t"'])
    assert mirror.run("reconcile").code != 0
    mirror.sql(f"GRANT SELECT ON t TO {role}")
    mirror.follow()
    assert mirror.compare()["rows"] == 5


@pytest.mark.extended
def test_the_advice_for_a_unique_column_makes_a_table_followed(mirror):
    mirror.sql(
        "CREATE TABLE u (maybe text UNIQUE, code text NOT NULL UNIQUE); INSERT INTO u VALUES (NULL, 'a')"
    )
    mirror.sql("\n".join(statements(mirror.run("postgres", "--once", "--table", "u").err)))
    mirror.follow("--table", "u")
    assert mirror.rows("u").keys() == {"a"}


@pytest.mark.extended
def test_a_name_that_is_not_a_table_is_refused(mirror):
    mirror.sql(
        "CREATE VIEW v AS SELECT 1; CREATE TABLE p (id int) PARTITION BY LIST (id);"
        "CREATE TABLE p1 PARTITION OF p DEFAULT"
    )
    for name in ("v", "p1", "absent", "absent.*", "a b;", "db.public.t"):
        assert mirror.run("postgres", "--once", "--table", name).code == 1, name
    assert mirror.ledger.tables() == []


def test_excluded_tables_stay_excluded(mirror):
    mirror.sql("CREATE TABLE sessions (id text PRIMARY KEY); INSERT INTO sessions VALUES ('cookie')")
    options = "--table", "public.*", "--exclude-table", "sessions", "--exclude-table", "tmp_*"
    assert mirror.run("postgres", "--once", *options, "--exclude-table", "session").code == 1
    assert mirror.run("postgres", "--once", *options, "--table", "sessions").code == 2
    mirror.follow(*options)
    mirror.sql("ALTER TABLE sessions RENAME TO old; CREATE TABLE sessions (LIKE old INCLUDING ALL)")
    mirror.sql(
        "CREATE TABLE tmp_1 (LIKE old INCLUDING ALL); INSERT INTO tmp_1 TABLE old;"
        "INSERT INTO sessions TABLE old"
    )
    mirror.follow()
    assert (mirror.published, mirror.has("cookie"), len(mirror.compare()["not_followed"])) == (
        {"t"},
        False,
        3,
    )


def test_a_preview_changes_nothing_and_warns_of_secrets(mirror):
    mirror.sql(
        "CREATE TABLE web_session (session_key text PRIMARY KEY, expires date); CREATE TABLE log (v int);"
        "CREATE TABLE people (email text PRIMARY KEY);"
        "CREATE TABLE users (id int PRIMARY KEY, password text, token text, password_changed date)"
    )
    done = mirror.run(
        "postgres", "--preview", "--table", "public.*", "--exclude", "users.token", "-o", "json"
    )
    assert {each["table"].split(".")[1]: (each["state"], each["excluded"]) for each in done.json} == {
        '"log"': ("not followed", []),
        '"people"': ("not followed", []),
        '"t"': ("followed", []),
        '"web_session"': ("not followed", []),
        '"users"': ("followed", ["password", "token"]),
    }
    columns = ("session_key", "expires", "email", "password", "token", "password_changed")
    assert [each for each in columns if f'."{each}"' in done.err] == ["session_key", "email", "password"]
    assert (done.code, mirror.ledger.tables(), mirror.sql("SELECT * FROM pg_publication")) == (0, [], [])


def values(mirror):
    return sorted(row["v"] for row in mirror.rows("log").values())


def test_an_insert_only_table_keeps_equal_rows_and_its_updates_work(mirror):
    mirror.sql("CREATE TABLE log (v int, note text); INSERT INTO log VALUES (1), (1), (2)")
    assert mirror.run("postgres", "--once", "--insert-only", "t").code == 2
    mirror.follow("--table", "t")
    mirror.sql("INSERT INTO log VALUES (1); UPDATE t SET v = 0")
    mirror.follow("--insert-only", "log")
    mirror.sql("INSERT INTO log VALUES (1), (3), (3)")
    mirror.follow()
    assert (values(mirror), mirror.compare()["rows"]) == ([1, 1, 1, 1, 2, 3, 3], 10)
    mirror.sql(
        "UPDATE log SET v = 4 WHERE v = 2;"
        "DELETE FROM log WHERE ctid = (SELECT min(ctid) FROM log WHERE v = 3)"
    )
    mirror.follow()
    assert sorted(kind for kind, _ in mirror.differences()) == ["extra", "extra", "missing"]
    assert mirror.run("reconcile").code == 0
    assert values(mirror) == [1, 1, 1, 1, 3, 4]
    mirror.sql("TRUNCATE log; INSERT INTO log VALUES (5)")
    mirror.follow()
    assert (values(mirror), mirror.compare()["rows"]) == ([5], 4)
    assert (mirror.run("remove").code, mirror.sql("SELECT * FROM pg_publication")) == (0, [])


def test_an_erased_row_of_an_insert_only_table_is_not_restored(mirror):
    mirror.sql("CREATE TABLE log (v int); INSERT INTO log VALUES (1), (2)")
    mirror.follow("--insert-only", "log")
    (key,) = [key for key, row in mirror.rows("log").items() if row["v"] == 1]
    mirror.ledger.erase("log", key, [0], reason="asked")
    mirror.sql("ALTER TABLE log ADD n int DEFAULT 5")
    mirror.follow()
    assert ([*mirror.rows("log").values()], mirror.compare()["differences"]) == ([{"v": 2, "n": 5}], [])


@pytest.mark.extended
def test_a_running_source_gets_an_insert_only_table_under_load(mirror):
    mirror.sql("CREATE TABLE log (v int)")
    mirror.follow("--table", "t")
    with mirror.session() as early, mirror.running(insert_only=["log"]) as source:
        # This transaction begins before the second publication exists.
        early.execute("BEGIN; UPDATE t SET v = 0; INSERT INTO log VALUES (1)")
        source.until(lambda: "log" in mirror.published, "the publication")
        mirror.sql("INSERT INTO log VALUES (2)")
        early.execute("COMMIT")
        for number in range(3, 40):
            mirror.sql("INSERT INTO log VALUES (%s)", [number])
        source.until(lambda: len(values(mirror)) >= 39, "all rows")
        assert mirror.run("compare").code == 0
    assert values(mirror) == [*range(1, 40)]


@pytest.mark.extended
def test_a_prefix_excludes_tables_only_while_they_have_it(mirror):
    options = "--table", "public.*", "--exclude-table", "tmp_*"
    mirror.sql("CREATE TABLE tmp_u (id int PRIMARY KEY); CREATE TABLE tmp_gone (id int PRIMARY KEY)")
    mirror.follow(*options)
    mirror.sql("ALTER TABLE t RENAME TO tmp_old; ALTER TABLE tmp_u RENAME TO u; DROP TABLE tmp_gone")
    mirror.follow(*options)
    mirror.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (7)")
    mirror.follow(*options)
    assert (mirror.published, mirror.rows().keys()) == ({"t", "u"}, {"7"})
    assert mirror.ledger.get("_postgres", "settings").data["tables"].keys() == {"t", "u"}


def test_a_migration_of_an_insert_only_table_neither_hides_an_update_nor_stops_the_source(mirror):
    mirror.sql("CREATE TABLE log (v int); INSERT INTO log VALUES (1), (1), (1), (2), (3)")
    mirror.follow("--insert-only", "log")
    keys = mirror.rows("log").keys()
    mirror.sql("UPDATE log SET v = 666 WHERE v = 2")
    for column in ("m", "a"):
        mirror.sql(f"ALTER TABLE log ADD {column} text DEFAULT gen_random_uuid()")
        mirror.follow()
        assert sorted(kind for kind, _ in mirror.differences()) == ["extra", "missing"]
    assert mirror.rows("log").keys() == keys


@pytest.mark.extended
def test_compare_does_not_wait_in_vain_for_a_change_that_the_source_skips(mirror, monkeypatch):
    monkeypatch.setattr("stele.source.stream.IDLE_INTERVAL_MIN_S", 0.1)
    mirror.sql("CREATE TABLE u (id int PRIMARY KEY)")
    mirror.follow("--table", "t", "--table", "u")
    mirror.sql("INSERT INTO u VALUES (1)")
    assert mirror.run("remove", "--table", "u").code == 0
    with mirror.running():
        done = mirror.run("compare", "--wait-s", 20, "-o", "json")
    assert done.code == 0, done.err
    assert (done.json["rows"], mirror.rows("u")) == (3, {})
