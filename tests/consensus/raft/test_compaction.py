"""Deleting the beginning of the log: what every member holds, and what is asked to go (erasure)."""

from __future__ import annotations

from pathlib import Path

import pytest

from consensus import limits
from consensus.log import record
from consensus.log.durable_log import DurableLog
from consensus.log.record import Kind
from consensus.raft.messages import Append, AppendResponse
from tests.consensus.cores import TIMING, Bench, append, appends_to, entries, propose, replicating
from tests.consensus.snapshots import MemorySource


@pytest.fixture
def _keep_little(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LOG_RETAINED_ENTRIES", 5)
    monkeypatch.setattr(limits, "LOG_COMPACTION_STEP_ENTRIES", 5)


@pytest.mark.usefixtures("_keep_little")
def test_the_log_is_cut_only_behind_what_every_member_holds(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    propose(bench, 40)
    bench.ready()
    bench.acknowledge("n1")
    bench.wait(TIMING.heartbeat_s * 1.1)
    assert bench.state.last_applied == 42
    assert bench.state.log.first_index == 1
    bench.acknowledge("n2")
    heartbeats = appends_to(bench, "n1", TIMING.heartbeat_s * 1.1)
    assert heartbeats[-1].retain_index == 42
    bench.ready()
    assert bench.state.log.first_index == 37
    assert DurableLog(bench.store).first_index == 37
    bench.restart()
    assert bench.state.last_applied == 42


def test_large_entries_are_deleted_once_every_member_holds_them(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    for _ in range(12):
        propose(bench, payload=bytes(1 << 20))
        bench.ready()
        bench.acknowledge("n1")
    bench.ready()
    assert bench.state.log.first_index == 1
    bench.acknowledge("n2")
    bench.wait(TIMING.heartbeat_s * 1.1)
    assert 0 < bench.state.log.sizes.total <= limits.LOG_RETAINED_ENTRIES_SIZE_BYTES_MAX


@pytest.mark.usefixtures("_keep_little")
def test_a_follower_cuts_its_log_no_further_than_it_has_applied(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    records = entries(2, *[1] * 40)
    bench.core.receive("n1", Append(1, 1, 0, records, 20, 0, 41))
    bench.ready()
    assert bench.state.log.first_index == 15
    # A late message from before the cut still finds its predecessor, or needs none.
    late = bench.answer_to("n1", append(1, (1, 0), records))
    assert late == AppendResponse(1, True, 41, 0, 0, 0)


@pytest.mark.usefixtures("_keep_little")
def test_entries_the_state_machine_would_ask_for_after_a_crash_are_kept(tmp_path: Path) -> None:
    """No-ops pass it by: it may have applied far less than Raft has."""
    bench = Bench(tmp_path)
    no_ops = tuple(record.encode(index, 1, Kind.NO_OP, b"") for index in range(3, 42))
    records = entries(2, 1) + no_ops
    bench.core.receive("n1", Append(1, 1, 0, records, 41, 0, 41))
    bench.ready()
    assert (bench.state.last_applied, bench.machine.applied_index) == (41, 2)
    assert bench.state.log.first_index == 2
    bench.restart()
    assert bench.state.last_applied == 2


@pytest.mark.usefixtures("_keep_little")
def test_what_an_older_leader_said_of_the_members_is_forgotten(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    records = entries(2, *[1] * 40)
    bench.core.receive("n1", Append(1, 1, 0, records, 1, 0, 41))
    bench.core.receive("n2", append(2, (41, 1), commit_index=41))
    bench.ready()
    assert bench.state.last_applied == 41
    assert bench.state.log.first_index == 1


def test_entries_that_are_to_go_leave_a_log_of_any_length(tmp_path: Path) -> None:
    """However few they are, but as any others: held by every member, and followed by an applied payload."""
    bench = replicating(tmp_path)
    propose(bench, 3)
    bench.ready()
    last_index = bench.state.log.last_index
    bench.core.compaction.request(last_index)
    bench.acknowledge("n1")
    bench.wait(TIMING.heartbeat_s * 1.1)
    assert bench.state.log.first_index == 2  # What n2 is known to hold.
    bench.acknowledge("n2")
    bench.wait(TIMING.heartbeat_s * 1.1)
    assert bench.state.log.first_index == last_index
    propose(bench, 1)
    bench.ready()
    bench.acknowledge("n1")
    bench.wait(TIMING.heartbeat_s * 1.1)
    assert bench.state.log.first_index == last_index
    bench.acknowledge("n2")
    bench.wait(TIMING.heartbeat_s * 1.1)
    assert (bench.state.log.first_index, bench.state.log.last_index) == (last_index + 1, last_index + 1)
    late = DurableLog(bench.store)
    assert (late.first_index, late.last_index) == (last_index + 1, last_index + 1)
    propose(bench, 2)
    bench.ready()
    assert bench.state.log.first_index == last_index + 1
    bench.restart()
    assert bench.state.last_applied == last_index + 1


def test_a_follower_forgets_entries_too_and_still_takes_late_messages(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    records = entries(2, *[1] * 10)
    bench.core.receive("n1", Append(1, 1, 0, records, 11, 0, 11))
    bench.core.compaction.request(7)
    bench.ready()
    assert bench.state.log.first_index == 8
    late = bench.answer_to("n1", append(1, (1, 0), records[:3]))
    assert late == AppendResponse(1, True, 4, 0, 0, 0)
    assert bench.state.log.first_index == 8


def test_a_follower_keeps_unwanted_entries_for_members_that_were_away_for_a_moment(tmp_path: Path) -> None:
    """Once it leads, it would have to send them a snapshot."""
    bench = Bench(tmp_path, snapshot_source=MemorySource(b""))
    records = entries(2, *[1] * 10)
    bench.core.receive("n1", Append(1, 1, 0, records, 11, 0, 3))
    bench.core.compaction.request(7)
    bench.ready()
    assert bench.state.log.first_index == 3
    bench.clock.now += 0.9 * limits.ERASURE_WAIT_S
    bench.ready()
    assert bench.state.log.first_index == 3
    bench.clock.now += 0.2 * limits.ERASURE_WAIT_S
    bench.ready()
    assert bench.state.log.first_index == 8
