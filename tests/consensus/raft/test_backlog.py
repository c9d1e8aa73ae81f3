"""A member whose store is about to stall applies nothing, and stays a member."""

from consensus.raft.messages import AppendResponse
from consensus.state_machine import Backlog
from tests.consensus.cores import Bench, append, entries, replicating


def test_a_follower_acknowledges_what_it_cannot_apply_yet(tmp_path):
    room = 3
    bench = Bench(
        tmp_path, backlog=lambda: Backlog.STALLING if bench.state.last_applied >= room else Backlog.NONE
    )
    bench.answer_to("n1", append(1, (1, 0), entries(2, 1, 1, 1, 1), 5))
    response = bench.answer_to("n1", append(1, (5, 1), entries(6, 1), 6))
    assert (response.log_index, response.has_backlog, response.declines) == (6, True, True)
    assert (bench.state.last_applied, bench.core.has_ready) == (3, False)
    room = 10
    bench.ready()
    assert bench.state.last_applied == 6
    assert not bench.answer_to("n1", append(1, (6, 1))).has_backlog


def test_a_follower_s_backlog_counts_if_the_majority_needs_that_follower(tmp_path):
    bench = replicating(tmp_path)
    bench.core.receive("n1", AppendResponse(1, True, 2, 0, 0, 0, has_backlog=True))
    assert not bench.core.replication.has_backlog()
    bench.core.peer_disconnected("n2")
    assert bench.core.replication.has_backlog()
    bench.acknowledge("n1")
    assert not bench.core.replication.has_backlog()
