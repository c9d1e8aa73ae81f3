"""The leader of a recovered cluster admits the servers that the recovery expects."""

import pytest

from consensus.membership import Member
from consensus.raft.recovery import make_only_voter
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
