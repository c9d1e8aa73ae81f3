"""A term that was used twice is found at once, and a member in doubt lets the others lead."""

import pytest
from msgspec.structs import replace

from consensus import limits
from consensus.errors import HistoryDiverged
from consensus.log.durable_log import DurableLog
from consensus.log.record import Kind
from consensus.raft.messages import TimeoutNow
from tests.consensus.cores import TIMING, Bench, append, appends_to, propose, replicating


def history(path, payload):
    """The messages of a leader of term 1 that writes `payload`: all entries, and then a heartbeat."""
    leader = replicating(path)
    propose(leader, payload=payload)
    leader.state.log.append_new(1, Kind.NO_OP, b"")  # Equal in both histories.
    heartbeat = appends_to(leader, "n1", TIMING.heartbeat_s * 2)[-1]
    assert not heartbeat.entries
    return append(1, records=tuple(leader.state.log.records(2, count_max=9, size_bytes_max=999))), heartbeat


@pytest.mark.parametrize("cached", [0, 10])
@pytest.mark.parametrize("message", [0, 1], ids=["entries", "heartbeat"])
def test_the_first_message_of_another_history_stops_the_member(tmp_path, monkeypatch, message, cached):
    monkeypatch.setattr(limits, "LOG_CACHE_ENTRIES_MAX", cached)
    first, second = history(tmp_path / "a", b"first"), history(tmp_path / "b", b"second")
    intact = Bench(tmp_path / "intact")
    of_an_older_version = replace(first[1], fingerprint=None)
    assert all(intact.answer_to("n1", each).accepted for each in (*first, *first, of_an_older_version))
    with pytest.raises(HistoryDiverged):
        intact.core.receive("n1", second[message])
    assert DurableLog(intact.store).records(3, count_max=1, size_bytes_max=99)[0].endswith(b"first")


def test_a_last_resort_leads_only_if_no_other_voter_does(tmp_path):
    bench = Bench(tmp_path)
    bench.state.is_last_resort = True
    bench.clock.now += 100
    assert bench.answer_to("n1", append(1)).declines
    bench.core.receive("n1", TimeoutNow(1))
    bench.core.peer_lost("n1")
    assert bench.wait(2 * TIMING.election_s_max) == []
    bench.elect()
