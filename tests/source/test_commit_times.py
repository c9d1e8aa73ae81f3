"""Commands use PostgreSQL's commit time after an outage of the source."""

from datetime import UTC, datetime

import pytest

from tests.commands import stele
from tests.postgres_server import postgres, postgres_server  # noqa: F401
from tests.source.mirrors import mirror, node  # noqa: F401

pytestmark = pytest.mark.system

CLAIM = """SELECT pg_logical_emit_message(true, 'stele', '{"user": "ada"}');"""


def now():
    return datetime.now(UTC).isoformat()


def test_changes_during_an_outage_have_their_commit_time(mirror, tmp_path):  # noqa: F811
    mirror.follow("--table", "t")
    name, calm = mirror.ledger.name, now()
    mirror.sql(CLAIM + "UPDATE t SET v = 10 WHERE id = 1")  # noqa: S608
    during = now()
    mirror.sql("UPDATE t SET v = 20 WHERE id = 1")
    later = now()
    mirror.sql("UPDATE t SET v = 30 WHERE id = 2")
    mirror.follow()

    for command, value_in in (
        (("query", name, "SELECT v FROM t WHERE id = 1"), lambda rows: rows[0]["v"]),
        (("document", "get", name, "t", 1), lambda document: document["data"]["v"]),
        (("document", "list", name, "t"), lambda documents: documents[0]["data"]["v"]),
    ):
        for time, committed in ((calm, 1), (during, 10), (later, 20)):
            assert value_in(stele(*command, "--as-of-source-time", time, "-o", "json").json) == committed
            plain = stele(*command, "--as-of", time, "-o", "json")
            assert value_in(plain.json) == 1
            assert plain.err.count("--as-of-source-time") == (committed != 1)

    assert stele("document", "get", name, "t", 1, "--as-of-source-time", now()).code != 0
    proved = stele("query", name, "SELECT v FROM t", "--as-of", during, "--verify")
    assert "--as-of-source-time" in proved.err
    nested = "WITH q AS (SELECT v FROM T) SELECT MAX(q.v) AS v FROM q, t AS OF TIME ? AS old"
    assert stele("query", name, nested, calm, "--as-of-source-time", during, "-o", "json").json == [{"v": 10}]

    receipt = tmp_path / "then.json"
    assert stele("receipt", "get", name, "t", 1, "--as-of-source-time", during, "-o", receipt).code == 0
    assert '"v":10' in receipt.read_text().replace(" ", "")

    assert stele("changes", name, "--table", "_postgres").code == 2
    heading, line = stele("changes", name, "--by", "ada").out.splitlines()
    assert "PostgreSQL" in heading
    assert "claimed user ada" in heading
    assert line.endswith("v: 1 → 10")
    for since, until, values in ((calm, during, [10]), (during, later, [20]), (later, None, [30])):
        end = ("--until", until) if until else ()
        found = stele("changes", name, "--since", since, *end, "-o", "json").json
        assert [each["after"]["v"] for each in found] == values
    assert stele("changes", name, "--since", later, "--until", now()).code != 0
