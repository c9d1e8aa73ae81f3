"""A migration explains its own differences. All others raise an alarm."""

# ruff: noqa: F401, F811, S608

import pytest

from stele.source.reconcile import Reconciler
from stele.source.snapshots import Snapshot
from tests.postgres_server import postgres, postgres_server
from tests.source.mirrors import LARGE, mirror, node

pytestmark = pytest.mark.system

HIDDEN = "UPDATE t SET v = 666 WHERE id = 1"
RICH = """
CREATE TYPE mood AS ENUM ('low'); CREATE TYPE pair AS (a int, m mood);
CREATE TABLE r (id int PRIMARY KEY, v int, w int, m mood, pairs pair[]) PARTITION BY RANGE (id);
CREATE TABLE r1 PARTITION OF r FOR VALUES FROM (0) TO (10);
CREATE TABLE r2 PARTITION OF r FOR VALUES FROM (10) TO (20);
INSERT INTO r VALUES (1, 1, 2, 'low', '{"(1,low)"}'), (2, 1, 2, NULL, NULL), (11, 1, 2, NULL, NULL);
"""
REATTACH = "ALTER TABLE r DETACH PARTITION r2; UPDATE r2 SET v = 7; ALTER TABLE r ATTACH PARTITION r2 DEFAULT"
SWAP = "ALTER TABLE r RENAME v TO x; ALTER TABLE r RENAME w TO v; ALTER TABLE r RENAME x TO w;"
MIGRATIONS = [
    "ALTER TABLE r ADD n int DEFAULT 5",
    "ALTER TABLE r ALTER w TYPE int USING w * 100",
    "ALTER TABLE r DROP w, ADD w int",
    "ALTER TABLE r RENAME w TO x; UPDATE r SET x = 8 WHERE id = 1; ALTER TABLE r RENAME x TO w",
    "ALTER TYPE pair ADD ATTRIBUTE b int",
    "ALTER TYPE mood RENAME VALUE 'low' TO 'high'",
    "TRUNCATE r2",
    "CREATE TABLE r3 (LIKE r); INSERT INTO r3 VALUES (21); ALTER TABLE r ATTACH PARTITION r3 DEFAULT;"
    "INSERT INTO r VALUES (22)",
    REATTACH,
]


@pytest.mark.parametrize(
    "migration",
    [
        each if each in MIGRATIONS[:3] else pytest.param(each, marks=pytest.mark.extended)
        for each in MIGRATIONS
    ],
)
def test_a_migration_explains_itself_and_nothing_else(mirror, migration):
    mirror.sql(RICH)
    mirror.follow("--table", "r")
    mirror.ledger.put("r", "2", mirror.rows("r")["2"] | {"v": 666})
    mirror.sql(migration)
    done = mirror.run("postgres", "--once")
    assert (done.code, "GAP: 1 rows" in done.err) == (9, True), done.err
    assert not any("reconcile" in each.context for each in mirror.history("11", "r")[1:])
    # The gap stays, also after a change that would explain everything.
    mirror.sql("ALTER TABLE r DROP CONSTRAINT r_pkey, ADD PRIMARY KEY (id)")
    assert mirror.run("postgres", "--once").code == 9
    assert ("altered", "2") in mirror.differences()
    assert mirror.run("reconcile").code == 0
    assert (mirror.history("2", "r")[-1].context["reconcile"], mirror.compare()["gap"]) == ("gap", None)


def test_migrations_that_were_undone_are_reconciled(mirror):
    mirror.sql(RICH + "ALTER TABLE r REPLICA IDENTITY FULL; ALTER TABLE r1 REPLICA IDENTITY FULL")
    mirror.follow("--table", "r")
    for migration in (
        f"{SWAP} UPDATE r SET m = NULL; {SWAP}",
        "ALTER TABLE r ADD n int; UPDATE r SET n = 1; ALTER TABLE r DROP n",
        "ALTER TABLE r DROP CONSTRAINT r_pkey; INSERT INTO r VALUES (1, 9); DELETE FROM r1 WHERE v = 9;"
        "ALTER TABLE r ADD PRIMARY KEY (id)",
    ):
        mirror.sql(migration)
        mirror.follow()
        assert mirror.compare()["rows"] == 3


