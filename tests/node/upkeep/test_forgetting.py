"""Nodes whose data went back in time, or is gone."""

import shutil
from contextlib import closing
from dataclasses import replace

import pytest

from consensus.log.durable_log import DurableLog
from consensus.log.record import Kind
from consensus.membership import Member, Membership, encode
from consensus.wire.probe import Presence
from node.cli.repairing import repair
from node.fatal import FATAL_EXIT_CODE, ending_of
from node.upkeep.recovery import NotRecovered, open_store, recover
from stele.backup.mark import RESTORE_MARK
from stele.client import BlockingClient
from storage.check import fsck
from storage.check.findings import no_progress
from storage.conversion.format_upgrade import silent
from storage.database import directory
from storage.errors import RecoveryNeeded, StoreDamaged, StoreRemoved
from storage.store import Store
from tests.node.served import ServedNode

pytestmark = pytest.mark.system


@pytest.fixture
def config(tmp_path):
    with ServedNode(tmp_path) as node:
        node.ledger("cars")
    return node.config


@pytest.fixture
def running(config, monkeypatch):
    """Makes the data a restored backup of one of three voters. Returns the set of those that answer."""
    data, ids = config.data_dir, set()
    with closing(Store.open(data)) as store:
        log = DurableLog(store.raft_rows)
        members = tuple(Member(f"n{number}", "z", "127.0.0.1", number + 1) for number in range(3))
        log.append_new(log.current_term, Kind.MEMBERSHIP, encode(Membership(members)))
        log.sync()
        store.engine.checkpoint(data / "copy")
    shutil.rmtree(data / "store")
    ((data / "copy").rename(data / "store") / RESTORE_MARK).touch()
    monkeypatch.setattr(
        "node.upkeep.membership.probe",
        lambda member, **_: Presence.RUNS if member.id in ids else Presence.ABSENT,
    )
    return ids


def starts_with_data(config):
    with closing(open_store(config, silent)) as store:
        return store.ledger("cars") is not None


def test_a_backup_rejoins_only_a_running_majority(config, running):
    for each in ("n1", "n2"):
        with pytest.raises(RecoveryNeeded):
            starts_with_data(config)
        running.add(each)
    assert not starts_with_data(config)
    assert directory.was_set_aside(config.data_dir)


def test_a_backup_votes_only_after_a_successful_recovery(config, running):
    running.add("n1")
    with pytest.raises(NotRecovered):
        recover(config, "a fire", lambda: None)
    with pytest.raises(RecoveryNeeded):
        starts_with_data(config)
    running.clear()
    recover(config, "a fire", lambda: None)
    assert starts_with_data(config)


def test_a_backup_that_an_earlier_release_has_started_still_starts(config, running):
    Store.open(config.data_dir, ignore_mark=True).close()
    assert starts_with_data(config)
    assert starts_with_data(config)


def test_a_store_behind_its_mark_can_be_repaired_or_recovered(config, tmp_path):
    database = config.data_dir / "store"
    older = shutil.copytree(database, tmp_path / "older")
    with ServedNode(tmp_path) as node:
        node.ledger("trucks")
    shutil.rmtree(database)
    older.rename(database)
    with pytest.raises(NotRecovered):
        recover(ServedNode(tmp_path, {"cluster": "other"}).config, "a slip", lambda: None)
    with pytest.raises(StoreDamaged):
        starts_with_data(config)
    aside, _ = repair(shutil.copytree(config.data_dir, tmp_path / "copy"), force=False, progress=no_progress)
    assert aside.name.startswith(directory.ASIDE)

    loss = recover(config, "a bad disk", lambda: None).loss
    (kept,) = directory.unused_databases(config.data_dir)
    assert str(kept) in loss
    assert starts_with_data(config)


def test_a_sound_database_is_kept_and_can_be_compared(tmp_path):
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        cars = client.ledger(node.ledger("cars"))
        cars.checkpoint()
        size = node.size("cars")
        last = size - 1, cars.inclusion(size - 1, size).leaf_hash
    aside, _ = repair(node.config.data_dir, force=True, progress=no_progress)
    assert aside.name.startswith(directory.KEPT)
    assert fsck.check(aside).last_blocks["cars"] == last


def test_a_recovery_names_the_counters(tmp_path):
    create = {"statement": "CREATE TABLE orders (id serial PRIMARY KEY, n int)", "dialect": "postgres"}
    with ServedNode(tmp_path) as node:
        answer = node.ask("POST", f"/v1/ledgers/{node.ledger('shop')}/query", create)
        assert answer.status == 200, answer.body
    assert recover(node.config, "a fire", lambda: None).counters == ("shop/orders.id",)


def test_a_node_without_its_store_stops(tmp_path):
    with ServedNode(tmp_path) as node:
        database = node.config.data_dir / "store"
        moved = database.rename(tmp_path / "moved")
        node.advance_until(lambda: node.fatal, 1)
        moved.rename(database)
        error = node.fatal.pop()
    assert isinstance(error, StoreRemoved)
    assert ending_of(error, tmp_path).exit_code == FATAL_EXIT_CODE


def test_a_leader_names_a_member_that_has_forgotten(tmp_path, monkeypatch):
    with ServedNode(tmp_path) as node:
        replica = node.node.services.replica
        status = replica.status()
        assert "member-forgot" not in node.alarms()
        other = replace(status.members[0], id="n7", forgotten=True)
        with monkeypatch.context() as patch:
            patch.setattr(replica, "status", lambda: replace(status, members=(*status.members, other)))
            assert "n7" in node.alarms()["member-forgot"]
