"""Arguments in other forms than the usual one."""

import pytest

from stele.client import BlockingClient, Invalid
from tests.node.served import ServedNode


def test_an_index_takes_one_field_as_a_text(tmp_path):
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        assert client.ledger(node.ledger("shop")).create_index("cars", "by_vin", "vin").fields == ["vin"]


def test_a_key_that_is_no_text_is_refused():
    with BlockingClient("http://127.0.0.1:1") as client, pytest.raises(Invalid):
        client.ledger("shop").get("cars", 17)
