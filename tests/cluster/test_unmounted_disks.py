"""Founders that start without their disks wait for their cluster, and do not form an empty one."""

from __future__ import annotations

from pathlib import Path

from tests.cluster.members import Members
from tests.waiting import eventually


def test_founders_without_their_disks_form_no_new_cluster(tmp_path: Path) -> None:
    # As docs/operate/install.md sets it after the first start.
    with Members(tmp_path, join=True).running() as members:
        eventually(
            lambda: all("not-a-member" in str(members.ask(each, "GET", "/readyz")) for each in members.http),
            "all nodes wait",
        )
        assert all("mount its disk" in members.log(node_id) for node_id in members.http)
