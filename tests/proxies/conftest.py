import pytest

from stele.client import Client
from tests.proxies.table import Table


@pytest.fixture(scope="module")
def stele_endpoint(start_for_module):
    """A node of their own, because these tests leave transactions open."""
    return start_for_module().endpoints[0]


@pytest.fixture
async def table(stele_endpoint, stele_ledger_name):
    async with Client(stele_endpoint) as client:
        yield Table(stele_endpoint, client.ledger(stele_ledger_name))
