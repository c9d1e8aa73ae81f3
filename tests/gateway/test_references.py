"""Foreign keys that earlier releases have stored refuse deletes, until they are converted."""

import re
from itertools import count

import psycopg
import pytest

from stele.rules.declaration import Declaration, Field, Reference
from stele.rules.field_notes import Actions
from storage.commands import CreateDeclaredTable
from tests.gateway.conftest import running_gateway
from tests.house.tree import ROOT
from tests.node.served import ServedNode

pytestmark = pytest.mark.system

DELETE, PUT_BACK = "DELETE FROM t WHERE id = 1", "INSERT INTO t VALUES (1)"
PLAIN, DEFERRED, CASCADE, RESTRICT = (False, "a"), (True, "a"), (True, "c"), (True, "r")
"""Whether a key is deferred, and the code of its ON DELETE."""
_numbers = count()


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as node, running_gateway(node.url) as gateway:
        yield node, gateway


@pytest.fixture
def stored(served):
    """A connection to a ledger with a row in `t`, and a function that adds a table with such a key."""
    node, gateway = served
    ledger = node.ledger(f"old{next(_numbers)}")

    def add(table, target, is_deferred, action):
        field = Field("INT", "id", True).with_note(
            "actions", Actions("fk", on_update="a", on_delete=action).note
        )
        declaration = Declaration(
            (field.with_note("deferred", *["fk"] * is_deferred),),
            primary_key=("id",),
            references=(Reference("fk", (("id",),), target),),
        )

        async def commit():
            writer = node.node.services.writer
            origin = writer.origin(*writer.new_stamp(), "anonymous", b"")
            await writer.commit(CreateDeclaredTable(ledger, table, *origin, declaration, False))

        node.run(commit())

    with psycopg.connect(gateway.database(ledger).dsn, autocommit=True) as connection:
        connection.execute(f"CREATE TABLE t (id int PRIMARY KEY); {PUT_BACK}")
        yield connection, add


@pytest.mark.parametrize(
    ("keys", "statements", "outcomes", "rows"),
    [
        ([DEFERRED, DEFERRED], [DELETE, "TABLE t"], "DELETE 1, SELECT 1, 23503", [1]),
        ([CASCADE], [DELETE], "DELETE 1, 23503", [1]),
        ([DEFERRED, PLAIN], [DELETE], "23503, ROLLBACK", [1]),
        ([RESTRICT], [DELETE], "23503, ROLLBACK", [1]),
        ([DEFERRED], [f"SAVEPOINT s; {DELETE}", "ROLLBACK TO s"], "SAVEPOINT, ROLLBACK, COMMIT", [1, 2]),
        ([DEFERRED], [f"SAVEPOINT s; {DELETE}", "RELEASE s"], "SAVEPOINT, RELEASE, 23503", [1]),
        ([DEFERRED], [DELETE, PUT_BACK], "DELETE 1, INSERT 0 1, COMMIT", [1, 2]),
        (
            [DEFERRED],
            ["INSERT INTO r0 VALUES (3)", "SET CONSTRAINTS fk IMMEDIATE"],
            "INSERT 0 1, 23503, ROLLBACK",
            [1],
        ),
        ([CASCADE], [DELETE, PUT_BACK], "DELETE 1, 0A000, ROLLBACK", [1]),
        ([CASCADE], ["DELETE FROM t WHERE id = 2"], "0A000, ROLLBACK", [1]),
        ([], ["SAVEPOINT cockroach_restart", "RELEASE cockroach_restart"], "0A000, 25P02, ROLLBACK", [1]),
    ],
)
def test_a_refusal_comes_where_the_program_expects_it(stored, keys, statements, outcomes, rows):
    def outcome(statement):
        try:
            return connection.execute(statement).statusmessage
        except psycopg.Error as error:
            return error.sqlstate

    connection, add = stored
    for number, key in enumerate(keys):
        add(f"r{number}", "t", *key)
    connection.execute("BEGIN; INSERT INTO t VALUES (2)")
    assert ", ".join(map(outcome, [*statements, "COMMIT"])) == outcomes
    assert [each for (each,) in connection.execute("TABLE t")] == rows


def test_a_client_of_cockroachdb_is_sent_to_the_tested_driver(stored):
    connection, _ = stored
    with pytest.raises(psycopg.errors.FeatureNotSupported) as raised:
        connection.execute("BEGIN; SAVEPOINT cockroach_restart")
    (scheme,) = re.findall(r"\w+://", str(raised.value))
    assert f'"{scheme}' in (ROOT / "tests/outside/go/gorm/migrations.go").read_text()


def test_a_key_is_converted_as_its_error_advises(stored):
    connection, add = stored
    add("r", "t", *CASCADE)
    add("s", "r", *CASCADE)
    connection.execute("INSERT INTO r VALUES (1); INSERT INTO s VALUES (1)")
    for table, target in (("r", "t"), ("s", "r")):
        for statement in (DELETE, f"BEGIN; {DELETE}; COMMIT"):
            with pytest.raises(psycopg.errors.ForeignKeyViolation, match="DROP CONSTRAINT") as raised:
                connection.execute(statement)
            connection.rollback()
            assert table == "s" or (raised.value.diag.table_name, raised.value.diag.constraint_name) == (
                "r",
                "fk",
            )
        with connection.transaction():
            connection.execute(f"ALTER TABLE {table} DROP CONSTRAINT fk")
            connection.execute(
                f"ALTER TABLE {table} ADD FOREIGN KEY (id) REFERENCES {target} ON DELETE CASCADE"
            )
    connection.execute(DELETE)
    assert connection.execute("TABLE s").fetchall() == []
