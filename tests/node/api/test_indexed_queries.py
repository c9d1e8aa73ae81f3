"""Queries on a real node with real indexes: now, in the past, and above the writes of an open transaction."""

from __future__ import annotations

from random import Random
from typing import Any
from urllib.parse import quote

import pytest

from node.ledger import sessions
from node.service import query_workers
from stele.query.errors import QueryError
from stele.query.values.order import order_key
from stele.query.values.timestamps import Timestamp
from tests.node.served import ServedNode
from tests.query import naive, random_queries

pytestmark = pytest.mark.system

QUERIES = 40


def write(node: ServedNode, tables: str, documents: dict[str, dict[str, Any]]) -> None:
    for table, found in documents.items():
        for key, document in found.items():
            path = f"{tables}/{table}/documents/{quote(key)}"
            assert node.ask("PUT", path, document).status in (200, 201, 204)


def past_of(node: ServedNode, path: str, name: str) -> list[tuple[str, Any]]:
    """What a full scan finds in a source of the past."""
    statement = f"SELECT VALUE [id, x] FROM {name} AS x BY id"  # noqa: S608
    found = node.ask("POST", path, {"statement": statement}).json["rows"]
    for _, each in found:
        if "metadata" in each:
            each["metadata"]["txTime"] = Timestamp.parse(each["metadata"]["txTime"])
    return [(key, each) for key, each in found]


def check(node: ServedNode, path: str, dice: Random, tables: dict[str, Any]) -> None:
    """Random queries give what the naive evaluator finds."""
    stored = [document for documents in tables.values() for document in documents.values()]
    for name, documents in tables.items():
        counted = node.ask("POST", path, {"statement": f"SELECT VALUE COUNT(*) FROM {name}"})  # noqa: S608
        assert counted.json["rows"] == [len(documents)]
    names = [each.replace("SEQ 1", "SEQ 12") for each in random_queries.PAST]
    past = {name: past_of(node, path, name) for name in names}
    for _ in range(QUERIES):
        text, sorted_by = random_queries.Queries(dice, (*random_queries.TABLES * 2, *names)).one()
        parameters = [random_queries.parameter(dice, stored) for _ in range(text.count("?"))]
        try:
            expected = naive.answer(text, {**tables, **past}, parameters)
        except QueryError:
            continue
        answer = node.ask("POST", path, {"statement": text, "parameters": parameters})
        assert answer.status == 200, (text, answer.body)
        found = answer.json["rows"]
        assert sorted(map(order_key, found)) == sorted(map(order_key, expected)), text
        if sorted_by:
            keys, wanted = ([order_key(row[-sorted_by:]) for row in rows] for rows in (found, expected))
            assert keys == wanted, text


def test_indexes_change_no_answer(node: ServedNode, ledger: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sessions, "SESSION_IDLE_TIMEOUT_S", 600.0)
    dice = Random(20)
    path = f"/v1/ledgers/{ledger}"
    before = {name: random_queries.documents(dice) for name in "ab"}
    for name in "ab":
        assert node.ask("PUT", f"{path}/tables/{name}", {}).status == 201
    write(node, f"{path}/tables", before)
    for name in "ab":
        for fields in (["x", "y"], ["z.x"], ["y", "x"]):
            index = {"name": f"by_{fields[0][0]}", "fields": fields}
            assert node.ask("POST", f"{path}/tables/{name}/indexes", index).json["state"] == "ready"
    check(node, f"{path}/query", dice, before)
    past = node.ask("GET", path).json["size"] - 1

    after = {name: random_queries.documents(dice) for name in "ab"}
    both = {name: before[name] | after[name] for name in "ab"}
    session = node.ask("POST", f"{path}/sessions").json["session"]
    write(node, f"{path}/sessions/{session}/tables", after)
    check(node, f"{path}/sessions/{session}/query", dice, both)
    check(node, f"{path}/query", dice, before)
    committed = node.ask("POST", f"{path}/sessions/{session}/commit")
    assert committed.status == 200, committed.body
    check(node, f"{path}/query", dice, both)
    check(node, f"{path}/query?as_of_seq={past}", dice, before)


def test_a_long_scan_warns_a_reader_and_refuses_a_writer(
    node: ServedNode, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = f"/v1/ledgers/{ledger}"
    lines = b"".join(b'{"key":"c%d","data":{"n":%d}}\n' % (n, n) for n in range(30))
    assert b'"refused":0' in node.ask("POST", f"{path}/bulk?table=cars", lines).body
    monkeypatch.setattr(query_workers, "QUERY_SCANNED_MAX", 20)

    def ask(statement: str) -> Any:
        answer = node.ask("POST", f"{path}/query", {"statement": statement})
        return answer.json["rows"] if answer.status == 200 else (answer.slug, answer.json["detail"])

    scanning = {"statement": "SELECT * FROM cars WHERE n = 3"}
    alone = node.ask("POST", f"{path}/query", scanning).json
    in_transaction = node.ask("POST", f"{path}/sessions", scanning).json["result"]
    for answer in (alone, in_transaction):
        assert answer["rows"] == [{"n": 3}]
        assert answer["warnings"][0].endswith("would avoid: CREATE INDEX ON cars (n)")
    refused = ask("UPDATE cars SET x = 1 WHERE n = 3")
    assert refused[0] == "query-too-large"
    assert refused[1].endswith("without an index: CREATE INDEX ON cars (n)")
    assert ask("SELECT COUNT(*) AS n FROM cars") == [{"n": 30}]
    ask(refused[1].partition(": ")[2])
    assert ask("SELECT * FROM cars WHERE n = 3") == [{"n": 3}]

    found = node.ask("GET", f"{path}/query-statistics").json["observed"]
    seen = [(each["conditions"], each["index"], each["missing"], each["statements"]) for each in found]
    assert seen == [("n=?", None, ["n"], 3), ("", None, [], 1), ("n=?", "by_n", [], 1)]


def test_pages_that_a_worker_reads_ahead_reach_the_scan_that_asked(node: ServedNode, ledger: str) -> None:
    path, count = f"/v1/ledgers/{ledger}", 6_000
    lines = b"".join(
        b'{"key":"%05d","data":{"n":%d,"text":"%b"}}\n' % (n, n, b"x" * 300) for n in range(count)
    )
    assert b'"refused":0' in node.ask("POST", f"{path}/bulk?table=cars", lines).body

    def ask(statement: str) -> Any:
        return node.ask("POST", f"{path}/query", {"statement": statement}).json["rows"]

    assert ask("SELECT VALUE n FROM cars WHERE n >= 3000 LIMIT 1") == [3000], "it leaves a page unread"
    assert [each["n"] for each in ask("SELECT * FROM cars")] == [*range(count)], "rows and pages cross"
    looked_up = "SELECT VALUE b.n FROM cars AS a BY k, cars AS b BY j WHERE j = k AND a.n % 500 = 0"
    assert ask(looked_up) == [*range(0, count, 500)], "other requests come between its pages"
