"""Published applications work with no option of Stele, and print and store what they do with PostgreSQL."""

import re
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from psycopg.sql import SQL, Identifier

from tests.commands import stele
from tests.drivers.applications.listed import APPLICATIONS, printed, secured_ledger
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = [pytest.mark.extended, pytest.mark.timeout(900)]

MARKS = {"gitea": pytest.mark.slow, "mailman": pytest.mark.slow}
CATALOGUE = (
    """SELECT table_name, column_name, data_type, character_maximum_length, is_nullable
    FROM information_schema.columns WHERE table_schema = 'public'""",
    # A check is printed from its meaning, so PostgreSQL may spell it otherwise.
    """SELECT conname, CASE WHEN contype <> 'c' THEN pg_get_constraintdef(oid) END
    FROM pg_constraint WHERE connamespace = 'public'::regnamespace""",
    "SELECT tablename, indexname FROM pg_indexes WHERE schemaname = 'public'",
)
COLUMNS = (
    "SELECT table_name, column_name, udt_name FROM information_schema.columns WHERE table_schema = 'public'"
)
VARYING_TYPES = ("timestamp", "timestamptz", "uuid")


def definitions(connection):
    return {row for each in CATALOGUE for row in connection.execute(each)}


def contents(connection, varying):
    """Each table's rows, as texts. Of a value that differs between runs, only whether it is null."""
    selected = defaultdict(list)
    for table, column, kind in sorted(connection.execute(COLUMNS)):
        varies = kind in VARYING_TYPES or re.fullmatch(varying, f"{table}.{column}")
        selected[table].append(
            SQL("{0} IS NULL AS {0}" if varies else "{0}::text").format(Identifier(column))
        )
    found = Counter()
    for table, columns in selected.items():
        rows = connection.execute(SQL("SELECT {} FROM {}").format(SQL(", ").join(columns), Identifier(table)))
        names = [each.name for each in rows.description]
        found.update(f"{table} {dict(zip(names, row, strict=True))}" for row in rows)
    return found


def check_history_and_receipt(ours, theirs, changed, policy):
    """The most changed row has had other values, ends with PostgreSQL's, and has a receipt for it."""
    table, column = changed.split(".")
    names = {"table": Identifier(table), "column": Identifier(column)}
    history = (
        "SELECT h.metadata.id, h.data.{column}::text FROM history({table}) h ORDER BY h.metadata.version"
    )
    values = defaultdict(list)
    for key, value in ours.execute(SQL(history).format(**names)):
        values[key].append(value)
    key = max(
        (each for each in values if values[each][-1] is not None), key=lambda each: len({*values[each]})
    )
    assert len({*values[key]} - {None}) > 1
    assert (values[key][-1],) in theirs.execute(SQL("SELECT {column}::text FROM {table}").format(**names))

    [(receipt,)] = ours.execute("SELECT stele_receipt(%s, %s)", (table, key))
    (saved := policy.with_name("receipt.json")).write_text(receipt)
    verified = stele("verify", saved, "--policy", policy)
    assert verified.code == 0, verified.err
    assert values[key][-1] in verified.out


@pytest.mark.parametrize("name", [pytest.param(each, marks=MARKS.get(each, ())) for each in APPLICATIONS])
def test_an_application_migrates_and_works_as_with_postgres(name, postgres, tmp_path):  # noqa: F811
    install, changed, varying = APPLICATIONS[name]
    command = install(tmp_path)
    with secured_ledger(tmp_path / "nodes") as (dsn, policy):
        with ThreadPoolExecutor() as pool:
            folders = tmp_path / "theirs", tmp_path / "ours"
            wanted, found = pool.map(printed, (command, command), folders, (postgres.dsn, dsn))
        assert wanted
        assert found == wanted
        with (
            psycopg.connect(dsn, autocommit=True) as ours,
            psycopg.connect(postgres.dsn, autocommit=True) as theirs,
        ):
            assert definitions(ours) == definitions(theirs)
            stored, judged = contents(ours, varying), contents(theirs, varying)
            assert stored == judged, "\n".join(sorted((stored - judged) + (judged - stored)))
            check_history_and_receipt(ours, theirs, changed, policy)
