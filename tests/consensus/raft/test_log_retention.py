"""The log that is kept for a member that is absent, installs a snapshot, or catches up."""

import pytest
from msgspec.structs import replace

from consensus import limits
from consensus.config import CatchUp, SnapshotProgress
from consensus.membership import MembershipRefused
from consensus.raft.messages import Append, Installing, SnapshotResponse
from tests.consensus.cores import TIMING, Bench, Outcome, append, entries, propose
from tests.consensus.raft.test_snapshots import CHUNK, CONTENT, ENTRY, RETAINED, Leader, chunks
from tests.consensus.snapshots import MemorySource

FAR_TOO_MANY = RETAINED // ENTRY * limits.LOG_PINNED_FACTOR + 10


def pass_time(leader, seconds):
    """Only n1 answers."""
    leader.clock.now += seconds
    leader.acknowledge("n1")
    leader.ready()
    leader.ready()
    assert leader.state.leads


def erase(leader):
    """Commit an erasure and a later entry. Returns the erasure's index."""
    propose(leader, 2)
    leader.ready()
    index = leader.state.log.last_index - 1
    leader.core.compaction.request(index)
    pass_time(leader, 0)
    return index


@pytest.fixture
def without_n2(tmp_path):
    bench = Bench(tmp_path, snapshot_source=MemorySource(b""))
    bench.elect()
    bench.acknowledge("n2")
    return bench


@pytest.fixture
def sending(tmp_path):
    """A leader that has taken a snapshot for n2."""
    leader = Leader(tmp_path)
    leader.digest = chunks(leader.refuse())[0].snapshot.digest
    return leader


def test_each_erasure_waits_an_hour_for_an_absent_member(without_n2):
    log, first = without_n2.state.log, erase(without_n2)
    pass_time(without_n2, 3_500)
    second = erase(without_n2)
    assert log.first_index <= without_n2.match_index("n2")
    pass_time(without_n2, 200)
    assert log.first_index == first + 1
    pass_time(without_n2, 3_500)
    assert log.first_index == second + 1


@pytest.mark.parametrize("event", ["return", "removal", "low disk"])
def test_the_wait_ends_early(without_n2, event):
    index = erase(without_n2)
    pass_time(without_n2, 100)
    assert without_n2.state.log.first_index <= index
    if event == "return":
        without_n2.acknowledge("n2")
    elif event == "removal":
        without_n2.core.changes.remove("n2", Outcome())
    else:
        without_n2.core.compaction.is_space_short = True
    pass_time(without_n2, 1)
    assert without_n2.state.log.first_index == index + 1


def test_a_slow_installation_keeps_its_place_until_it_stalls(sending):
    index = sending.source.index
    erase(sending)
    for done in range(20):
        sending.core.receive("n2", Installing(index, 2, done, 50))
        sending.write(3)
        pass_time(sending, 0.9 * limits.CATCH_UP_STALLED_S)
    assert sending.state.log.first_index <= index
    assert sending.core.status().members[2].snapshot_progress == SnapshotProgress(2, 19, 50)
    sending.core.receive("n2", Installing(index, 2, 19, 50))
    pass_time(sending, 0.2 * limits.CATCH_UP_STALLED_S)
    assert sending.state.log.first_index > index


def test_a_larger_snapshot_may_take_longer_to_hash(sending, monkeypatch):
    monkeypatch.setattr(limits, "SNAPSHOT_CHECKED_BYTES_S_MIN", len(CONTENT) / 1_000)
    index = sending.source.index
    sending.write(FAR_TOO_MANY)
    for elapsed_s in range(45, 1_800, 45):
        sending.core.receive("n2", SnapshotResponse(sending.state.term, sending.digest, True, len(CONTENT)))
        pass_time(sending, 45)
        assert (sending.state.log.first_index <= index) == (elapsed_s < limits.CATCH_UP_STALLED_S + 1_000)


def begin_again(leader):
    """n2 has restarted, and has no byte of the snapshot."""
    leader.core.receive("n2", SnapshotResponse(leader.state.term, leader.digest, False, 0))


