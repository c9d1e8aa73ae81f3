"""A copy of the database delays an erasure, which is an error only if it lasts."""

from unittest.mock import Mock

from node.upkeep import erasing
from stele.client import BlockingClient
from storage.database.directory import COPIES
from tests.node.served import ServedNode
from tests.waiting import eventually


def test_only_a_long_delay_is_an_error(tmp_path, monkeypatch):
    log = Mock()
    monkeypatch.setattr(erasing, "_log", log)
    monkeypatch.setattr(erasing, "ERASURE_RETRY_S", 0.01)
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        ledger = client.ledger(node.ledger("l", "t"))
        ledger.put("t", "a", {})
        (node.config.data_dir / COPIES[0]).mkdir()
        ledger.erase("t", "a", "all", reason="asked")
        eventually(lambda: log.info.call_count > 1)
        assert not log.error.called
        monkeypatch.setattr(erasing, "DEFERRED_S_MAX", 0.0)
        eventually(lambda: log.error.called)
