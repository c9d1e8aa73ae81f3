"""Files are loaded from Python, with both clients."""

from decimal import Decimal
from types import SimpleNamespace

import pytest

from stele.client import BlockingClient, Client, Forbidden
from stele.client.bulk.target import BulkTarget, read_target
from stele.load import InputError, LoadOptions, Records
from stele.rules.declaration import Declaration, Field
from tests.node.served import ServedNode


async def test_a_file_is_loaded_and_repeated(tmp_path):
    path, notices = tmp_path / "cars.csv", []
    path.write_text("vin,price\na,3.10\n,4\nb,5\nTotal,12.10\n")
    records = Records(path, LoadOptions(key="vin"), warn=notices.append)
    with ServedNode(tmp_path) as node:
        name = node.ledger("shop")
        with BlockingClient(node.url) as client:
            report = client.ledger(name).bulk(records, table="cars")
            assert client.ledger(name).get("cars", "a").data == {"vin": "a", "price": 3.1}
        (refusal,) = records.refusals(report)
        assert (report.accepted, refusal.line, report.left_out, len(notices)) == (2, 2, 1, 2)
        assert "may be totals or balances: line 3" in notices[1]
        assert "'vin'" in refusal.problem.detail
        async with Client(node.url) as client:
            again = await client.ledger(name).bulk(
                records, table="cars", idempotency_key=report.idempotency_key
            )
            assert (again.duplicates, again.left_out) == (2, 1)
            with pytest.raises(InputError):
                await client.ledger(name).bulk(Records(tmp_path / "absent.csv"), table="cars")


async def test_both_clients_follow_the_table(tmp_path):
    path = tmp_path / "sums.csv"
    path.write_text("id,zip,amount\na,10115,99999999999999.99\n")
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        ledger = client.ledger(node.ledger("shop"))
        for table in "ab":
            ledger.create_table(table, ["zip STRING", "amount DECIMAL(38, 2)"])
        ledger.bulk(Records(path, LoadOptions(key="id")), table="a")
        async with Client(node.url) as other:
            await other.ledger(ledger.name).bulk(Records(path, LoadOptions(key="id")), table="b")
        for table in "ab":
            assert ledger.get(table, "a").data == {
                "id": "a",
                "zip": "10115",
                "amount": Decimal("99999999999999.99"),
            }


async def test_a_writer_who_may_not_read_still_gets_the_declaration():
    declaration = Declaration((Field("INT", "n"),))

    class WriteOnly:
        async def table(self, table):
            return SimpleNamespace(declaration=declaration)

        def scan(self, table, limit):
            raise Forbidden("no role")

    assert await read_target(WriteOnly(), WriteOnly(), "t") == BulkTarget("t", declaration, None)
