import pytest

from stele.client import Client
from tests.proxies.table import Table


@pytest.fixture(scope="package")
def stele_endpoint(stele_start):
    """A node of their own, because these tests leave transactions open."""
    return stele_start().endpoints[0]


@pytest.fixture
async def table(stele_endpoint, stele_ledger_name):
    async with Client(stele_endpoint) as client:
        yield Table(stele_endpoint, client.ledger(stele_ledger_name))
