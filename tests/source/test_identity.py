"""Tables keep their followers, exclusions and erasures through migrations."""

# ruff: noqa: F401, F811, S608

import pytest

from tests.postgres_server import postgres, postgres_server
from tests.source.mirrors import mirror, node

pytestmark = pytest.mark.system

SECRET = "4111-secret"
PARTITIONED = f"""
CREATE TABLE p (id int PRIMARY KEY, card text, note text) PARTITION BY RANGE (id);
CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (10); INSERT INTO p VALUES (1, '{SECRET}', 'one');
"""
PLAIN = (
    f"CREATE TABLE p (id int PRIMARY KEY, note text, card text); INSERT INTO p VALUES (1, 'one', '{SECRET}');"
)
COPY = "CREATE TABLE q (LIKE p INCLUDING ALL); INSERT INTO q TABLE p;"
TOUCH = "UPDATE p SET id = id;"


@pytest.mark.parametrize(
    ("schema", "migration", "follower"),
    [
        (PARTITIONED, "ALTER TABLE p DETACH PARTITION p1", "p1"),
        (PARTITIONED, "ALTER TABLE p DETACH PARTITION p1; ALTER TABLE p1 RENAME card TO c", "p1"),
        (
            PARTITIONED,
            "CREATE TABLE p2 PARTITION OF p DEFAULT; UPDATE p SET id = 11; ALTER TABLE p DETACH PARTITION p2",
            "p2",
        ),
        (
            PLAIN,
            "ALTER TABLE p RENAME card TO c; ALTER TABLE p RENAME TO q;CREATE TABLE p (id int PRIMARY KEY)",
            "q",
        ),
        (PLAIN, COPY, "q"),
        (PLAIN, f"ALTER TABLE p RENAME card TO c; {COPY} DROP TABLE p; ALTER TABLE q RENAME TO p", "p"),
        (PLAIN, "CREATE TABLE q (a int, b int, PRIMARY KEY (id)) INHERITS (p); INSERT INTO q TABLE p", "q"),
        (
            PLAIN,
            "ALTER TABLE p RENAME card TO c; ALTER TABLE p RENAME note TO n; ALTER TABLE p RENAME id TO i;"
            "CREATE TABLE r (LIKE p INCLUDING ALL) PARTITION BY RANGE (i);"
            "ALTER TABLE r ATTACH PARTITION p DEFAULT",
            "r",
        ),
        (
            PLAIN,
            f"ALTER TABLE p DROP note; ALTER TABLE p RENAME card TO note; {TOUCH}"
            "ALTER TABLE p RENAME note TO card",
            "p",
        ),
        (PLAIN, f"ALTER TABLE p RENAME card TO x; {TOUCH} ALTER TABLE p DROP x, ADD x text", "p"),
    ],
)
def test_an_excluded_column_stays_with_its_rows(mirror, schema, migration, follower):
    mirror.sql(schema)
    mirror.follow("--table", "public.*", "--exclude", "p.card")
    mirror.sql(migration)
    mirror.follow()
    assert len(mirror.rows(follower)) == 1
    assert not mirror.has(SECRET)
    assert mirror.compare()["not_followed"] == {}


def test_an_excluded_column_stays_excluded_in_the_backlog_of_a_dropped_table(mirror):
    mirror.sql(PLAIN)
    mirror.follow("--table", "p", "--exclude", "p.card")
    mirror.sql("UPDATE p SET note = 'two'")
    mirror.sql(f"ALTER TABLE p DROP note; ALTER TABLE p RENAME card TO note; {TOUCH} DROP TABLE p")
    mirror.sql("CREATE TABLE p (code int PRIMARY KEY, other int); INSERT INTO p VALUES (5, 6)")
    mirror.follow()
    assert (mirror.has("two"), mirror.has(SECRET), mirror.rows("p")) == (
        True,
        False,
        {"5": {"code": 5, "other": 6}},
    )


def test_an_unrelated_column_of_that_name_is_recorded_and_a_guess_can_be_undone(mirror):
    mirror.sql(PLAIN)
    mirror.follow("--table", "public.*", "--exclude", "p.card")
    mirror.sql("CREATE TABLE deck (id int PRIMARY KEY, card text); INSERT INTO deck VALUES (1, 'ace')")
    mirror.sql("CREATE TABLE hand (LIKE p INCLUDING ALL); INSERT INTO hand VALUES (1, 'low', 'two')")
    assert "hand" in mirror.follow().err
    assert (mirror.rows("deck")["1"]["card"], "card" in mirror.rows("hand")["1"]) == ("ace", False)
    mirror.follow("--include", "hand.card")
    assert mirror.rows("hand")["1"]["card"] == "two"


