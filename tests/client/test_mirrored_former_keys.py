"""A mirrored table is declared without its primary key, but its rows can have former keys too."""

import pytest

from stele.client import BlockingClient, Delete, Invalid, Put
from stele.rules.contexts import SOURCE_TABLE
from tests.node.served import ServedNode

pytestmark = pytest.mark.system


def test_an_erasure_names_the_former_key_of_a_mirrored_row(tmp_path):
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        books = client.ledger(node.ledger("books", SOURCE_TABLE))
        books.query("CREATE TABLE claims (name STRING)")
        books.put("claims", "A-1", {"name": "Ada"})
        books.write([Delete("claims", "A-1"), Put("claims", "B-1", {"name": "Ada"})])
        with pytest.raises(Invalid, match="'A-1'"):
            books.erase("claims", "B-1", "all", reason="asked")
        with pytest.raises(Invalid, match="'A-1'"):
            books.plan_erasure(prefix="B-", reason="asked")
        for key in ("A-1", "B-1"):
            books.erase("claims", key, "all", reason="asked")
