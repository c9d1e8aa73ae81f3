"""Settings for Django's `runtests.py`, with a runner that records the outcome of each test.

The server comes from PGHOST and its like. DATABASES names two empty databases, and OUTCOMES a file.
"""

import json
import os
import traceback
import unittest
from unittest.mock import patch

from django.contrib.postgres.operations import CryptoExtension
from django.db import NotSupportedError
from django.db.backends.base.creation import BaseDatabaseCreation
from django.db.backends.base.schema import BaseDatabaseSchemaEditor
from django.db.transaction import atomic
from django.test.runner import DiscoverRunner

DATABASES = {
    alias: {"ENGINE": "django.db.backends.postgresql", "NAME": name, "TEST": {"NAME": name}}
    for alias, name in zip(("default", "other"), os.environ["DATABASES"].split(), strict=True)
}
SECRET_KEY = "only for this test"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
USE_TZ = False
TEST_RUNNER = f"{__name__}.Runner"

REFUSED_TABLES = {}
"""The refusal of each table that the setup could not create, by the words that name it in errors."""


def first_server_error(error):
    """The earliest exception with a SQLSTATE in a chain. Later ones only report the aborted transaction."""
    found = None
    while error is not None:
        found = error if getattr(error, "sqlstate", None) else found
        error = error.__cause__ or error.__context__
    return found


class Result(unittest.TextTestResult):
    def record(self, test, **outcome):
        with open(os.environ["OUTCOMES"], "a") as file:
            print(json.dumps({"test": test.id(), **outcome}), file=file)

    def record_failure(self, test, error):
        cause = first_server_error(error)
        if cause and cause.sqlstate == "42P01":
            cause = next((each for name, each in REFUSED_TABLES.items() if name in str(cause)), cause)
        message = cause.diag.message_primary if cause else repr(error)
        trace = "".join(traceback.format_exception(error))
        self.record(test, sqlstate=cause and cause.sqlstate, message=message, trace=trace)

    def addSuccess(self, test):
        self.record(test)

    def addError(self, test, err):
        self.record_failure(test, err[1])

    addFailure = addError

    def addSubTest(self, test, subtest, err):
        if err is not None:
            self.record_failure(test, err[1])


def unless_refused(owner, name):
    """Let the setup go on without a table or extension, so that only the tests that need it fail."""
    method = getattr(owner, name)

    def attempt(self, *arguments):
        editor = self if isinstance(self, BaseDatabaseSchemaEditor) else arguments[1]
        deferred = [*editor.deferred_sql]
        try:
            with atomic(editor.connection.alias):
                method(self, *arguments)
                for each in editor.deferred_sql[len(deferred) :]:
                    if "FOREIGN KEY" not in str(each):  # Its indexes and constraints belong to the table.
                        editor.execute(each, None)
                        editor.deferred_sql.remove(each)
        except NotSupportedError as error:
            editor.deferred_sql[:] = deferred
            if self is editor:
                REFUSED_TABLES[f'relation "{arguments[0]._meta.db_table}"'] = first_server_error(error)

    return patch.object(owner, name, attempt)


class Runner(DiscoverRunner):
    def setup_databases(self, **options):
        with (
            patch.object(BaseDatabaseCreation, "_create_test_db"),  # The databases exist.
            unless_refused(CryptoExtension, "database_forwards"),
            unless_refused(BaseDatabaseSchemaEditor, "create_model"),
        ):
            return super().setup_databases(**options)

    def get_resultclass(self):
        return Result

    def suite_result(self, suite, result, **options):
        return 0
