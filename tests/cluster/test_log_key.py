"""The log key is rotated while a node is down, and its new file was not brought there."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.members import LEDGER, Members
from tests.commands import steled
from tests.waiting import eventually

LATE = "n2"


@pytest.fixture
def members(tmp_path: Path) -> Iterator[Members]:
    made = Members(tmp_path)
    own_key = tmp_path / f"{LATE}-log-key.pem"
    own_key.write_bytes((tmp_path / "log-key.pem").read_bytes())
    own_key.chmod(0o600)
    settings = tmp_path / f"{LATE}.toml"
    settings.write_text(settings.read_text().replace(str(tmp_path / "log-key.pem"), str(own_key)))
    with made.running():
        yield made


def test_a_node_without_the_log_key_does_not_lead(members: Members) -> None:
    members.create(members.leader())
    config = ["--config", str(members.root / "n0.toml")]
    steled("keys", "add-log-key", *config)
    members.stop(LATE)
    steled("keys", "rotate-log", *config)
    members.start(LATE)
    members.until_whole()
    eventually(lambda: "declines" in members.stele("cluster", "transfer", LATE).err, "it declines")
    leader = members.leader()
    members.kill(leader)
    (other,) = members.http.keys() - {leader, LATE}
    eventually(lambda: members.leader(LATE, other) == other, "the other node leads")
    assert members.stele("checkpoint", "show", LEDGER).code == 0
