"""With stele.commit_in_parts, a transaction is committed in parts, and errors say what stays."""

from dataclasses import replace

import psycopg
import pytest

from stele.format.limits import TRANSACTION_ROWS_MAX
from stele.gateway.parts import PART_ROWS_MAX
from stele.gateway.transactions import Transactions
from tests.gateway.conftest import running_gateway
from tests.gateway.test_connections import in_thread

pytestmark = pytest.mark.system

SETTING = "stele.commit_in_parts"
FULL = TRANSACTION_ROWS_MAX
FILL = "INSERT INTO t SELECT n, repeat('x', %s) FROM generate_series(%s::int, %s::int) n"


@pytest.fixture
def other(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        connection.execute("CREATE TABLE t (id int PRIMARY KEY, v text)")
        yield connection


@pytest.fixture
def parts(database, other):
    connection = psycopg.connect(database.dsn, options=f"-c {SETTING}=on")
    yield connection
    connection.close()


def count(connection):
    return connection.execute("SELECT count(*) FROM t").fetchone()[0]


def failure(call, *arguments):
    with pytest.raises(psycopg.Error) as raised:
        call(*arguments)
    return raised.value.sqlstate, raised.value.diag.message_primary


def values(first, last):
    return "INSERT INTO t VALUES " + ", ".join(f"({n}, 'a), (b')" for n in range(first, last + 1))  # noqa: S608


def test_without_the_setting_nothing_is_committed_and_the_refusal_names_it(other):
    for sqlstate, statements in (
        ("54000", f"{FILL % (800_000, 1, 3)}; {FILL % (800_000, 4, 6)}"),
        ("54000", FILL % (800_000, 1, 6)),
    ):
        found, message = failure(other.execute, statements)
        other.execute("ROLLBACK")
        assert (found, SETTING in message, count(other)) == (sqlstate, True, 0)


def commit_a_part(parts):
    """Exceed a transaction's size, so that the gateway commits the transaction so far."""
    parts.execute(FILL, (800_000, -3, -1))
    parts.execute(FILL, (800_000, -6, -4))


def test_a_definition_commits_no_part(parts, other):
    parts.execute(f"{values(1, 2)}; ALTER TABLE t ADD COLUMN w int; INSERT INTO t (id, w) VALUES (3, 3)")  # noqa: S608
    parts.rollback()
    assert [each.name for each in other.execute("TABLE t").description] == ["id", "v"]
    assert count(other) == 0


def test_a_rollback_after_a_part_says_what_stays(parts):
    notices = []
    parts.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    parts.execute("CREATE TABLE u (id int)")
    commit_a_part(parts)
    assert parts.execute("SELECT to_regclass('u')::text").fetchone() == ("u",)
    sqlstate, message = failure(parts.rollback)
    assert (sqlstate, "(1 CREATE TABLE, 3 rows inserted)" in message) == ("25000", True)
    assert (count(parts), len(notices)) == (3, 1)
    parts.rollback()


@pytest.mark.parametrize(
    ("rows", "length"),
    [pytest.param(FULL // 2 + 1, 1, marks=pytest.mark.extended), (3, 800_000)],
    ids=["rows", "bytes"],
)
def test_a_write_that_does_not_fit_begins_the_next_part(parts, other, rows, length):
    parts.execute(FILL, (length, 1, rows))
    assert count(other) == 0
    parts.execute(FILL, (length, rows + 1, 2 * rows))
    assert (count(other), count(parts)) == (rows, 2 * rows)
    parts.commit()
    assert count(other) == 2 * rows


@pytest.mark.extended
def test_a_transaction_that_fits_stays_atomic(parts, other):
    parts.execute(FILL, (1, 1, FULL))
    parts.execute("UPDATE t SET v = 'y'")
    parts.rollback()
    assert count(other) == 0


def test_a_long_insert_is_committed_in_order_up_to_its_bad_part(parts, other):
    marks = ", ".join(["(%s, %s)"] * (rows := FULL + 500))
    given = [each for n in range(rows) for each in (n, f"v{n}")]
    found = parts.execute(f"INSERT INTO t VALUES {marks} RETURNING id, v", given)  # noqa: S608
    assert (found.rowcount, found.fetchall()) == (rows, [(n, f"v{n}") for n in range(rows)])
    parts.commit()
    sqlstate, message = failure(parts.execute, values(-1100, -1) + ", (1, 'twice')" * FULL)
    assert (sqlstate, "(1000 rows inserted)" in message.replace(",", "")) == ("23505", True)
    sqlstate, message = failure(parts.commit)
    assert (sqlstate, "t_pkey" in message, count(other)) == ("25000", True, rows + PART_ROWS_MAX)


def test_arrays_that_skip_most_rows_stay_in_the_transaction(parts, other):
    insert = 'INSERT INTO "t" ("id") SELECT * FROM UNNEST((%s)::integer[]) ON CONFLICT DO NOTHING'
    other.execute(values(1, 1_000))
    cursor = psycopg.ClientCursor(parts)
    assert cursor.execute(insert, [list(range(1, 1_011)) * 11]).rowcount == 10
    parts.rollback()
    assert count(other) == 1_000


@pytest.mark.extended
def test_an_insert_after_a_full_part_uses_up_no_identity_numbers(parts):
    parts.execute("CREATE TABLE u (id serial PRIMARY KEY, n int)")
    parts.execute("INSERT INTO u (n) SELECT n FROM generate_series(1, %s::int) n", [FULL])
    assert parts.execute("INSERT INTO u (n) VALUES (0) RETURNING id").fetchone() == (FULL + 1,)


def test_a_conflict_after_a_part_is_not_safe_to_retry(parts, other):
    other.execute("CREATE TABLE u (id int)")
    commit_a_part(parts)
    parts.execute("INSERT INTO u SELECT count(*) FROM t")
    other.execute(values(1, 1))
    sqlstate, message = failure(parts.commit)
    assert (sqlstate, "(3 rows inserted)" in message) == ("25000", True)
    assert "stay committed" not in failure(parts.execute, "SELECT nothing")[1]


def test_a_savepoint_neither_undoes_a_part_nor_revives_a_lost_one(parts, other):
    parts.execute("SAVEPOINT a; CREATE TABLE u (id int)")
    commit_a_part(parts)
    assert failure(parts.execute, "ROLLBACK TO a")[0] == "0A000"
    failure(parts.rollback)
    parts.execute("CREATE TABLE w (id int); INSERT INTO w SELECT count(*) FROM t; SAVEPOINT b")
    other.execute(values(1, 1))
    assert failure(parts.execute, FILL, (800_000, 2, 8))[0] == "40001"
    assert failure(parts.execute, "ROLLBACK TO b")[0] == failure(parts.commit)[0] == "0A000"


@pytest.mark.parametrize(
    "statement",
    [
        pytest.param(values(1001, 1001 + FULL), marks=pytest.mark.extended),
        "UPDATE t SET v = repeat('y', 4200)",
    ],
    ids=["insert", "update"],
)
def test_a_cancellation_stops_a_statement_between_its_parts(database, other, monkeypatch, statement):
    def note_and_cancel(self, written, **options):
        note(self, written, **options)
        if written.counts["INSERT"] or written.counts["UPDATE"]:
            self._cancellation.cancel()

    other.execute(values(1, 1000))
    note = Transactions._note_committed
    monkeypatch.setattr(Transactions, "_note_committed", note_and_cancel)
    with (
        in_thread(database.endpoint, commits_in_parts=True) as port,
        psycopg.connect(replace(database, port=port).dsn, autocommit=True) as connection,
    ):
        sqlstate, message = failure(connection.execute, statement)
    assert (sqlstate, "stay committed" in message) == ("57014", True)
    if statement.startswith("INSERT"):
        assert count(other) == 2000
    else:
        assert other.execute("SELECT count(*) FROM t WHERE v > 'y'").fetchone() == (500,)


@pytest.mark.parametrize(
    ("key", "conflict"),
    [
        ("'01'", "(id) DO UPDATE SET v = 'x'"),
        ("3 - 2", "ON CONSTRAINT t_pkey DO UPDATE SET v = 'x'"),
        ("1.2", "(id) DO UPDATE SET v = %(v)s WHERE t.id > 0"),
    ],
)
@pytest.mark.extended
def test_an_upsert_in_parts_refuses_a_key_in_two_spellings(parts, other, key, conflict):
    rows = ", ".join(f"({n}, repeat('x', 4300))" for n in range(1, PART_ROWS_MAX + 1))
    upsert = f"INSERT INTO t VALUES {rows}, ({key}, %(v)s) ON CONFLICT {conflict}"  # noqa: S608
    assert (failure(parts.execute, upsert, {"v": "v"})[0], count(other)) == ("21000", 0)
    parts.rollback()
    assert parts.execute(upsert.replace(key, "0"), {"v": "v"}).rowcount == PART_ROWS_MAX + 1


def test_the_gateway_reports_its_settings_to_a_pooler(parts):
    parts.execute(f"SET {SETTING} = off")
    assert [*map(parts.info.parameter_status, (SETTING, "stele.cosigned"))] == ["off", "off"]
    parts.rollback()
    assert parts.info.parameter_status(SETTING) == "on"


def test_a_gateway_can_give_the_setting_to_all_connections(database):
    with (
        running_gateway(database.endpoint, "--commit-in-parts") as gateway,
        psycopg.connect(gateway.database(database.name).dsn) as connection,
    ):
        connection.execute(f"SET {SETTING} = off; RESET ALL")
        assert connection.execute(f"SHOW {SETTING}").fetchone() == ("on",)
