"""Single writes that travel in one request."""

import json

import pytest

from node.ledger import committer
from tests.node.guarded import Guarded


def put(key, body='{"n":1}', table="cars", **headers):
    return {"method": "PUT", "target": f"/tables/{table}/documents/{key}", "body": body, "headers": headers}


def lines_of(answer):
    assert answer.status == 200, answer.body
    lines = sorted(map(json.loads, answer.body.splitlines()), key=lambda line: line["index"])
    assert [line["index"] for line in lines] == list(range(len(lines)))
    return lines


def outcomes(answer):
    return [line["body"].get("type", "").rpartition(":")[2] or line["status"] for line in lines_of(answer)]


def test_bad_writes_fail_alone(node, ledger):
    writes = {
        201: put("a"),
        "invalid-json": put("b", '{"n":'),
        "duplicate-member": put("c", '{"n":1,"n":2}'),
        "table-unknown": put("d", table="none"),
        "invalid-name": put("%ff"),
        "invalid-header": put("e", Authorization="Bearer other"),
        "invalid-field": {"method": "DELETE", "target": "/tables/cars"},
        "not-found": {"method": "DELETE", "target": "/tables/cars/documents/none"},
    }
    size = node.size(ledger)
    answer = node.ask("POST", f"/v1/ledgers/{ledger}/writes", {"writes": [*writes.values()]})
    assert outcomes(answer) == [*writes]
    assert node.size(ledger) == size + 1


@pytest.mark.parametrize("body", [b"", b"\xff", b"[" * 100_000, {"writes": []}, {"writes": [put("a")] * 101}])
def test_a_malformed_request_writes_nothing(node, unwritten, body):
    assert node.ask("POST", f"/v1/ledgers/{unwritten}/writes", body).status in (400, 422)


def test_a_key_is_valid_alone_and_among_others(node, ledger):
    base = f"/v1/ledgers/{ledger}"
    alone = node.ask("PUT", f"{base}/tables/cars/documents/a", {"n": 1}, {"Idempotency-Key": "a"})
    writes = [put(key, **{"Idempotency-Key": key}) for key in "ab"]
    repeated, new = lines_of(node.ask("POST", f"{base}/writes", {"writes": writes}))
    assert (repeated["body"], repeated["headers"]["ETag"]) == (alone.json, alone.headers["ETag"])
    assert ["Idempotent-Replayed" in each["headers"] for each in (repeated, new)] == [True, False]
    again = node.ask("PUT", f"{base}/tables/cars/documents/b", {"n": 1}, {"Idempotency-Key": "b"})
    assert (again.json, again.headers["Idempotent-Replayed"]) == (new["body"], "true")


@pytest.fixture(scope="module")
def limited(tmp_path_factory):
    settings = {"access_control": True, "requests_per_s": 10}
    with Guarded(tmp_path_factory.mktemp("limited"), settings) as node:
        for path in ("", "/tables/cars", "/tables/secrets"):
            assert node.send(node.admin, "PUT", f"/v1/ledgers/shop{path}").status == 201
        yield node


def test_each_write_is_authorized_and_counted(limited):
    token = limited.token("ann", "writer", ledger="shop", table="cars")
    writes = [put("a", table="secrets"), *[put(f"k{n}") for n in range(60)]]
    first, *others = outcomes(limited.send(token, "POST", "/v1/ledgers/shop/writes", {"writes": writes}))
    assert first == "forbidden"
    assert set(others) == {201, "rate-limited"}
    assert 8 <= others.count(201) < 30
    assert limited.send(None, "POST", "/v1/ledgers/shop/writes", {"writes": writes}).status == 401


def transactions(*keys):
    return [{"operations": [{"op": "put", "table": "cars", "key": "a", "data": {}}], **key} for key in keys]


def test_each_transaction_of_a_batch_is_counted(limited):
    token = limited.token("bob", "writer", ledger="shop")
    body = {"transactions": transactions(*[{"idempotency_key": f"k{n}"} for n in range(60)])}
    found = limited.send(token, "POST", "/v1/ledgers/shop/batches", body).json["outcomes"]
    committed = sum("committed" in each for each in found)
    assert 8 <= committed < 30
    assert {each["problem"]["type"] for each in found[committed:]} == {"urn:stele:problem:rate-limited"}


READ = {"read_seq": 0, "conditions": [{"table": "cars", "key": "unused", "version": None}]}


