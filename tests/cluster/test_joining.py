"""A node that joins when the log no longer begins at the beginning gets a snapshot first."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.members import Members
from tests.waiting import eventually

NEW = "n3"


@pytest.fixture
def members(tmp_path: Path) -> Iterator[Members]:
    # Slow enough that somebody who looks sees the snapshot on its way.
    with Members(tmp_path, log_retained_mib=1, catch_up_rate_mib_s=4).running() as made:
        yield made


@pytest.mark.slow
def test_a_node_that_joins_late_is_shown_getting_a_snapshot_and_then_votes(members: Members) -> None:
    leader = members.leader()
    members.create(leader)
    members.load(leader, "early", 8)
    eventually(lambda: members.first_index(leader) > 8, "the log is cut")
    new = members.join(NEW, leader)
    status, added = members.ask(leader, "POST", "/v1/cluster/members", json.dumps(new).encode())
    assert status == 201, added
    seen: list[dict[str, object]] = []

    def look() -> dict[str, object]:
        shown = members.ask(leader, "GET", "/v1/cluster?consistency=strong")[1]["members"]
        seen.append(next(member for member in shown if member["id"] == NEW))
        return seen[-1]

    eventually(lambda: bool(look()["caught_up"]), "the new node catches up")
    assert any(member["snapshotting"] for member in seen)
    assert not seen[-1]["snapshotting"]
    assert "installing a snapshot" in members.log(NEW)
    status, promoted = members.ask(NEW, "POST", f"/v1/cluster/members/{NEW}/promote")
    assert (status, promoted["voter"]) == (200, True)
    assert members.export(NEW) == members.export(leader)
