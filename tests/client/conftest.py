from __future__ import annotations

import itertools
from collections.abc import Iterator

import pytest

from stele.client import BlockingClient, Client, Put
from tests.cluster.cluster import Cluster

_numbers = itertools.count()


@pytest.fixture(scope="package")
def single(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A real node that is its own cluster, for all tests of a package: each has ledgers of its own."""
    # Seals come only when somebody asks for a proof, so that tests can count blocks.
    with Cluster(tmp_path_factory.mktemp("single"), 1, "--seal-interval-s", "3600").running() as running:
        yield running


@pytest.fixture
def ledger(single: Cluster) -> str:
    """The name of a fresh ledger with tables "cars" and "default"."""
    name = f"ledger{next(_numbers)}"
    with BlockingClient(url_of(single)) as client:
        client.create_ledger(name)
        for table in ("cars", "default"):
            client.ledger(name).create_table(table)
    return name


@pytest.fixture
def accounts(single, ledger):
    """The name of a ledger whose table "t" has 1000 in "a", and 0 in "b"."""
    with BlockingClient(url_of(single)) as client:
        client.ledger(ledger).create_table("t")
        client.ledger(ledger).write([Put("t", "a", {"n": 1000}), Put("t", "b", {"n": 0})])
    return ledger


@pytest.fixture
async def books(single, accounts):
    async with Client(url_of(single)) as client:
        yield client.ledger(accounts)


@pytest.fixture
def blocking_books(single, accounts):
    with BlockingClient(url_of(single)) as client:
        yield client.ledger(accounts)


def url_of(cluster: Cluster) -> str:
    return ",".join(node.http for node in cluster.nodes())
