"""Django deletes referenced rows, flushes, loads fixtures and drops a foreign key."""

import json
import subprocess
import sys

import psycopg
import pytest

from tests.drivers.programs import environment_of

pytestmark = pytest.mark.extended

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
    account = models.ForeignKey(Account, models.CASCADE)
"""
PAY_AND_CLOSE = """
Payment.objects.create(account=Account.objects.create(name="new"))
Payment.objects.create(account=Account.objects.get(name="old"))
assert Account.objects.get(name="old").delete()[0] == 2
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
        environment = environment_of(self.dsn)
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


def test_django_deletes_flushes_and_loads(project):
    assert not project.manage("shell", "-c", PAY_AND_CLOSE)
    assert project.names() == ["new"]
    assert not project.manage("flush", "--no-input")
    assert project.names() == []

    payment = {"model": "bank.payment", "pk": 7, "fields": {"account": 8}}
    account = {"model": "bank.account", "pk": 8, "fields": {"name": "loaded"}}
    for rows in ([payment], [payment, account]):
        (project.folder / "rows.json").write_text(json.dumps(rows))
        assert ("IntegrityError" in project.manage("loaddata", "rows.json")) == (account not in rows)
    assert project.names() == ["loaded"]

    project.edit("models.CASCADE", "models.CASCADE, db_constraint=False")
    assert not project.manage("migrate")
