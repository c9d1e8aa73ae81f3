"""The leader of a recovered cluster admits the servers that the recovery expects."""

import pytest

from consensus.membership import Location, Member
from consensus.raft.recovery import make_only_voter, payloads_after
from tests.consensus.cores import Bench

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


def test_a_recovery_reads_only_the_commands_of_a_log(tmp_path):
    bench = Bench(tmp_path, size=1)
    for payload in (b"first", b"second"):
        make_only_voter(bench.store, Member("n0", "z0", "h", 7500), payload)
    assert list(payloads_after(bench.store, 0)) == [(3, b"first"), (5, b"second")]
    assert list(payloads_after(bench.store, 3)) == [(5, b"second")]
