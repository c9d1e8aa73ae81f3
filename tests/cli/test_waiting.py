"""Commands wait while the work advances, unless --wait-s sets a limit. Each poll takes a minute here."""

from itertools import cycle, repeat
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from stele.cli.erasures.commands import wait_for_replicas
from stele.cli.terminal import waiting
from stele.client import ErasureReplica, MemberStatus, Unavailable

ADVANCING = {
    "log": [{"lag": 999 - n} for n in range(100)],
    "transfer": [{"snapshot_progress": f"receiving a snapshot: {n * 99:,} of 9,999 MiB"} for n in range(100)],
    "steps": [
        {"snapshot_progress": f"installing a snapshot: step {n // 9}, {n % 9} of 9"} for n in range(100)
    ],
}
WAITS = {
    "promote": lambda client, wait_s: waiting.promote_when_caught_up(client, "n3", wait_s),
    "standby": lambda client, wait_s: waiting.wait_for_standby(client, "n3", wait_s),
    "status": lambda client, wait_s: waiting.wait_until_whole(client, None, wait_s),
}


@pytest.fixture(autouse=True)
def polls(monkeypatch):
    made = []
    monkeypatch.setattr(waiting, "sleep", made.append)
    monkeypatch.setattr(waiting, "monotonic", lambda: 60.0 * len(made))
    return made


def client_of(states):
    def status(state):
        member = MemberStatus(id="n3", zone="z", http="", voter=False, connected=True, **state)
        missing = [] if member.caught_up else ["n3 is behind"]
        return SimpleNamespace(node="n0", members=[member], member=lambda _: member, missing=missing)

    return Mock(cluster=Mock(side_effect=map(status, states)))


@pytest.mark.parametrize("wait", WAITS)
@pytest.mark.parametrize("work", ADVANCING)
def test_only_new_progress_extends_only_the_default_wait(wait, work):
    states = [*ADVANCING[work], {"caught_up": True}]
    WAITS[wait](client_of(states), None)
    with pytest.raises(Unavailable, match="within 3600 s"):
        WAITS[wait](client_of(states), 3600)
    with pytest.raises(Unavailable, match="after 3660 s without progress"):
        WAITS[wait](client_of(cycle(states[:5])), None)


def wait_for_erasure(steps):
    def erasure(step):
        replica = ErasureReplica("n0", complete=step is None, waiting_for=step)
        return SimpleNamespace(complete=replica.complete, replicas=[replica], archived=None)

    return wait_for_replicas(Mock(erasure=Mock(side_effect=map(erasure, steps))), 1, None, "late")


def test_an_erasure_outlasts_a_long_pass_with_late_responses():
    assert wait_for_erasure(["log", *(["files"] * 20 + ["answer"]) * 3, None]).complete


@pytest.mark.parametrize(("step", "minutes"), [("answer", 3), ("copies", 3), ("files", 63)])
def test_a_blocked_erasure_ends_the_wait(polls, step, minutes):
    with pytest.raises(Unavailable, match="without progress"):
        wait_for_erasure(repeat(step))
    assert len(polls) == minutes
