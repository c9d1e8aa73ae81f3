from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import pytest

from chaos.lab import shim
from storage.check import fsck
from tests.cluster.cluster import Cluster
from tests.cluster.members import Members
from tests.cluster.timed import Timed
from tests.forks import SETUPS, STELED, Template


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """A running demo cluster of three; a test may have stopped it already."""
    with Cluster(tmp_path).running() as made:
        made.settled()
        yield made


@pytest.fixture
def sound(cluster: Cluster) -> Iterator[Cluster]:
    """As `cluster`, and its stores must pass fsck at the end."""
    yield cluster
    cluster.stop()
    for store in cluster.stores():
        assert fsck.check(store).findings == []


@pytest.fixture
def members(tmp_path: Path) -> Iterator[Members]:
    """Three running nodes without a supervisor that restarts them."""
    with Members(tmp_path).running() as made:
        made.settled()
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


@pytest.fixture(scope="session")
def shimmed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Path, Template]]:
    """The shim, and a template of nodes that has loaded it."""
    library = shim.build(tmp_path_factory.mktemp("shim"))
    if library is None:
        pytest.skip("the shim before the clocks needs gcc")
    with closing(Template(SETUPS[STELED], os.environ | {"LD_PRELOAD": str(library)})) as template:
        yield library, template


@pytest.fixture
def timed(tmp_path: Path, shimmed: tuple[Path, Template]) -> Iterator[Timed]:
    made = Timed(tmp_path, *shimmed)
    try:
        yield made
    finally:
        made.end()
