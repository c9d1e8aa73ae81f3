"""The leader of a recovered cluster admits the servers that the recovery expects."""

import pytest

from consensus import limits
from consensus.config import CatchUp
from consensus.membership import Location, Member
from consensus.raft.messages import AppendResponse, InstallSnapshot, SnapshotResponse
from consensus.raft.recovery import make_only_voter, payloads_after
from tests.consensus.cores import Bench, Outcome
from tests.consensus.snapshots import MemorySource

JOINER = Member("n4", "z4", "h", 7504)


@pytest.mark.parametrize("is_compacted", [False, True])
def test_a_joiner_is_admitted_only_if_it_cannot_get_entries_from_before_the_recovery(tmp_path, is_compacted):
    bench = Bench(tmp_path, size=1, joiners=lambda: [JOINER])
    make_only_voter(bench.store, Member("n0", "z0", "h", 7500), b"x")
    bench.restart()
    bench.wait(5)
    log = bench.state.log
    assert bench.state.leads
    assert log.first_index <= bench.state.membership.recovered_at
    if is_compacted:
        log.delete_before(log.last_index)
    bench.core.peer_connected(JOINER.id)
    bench.wait(5)
    assert (JOINER.id in bench.state.membership.ids) == is_compacted


def test_a_new_address_waits_until_the_admission_is_committed(tmp_path):
    bench = Bench(tmp_path, size=1, joiners=lambda: [JOINER])
    make_only_voter(bench.store, Member("n0", "z0", "h", 7500), b"x")
    bench.restart()
    bench.wait(5)
    bench.state.log.delete_before(bench.state.log.last_index)
    bench.ready()
    bench.core.peer_connected(JOINER.id)
    bench.core.located("n0", Location("moved", 7500))
    bench.ready()
    assert JOINER.id in bench.state.membership.ids
    assert bench.state.membership["n0"].host == "h"
    bench.wait(1)
    assert bench.state.membership["n0"].host == "moved"


def chunks_sent(bench, peer_id):
    """How many chunks a member without data gets at once, when it has answered the offer of a snapshot."""
    term = bench.state.term
    offers = []
    for index in range(bench.state.log.last_index, 0, -1):
        bench.core.receive(peer_id, AppendResponse(term, False, index, 1, 0, 0))
        offers += [
            each for to, each in bench.wait(0.2) if to == peer_id and isinstance(each, InstallSnapshot)
        ]
    bench.core.receive(peer_id, SnapshotResponse(term, offers[-1].snapshot.digest, True, 0))
    sent = [each for to, each in bench.wait(0.1) if to == peer_id and isinstance(each, InstallSnapshot)]
    return sum(bool(each.data) for each in sent)


@pytest.mark.parametrize("restarts", [False, True])
def test_only_the_joiners_of_a_recovery_are_exempt_from_the_rate(tmp_path, monkeypatch, restarts):
    monkeypatch.setattr(limits, "SNAPSHOT_CHUNK_SIZE_BYTES", 100)
    source = MemorySource(bytes(10_000))
    bench = Bench(tmp_path, size=1, joiners=lambda: [JOINER], catch_up=CatchUp(1), snapshot_source=source)
    make_only_voter(bench.store, Member("n0", "z0", "h", 7500), b"x")
    bench.restart()
    bench.wait(5)
    source.index = bench.machine.applied_index
    bench.state.log.delete_before(source.index)
    bench.core.peer_connected(JOINER.id)
    bench.wait(1)
    bench.core.changes.add_learner(Member("n9", "z9", "h", 7509), Outcome())
    bench.wait(1)
    if restarts:
        bench.restart()
        bench.wait(5)
    for peer_id in (JOINER.id, "n9"):
        bench.core.peer_connected(peer_id)
    assert (chunks_sent(bench, "n9"), chunks_sent(bench, JOINER.id)) == (1, 64)


def test_a_recovery_reads_only_the_commands_of_a_log(tmp_path):
    bench = Bench(tmp_path, size=1)
    for payload in (b"first", b"second"):
        make_only_voter(bench.store, Member("n0", "z0", "h", 7500), payload)
    assert list(payloads_after(bench.store, 0)) == [(3, b"first"), (5, b"second")]
    assert list(payloads_after(bench.store, 3)) == [(5, b"second")]