@pytest.mark.parametrize("attempt", ["the same", "slower", "shorter", "further"])
def test_an_installation_that_begins_again_keeps_its_place_only_if_it_gets_further(sending, attempt):
    index = sending.source.index
    sending.write(FAR_TOO_MANY)
    for number in range(1, 15):
        items = {"shorter": 20 - number, "further": number}.get(attempt, 5)
        pulses = 100 * number if attempt == "slower" else 1
        for report in (Installing(index), Installing(index, 2, items, 50, pulses)):
            sending.core.receive("n2", report)
        pass_time(sending, 50)
        begin_again(sending)
        if 50 * number < limits.CATCH_UP_STALLED_S:
            assert sending.state.log.first_index <= index
    assert (sending.state.log.first_index <= index) == (attempt == "further")


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_long_new_step_without_items_is_progress_also_after_a_failure(sending, has_failed):
    index = sending.source.index
    sending.write(FAR_TOO_MANY)
    if has_failed:
        sending.core.receive("n2", Installing(index))
        begin_again(sending)
    for pulses in range(15):
        sending.core.receive("n2", Installing(index, 2, pulses=pulses))
        pass_time(sending, 50)
    assert sending.state.log.first_index <= index


def test_the_installation_of_a_newer_snapshot_is_progress_from_its_first_step(sending):
    index = sending.source.index
    sending.core.receive("n2", Installing(index - 1, 9))
    begin_again(sending)
    sending.core.receive("n2", Installing(index))
    sending.write(FAR_TOO_MANY)
    for done in range(15):
        sending.core.receive("n2", Installing(index, 2, done, 50))
        pass_time(sending, 50)
    assert sending.state.log.first_index <= index


def test_failed_installations_are_counted_until_one_succeeds(sending):
    index, counts = sending.source.index, []
    for _ in range(3):
        begin_again(sending)
        begin_again(sending)
        sending.core.receive("n2", Installing(index))
        counts.append(sending.core.status().members[2].failed_installations)
    sending.acknowledge("n2", index)
    assert [*counts, sending.core.status().members[2].failed_installations] == [0, 1, 2, 0]


@pytest.mark.parametrize("advances", [True, False])
def test_a_slow_transfer_keeps_its_place_while_it_advances(sending, advances):
    sending.write(FAR_TOO_MANY)
    for step in range(1, 15):
        offset = CHUNK * (step if advances else step % 2)
        sending.core.receive("n2", SnapshotResponse(sending.state.term, sending.digest, advances, offset))
        if step == 1:
            assert sending.core.status().members[2].snapshot_progress == (0, CHUNK, len(CONTENT))
        pass_time(sending, 50)
    assert (sending.state.log.first_index <= sending.source.index) == advances


@pytest.mark.parametrize("gains", [True, False])
def test_the_log_after_a_snapshot_is_kept_while_the_lag_shrinks(sending, gains):
    sending.core.receive("n2", Installing(sending.source.index))
    sending.write(FAR_TOO_MANY)
    for step in range(13):
        sending.acknowledge("n2", sending.source.index + step * 2)
        assert step or not sending.core.status().members[2].snapshotting
        sending.write(1 if gains else 3)
        pass_time(sending, 50)
    assert (sending.state.log.first_index <= sending.match_index("n2")) == gains


def test_an_installing_member_does_not_count_for_the_quorum(sending):
    for done in range(3):
        sending.core.receive("n2", Installing(sending.source.index, done=done))
        sending.wait(TIMING.leader_fallback_s / 2)
    assert not sending.state.leads


def test_the_place_outlasts_a_restart_and_a_change_of_leader(sending, tmp_path):
    told = [each for to, each in sending.wait(TIMING.heartbeat_s * 2) if to == "n1"]
    assert {each.pinned_index for each in told if isinstance(each, Append)} == {sending.source.index}

    bench = Bench(tmp_path / "next", catch_up=CatchUp(1, RETAINED), snapshot_source=MemorySource(b""))
    records = entries(2, *[1] * 30, payload=bytes(ENTRY))
    bench.answer_to("n1", replace(append(1, (1, 0), records, 31), pinned_index=10))
    bench.restart()
    bench.elect()
    pass_time(bench, 1)
    bench.core.receive("n2", Installing(10))
    pass_time(bench, 2 * limits.SNAPSHOT_ABANDONED_S)
    assert bench.state.log.first_index == 10


def test_no_voter_is_removed_in_reliance_on_an_installing_member(sending):
    sending.core.receive("n2", Installing(sending.source.index))
    with pytest.raises(MembershipRefused):
        sending.core.changes.remove("n1", Outcome())
