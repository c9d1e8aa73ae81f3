"""The Ion type of a decimal has its digits, so it must go with the value of a dropped column."""

import pytest

from stele.client import BlockingClient
from tests.gateway.test_definition_steps import define
from tests.node.qldb.journals import Ledger

pytestmark = pytest.mark.system


def test_a_later_revision_lacks_the_ion_type_of_a_dropped_column(node):
    ledger = Ledger(node)
    define(node, ledger.name, "CREATE TABLE t (n int, salary float8)")
    ledger.run("INSERT INTO t {'n': 1, 'salary': `4321.50`}")
    with BlockingClient(node.url) as client:
        books = client.ledger(ledger.name)
        [before] = books.scan("t")
        assert "salary" in before.data["$ion"]
        define(node, ledger.name, "ALTER TABLE t DROP COLUMN salary")
        ledger.run("UPDATE t SET n = 2")
        assert books.get("t", before.key).data == {"n": 2}
