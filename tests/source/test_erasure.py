"""The claim of a transaction is erased with the rows that the transaction wrote."""

# ruff: noqa: F811

import itertools
import re

import pytest

from stele.client import BlockingClient, Invalid
from stele.rules.system import CONTEXTS_TABLE
from tests.commands import stele
from tests.node.served import ServedNode
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

_numbers = itertools.count()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        yield served


@pytest.fixture
def ledger(node, postgres, monkeypatch, tmp_path):
    """Mia has inserted and deleted row 1. Ada has inserted rows 2 and 3 together."""
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path))
    name = f"erased{next(_numbers)}"
    postgres.sql("CREATE TABLE t (id int PRIMARY KEY)")
    succeed("source", "postgres", name, postgres.dsn, "--table", "t", "--once")
    for user, change in [
        ("mia", "INSERT INTO t VALUES (1)"),
        ("mia", "DELETE FROM t"),
        ("ada", "INSERT INTO t VALUES (2), (3)"),
    ]:
        postgres.sql(
            f"SELECT pg_logical_emit_message(true, 'stele', %s); {change}", [f'{{"user": "{user}"}}']
        )
    succeed("source", "postgres", name, postgres.dsn, "--once")
    with BlockingClient(node.url) as client:
        assert claims(client.ledger(name)) == ["ada", "mia", "mia"]
        yield client.ledger(name)


def succeed(*arguments):
    done = stele(*arguments)
    assert done.code == 0, done.err


def claims(ledger):
    contexts = [each.data for each in ledger.scan(CONTEXTS_TABLE)]
    return sorted(each["claimed"]["user"] for each in contexts if "claimed" in each)


def test_a_claim_goes_with_the_last_row_of_its_transaction(ledger):
    for key, staying in [("1", ["ada"]), ("2", ["ada"]), ("3", [])]:
        succeed("erasure", "create", ledger.name, "t", key, "--all", "--reason", "asked")
        assert claims(ledger) == staying


def test_a_subject_s_claim_is_shared_only_with_other_rows(ledger):
    for key, planned, kept in [("1", 2, []), ("2", 0, ["shared"])]:
        plan = ledger.plan_erasure(prefix=key, tables=["t"], reason="asked")
        assert sum(bool(each.parts) for each in plan.contexts) == planned
        assert [each.kept_by for each in plan.contexts if each.kept] == kept
        assert len(ledger.erase_subject(plan).kept) == len(kept)
        assert claims(ledger) == ["ada"]


def test_a_key_that_one_statement_frees_and_refills_is_named_with_its_versions(ledger, postgres):
    postgres.sql("INSERT INTO t VALUES (4)")
    postgres.sql("UPDATE t SET id = id - 1")
    succeed("source", "postgres", ledger.name, postgres.dsn, "--once")
    for selected, other in (("2", "'3'"), ("3", "'2'")):
        with pytest.raises(Invalid, match=other):
            ledger.plan_erasure(prefix=selected, tables=["t"], reason="asked")
    with pytest.raises(Invalid) as refused:
        ledger.erase("t", "2", "all", reason="asked")
    named = re.findall(r"'(\d)' up to version (\d)", str(refused.value))
    assert ("3", "0") in named
    for key, last in named:
        ledger.erase("t", key, range(int(last) + 1), reason="asked")
    ledger.erase("t", "2", "all", reason="asked")
    assert [ledger.get("t", key).data for key in "13"] == [{"id": 1}, {"id": 3}]
