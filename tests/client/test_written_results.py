"""A result that is written in place of its data is refused."""

from datetime import date

import pytest

from stele.client import BulkLine, Invalid, Put, Update, Write
from tests.client.test_attachments import ledger, node

__all__ = ["ledger", "node"]

pytestmark = pytest.mark.system

WRITES = {
    "put": lambda ledger, data: ledger.put("people", "q", data),
    "add": lambda ledger, data: ledger.add("people", data),
    "update": lambda ledger, data: ledger.update("people", "p", set=data),
    "write": lambda ledger, data: ledger.write([Put("people", "q", data)]),
    "write an update": lambda ledger, data: ledger.write([Update("people", "p", set=data)]),
    "batch": lambda ledger, data: ledger.write_many([Write([Put("people", "q", data)])]),
    "bulk": lambda ledger, data: ledger.bulk([BulkLine("q", data)], table="people"),
    "transaction": lambda ledger, data: ledger.transact(lambda tx: tx.put("people", "q", data)),
    "statement": lambda ledger, data: ledger.query("INSERT INTO people VALUE ?", data),
    "attach": lambda ledger, data: ledger.attach("people", "q", b"scan", name="a", data=data),
}


@pytest.mark.parametrize("write", WRITES.values(), ids=list(WRITES))
async def test_every_writing_call_refuses_it(ledger, write):
    await ledger.put("people", "p", {"n": 1})
    document = await ledger.get("people", "p")
    with pytest.raises(Invalid, match=r"`\.data`"):
        await write(ledger, document)
    for data in (document.data, dict(document), {"before": document}):
        await write(ledger, data)


async def test_revisions_and_documents_of_transactions_are_refused_too(ledger):
    async def copy(tx):
        await tx.put("people", "q", await tx.get("people", "p"))

    await ledger.put("people", "p", {"n": 1})
    with pytest.raises(Invalid):
        await ledger.transact(copy)
    with pytest.raises(Invalid):
        await ledger.put("people", "q", await anext(aiter(ledger.history("people", "p"))))


async def test_keys_and_times_of_other_types_are_invalid(ledger):
    with pytest.raises(Invalid, match="not int"):
        await ledger.erase("people", 1, "all", reason="test")
    with pytest.raises(Invalid, match="not date"):
        await ledger.get("people", "p", as_of=date(2026, 1, 1))
