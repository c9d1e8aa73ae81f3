"""The leader has requests with expired idempotency keys forgotten."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.upkeep.request_expiry import FORGET_INTERVAL_S
from tests.node.served import ServedNode
from tests.waiting import eventually


def test_an_expired_key_is_forgotten_and_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.upkeep.request_expiry.REQUESTS_KEPT_DAYS", 0)
    monkeypatch.setattr("node.upkeep.request_expiry.FORGET_INTERVAL_S", 0.05)
    node = ServedNode(tmp_path).start()
    document = f"/v1/ledgers/{node.ledger('shop')}/tables/cars/documents/a"

    def put(key: str) -> int:
        return node.ask("PUT", document, {}, {"Idempotency-Key": key}).status

    assert put("expires-2020-01-01-a") == 201
    eventually(lambda: put("expires-2020-01-01-a") == 422, "the key is forgotten")
    answer = node.ask("PUT", document, {}, {"Idempotency-Key": "expires-2020-01-01-a"})
    assert answer.slug == "idempotency-key-expired"
    assert "give a key that does not expire" in answer.json["detail"]
    assert node.ask("GET", document).json["version"] == 0
    assert put("expires-9999-01-01-a") == 200
    assert put("a") == 200
    node.stop()


def test_no_key_is_forgotten_after_a_step_of_the_clock(tmp_path, monkeypatch):
    monkeypatch.setattr("node.upkeep.request_expiry.REQUESTS_KEPT_DAYS", 0)
    with ServedNode(tmp_path) as node:
        document = f"/v1/ledgers/{node.ledger('shop')}/tables/cars/documents/a"
        monkeypatch.setattr("node.upkeep.clock_steps.boot_time_s", lambda: 0)
        assert node.ask("PUT", document, {}, {"Idempotency-Key": "expires-2020-01-01-a"}).status == 201
        services = node.node.services
        node.advance(FORGET_INTERVAL_S)
        node.ledger("later")
        assert services.store.forgotten_size("shop") == 0
        assert node.ask("POST", "/v1/cluster/expiry/resume").status == 200
        node.advance_until(lambda: services.store.forgotten_size("shop"), FORGET_INTERVAL_S)
