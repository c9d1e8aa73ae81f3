import itertools

import pytest

from stele.client import BlockingClient
from tests.advice.following import Site
from tests.cli.conftest import alone
from tests.node.served import ServedNode

__all__ = ["alone"]

_numbers = itertools.count()


@pytest.fixture(scope="package")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        yield served


@pytest.fixture
def stele(alone, node, monkeypatch, tmp_path):
    """Runs a command in an empty folder."""
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    monkeypatch.chdir(tmp_path)
    return alone


@pytest.fixture
def client(node):
    with BlockingClient(node.url) as opened:
        yield opened


@pytest.fixture
def new_books(node, client):
    return lambda: client.ledger(node.ledger(f"books{next(_numbers)}", "t"))


@pytest.fixture
def books(new_books):
    """A ledger with the empty table t."""
    return new_books()


@pytest.fixture
def site(alone, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    made = Site(alone, tmp_path, monkeypatch)
    yield made
    made.stop()
