"""While a cluster has nodes of an older version, writes go on and new features are refused."""

from __future__ import annotations

from pathlib import Path

import pytest

from consensus.replica import Replica
from consensus.wire.handshake import PROTOCOL_VERSION_MAX
from node.upkeep import upgrading
from storage.apply import machine
from storage.commands import CreateIndex
from storage.versions.command_versions import COMMAND_VERSIONS
from tests.node.served import ServedNode

TABLE = "/v1/ledgers/books/tables/cars"
INDEX = {"name": "by-n", "fields": ["n"]}


def test_new_features_wait_for_the_last_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    versions, later = {"n1": PROTOCOL_VERSION_MAX}, PROTOCOL_VERSION_MAX + 1
    monkeypatch.setattr(upgrading, "PROTOCOL_VERSION_MAX", later)
    monkeypatch.setattr(machine, "LATEST_VERSION", later)
    monkeypatch.setitem(COMMAND_VERSIONS, CreateIndex, later)
    monkeypatch.setattr(Replica, "versions", lambda self: versions)
    served = ServedNode(tmp_path).start()
    try:
        served.ledger("books")
        assert served.ask("PUT", f"{TABLE}/documents/k", {"n": 1}).status == 201
        refused = served.ask("POST", f"{TABLE}/indexes", INDEX)
        assert (refused.status, refused.slug) == (409, "upgrade-incomplete")
        assert f"n1 has version {PROTOCOL_VERSION_MAX}" in refused.json["detail"]
        versions["n1"] = later
        assert served.ask("POST", f"{TABLE}/indexes", INDEX).status == 201
    finally:
        served.stop()
