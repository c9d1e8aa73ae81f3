from __future__ import annotations

from collections.abc import Iterator
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import pytest

from chaos.lab import shim
from storage.check import fsck
from tests.cluster.cluster import Cluster, wait_until
from tests.cluster.members import Members
from tests.cluster.timed import Timed

WHOLE_WITHIN_S = 60.0


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """A running demo cluster of three; a test may have stopped it already."""
    with Cluster(tmp_path).running() as made:
        yield made


@pytest.fixture(scope="package")
def lasting(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Its stores must be sound at the end."""
    with Cluster(tmp_path_factory.mktemp("shared")).running() as made:
        yield made
    for store in made.stores():
        assert fsck.check(store).findings == []


@pytest.fixture
def shared(lasting: Cluster) -> Cluster:
    """A demo cluster of three that is whole. Its tests may kill nodes, and use names of their own."""
    wait_until(lambda: whole(lasting), WHOLE_WITHIN_S, "every node is back")
    return lasting


@pytest.fixture
def members(tmp_path: Path) -> Iterator[Members]:
    """Three running nodes without a supervisor that restarts them."""
    with Members(tmp_path).running() as made:
        yield made


def whole(cluster: Cluster) -> bool:
    """Whether all nodes run, are listed as what runs now, and have everything."""
    return all(Path(f"/proc/{node.pid}").exists() and may_be_restarted(node.http) for node in cluster.nodes())


def may_be_restarted(url: str) -> bool:
    """Whether a node says that all others are there, and have everything."""
    connection = HTTPConnection(url.removeprefix("http://"), timeout=60)
    try:
        connection.request("GET", "/readyz?for=restart")
        return connection.getresponse().status == 200
    except (OSError, HTTPException):
        return False
    finally:
        connection.close()


@pytest.fixture
def timed(tmp_path: Path) -> Iterator[Timed]:
    library = shim.build(tmp_path)
    if library is None:
        pytest.skip("the shim before the clocks needs gcc")
    made = Timed(tmp_path, library)
    try:
        yield made
    finally:
        made.end()
