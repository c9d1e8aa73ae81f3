"""`stele audit` removes what a node has erased."""

import pytest

from stele.client import BlockingClient
from tests.audit.test_saved_trees import files_with
from tests.node.served import ServedNode

pytestmark = pytest.mark.system


def test_deleted_documents_and_parts_of_a_block_leave_the_copy(alone, tmp_path):
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        books, copy = client.ledger(node.ledger("books", "t")), tmp_path / "copy"
        audit = "audit", "books", "--copy", copy, "--endpoints", node.url, "-o", "json"
        books.transact(lambda each: [each.put("t", key, {"pin": f"pin-{key}"}) for key in "abc"])
        books.delete("t", "a")
        assert alone("verify", "books", "--endpoints", node.url).code == 0  # Waits for a seal.
        assert alone(*audit).code == 0
        assert files_with(copy, "pin-a")
        for key in "ab":
            books.erase("t", key, "all", reason="asked for")
        assert alone("verify", "books", "--endpoints", node.url).code == 0  # Waits for a seal.
        for options in ((), ("--from-start",)):
            assert alone(*audit, *options).json["result"] == "holds"
            assert [bool(files_with(copy, f"pin-{key}")) for key in "abc"] == [False, False, True]
