"""Responses that node and client share, as they are sent and described."""

import json
from datetime import UTC, datetime

import msgspec

from node.api.edge.answers import answer_struct
from node.app import ROUTES, build_document
from stele.wire.ledgers import LedgerInfo, LedgerList


def test_only_omitted_members_are_left_out_and_times_have_six_decimals():
    listed = LedgerList([LedgerInfo("a", "0" * 32, 1, datetime(2026, 1, 2, tzinfo=UTC), False, "key")])
    body = answer_struct(listed).body
    (sent,) = json.loads(body)["ledgers"]
    assert (sent["created_at"], sent["quota_size_bytes"]) == ("2026-01-02T00:00:00.000000Z", 0)
    assert msgspec.json.decode(body, type=LedgerList) == listed
    schema = build_document(ROUTES, version="")["components"]["schemas"]["Ledger"]
    assert set(schema["required"]) == sent.keys()
    assert schema["properties"].keys() - sent.keys() == {
        "copy_id",
        "departure",
        "erasing",
        "expiry_paused",
        "importing",
        "move",
        "time_corrections",
    }
    assert schema["properties"]["copy_id"]["type"] == "string"
