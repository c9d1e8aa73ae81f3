"""The client has no fallbacks for a node that lacks a feature, and says that the node may be too old."""

import pytest

from stele.client import Client, SteleError
from stele.client.transport.http import Request, Transport
from tests.node.served import ServedNode

TABLE = "/v1/ledgers/books/tables/cars"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        served.ledger("books")
        yield served


@pytest.mark.parametrize(
    ("newer", "is_too_old"),
    [
        (Request("GET", f"{TABLE}/future"), True),
        (Request("GET", TABLE, {"future": "1"}), True),
        (Request("PUT", TABLE, body=b'{"future":1}'), True),
        (Request("GET", TABLE, {"min_seq": "x"}), False),
        (Request("PUT", TABLE, body=b'{"fields":1}'), False),
    ],
    ids=["route", "parameter", "member", "wrong parameter", "wrong member"],
)
async def test_a_node_that_lacks_a_feature_is_called_too_old(node, monkeypatch, newer, is_too_old):
    call = Transport.call
    monkeypatch.setattr(Transport, "call", lambda self, _: call(self, newer))
    async with Client(node.url) as client:
        with pytest.raises(SteleError) as caught:
            await client.ledger("books").table("cars")
    assert ("too old" in str(caught.value)) == is_too_old