def test_a_batch_repeats_a_transaction_that_came_alone(node, ledger):
    base, key = f"/v1/ledgers/{ledger}", 'k"\\'
    alone = node.ask("POST", f"{base}/transactions", *transactions(READ), {"Idempotency-Key": key})
    body = {"transactions": transactions({"idempotency_key": key, **READ}, {"idempotency_key": key})}
    same, other = node.ask("POST", f"{base}/batches", body).json["outcomes"]
    assert same == {"committed": alone.json}
    assert other["problem"]["type"].endswith("idempotency-key-reused")


@pytest.mark.parametrize(
    ("headers", "status"),
    [({}, 422), ({"Prefer": "outcomes"}, 200), ({"User-Agent": "stele-python/0.8.0"}, 200)],
)
def test_a_batch_with_a_failure_is_no_success_unless_its_sender_reads_outcomes(node, ledger, headers, status):
    path, key = f"/v1/ledgers/{ledger}/batches", {"idempotency_key": "stored"}
    (stored,) = transactions(key)
    refused = {"idempotency_key": "refused", "operations": [{"op": "delete", "table": "cars", "key": "none"}]}
    answer = node.ask("POST", path, {"transactions": [stored, refused]}, headers)
    assert (answer.status, [[*each] for each in answer.json["outcomes"]]) == (
        status,
        [["committed"], ["problem"]],
    )
    assert node.ask("POST", path, {"transactions": [stored]}, headers).status == 200


def test_the_ledger_id_of_the_request_applies_to_each_write(node, unwritten):
    answer = node.ask("POST", f"/v1/ledgers/{unwritten}/writes?ledger_id={'0' * 32}", {"writes": [put("a")]})
    assert outcomes(answer) == ["ledger-replaced"]


def test_a_transaction_repeats_one_of_a_batch(node, ledger):
    base, key = f"/v1/ledgers/{ledger}", 'k"\\'
    body = {"transactions": transactions({"idempotency_key": key, **READ})}
    (first,) = node.ask("POST", f"{base}/batches", body).json["outcomes"]
    same, other = [
        node.ask("POST", f"{base}/transactions", each, {"Idempotency-Key": key})
        for each in transactions(READ, {})
    ]
    assert (same.json, same.headers["Idempotent-Replayed"]) == (first["committed"], "true")
    assert other.slug == "idempotency-key-reused"


def series(*writes):
    return {"writes": [{**each, "follows": True} for each in writes]}


def test_a_series_commits_in_order_and_passes_final_refusals(node, ledger):
    large = put("a", json.dumps({"text": "x" * 100_000}))
    writes = series(large, put("a", Authorization="other"), put("a"), put("a", "{"), large, put("a"))
    lines = lines_of(node.ask("POST", f"/v1/ledgers/{ledger}/writes", writes))
    assert [line["body"].get("version") for line in lines] == [0, None, 1, None, 2, 3]


def test_a_series_ends_at_a_temporary_failure(limited):
    token = limited.token("eve", "writer", ledger="shop")
    body = series(*[put("series") for _ in range(60)])
    found = outcomes(limited.send(token, "POST", "/v1/ledgers/shop/writes", body))
    committed = found.index("rate-limited")
    assert found == [201, *[200] * (committed - 1), "rate-limited", *["stream-gap"] * (59 - committed)]


@pytest.mark.parametrize("last", ["put", "update"])
def test_a_series_ends_at_an_update_that_its_entry_refuses(node, ledger, monkeypatch, last):
    path = f"/v1/ledgers/{ledger}"
    node.ask("PUT", f"{path}/tables/cars/documents/a", {"pad": "x" * 500_000})
    monkeypatch.setattr(committer, "GROUP_COMMANDS_MAX", 25)
    updates = [{**put("a", json.dumps({"set": {"n": n}})), "method": "PATCH"} for n in range(60)]
    writes = updates if last == "update" else [*updates[:20], put("a", '{"n": 20}')]
    found = outcomes(node.ask("POST", f"{path}/writes", series(*writes)))
    committed = [n for n, each in enumerate(found) if each == 200]
    assert committed == [*range(len(committed))]
    assert {*found[len(committed) :]} == {"overloaded", "stream-gap"}
    assert node.ask("GET", f"{path}/tables/cars/documents/a").json["data"]["n"] == committed[-1]
