"""Files are loaded from Python, with both clients."""

from types import SimpleNamespace

import pytest

from stele.client import BlockingClient, Client, Forbidden
from stele.load import InputError, LoadOptions, Records, read_target
from stele.rules.declaration import Declaration, Field
from tests.node.served import ServedNode


async def test_a_file_is_loaded_and_repeated(tmp_path):
    path, notices = tmp_path / "cars.csv", []
    path.write_text("vin,price\na,3.10\n,4\nb,5\n")
    records = Records(path, LoadOptions(key="vin"), warn=notices.append)
    with ServedNode(tmp_path) as node:
        name = node.ledger("shop")
        with BlockingClient(node.url) as client:
            report = client.ledger(name).bulk(records, table="cars")
            assert client.ledger(name).get("cars", "a").data == {"vin": "a", "price": 3.1}
        (refusal,) = records.refusals(report)
        assert (report.accepted, refusal.line, len(notices)) == (2, 2, 0)
        assert "'vin'" in refusal.problem.detail
        async with Client(node.url) as client:
            again = await client.ledger(name).bulk(
                records, table="cars", idempotency_key=report.idempotency_key
            )
            assert again.duplicates == 2
            with pytest.raises(InputError):
                await client.ledger(name).bulk(Records(tmp_path / "absent.csv"), table="cars")


async def test_a_writer_who_may_not_read_still_gets_the_declaration():
    declaration = Declaration((Field("INT", "n"),))

    class WriteOnly:
        async def table(self, table):
            return SimpleNamespace(declaration=declaration)

        def scan(self, table, limit):
            raise Forbidden("no role")

    assert await read_target(WriteOnly(), "t") == ("t", declaration, None)
