"""A query in the node has a worker's response, log of reads and statistics, whatever has changed."""

import asyncio
import json
from contextlib import asynccontextmanager
from itertools import count
from unittest.mock import patch

import pytest

from node.api.edge.sender import HttpSender
from node.ledger.reads import Reads
from node.query import node_plans
from node.query.in_node import InNode
from node.query.statistics import QueryStatistics
from node.service.query_workers import QueryWorkers
from stele.client import BlockingClient
from tests.node.guarded import Guarded

BY_KEY = "SELECT * FROM t BY k WHERE k = ?"
PRIMARY = "SELECT * FROM d WHERE id = ?"
POSTGRES = "SELECT * FROM d WHERE id = $1"
_names = map("books{}".format, count())


class Books:
    def __init__(self, node, client):
        self.node, self.client, self.name = node, client, next(_names)
        client.create_ledger(self.name)
        self.ledger = client.ledger(self.name)

    def seen(self, body, token, query, accept):
        """All that a request shows or leaves behind."""
        log, path = self.node.config.read_log_file, f"/v1/ledgers/{self.name}/query{query}"
        size_bytes = log.stat().st_size
        with patch.object(QueryStatistics, "add") as add:
            response = self.node.send(token, "POST", path, body, Accept=accept, **{"X-Request-Id": "r"})
        lines = [json.loads(each) | {"time": None} for each in log.read_bytes()[size_bytes:].splitlines()]
        return response.status, response.body, lines, [each.args for each in add.mock_calls if each.args[1]]

    def same(self, statement, *parameters, is_direct=True, token=None, query="", accept="*/*", **members):
        """Compare with a worker, first with the plans that earlier calls have left. Returns the status."""
        members |= {"dialect": "postgres"} if "$1" in statement else {}
        body = {"statement": statement, "parameters": parameters, **members}
        request = body, token or self.node.admin, query, accept
        with patch.object(InNode, "attempt", return_value=None):
            expected = self.seen(*request)
        assert self.seen(*request) == expected
        with patch.object(QueryWorkers, "run", autospec=True, side_effect=QueryWorkers.run) as worker:
            assert self.seen(*request) == expected
        assert worker.called != is_direct, (body, expected)
        return expected[0]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("lookup")
    settings = {"read_log_file": folder / "reads.jsonl", "read_log_tables": ("*/t", "*/d")}
    made = Guarded(folder, settings | {"access_control": True, "allow_erasure": True})
    made.begin()
    made.until_ready()
    yield made
    made.stop()


@pytest.fixture
def books(node, monkeypatch):
    monkeypatch.setattr(node_plans, "PLANNING_BURST_S", 1e6)
    with BlockingClient(node.url, token=node.admin) as client:
        made = Books(node, client)
        made.ledger.query("CREATE TABLE t")
        made.ledger.query("CREATE TABLE d (id INT PRIMARY KEY, n DECIMAL(9, 2), since DATE)")
        made.ledger.put("t", "a", {"n": "5", "x.y": 1})
        made.ledger.query("INSERT INTO d ?", {"id": 1, "n": "1.50", "since": "2020-01-02"})
        yield made


@pytest.mark.system
def test_forms_and_warnings(books):
    for accept in ("*/*", "application/x-ndjson"):
        for asked in ((BY_KEY, "a"), (BY_KEY, "absent"), (PRIMARY, 1), (POSTGRES, "1"), (POSTGRES, "2")):
            assert books.same(*asked, accept=accept) == 200
    for asked in (
        (BY_KEY, ""),
        (BY_KEY, None),
        ("SELECT d FROM t BY k WHERE k = 'a'",),
        ("SELECT n, since FROM D WHERE id = 1",),
        ("SELECT VALUE n * 2 FROM d WHERE id = ? AND n > 2", 1),
        ("SELECT t.x.y FROM t BY k WHERE k = 'a'",),
        ("/*+ permissive */ SELECT n FROM t BY k WHERE k = ? AND n > 1", "a"),
        ("SELECT n, current_user FROM d WHERE id = $1", "1"),
    ):
        assert books.same(*asked) == 200
    assert books.same("SELECT n FROM t BY k WHERE k = ? AND n > 1", "a", is_direct=False) == 422
    books.same("SELECT ? AS v FROM t BY k WHERE k = 'a'", "2020-01-02", types={"0": "date"})


