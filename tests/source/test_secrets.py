"""A source records no key or column that looks like a secret until the user decides."""

# ruff: noqa: F401, F811

import re
import shlex

import pytest

from stele.common.files import write_private
from tests.postgres_server import postgres, postgres_server
from tests.source.mirrors import mirror, node

pytestmark = pytest.mark.system

SECRETS = """
CREATE TABLE sessions (id text PRIMARY KEY); INSERT INTO sessions VALUES ('hidden-key');
CREATE TABLE people (email text PRIMARY KEY); INSERT INTO people VALUES ('hidden-address');
CREATE TABLE "Users" (id int PRIMARY KEY, "passwordHash" text); INSERT INTO "Users" VALUES (1, 'hidden-hash')
"""
VALUES = "hidden-key", "hidden-address", "hidden-hash"


def advised(done, *flags):
    """The options with these flags that a refusal offers."""
    assert done.code == 1, done.err
    offers = dict.fromkeys(re.findall(r"`(--[^`]+)`", done.err))
    return [word for each in offers if each.split()[0] in flags for word in shlex.split(each)]


@pytest.mark.parametrize(
    ("tables", "flags"),
    [
        (["public.*"], ["--exclude", "--exclude-table"]),
        (["t", "sessions", "people", '"Users"'], ["--include"]),
    ],
)
def test_the_first_start_waits_for_a_decision(mirror, tables, flags):
    mirror.sql(SECRETS)
    options = [f"--table={each}" for each in tables]
    refused = mirror.run("postgres", "--once", *options)
    assert (mirror.ledger.tables(), mirror.sql("SELECT * FROM pg_publication")) == ([], [])
    mirror.follow(*options, *advised(refused, *flags))
    mirror.follow()
    assert [mirror.has(each) for each in VALUES] == 3 * ["--include" in flags]
    assert mirror.rows("Users").keys() == {"1"}


def test_a_key_secret_decides_about_personal_keys(mirror, tmp_path):
    mirror.sql(SECRETS)
    write_private(tmp_path / "secret", b"s" * 16)
    mirror.follow("--table", "people", "--key-secret-file", tmp_path / "secret")
    assert "hidden-address" not in mirror.rows("people")


def test_later_secrets_wait_while_the_rest_is_recorded(mirror):
    mirror.follow("--table", "public.*")
    mirror.sql(SECRETS)
    mirror.sql("ALTER TABLE t ADD pwd text; UPDATE t SET pwd = 'hidden', v = 7; ALTER TABLE t DROP pwd")
    mirror.sql("ALTER TABLE t ADD api_token text; UPDATE t SET api_token = 'hidden-token', v = 8")
    for command in ("postgres", "--once"), ("reconcile",):
        refused = mirror.run(*command)
        assert (refused.code, mirror.has("hidden")) == (1, False)
    assert [each.data["v"] for each in mirror.history("1")] == [1, 7, 8]
    mirror.follow(*advised(refused, "--include"))
    assert all(map(mirror.has, (*VALUES, "hidden-token")))
    assert mirror.compare()["rows"] == 6


def test_a_named_table_waits_when_it_gets_a_secret_key(mirror):
    mirror.follow("--table", "t")
    mirror.sql("ALTER TABLE t ADD token text; UPDATE t SET token = 'hidden' || id")
    mirror.sql("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (token)")
    refused = mirror.run("postgres", "--once", "--table", "t")
    assert not mirror.has("hidden")
    mirror.follow(*advised(refused, "--include"))
    assert mirror.rows().keys() == {f"hidden{number}" for number in "123"}


def test_columns_that_an_earlier_release_has_recorded_need_no_decision(mirror):
    mirror.sql("ALTER TABLE t ADD salt text")
    mirror.follow("--table", "t", "--include", "t.salt")
    settings = mirror.ledger.get("_postgres", "settings").data
    del settings["lists_accepted"], settings["tables"]["t"]["accepted_columns"]
    mirror.ledger.put("_postgres", "settings", settings)
    mirror.sql("UPDATE t SET salt = 'known'")
    for _ in range(2):
        mirror.follow()
    assert mirror.rows()["1"]["salt"] == "known"


def test_a_reconcile_does_not_ignore_a_decision_while_the_source_runs(mirror):
    with mirror.running(tables=["t"]) as source:
        source.until_reported("following")
        mirror.sql("ALTER TABLE t ADD salt text DEFAULT 'wanted'")
        source.until(lambda: source.metric("tables_not_followed") == 1, "the column waits")
        assert mirror.run("reconcile", "--include", "t.salt").code == 4
    assert mirror.run("reconcile", "--include", "t.salt").code == 0
    assert mirror.rows()["1"]["salt"] == "wanted"
