"""A refused delete reaches a Django program, and the error's advice works."""

import subprocess
import sys

import psycopg
import pytest

from tests.drivers.programs import environment_of

pytestmark = pytest.mark.system

SETTINGS = """
import os
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["bank"]
"""
MODELS = """
from django.db import models

class Account(models.Model):
    name = models.TextField()

class Payment(models.Model):
    account = models.ForeignKey(Account, models.PROTECT)
"""
OPEN_AND_CLOSE = """
from contextlib import suppress
from django.db import IntegrityError, transaction

with transaction.atomic():
    Account.objects.create(name="new")
    with suppress(IntegrityError):
        Account.objects.get(name="old").delete()
"""


class Project:
    def __init__(self, folder, dsn):
        self.folder, self.dsn, self.models = folder, dsn, folder / "bank/models.py"
        (folder / "bank").mkdir()
        (folder / "settings.py").write_text(SETTINGS)
        (folder / "bank/__init__.py").touch()
        self.models.write_text(MODELS)

    def manage(self, *arguments):
        """Run a command, and answer its questions with yes. Returns its error, or an empty text."""
        command = [sys.executable, "-B", "-m", "django", *arguments, "--settings=settings"]
        environment = environment_of(self.dsn) | {"PGOPTIONS": "-c stele.commit_in_parts=on"}
        options = {"cwd": self.folder, "env": environment, "input": "y\n" * 3, "timeout": 100}
        done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
        return done.stderr if done.returncode else ""

    def edit(self, old, new):
        self.models.write_text(self.models.read_text().replace(old, new))
        assert not self.manage("makemigrations", "bank")

    def names(self):
        with psycopg.connect(self.dsn) as connection:
            return [name for (name,) in connection.execute("SELECT name FROM bank_account ORDER BY id")]


@pytest.fixture
def project(database, tmp_path):
    made = Project(tmp_path, database.dsn)
    assert not made.manage("makemigrations", "bank")
    assert not made.manage("migrate")
    assert not made.manage("shell", "-c", "Account.objects.create(name='old')")
    return made


def test_django_sees_a_refused_delete_and_drops_the_foreign_key(project):
    error = project.manage("shell", "-c", OPEN_AND_CLOSE)
    assert "IntegrityError" in error
    assert "db_constraint=False" in error
    assert project.names() == ["old"]

    project.edit("models.PROTECT", "models.PROTECT, db_constraint=False")
    assert not project.manage("migrate")
    assert not project.manage("shell", "-c", OPEN_AND_CLOSE)
    assert project.names() == ["new"]


DEFERRED = "DEFERRABLE INITIALLY DEFERRED"
CASCADE = f"ON DELETE CASCADE {DEFERRED}"
DELETE, PUT_BACK = "DELETE FROM t WHERE id = 1", "INSERT INTO t VALUES (1)"


@pytest.mark.parametrize(
    ("keys", "statements", "outcomes", "rows"),
    [
        ([DEFERRED, f"ON UPDATE RESTRICT {DEFERRED}"], [DELETE, "TABLE t"], "DELETE 1, SELECT 1, 23503", [1]),
        ([CASCADE], [DELETE], "DELETE 1, 23503", [1]),
        ([DEFERRED, ""], [DELETE], "23503, ROLLBACK", [1]),
        ([f"ON DELETE RESTRICT {DEFERRED}"], [DELETE], "23503, ROLLBACK", [1]),
        ([DEFERRED], [f"SAVEPOINT s; {DELETE}", "ROLLBACK TO s"], "SAVEPOINT, ROLLBACK, COMMIT", [1, 2]),
        ([DEFERRED], [f"SAVEPOINT s; {DELETE}", "RELEASE s"], "SAVEPOINT, RELEASE, 23503", [1]),
        ([DEFERRED], [DELETE, PUT_BACK], "DELETE 1, INSERT 0 1, COMMIT", [1, 2]),
        ([CASCADE], [DELETE, PUT_BACK], "DELETE 1, 0A000, ROLLBACK", [1]),
        ([CASCADE], ["DELETE FROM t WHERE id = 2"], "0A000, ROLLBACK", [1]),
        ([], ["SAVEPOINT cockroach_restart", "RELEASE cockroach_restart"], "0A000, 25P02, ROLLBACK", [1]),
    ],
)
def test_a_refusal_comes_where_the_program_expects_it(database, keys, statements, outcomes, rows):
    def outcome(statement):
        try:
            return connection.execute(statement).statusmessage
        except psycopg.Error as error:
            return error.sqlstate

    with psycopg.connect(database.dsn, autocommit=True) as connection:
        connection.execute("CREATE TABLE t (id int PRIMARY KEY)")
        for number, key in enumerate(keys):
            connection.execute(f"CREATE TABLE r{number} (t int REFERENCES t {key})")
        connection.execute("INSERT INTO t VALUES (1)")
        connection.execute("BEGIN; INSERT INTO t VALUES (2)")
        assert ", ".join(map(outcome, [*statements, "COMMIT"])) == outcomes
        assert [each for (each,) in connection.execute("TABLE t")] == rows


def test_a_deferred_key_names_itself_and_the_remedy(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        connection.execute("CREATE TABLE t (id int PRIMARY KEY)")
        connection.execute(f"CREATE TABLE r (t int CONSTRAINT late REFERENCES t {DEFERRED})")
        connection.execute(PUT_BACK)
        for statement in (DELETE, f"BEGIN; {DELETE}; COMMIT"):
            with pytest.raises(psycopg.errors.ForeignKeyViolation, match="db_constraint") as raised:
                connection.execute(statement)
            assert (raised.value.diag.table_name, raised.value.diag.constraint_name) == ("r", "late")


def test_a_refused_definition_does_not_make_javas_pool_close_the_connection(database):
    with psycopg.connect(database.dsn, autocommit=True, application_name="PostgreSQL JDBC Driver") as jdbc:
        for statement, sqlstate in (
            ("CREATE TABLE t (opens time)", "0AS01"),
            ("COMMENT ON SCHEMA public IS 'text'", "0AS01"),
            ("DROP TABLE t", "42P01"),
            ("SELECT '12:00'::time", "0A000"),
        ):
            with pytest.raises(psycopg.Error) as raised:
                jdbc.execute(statement, binary=True)
            assert raised.value.sqlstate == sqlstate


def test_advice_keeps_the_sqlstate_and_is_in_the_message(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        connection.execute("CREATE TABLE t (id int PRIMARY KEY)")
        for statement, sqlstate, remedy in (
            ("CREATE SEQUENCE s", "0A000", "GenerationType.IDENTITY"),
            ("SELECT nextval('s')", "42P01", "GenerationType.IDENTITY"),
        ):
            with pytest.raises(psycopg.Error) as raised:
                connection.execute(statement)
            assert raised.value.sqlstate == sqlstate
            assert remedy in raised.value.diag.message_primary
