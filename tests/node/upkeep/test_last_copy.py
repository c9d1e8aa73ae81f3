"""The mark never leads and is synced regularly, and an outgrown backup does not start alone."""

import shutil
from contextlib import closing
from dataclasses import replace

import pytest

from consensus.wire.probe import Presence
from node.config import Peer
from node.upkeep.recovery import open_store
from stele.backup.mark import RESTORE_MARK
from storage.conversion.format_upgrade import silent
from storage.database.sync_mark import SyncMark, read_mark
from storage.errors import RecoveryNeeded
from storage.store import Store
from tests.node.served import ServedNode
from tests.storage.test_sync_mark import append


def test_the_mark_leaves_out_what_is_written_during_a_sync(tmp_path, monkeypatch):
    with closing(Store.open(tmp_path)) as store:
        append(store)
        rows = store.raft_rows
        synced, sync = rows.position(), rows._sync_log

        def sync_and_write():
            sync()
            rows.write([(b"z", b"unsynced")], [])

        monkeypatch.setattr(rows, "_sync_log", sync_and_write)
        rows.sync()
        assert read_mark(tmp_path) == synced


@pytest.mark.system
def test_a_running_node_syncs_its_mark(tmp_path, monkeypatch):
    with ServedNode(tmp_path) as node:
        syncs = []
        monkeypatch.setattr(SyncMark, "sync", lambda mark: syncs.append(mark))
        node.advance_until(lambda: syncs, 1)


@pytest.mark.system
def test_a_backup_from_before_the_cluster_grew_does_not_start_alone(tmp_path, monkeypatch):
    with ServedNode(tmp_path) as node:
        data = node.config.data_dir
    with closing(Store.open(data)) as store:
        store.engine.checkpoint(data / "copy")
    shutil.rmtree(data / "store")
    ((data / "copy").rename(data / "store") / RESTORE_MARK).touch()
    monkeypatch.setattr("node.upkeep.membership.probe", lambda member, **_: Presence.ABSENT)
    joined = [Peer.parse(f"n{n},z{n},127.0.0.1:{n},http://127.0.0.1:1{n}") for n in (1, 2)]
    config = replace(node.config, peers=(*node.config.peers, *joined), log_key_file=tmp_path / "log-key.pem")
    with pytest.raises(RecoveryNeeded):
        open_store(config, silent).close()
