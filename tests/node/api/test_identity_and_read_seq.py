"""Which state an answer shows, and of which ledger and table: names are used again."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Any

import pytest

from node.api.edge.parameters import LedgerQuery
from node.api.v1.routes import ROUTES
from tests.node.served import Answer, ServedNode

CARS = "/v1/ledgers/{}/tables/cars"


def put(key: str, value: object) -> dict[str, Any]:
    return {"op": "put", "table": "cars", "key": key, "data": {"n": value}}


def transact(
    node: ServedNode, ledger: str, read_seq: int, *conditions: dict[str, Any], query: str = ""
) -> Answer:
    body = {"operations": [put("sum", 0)], "conditions": list(conditions), "read_seq": read_seq}
    return node.ask("POST", f"/v1/ledgers/{ledger}/transactions{query}", body)


def recreate(node: ServedNode, ledger: str) -> None:
    assert node.ask("PUT", f"/v1/ledgers/{ledger}", {"deletion_protection": False}).status == 200
    assert node.ask("DELETE", f"/v1/ledgers/{ledger}").status == 204
    node.ledger(ledger)


@pytest.mark.parametrize(
    "path",
    [
        "/documents/a",
        "/documents/a?version=0",
        "/documents/a?proof=true",
        "/documents/a/history",
        "/documents/a/history?proof=true",
        "/documents",
        "/documents/missing",
        "/documents/missing?proof=true",
        "/documents/deleted",
        "/documents/deleted?version=7",
        "/documents/missing/history",
        "",
        "/../nowhere/documents/a",
    ],
)
def test_every_read_says_as_of_which_block_it_was_answered(node: ServedNode, ledger: str, path: str) -> None:
    base = CARS.format(ledger)
    node.ask("PUT", f"{base}/documents/a", {"n": 1})
    node.ask("PUT", f"{base}/documents/deleted", {"n": 1})
    node.ask("DELETE", f"{base}/documents/deleted")
    node.ask("PUT", f"{base}/documents/later", {"n": 1})
    path = f"{base}{path}".replace("cars/../", "")
    answer = node.ask("GET", path)
    last = node.size(ledger) - 1
    assert answer.json["read_seq"] == int(answer.headers["Stele-Read-Seq"]) == last
    assert answer.headers["Stele-Ledger-Id"] == node.ask("GET", f"/v1/ledgers/{ledger}").json["id"]
    headed = node.ask("HEAD", path)
    assert headed.headers["Stele-Read-Seq"] == str(node.size(ledger) - 1)
    if "version=" not in path and "history" not in path and "proof" not in path:
        past = node.ask("GET", f"{path}?as_of_seq=2")
        assert past.json["read_seq"] == int(past.headers["Stele-Read-Seq"]) == 2


def test_every_request_on_a_ledger_may_name_its_id(node: ServedNode, ledger: str) -> None:
    """But C2SP's tlog-tiles, whose addresses are fixed, and imports, whose blocks say what they continue."""
    lacking = [
        f"{route.method} {route.path}"
        for route in ROUTES
        if "{ledger}" in route.path and not issubclass(route.query, LedgerQuery)
    ]
    assert [each for each in lacking if not re.search("/tlog/|/import(/qldb)?$", each)] == []
    path = f"/v1/ledgers/{ledger}"
    former = node.ask("GET", path).json["id"]
    recreate(node, ledger)
    present = node.ask("GET", path).json["id"]
    now = {"reason": "the clock was wrong", "now": datetime.now(UTC).isoformat()}
    for method, suffix, body, outcome in (
        ("PUT", "/tables/bikes", None, 201),
        ("PUT", "", {"deletion_protection": False}, 200),
        ("PUT", "", None, 200),
        ("POST", "/time-corrections", now, 409),  # There is nothing to correct.
    ):
        refused = node.ask(method, f"{path}{suffix}?ledger_id={former}", body)
        assert (refused.status, refused.slug) == (409, "ledger-replaced"), suffix
        assert node.ask(method, f"{path}{suffix}?ledger_id={present}", body).status == outcome
    assert node.ask("PUT", f"/v1/ledgers/not-there?ledger_id={present}").slug == "ledger-unknown"