@pytest.mark.parametrize("is_seen_between", [False, True])
def test_a_new_table_takes_a_name_and_the_old_one_is_followed_too(mirror, is_seen_between):
    mirror.follow("--table", "public.*")
    mirror.ledger.erase("t", "3", [0], reason="asked")
    mirror.sql("UPDATE t SET v = 10 WHERE id = 1; ALTER TABLE t RENAME TO t_old")
    if is_seen_between:
        mirror.follow()
    mirror.sql("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (7, 7)")
    mirror.follow()
    mirror.sql("UPDATE t_old SET v = 20 WHERE id = 2; UPDATE t SET v = 8")
    mirror.follow()
    assert mirror.rows() == {"7": {"id": 7, "v": 8}}
    assert {key: row["v"] for key, row in mirror.rows("t_old").items()} == {"1": 10, "2": 20}
    assert "xid" in mirror.history("1")[1].context
    assert mirror.compare()["differences"] == []


def test_a_table_that_replaces_another_has_one_follower(mirror):
    mirror.sql("CREATE TABLE t_new (LIKE t INCLUDING ALL); INSERT INTO t_new TABLE t")
    mirror.follow("--table", "public.*")
    mirror.sql("UPDATE t_new SET v = 5 WHERE id = 2")
    mirror.sql("DROP TABLE t; ALTER TABLE t_new RENAME TO t")
    mirror.sql("UPDATE t SET v = 9 WHERE id = 1")
    mirror.follow()
    assert ([row["v"] for row in mirror.rows().values()], mirror.rows("t_new")) == ([9, 5, 3], {})
    # Each change went to the table that had the name then.
    assert ("xid" in mirror.history("1")[-1].context, "xid" in mirror.history("2")[-1].context) == (
        True,
        False,
    )
    assert mirror.compare()["differences"] == []
    assert mirror.run("remove", "--table", "t_new").code == 0
    assert mirror.published == {"t"}


def test_a_drop_is_recorded(mirror):
    mirror.follow("--table", "t")
    mirror.sql("UPDATE t SET v = 9 WHERE id = 1")
    mirror.sql("DROP TABLE t")
    mirror.follow("--table", "t")
    _, updated, dropped = mirror.history("1")
    assert (updated.data["v"], dropped.op, dropped.context["reconcile"]) == (9, "delete", "schema")
    assert mirror.compare()["rows"] == 0
    mirror.ledger.put("t", "5", {"id": 5})
    assert mirror.differences() == {("extra", "5")}


def test_related_tables_that_are_not_followed_are_named(mirror):
    mirror.sql("CREATE TABLE t1 (PRIMARY KEY (id)) INHERITS (t); INSERT INTO t1 VALUES (4, 4)")
    assert '"t1"' in mirror.follow("--table", "t").err
    assert [*mirror.compare()["not_followed"]] == ['"public"."t1"']
    mirror.follow("--table", "t1")
    assert (mirror.rows("t1").keys(), mirror.compare()["not_followed"]) == ({"4"}, {})
    mirror.sql(
        "ALTER TABLE t1 RENAME TO old; CREATE TABLE t1 (id int PRIMARY KEY); ALTER TABLE old NO INHERIT t"
    )
    mirror.follow()
    assert [*mirror.compare()["not_followed"]] == ['"public"."old"']


def test_tables_with_one_name_in_the_ledger_stay_apart(mirror):
    mirror.sql(
        "CREATE SCHEMA b; CREATE TABLE b.i (id int PRIMARY KEY); CREATE TABLE b__i (LIKE b.i INCLUDING ALL)"
    )
    mirror.sql("INSERT INTO b.i VALUES (1); INSERT INTO b__i VALUES (2)")
    mirror.follow("--table", "b.i", "--table", "b__i")
    ((oid,),) = mirror.sql("SELECT 'b__i'::regclass::oid")
    assert (mirror.rows("b__i").keys(), mirror.rows(f"b__i_{oid}").keys()) == ({"1"}, {"2"})


def test_a_partition_takes_exclusions_and_erasures_to_another_root(mirror):
    mirror.sql(PARTITIONED + "INSERT INTO p VALUES (2, NULL, 'erased')")
    mirror.sql("CREATE TABLE archive (id int PRIMARY KEY, c text, note text) PARTITION BY RANGE (id)")
    mirror.follow("--table", "public.*", "--exclude", "p.card")
    mirror.ledger.erase("p", "2", [0], reason="asked")
    mirror.sql("ALTER TABLE p DETACH PARTITION p1; ALTER TABLE p1 RENAME card TO c")
    mirror.sql("ALTER TABLE archive ATTACH PARTITION p1 DEFAULT")
    mirror.follow()
    assert mirror.rows("archive") == {"1": {"id": 1, "note": "one"}}


def test_a_displaced_table_keeps_its_exclusion_while_it_is_not_followed(mirror):
    mirror.sql(PLAIN)
    mirror.follow("--table", "p", "--exclude", "p.card")
    mirror.sql("ALTER TABLE p RENAME TO old; CREATE TABLE p (LIKE old INCLUDING ALL)")
    mirror.follow()
    mirror.sql("ALTER TABLE old RENAME card TO c")
    mirror.follow("--table", "old")
    assert mirror.rows("old") == {"1": {"id": 1, "note": "one"}}
