"""LOCK TABLE through the gateway. PostgreSQL judges."""

from concurrent.futures import ThreadPoolExecutor
from itertools import product

import pytest

from tests.gateway.test_advisory_locks import connect  # noqa: F401
from tests.gateway.test_counter_functions import outcome
from tests.postgres_server import postgres, postgres_server  # noqa: F401
from tests.waiting import HANG_S, eventually

pytestmark = pytest.mark.system

SHARED = ("ACCESS SHARE", "ROW SHARE", "SHARE")
EXCLUSIVE = (
    "SHARE UPDATE EXCLUSIVE",
    "SHARE ROW EXCLUSIVE",
    "ROW EXCLUSIVE",
    "EXCLUSIVE",
    "ACCESS EXCLUSIVE",
)


def is_free(connection, mode="ACCESS SHARE"):
    connection.execute("BEGIN")
    found = outcome(connection, f"LOCK t IN {mode} MODE NOWAIT")
    connection.execute("ROLLBACK")
    assert found in ("LOCK TABLE", "55P03")
    return found == "LOCK TABLE"


def test_locks_answer_as_in_postgres(connect, database, postgres):  # noqa: F811
    first, second = [(connect(database), connect(postgres)) for _ in range(2)]
    for (ours, theirs), step in (
        (first, 'CREATE TABLE t (n int); CREATE TABLE "U" (n int); INSERT INTO t VALUES (1)'),
        (first, "LOCK t"),
        (first, "BEGIN; LOCK TABLE nothing"),
        (first, "ROLLBACK; BEGIN; LOCK t IN ANY MODE"),
        (first, "ROLLBACK; ALTER TABLE t RENAME TO v"),
        (first, 'BEGIN; CREATE TABLE w (n int); SAVEPOINT s; LOCK TABLE ONLY public.v, "U", w'),
        (second, 'BEGIN; LOCK "U" IN ACCESS SHARE MODE NOWAIT'),
        (second, "ROLLBACK; BEGIN; SET LOCAL lock_timeout = 20; LOCK v"),
        (first, "ROLLBACK TO s"),
        (second, "ROLLBACK; BEGIN READ ONLY; LOCK v NOWAIT; SELECT pg_advisory_unlock_all()"),
        (first, "LOCK v IN EXCLUSIVE MODE NOWAIT"),
        (second, "COMMIT"),
        (first, "ROLLBACK; BEGIN; LOCK v IN SHARE MODE NOWAIT; LOCK v NOWAIT"),
    ):
        assert outcome(ours, step) == outcome(theirs, step), step


def test_only_two_shared_modes_agree(connect, database):  # noqa: F811
    holder, other = connect(database), connect(database)
    holder.execute("CREATE TABLE t (n int)")
    for held, wanted in product((SHARED[0], EXCLUSIVE[0]), SHARED + EXCLUSIVE):
        holder.execute(f"BEGIN; LOCK t IN {held} MODE")
        assert is_free(other, wanted) == (held in SHARED and wanted in SHARED)
        holder.execute("COMMIT")


@pytest.mark.parametrize("before", ["", "TABLE other;"])
def test_a_waiter_sees_what_the_holder_has_committed(connect, database, before):  # noqa: F811
    holder, waiter, other = (connect(database) for _ in range(3))
    holder.execute("CREATE TABLE t (n int); CREATE TABLE other (n int)")
    holder.execute("BEGIN; LOCK t IN SHARE MODE; INSERT INTO t VALUES (1)")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(waiter.execute, f"BEGIN; {before} LOCK t")
        eventually(lambda: not is_free(other), "the waiter is in line")
        holder.execute("COMMIT")
        waiting.result(HANG_S)
    assert waiter.execute("TABLE t").fetchall() == [(1,)]
    waiter.execute("INSERT INTO t VALUES (2); COMMIT")
