"""A copy of the database delays an erasure, which raises an alarm only if it lasts."""

from unittest.mock import Mock

import pytest

from node.upkeep import erasing
from stele.client import BlockingClient
from storage.database.directory import BACKUP
from storage.database.engine import Engine
from storage.errors import StorageFailed
from tests.node.served import ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system


def test_only_a_long_delay_is_an_alarm(tmp_path, monkeypatch):
    log = Mock()
    monkeypatch.setattr(erasing, "_log", log)
    monkeypatch.setattr(erasing, "ERASURE_RETRY_S", 0.01)
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        ledger = client.ledger(node.ledger("l", "t"))
        ledger.put("t", "a", {})
        (node.config.data_dir / BACKUP).mkdir()
        ledger.erase("t", "a", "all", reason="asked")
        eventually(lambda: log.info.call_count > 1)
        assert not log.error.called
        assert not node.alarms()
        monkeypatch.setattr(erasing, "DEFERRED_S_MAX", 0.0)
        eventually(lambda: log.error.called)
        assert "erasure-blocked" in node.alarms()
        assert b"stele_alarms 1" in node.ask("GET", "/metrics").body
        (node.config.data_dir / BACKUP).rmdir()
        eventually(lambda: not node.alarms())


def test_a_backup_whose_copy_fails_leaves_nothing(tmp_path, monkeypatch):
    checkpoint = Engine.checkpoint

    def copy_and_fail(engine, path):
        checkpoint(engine, path)
        raise StorageFailed("too many open files")

    monkeypatch.setattr(Engine, "checkpoint", copy_and_fail)
    with ServedNode(tmp_path) as node:
        assert node.ask("POST", "/v1/backup", {}).status >= 500
        assert not (node.config.data_dir / BACKUP).exists()
        node.fatal.clear()
