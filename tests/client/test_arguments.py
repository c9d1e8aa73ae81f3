"""Arguments that list texts."""

from stele.client import BlockingClient
from tests.node.served import ServedNode


def test_an_index_takes_one_field_as_a_text(tmp_path):
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        assert client.ledger(node.ledger("shop")).create_index("cars", "by_vin", "vin").fields == ["vin"]
