"""Commands that address single members, from outside the members' network."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from stele.client import BlockingClient
from tests.cluster.members import Members
from tests.commands import stele


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The leader's port. Nothing listens at the advertised addresses."""
    members = Members(tmp_path_factory.mktemp("forwarded"))
    for settings in members.root.glob("*.toml"):
        settings.write_text(settings.read_text().replace("http://127.0.0.1", "http://127.0.0.2"))
    with members.running():
        url = f"http://127.0.0.1:{members.http[members.leader()]}"
        assert stele("cluster", "status", "--wait", "--endpoints", url).code == 0
        yield url


def node_at(endpoint: str) -> str:
    with BlockingClient(endpoint, only_these=True) as client:
        return client.cluster().node


def test_a_backup_uses_the_given_endpoint(endpoint: str, tmp_path: Path) -> None:
    node = node_at(endpoint)
    for options in ((), ("--node", node)):
        made = stele("backup", "create", tmp_path, *options, "-o", "json", "--endpoints", endpoint)
        assert (made.code, made.err) == (0, "")
        assert made.json["node"] == node


def test_top_uses_the_given_endpoint_and_fits_in_80_columns(endpoint: str) -> None:
    shown = stele("top", "--rounds", 1, "--endpoints", endpoint, COLUMNS=80).out
    assert re.search(rf"{node_at(endpoint)} +(leader|follower) .* GiB", shown), shown
    assert len(re.findall(r"n\d +unreachable", shown)) == 2, shown
    assert len(shown.splitlines()) < 18, shown