def test_a_partition_that_was_written_and_emptied_unseen_is_reconciled(mirror):
    mirror.sql(RICH)
    mirror.follow("--table", "r")
    for end in ("DROP TABLE", "TRUNCATE"):
        mirror.sql(f"CREATE TABLE r3 PARTITION OF r DEFAULT; INSERT INTO r VALUES (21); {end} r3")
        mirror.follow()
        assert mirror.rows("r").keys() == {"1", "2", "11"}


@pytest.mark.extended
def test_a_change_that_touches_no_row_needs_no_reconcile(mirror):
    mirror.follow("--table", "t")
    mirror.sql("ALTER TABLE t ALTER v SET STATISTICS 200, ALTER v SET NOT NULL; CREATE INDEX ON t (v)")
    assert "reconciled" not in mirror.follow().err
    mirror.sql("VACUUM FULL t")
    mirror.sql("REINDEX TABLE CONCURRENTLY t")
    assert "reconciled" not in mirror.follow().err
    mirror.sql("ALTER TABLE t ALTER v SET STATISTICS 300")
    assert "reconciled" not in mirror.follow().err


@pytest.mark.parametrize(
    "hiding",
    [
        "ALTER PUBLICATION {0} DROP TABLE t; {1}; ALTER PUBLICATION {0} ADD TABLE t",
        "ALTER PUBLICATION {0} SET (publish = 'insert'); {1}; "
        "ALTER PUBLICATION {0} SET (publish = 'insert, update, delete, truncate')",
        pytest.param(
            "ALTER PUBLICATION {0} SET (publish = 'insert'); {1};"
            "ALTER PUBLICATION {0} OWNER TO pg_database_owner;"
            "ALTER PUBLICATION {0} SET (publish = 'insert, update, delete, truncate')",
            marks=pytest.mark.extended,
        ),
        pytest.param(
            "ALTER PUBLICATION {0} RENAME TO other; {1}; ALTER PUBLICATION other RENAME TO {0}",
            marks=pytest.mark.extended,
        ),
        pytest.param(
            "ALTER PUBLICATION {0} RENAME TO other; {1}; ALTER PUBLICATION other RENAME TO {0};"
            "ALTER PUBLICATION {0} OWNER TO pg_database_owner",
            marks=pytest.mark.extended,
        ),
        "DROP PUBLICATION {0}; {1}",
        pytest.param("ALTER PUBLICATION {0} DROP TABLE t; {1}", marks=pytest.mark.extended),
    ],
)
def test_a_change_that_the_publication_hid_is_a_gap(mirror, hiding):
    mirror.follow("--table", "t")
    mirror.sql("UPDATE t SET v = 20 WHERE id = 2")
    mirror.sql(hiding.format(mirror.slot, HIDDEN))
    mirror.sql("ALTER TABLE t ALTER v SET STATISTICS 200")
    assert mirror.run("postgres", "--once").code == 9
    assert mirror.run("compare", "--wait-s", 0).code in (6, 9)
    assert mirror.run("reconcile").code == 0
    assert mirror.history("1")[-1].context["reconcile"] == "gap"
    assert [row["v"] for row in mirror.rows().values()] == [666, 20, 3]
    mirror.follow()
    assert mirror.compare()["gap"] is None


def test_accepting_a_gap_of_one_table_keeps_the_changes_in_the_slot(mirror):
    mirror.follow("--table", "t")
    mirror.sql(f"ALTER PUBLICATION {mirror.slot} DROP TABLE t; ALTER PUBLICATION {mirror.slot} ADD TABLE t")
    assert mirror.compare(9)["differences"] == []
    mirror.sql("UPDATE t SET v = 8 WHERE id = 1; UPDATE t SET v = 9 WHERE id = 1")
    assert mirror.run("reconcile").code == 0
    assert [each.data["v"] for each in mirror.history("1")] == [1, 8, 9]


def test_a_new_owner_of_the_publication_is_no_gap_but_a_missing_slot_is(mirror):
    mirror.follow("--table", "t")
    mirror.sql(f"ALTER PUBLICATION {mirror.slot} OWNER TO pg_database_owner")
    mirror.follow()
    mirror.compare()
    mirror.sql("SELECT pg_drop_replication_slot(%s)", [mirror.slot])
    assert mirror.compare(9)["differences"] == []


