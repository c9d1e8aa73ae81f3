"""A request that store format 5 or 6 has committed can be repeated, also with a key of a later client."""

from datetime import UTC, datetime, timedelta
from uuid import UUID

import pytest

from node.api.edge import preconditions
from node.api.v1 import documents, transactions

FORWARDED = {"X-Stele-Forwarded": "n9", "X-Stele-Transaction": "0190000000007000800000000000000a"}


def legacy_digest(call, *rest):
    call.is_legacy_repeat = True
    return preconditions.request_digest(call, *rest)


@pytest.mark.parametrize("route", [{}, FORWARDED], ids=["direct", "forwarded"])
def test_a_key_that_expires_repeats_a_write_of_the_first_release(node, ledger, monkeypatch, route):
    path = f"/v1/ledgers/{ledger}/tables/cars/documents/a"
    headers = {"Idempotency-Key": f"expires-{datetime.now(UTC) + timedelta(days=2):%Y-%m-%d}-{UUID(int=1)}"}

    with monkeypatch.context() as patch:
        patch.setattr(documents, "request_digest", legacy_digest)
        first = node.ask("PUT", path, {"n": 1}, headers)
    again = node.ask("PUT", path, {"n": 1}, headers | route)
    assert (first.status, again.status, again.json["seq"]) == (201, 201, first.json["seq"])
    assert node.ask("PUT", path, {"n": 2}, headers).slug == "idempotency-key-reused"


def test_a_batch_repeats_a_transaction_of_the_first_release(node, ledger, monkeypatch):
    path = f"/v1/ledgers/{ledger}"
    write = {"operations": [{"op": "put", "table": "cars", "key": "a", "data": {"n": 1}}]}
    with monkeypatch.context() as patch:
        patch.setattr(transactions, "request_digest", legacy_digest)
        first = node.ask("POST", f"{path}/transactions", write, {"Idempotency-Key": "once"})
    again = node.ask("POST", f"{path}/batches", {"transactions": [write | {"idempotency_key": "once"}]})
    assert again.status == 200
    assert again.json["outcomes"][0]["committed"]["seq"] == first.json["seq"]
