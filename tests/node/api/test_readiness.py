"""When the next node may be restarted, told from the cluster as its leader sees it."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from node import app
from node.access.first_token import give_first_token
from node.api.v1.restarts import majority_lost_without, no_margin, not_counted
from stele.wire.cluster import ClusterStatus
from tests.node.api.test_cluster_view import LAST_INDEX, seen, view
from tests.node.served import ServedNode
from tests.waiting import eventually

DOWN = {"connected": False}
BEHIND = {"caught_up": False, "match_index": 7}


def voters(*troubles: dict[str, Any]) -> ClusterStatus:
    """n0, which leads, n1, …, each with what is wrong with it."""
    return view(*(seen(f"n{number}", f"zone-{number}", **each) for number, each in enumerate(troubles)))


@pytest.mark.parametrize(
    ("troubles", "may_stop"),
    [
        (({}, {}, {}), True),
        (({}, {}, DOWN), False),
        (({}, {}, BEHIND), False),
        (({}, {}, {}, {}, DOWN), True),
        (({}, {}, {}, BEHIND, DOWN), False),
        (({}, {}, {}, DOWN), False),
        (({}, {}), True),  # It has no margin at its best.
        (({}, DOWN), False),
        (({},), True),
    ],
)
def test_one_more_voter_may_stop_only_while_a_majority_is_left(
    troubles: tuple[dict[str, Any], ...], may_stop: bool
) -> None:
    cluster = voters(*troubles)
    assert (no_margin(cluster) is None) is may_stop
    assert bool(cluster.missing) is any(troubles)


def test_a_node_counts_once_it_votes_and_has_nearly_all_of_the_log() -> None:
    cluster = view(
        seen("n0", "a"),
        seen("n1", "b", **BEHIND),
        seen("n2", "c", caught_up=False, snapshotting=True),
        seen("n3", "d", voter=False),
    )
    assert not_counted(cluster, "n0") is None
    for node_id, why in {
        "n1": f"{LAST_INDEX - 7} log entries behind",
        "n2": "snapshot",
        "n3": "learner",
        "n4": "does not know",
    }.items():
        assert why in (not_counted(cluster, node_id) or "")


def test_who_stops_hears_whether_the_others_are_a_majority() -> None:
    assert majority_lost_without(voters({}, {}, {}), "n1") is None
    assert majority_lost_without(voters({}, {}, DOWN), "n2") is None
    for node_id in ("n0", "n1"):
        why = majority_lost_without(voters({}, {}, DOWN), node_id)
        assert "1 of 3" in why
    assert majority_lost_without(voters({}), "n0") is None


def test_a_node_is_not_ready_before_the_first_token(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    allowed = asyncio.Event()

    async def give_later(*arguments: Any) -> None:
        await allowed.wait()
        await give_first_token(*arguments)

    monkeypatch.setattr(app, "give_first_token", give_later)
    node = ServedNode(tmp_path, {"access_control": True, "first_token": f"{'0' * 16}:{'0' * 64}"})
    node.begin()
    try:
        eventually(lambda: b"first API token" in node.ask("GET", "/v1/ledgers").body, "the node leads")
        answer = node.ask("GET", "/readyz")
        assert (answer.status, answer.slug) == (503, "starting")
        node.loop.call_soon_threadsafe(allowed.set)
        eventually(lambda: node.ask("GET", "/readyz").status == 200, "the node is ready")
    finally:
        node.stop()
