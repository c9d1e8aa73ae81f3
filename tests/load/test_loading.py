"""Files are loaded from Python, with both clients."""

from decimal import Decimal
from types import SimpleNamespace

import pytest

from stele.client import BlockingClient, Client, Forbidden, LinesRefused
from stele.client.bulk.target import read_target
from stele.load import InputError, LoadOptions, Records
from stele.rules.declaration import Declaration, Field
from tests.node.served import ServedNode


async def test_a_file_is_loaded_and_repeated(tmp_path):
    path, notices = tmp_path / "cars.csv", []
    path.write_text("vin,make,price\na,VW,3.10\n,Kia,4\nb,BMW,5\nGrand total,,12.10\n")
    records = Records(path, LoadOptions(key="vin"), warn=notices.append)
    with ServedNode(tmp_path) as node:
        name = node.ledger("shop")
        with BlockingClient(node.url) as client:
            with pytest.raises(LinesRefused) as refused:
                client.ledger(name).bulk(records, table="cars")
            report = refused.value.report
            assert client.ledger(name).get("cars", "a").data == {"vin": "a", "make": "VW", "price": 3.1}
        (refusal,) = records.refusals(report)
        assert (report.accepted, refusal.line, report.left_out, len(notices)) == (2, 2, 1, 1)
        assert "'vin'" in refusal.problem.detail
        async with Client(node.url) as client:
            with pytest.raises(LinesRefused) as again:
                await client.ledger(name).bulk(records, table="cars", idempotency_key=report.idempotency_key)
            assert (again.value.report.duplicates, again.value.report.left_out) == (2, 1)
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
            return SimpleNamespace(declaration=declaration, sql=None)

        def scan(self, table, **_):
            raise Forbidden("no role")

    target = await read_target(WriteOnly(), WriteOnly(), "t")
    assert (target.declaration, target.documents) == (declaration, None)


async def test_numbered_keys_replace_no_document_anywhere_in_the_table(tmp_path, monkeypatch):
    def records(template, *rows, **flags):
        (tmp_path / "x.csv").write_text("\n".join(["text,n", *rows]))
        return Records(tmp_path / "x.csv", LoadOptions(key_template=template, **flags))

    monkeypatch.setattr("stele.client.bulk.target.SAMPLE_DOCUMENTS_MAX", 2)
    march, april = ["x,1.0", "x,5.25", "x,7"], ["x,1", "x,5.25", "x,8"]
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        ledger = client.ledger(node.ledger("shop", "t"))
        for template in ("a-{#}", "z-{#}", "z-{#}"):
            ledger.bulk(records(template, *march), table="t")
        with pytest.raises(InputError, match="'z-3'"):
            ledger.bulk(records("z-{#}", *april), table="t")
        async with Client(node.url) as other:
            with pytest.raises(InputError, match="'z-3'"):
                await other.ledger(ledger.name).bulk(records("z-{#}", *april), table="t")
        assert ledger.get("t", "z-3").data["n"] == 7
        assert ledger.bulk(records("z-{#}", *april, replace=True), table="t").replaced == 3
