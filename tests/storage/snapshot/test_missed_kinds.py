"""A returning member continues long histories, dirty buckets and rebuilt indexes."""

from contextlib import closing

import pytest

from stele.rules.declaration import Declaration, Field
from storage import keys, limits
from storage.check.findings import no_progress
from storage.snapshot.received.blocks import MissedBlocks
from tests.storage.check.test_trees import FIELDS, post
from tests.storage.counted import CountedReads
from tests.storage.driver import committed
from tests.storage.index.replica import TABLE
from tests.storage.snapshot.test_continued import state_of
from tests.storage.snapshot.test_missed import erasure, fill, started
from tests.storage.snapshot.test_protected import assert_installed_as_by_the_log, leader_of

pytestmark = pytest.mark.system


def test_the_erasure_of_an_old_revision_does_not_read_the_newer_revisions(tmp_path, monkeypatch):
    follower = fill(started(tmp_path / "follower"), 4)
    for _ in range(10):
        post(follower, *[1] * 100)
    leader = leader_of(follower, tmp_path)
    committed(leader.one(erasure(leader, "k1", (1, 2, 4))))
    with closing(leader.store), closing(follower.store):
        sent, own = leader.store.engine, follower.store.engine
        missed = MissedBlocks(state_of(follower), sent, own)
        counted = CountedReads(own, monkeypatch)
        missed.append(state_of(leader).size, no_progress)
        assert counted.rows < 100
        for kind in (b"D", b"C", b"e"):
            assert dict(own.scan(kind, keys.end_of(kind))) == dict(sent.scan(kind, keys.end_of(kind)))


def test_a_running_member_continues_buckets_that_it_has_not_written_back(tmp_path):
    follower, leader = fill(started(tmp_path / "follower")), fill(started(tmp_path / "leader"))
    leader.entries.clear()
    post(leader, 51)
    committed(leader.one(leader.seal()))
    with closing(follower.store):
        assert_installed_as_by_the_log(leader, follower)


def test_an_index_that_is_being_built_again_is_taken_from_the_snapshot(tmp_path, monkeypatch):
    follower = fill(started(tmp_path / "follower"))
    leader = leader_of(follower, tmp_path)
    monkeypatch.setattr(limits, "INDEX_BUILD_DOCUMENTS", 5)
    committed(leader.one(leader.drop_index(TABLE, "x")))
    for fields in ((FIELDS[0], Field("DECIMAL", "amount", precision=30, scale=2)), FIELDS):
        checked_seq = state_of(leader).size - 1
        committed(leader.one(leader.declare(TABLE, Declaration(fields), checked_seq=checked_seq)))
    assert state_of(leader).tables[TABLE].indexes["y"].progress.state == "building"
    with closing(follower.store):
        assert_installed_as_by_the_log(leader, follower)
