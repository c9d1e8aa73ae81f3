import itertools

import pytest

from stele.client import BlockingClient
from tests.node.served import ServedNode

_numbers = itertools.count()


@pytest.fixture(scope="package")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        yield served


@pytest.fixture
def client(node, monkeypatch, tmp_path):
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setattr("stele.runner.retries.RETRY_WAIT_INITIAL_S", 0.01)
    with BlockingClient(node.url) as opened:
        yield opened


@pytest.fixture
def books(client):
    """A ledger with the table postings@1."""
    ledger = client.ledger(client.create_ledger(f"books{next(_numbers)}", deletion_protection=False).name)
    ledger.create_table("postings", ["amount DECIMAL(30, 2)", "note STRING"])
    return ledger