def test_a_sum_of_two_reads_is_not_written_over_a_transfer_between_them(
    node: ServedNode, ledger: str
) -> None:
    x, y = (f"{CARS.format(ledger)}/documents/{key}" for key in "xy")
    node.ask("PUT", x, {"n": 100})
    node.ask("PUT", y, {"n": 0})
    first = node.ask("GET", x).json
    body = {"operations": [put("x", 5), put("y", 95)]}
    assert node.ask("POST", f"/v1/ledgers/{ledger}/transactions", body).status == 200
    second = node.ask("GET", y).json
    unchanged = [{"table": "cars", "key": "x"}, {"table": "cars", "key": "y"}]
    refused = transact(node, ledger, min(first["read_seq"], second["read_seq"]), *unchanged)
    assert (refused.status, refused.slug) == (409, "condition-failed")
    assert transact(node, ledger, node.ask("GET", x).json["read_seq"], *unchanged).status == 200


@pytest.mark.parametrize("condition", [{"key": "a"}, {"prefix": "a"}, {}], ids=["key", "prefix", "table"])
def test_what_was_read_in_a_table_that_was_dropped_has_changed(
    node: ServedNode, ledger: str, condition: dict[str, str]
) -> None:
    table = CARS.format(ledger)
    node.ask("PUT", f"{table}/documents/a", {"n": 1})
    read_seq = node.ask("GET", f"{table}/documents/a").json["read_seq"]
    node.ask("DELETE", table)
    node.ask("PUT", table)
    assert transact(node, ledger, read_seq, {"table": "cars", **condition}).slug == "condition-failed"


def test_a_read_seq_that_the_ledger_has_not_got_holds_nothing(node: ServedNode, ledger: str) -> None:
    for read_seq in (node.size(ledger), 10**6):
        refused = transact(node, ledger, read_seq, {"table": "cars", "key": "a"})
        assert (refused.status, refused.slug) == (409, "condition-failed")
        assert "read_seq" in refused.json["detail"]


def test_requests_for_a_ledger_that_was_replaced_are_refused(node: ServedNode, ledger: str) -> None:
    document = f"{CARS.format(ledger)}/documents/a"
    node.ask("PUT", document, {"n": "old"})
    read = node.ask("GET", document)
    old = f"ledger_id={read.headers['Stele-Ledger-Id']}"
    assert node.ask("GET", f"{document}?{old}&consistency=snapshot").status == 200
    recreate(node, ledger)
    node.ask("PUT", document, {"n": "new"})
    base = f"/v1/ledgers/{ledger}"
    refused = [
        node.ask("GET", f"{document}?{old}"),
        node.ask("GET", f"{document}?{old}&consistency=snapshot&min_seq=1"),
        node.ask("GET", f"{base}/tables?{old}"),
        node.ask("GET", f"{base}/blocks/1?{old}"),
        node.ask("GET", f"{base}/export?{old}"),
        node.ask("GET", f"{base}/transactions/{read.json['tx']}?{old}"),
        node.ask("PUT", f"{document}?{old}", {"n": "lost"}, {"If-Match": '"0"'}),
        node.ask("DELETE", f"{base}/tables/cars?{old}"),
        node.ask("DELETE", f"{base}?{old}"),
        transact(node, ledger, 1, {"table": "cars", "key": "unused"}, query=f"?{old}"),
    ]
    assert {(answer.status, answer.slug) for answer in refused} == {(409, "ledger-replaced")}
    now = node.ask("GET", document)
    assert (now.json["version"], now.json["data"]) == (0, {"n": "new"})
    query = f"?ledger_id={now.headers['Stele-Ledger-Id']}"
    assert transact(node, ledger, 1, {"table": "cars", "key": "unused"}, query=query).status == 200


def test_a_table_is_dropped_by_its_id_only_while_it_has_the_name(node: ServedNode, ledger: str) -> None:
    table = CARS.format(ledger)
    old = node.ask("GET", table).json["id"]
    assert node.ask("DELETE", f"{table}?table_id={old}").json["state"] == "dropped"
    node.ask("PUT", table)
    again = node.ask("DELETE", f"{table}?table_id={old}")
    assert (again.status, again.slug) == (410, "table-dropped")
    assert node.ask("GET", table).json["state"] == "active"