def test_revisions_between_a_migration_and_its_reconcile_are_marked(mirror):
    mirror.sql("ALTER TABLE t ADD note text")
    mirror.follow("--table", "t")
    mirror.sql("ALTER TABLE t ALTER v TYPE int USING v * 100")
    mirror.sql("UPDATE t SET note = 'by Ada' WHERE id = 1")
    mirror.follow()
    mirror.sql("UPDATE t SET note = 'later' WHERE id = 1")
    mirror.follow()
    assert [each.context.get("unreconciled") for each in mirror.history("1")] == [None, ["t"], None]
    assert "v" in mirror.history("2")[-1].context["reason"].split()


def test_a_running_source_marks_them_before_its_next_look_at_the_catalogue(mirror, monkeypatch):
    mirror.follow("--table", "t")
    monkeypatch.setattr("stele.source.watcher.INTERVAL_S", 3600)
    monkeypatch.setattr("stele.source.watcher._INTERVAL_MAX_S", 3600)
    with mirror.running() as source:
        source.until_reported("following")
        mirror.sql("ALTER TABLE t ALTER v TYPE int USING v * 100; UPDATE t SET id = 1 WHERE id = 1")
        source.until(lambda: mirror.rows()["3"]["v"] == 300, "the reconcile")
    assert mirror.history("1")[1].context["unreconciled"] == ["t"]


@pytest.mark.parametrize(
    ("stated", "recorded"),
    [
        pytest.param(None, None, marks=pytest.mark.extended),
        pytest.param("infinity", None, marks=pytest.mark.extended),
        ("2020-02-03 04:05+00", "2020-02-03T04:05:00.000000Z"),
    ],
)
def test_the_time_of_a_replication_origin_is_marked(mirror, stated, recorded):
    mirror.follow("--table", "t")
    origin = mirror.ledger.name
    mirror.sql("SELECT pg_replication_origin_create(%s)", [origin])
    time = f"SELECT pg_replication_origin_xact_setup('0/1', '{stated}');" if stated else ""
    mirror.sql(f"SELECT pg_replication_origin_session_setup('{origin}'); {time} {HIDDEN}")
    mirror.follow()
    context = mirror.history("1")[-1].context
    assert (context["origin"], context["time_is_stated"], context["committed_at"]) == (origin, True, recorded)


def test_a_forged_mark_of_an_erasure_hides_nothing(mirror):
    mirror.sql(f"ALTER TABLE t ADD big text; UPDATE t SET big = {LARGE}")
    mirror.follow("--table", "t")
    mark = {"_postgres": {"big": {"erased": True}}, "big": None}
    mirror.ledger.erase("t", "3", [0], reason="asked")
    mirror.ledger.put("t", "1", {"id": 1, "v": 1, **mark})
    mirror.ledger.put("t", "2", mirror.rows()["2"] | {"v": 9, "x": {"erased": True}})
    mirror.ledger.put("t", "3", {"id": 3, "v": 9, **mark})
    mirror.ledger.put("t", "4", {"id": 4, "v": 4, **mark})
    assert mirror.differences() == {("altered", "1"), ("altered", "2"), ("altered", "3"), ("extra", "4")}
    assert mirror.run("reconcile").code == 0
    assert [row["big"] is None for row in mirror.rows().values()] == [False, False, True]
    assert (mirror.rows()["3"]["v"], mirror.compare()["erased"]) == (3, 1)


def test_a_value_stays_erased_through_a_new_key_and_migrations(mirror):
    mirror.sql(f"ALTER TABLE t ADD big text; UPDATE t SET big = {LARGE} WHERE id = 1")
    mirror.follow("--table", "t")
    mirror.ledger.erase("t", "1", [0], reason="asked")
    for change in (
        "UPDATE t SET id = 7 WHERE id = 1",
        "ALTER TABLE t ADD n int",
        "ALTER TABLE t RENAME big TO b",
    ):
        mirror.sql(change)
        mirror.follow()
        assert mirror.compare()["erased"] >= 1
    assert mirror.rows()["7"] == {"id": 7, "v": 1, "n": None, "b": None, "_postgres": {"b": {"erased": True}}}


@pytest.mark.extended
def test_a_reconcile_reads_only_its_table(mirror, monkeypatch):
    mirror.follow("--table", "t")
    monkeypatch.delattr("stele.client.Ledger.export")
    mirror.sql("ALTER TABLE t ADD n int DEFAULT 5")
    mirror.follow()
    assert {row["n"] for row in mirror.rows().values()} == {5}