def test_errors_and_large_values(books):
    documents = {"long": {"n": "x" * 17_000}, "huge": {"n": "1e3000"}, "clash": {"k": "other"}}
    for asked in ((BY_KEY, "a"), (PRIMARY, 1), (POSTGRES, "1")):
        books.same(*asked)
    for key, document in documents.items():
        books.ledger.put("t", key, document)
        books.same(BY_KEY, key, is_direct=key == "clash")
    books.same(BY_KEY, "x" * 3000, is_direct=False)
    for asked in ((BY_KEY, 5), (BY_KEY,), (PRIMARY, "1"), (POSTGRES, "x")):
        books.same(*asked)
    books.same(BY_KEY, "a", query="?reads=true")
    missing = "SELECT t.nothing FROM t BY k WHERE k = 'a'"
    assert books.same(missing) == 200
    assert books.same(missing, strict=True) != 200


def test_changes_of_the_table_and_its_past(books):
    past = []
    for change, is_direct in (
        ("UPDATE d SET n = 2", True),
        ("ALTER TABLE d ALTER n TYPE DECIMAL(12, 4), ADD note STRING", True),
        ("DROP TABLE d", False),
        ("UNDROP TABLE d", True),
        ("DROP TABLE d", False),
        ("CREATE TABLE d (id INT, n STRING PRIMARY KEY)", False),
        ("INSERT INTO d VALUE {'id': 1, 'n': 'other'}", False),
    ):
        past.append((books.ledger.query(change).read_seq, is_direct))
        books.same(PRIMARY, 1, is_direct=is_direct)
        books.same(POSTGRES, "1", is_direct=is_direct)
    for seq, is_direct in past:
        books.same(PRIMARY, 1, query=f"?as_of_seq={seq}", is_direct=is_direct)


def test_deleted_and_erased_documents(books):
    before = f"?as_of_seq={books.ledger.query(BY_KEY, 'a').read_seq}"
    books.ledger.delete("t", "a")
    books.same(BY_KEY, "a")
    books.same(BY_KEY, "a", query=before)
    books.ledger.erase("t", "a", "all", reason="asked")
    books.same(BY_KEY, "a", query=before)


def test_other_principals(books):
    books.same(BY_KEY, "a")
    token = books.node.token("ann", "reader", ledger=books.name, table="d")
    assert books.same(PRIMARY, 1, token=token) == 200
    assert books.same(BY_KEY, "a", token=token, is_direct=False) != 200
    token = books.node.token("ann", "reader", ledger=books.name, table="t")
    assert books.same(BY_KEY, "a", token=token) == 200


def test_the_remembered_statements_are_bounded(books, monkeypatch):
    monkeypatch.setattr(node_plans, "NAMES_SIZE_BYTES_MAX", 2_000)
    monkeypatch.setattr(books.node.node.services.workers, "in_node", kept := InNode())
    for spaces in range(4):
        books.same(BY_KEY + " " * spaces, "a")
    assert 0 < kept.plans._names.size_bytes <= 2_000


def test_a_transaction_sees_its_own_write_in_a_stream(books):
    books.same(POSTGRES, "1")
    node, path = books.node, f"/v1/ledgers/{books.name}/sessions"
    path += f"/{node.send(node.admin, 'POST', path, {}).json['session']}/query"
    node.send(node.admin, "POST", path, {"statement": "UPDATE d SET n = 7.25"})
    body = {"statement": POSTGRES, "parameters": ["1"], "dialect": "postgres"}
    assert b'"7.25"' in node.send(node.admin, "POST", path, body, Accept="application/x-ndjson").body


