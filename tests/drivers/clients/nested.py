"""Run nested transactions with the library that the argument names, and print the outcome of each.

The inner transaction fails in the program, then by a unique constraint, and then it succeeds.
"""

import os
import sys
from contextlib import suppress

import psycopg

TABLE = f"labels_of_{sys.argv[1]}"


def with_django():
    import django
    from django.conf import settings
    from django.db import IntegrityError, models, transaction

    database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
    settings.configure(DATABASES={"default": database})
    django.setup()

    class Label(models.Model):
        name = models.TextField(unique=True)
        n = models.IntegerField(default=0)

        class Meta:
            app_label, db_table = "nested", TABLE

    def looked_up():
        with transaction.atomic():
            made = [Label.objects.get_or_create(name=name)[1] for name in ("kept", "new", "new")]
            with suppress(IntegrityError):
                Label.objects.get_or_create(name="new", n=1)
            Label.objects.update_or_create(name="new", defaults={"name": f"made {made}"})

    def add(name):
        Label.objects.create(name=name)

    return transaction.atomic, transaction.atomic, add, IntegrityError, looked_up


def with_psycopg():
    connection = psycopg.connect(autocommit=True)

    def add(name):
        connection.execute(f"INSERT INTO {TABLE} (name) VALUES (%s)", [name])  # noqa: S608

    return connection.transaction, connection.transaction, add, psycopg.IntegrityError


def with_sqlalchemy():
    import sqlalchemy as sa
    from sqlalchemy.orm import Session

    session = Session(sa.create_engine("postgresql+psycopg://"))

    def add(name):
        session.execute(sa.table(TABLE, sa.column("name")).insert().values(name=name))

    return session.begin, session.begin_nested, add, sa.exc.IntegrityError


outer, inner, add, duplicate, *others = globals()[f"with_{sys.argv[1]}"]()


def abandoned():
    with outer():
        add("outer")
        with suppress(ValueError), inner():
            add("inner")
            raise ValueError


def refused():
    with outer():
        with suppress(duplicate), inner():
            add("middle")
            with inner():
                add("innermost")
            add("middle")
        with inner():
            add("kept")


with psycopg.connect(autocommit=True) as reader:
    reader.execute(f"CREATE TABLE {TABLE} (id serial PRIMARY KEY, name text UNIQUE, n int)")
    for work in (abandoned, refused, *others):
        try:
            work()
            outcome = "done"
        except Exception as error:
            outcome = type(error).__name__.replace("FeatureNotSupported", "NotSupportedError")
        print(outcome, reader.execute(f"SELECT id, name FROM {TABLE} ORDER BY id").fetchall())  # noqa: S608
