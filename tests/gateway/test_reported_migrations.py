"""Reports for auditors name what a migration has changed."""

import json

import psycopg
import pytest

from tests.commands import stele

pytestmark = pytest.mark.system

MIGRATIONS = {
    "ALTER TABLE t RENAME TO invoices": "invoices",
    "ALTER TABLE invoices RENAME n TO amount": "amount",
    "ALTER TYPE mood ADD VALUE 'glad'": "glad",
    "ALTER TABLE invoices ALTER amount SET DEFAULT 4711": "4711",
    "ALTER TABLE invoices ALTER m SET DEFAULT 'glad'": "glad",
    "COMMENT ON TABLE invoices IS 'owed'": "owed",
    "COMMENT ON TABLE invoices IS NULL": "owed",
}


def test_each_migration_is_reported(database, stele_blocking_ledger, stele_endpoint, tmp_path):
    ledger, firsts = stele_blocking_ledger, []
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        connection.execute("CREATE TYPE mood AS ENUM ('sad')")
        connection.execute("CREATE TABLE t (id int PRIMARY KEY, n int, m mood)")
        connection.execute("INSERT INTO t VALUES (1)")
        for each in MIGRATIONS:
            firsts.append(ledger.info().size)
            connection.execute(each)
    arguments = "report", "create", ledger.name, "--begin", "2026-01-01", "--file", tmp_path / "report"
    made = stele(*arguments, STELE_ENDPOINTS=stele_endpoint, STELE_STATE_DIR=tmp_path)
    assert made.code == 0, made.err
    events = json.loads((tmp_path / "report.json").read_text())["journal"]["changes"]["events"]
    ends = [*firsts[1:], ledger.info().size]
    for first, end, word in zip(firsts, ends, MIGRATIONS.values(), strict=True):
        assert word in " ".join(each["what"] for each in events if first <= each["seq"] < end)