def test_a_description_runs_nothing(books):
    statement, node = "SELECT n FROM d WHERE id = 1", books.node
    body = {"statement": statement, "dialect": "postgres"}
    request = node.admin, "POST", f"/v1/ledgers/{books.name}/query/describe", body
    expected = node.send(*request).body
    books.same(statement, dialect="postgres")
    assert node.send(*request).body == expected


def test_a_writer_gets_the_refusal_of_a_worker(books):
    books.same(BY_KEY, "a")
    books.node.token("bob", "reader", ledger=books.name, table="d")
    token = books.node.token("bob", "writer", ledger=books.name, table="t")
    assert books.same(BY_KEY, "a", token=token, is_direct=False) != 200


def test_the_sender_is_checked_again_after_the_read(books):
    books.same(BY_KEY, "a")
    with patch("node.api.v1.queries.HttpSender.check") as check:
        books.ledger.query(BY_KEY, "a")
    check.assert_awaited()


def test_a_read_as_of_a_time(books):
    books.same(BY_KEY, "a")
    (time,) = books.ledger.query("SELECT VALUE h.metadata.txTime FROM history(t) AS h")
    assert books.same(BY_KEY, "a", query=f"?as_of={time}") == 200


@pytest.mark.parametrize("accept", ["*/*", "application/x-ndjson"])
@pytest.mark.parametrize(
    ("statement", "is_direct"),
    [("SELECT n FROM d WHERE id = 1", True), ("SELECT SUM(n) FROM d WHERE since = '2020-01-02'", False)],
)
def test_a_grant_that_is_revoked_during_the_read_withholds_the_row(books, statement, is_direct, accept):
    node, check = books.node, HttpSender.check
    books.ledger.query("CREATE PROVABLE INDEX sums ON d (since) SUM (n)")
    node.token("eve", "reader", ledger=books.name, table="t")
    token = node.token("eve", "reader", ledger=books.name, table="d")
    assert books.same(statement, token=token, is_direct=is_direct) == 200

    async def check_after_revocation(sender):
        grant = f"/v1/access/grants/eve/reader?ledger={books.name}&table=d"
        with patch.object(HttpSender, "check", check):
            await asyncio.to_thread(node.send, node.admin, "DELETE", grant)
        await check(sender)

    with patch.object(HttpSender, "check", check_after_revocation):
        status, body, *_ = books.seen({"statement": statement}, token, "", accept)
    assert status == 403, body


def test_pages_in_order_run_in_the_node_while_they_read_little(books):
    books.ledger.query("INSERT INTO d ?", [{"id": each, "n": f"{each % 40}.25"} for each in range(2, 200)])
    books.ledger.query("CREATE INDEX ON d (n)")
    newest = "SELECT id, n FROM d ORDER BY id DESC LIMIT ?"
    for asked in (
        (newest, 10),
        ("SELECT id FROM d WHERE n = ? ORDER BY since, id DESC", 7.25),
        ("SELECT * FROM d WHERE n > $1 ORDER BY n LIMIT 7", "30"),
    ):
        assert books.same(*asked) == 200
    assert books.same(newest, 100, is_direct=False) == 200
    assert books.same("SELECT id FROM d ORDER BY since LIMIT 1", is_direct=False) == 200


def test_a_run_that_waits_for_its_turn_keeps_its_index(books):
    books.ledger.query("CREATE INDEX by_n ON d (n)")
    statement, turn = "SELECT VALUE id FROM d WHERE n = 1.5", Reads.slice
    books.same(statement)

    @asynccontextmanager
    async def after_the_drop(reads, *rate):
        with patch.object(Reads, "slice", turn):
            path = f"/v1/ledgers/{books.name}/tables/d/indexes/by_n"
            assert (await asyncio.to_thread(books.node.send, books.node.admin, "DELETE", path)).status == 204
        yield

    with (
        patch.multiple(Reads, is_slicing=True, slice=after_the_drop),
        patch.object(QueryWorkers, "run") as run,
    ):
        assert books.ledger.query(statement) == [1]
    run.assert_not_called()