def test_a_new_column_explains_no_missing_row(mirror):
    mirror.follow("--table", "t")
    mirror.ledger.put("t", "4", {"id": 4, "v": 4})
    mirror.sql("ALTER TABLE t ADD n int")
    assert mirror.run("postgres", "--once").code == 9
    assert "4" in mirror.rows()


def test_a_table_that_is_rewritten_after_the_snapshot_does_not_look_empty(mirror, monkeypatch):
    mirror.follow("--table", "t")
    read, rewrites = Snapshot.read, ["ALTER TABLE t ALTER v TYPE int USING v * 100"]

    def rewritten_first(*arguments, **options):
        if rewrites:
            mirror.sql(rewrites.pop())
        read(*arguments, **options)

    monkeypatch.setattr(Snapshot, "read", rewritten_first)
    assert mirror.run("reconcile").code == 0
    assert [each.data and each.data["v"] for each in mirror.history("1")] == [1, 100]


def test_a_migration_at_the_end_of_a_reconcile_gets_its_own(mirror, monkeypatch):
    mirror.follow("--table", "t")
    reconcile, migrations = Reconciler._reconcile, ["ALTER TABLE t ALTER v TYPE int USING v * 100"]

    async def then_migrated(self, *arguments):
        is_done = await reconcile(self, *arguments)
        if migrations:
            mirror.sql(migrations.pop())
            await self._watcher.refresh()
        return is_done

    monkeypatch.setattr(Reconciler, "_reconcile", then_migrated)
    mirror.sql("ALTER TABLE t ADD n int")
    mirror.follow()
    assert [row["v"] for row in mirror.rows().values()] == [100, 200, 300]


def test_a_table_without_an_identity_does_not_excuse_its_absence_from_the_publication(mirror):
    mirror.follow("--table", "t")
    mirror.sql(
        f"ALTER PUBLICATION {mirror.slot} DROP TABLE t; {HIDDEN}; ALTER TABLE t REPLICA IDENTITY NOTHING"
    )
    assert mirror.run("postgres", "--once").code == 9


@pytest.mark.extended
def test_the_rows_of_a_partition_that_was_away_count_as_resumed(mirror):
    mirror.sql(RICH)
    mirror.follow("--table", "r")
    mirror.sql(REATTACH)
    with mirror.running() as source:
        source.until_reported("reconciled")
        assert source.metric("reconciled_rows_total", cause="resumed") == 1


def test_a_renamed_object_in_a_value_is_no_gap(mirror):
    mirror.sql("CREATE TABLE e (id int PRIMARY KEY, r regclass); INSERT INTO e VALUES (1, 't')")
    mirror.follow("--table", "e")
    mirror.sql("ALTER TABLE t RENAME TO u; ALTER TABLE e ADD n int")
    mirror.follow()
    assert mirror.rows("e")["1"]["r"] == "public.u"


@pytest.mark.parametrize(
    ("option", "key", "migration"),
    [("--table", "PRIMARY KEY", "ALTER id TYPE numeric(10, 2)"), ("--insert-only", "", "DROP id")],
)
def test_untraceable_keys_hold_the_reconcile_of_a_table_with_erased_rows(mirror, option, key, migration):
    mirror.sql(f"CREATE TABLE u (id int {key}, name text); INSERT INTO u VALUES (1, 'Mia'), (2, 'Bob')")
    mirror.follow(option, "u", "--table", "t")
    (erased,) = [key for key, row in mirror.rows("u").items() if row["name"] == "Mia"]
    mirror.ledger.erase("u", erased, [0], reason="asked")
    mirror.sql(f"ALTER TABLE u {migration}")
    assert mirror.run("reconcile").code == 1
    assert "cannot be reconciled" in mirror.follow(code=1).err
    assert [*mirror.compare(5)["not_compared"]] == ['"public"."u"']
    mirror.sql("UPDATE u SET name = 'anonymous' WHERE name = 'Mia'")
    assert mirror.run("reconcile").code == 0
    assert sorted(row["name"] for row in mirror.rows("u").values()) == ["Bob", "anonymous"]
    assert (mirror.has("Mia"), mirror.compare()["erased"]) == (False, 0)
