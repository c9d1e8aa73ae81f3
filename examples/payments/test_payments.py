"""Tests of the service. `stele_ledger` is an empty ledger on a real node."""

import asyncio
import subprocess
import sys
from decimal import Decimal
from pathlib import Path

import pytest
import pytest_asyncio
from aiohttp.test_utils import TestClient, TestServer

import books
import service
from stele.client import (
    ConstraintViolation,
    Invalid,
    NotFound,
    OutcomeUnknown,
    Unauthenticated,
    WriteOnceViolation,
)

pytestmark = [pytest.mark.system, pytest.mark.asyncio]

SCHEMA = Path(__file__).with_name("schema")


@pytest.fixture(autouse=True)
def tables(stele_blocking_ledger):
    stele_blocking_ledger.apply_schema(SCHEMA)


@pytest_asyncio.fixture
async def http(stele_ledger):
    """A client of the service. The account `shop` has 100.00 from `bank`, and `supplier` has nothing."""
    async with TestClient(TestServer(await service.create_app(stele_ledger))) as client:
        await client.put("/accounts/bank", json={"external": True})
        await client.put("/accounts/shop")
        await client.put("/accounts/supplier")
        assert await pay(client, "deposit", "100", "bank", "shop") == 201
        yield client


async def pay(http, reference, amount, payer="shop", payee="supplier"):
    payment = {"payer": payer, "payee": payee, "amount": amount}
    return (await http.put(f"/payments/{reference}", json=payment)).status


async def get(http, path, **query):
    return await (await http.get(path, params=query, raise_for_status=True)).json()


async def balances(http):
    return [(await get(http, f"/accounts/{name}"))["balance"] for name in ("bank", "shop", "supplier")]


async def test_amounts_are_exact(http, stele_ledger):
    large = "1234567890123456789012345678901234"
    assert await pay(http, "large", f"{large}.01", "bank") == 201
    assert await pay(http, "small", "0.1") == 201
    assert await balances(http) == ["-1234567890123456789012345678901334.01", "99.90", f"{large}.11"]
    assert await stele_ledger.query("SELECT SUM(amount) AS total FROM postings") == [{"total": 0}]


async def test_concurrent_payments_cannot_overdraw(http, stele_ledger):
    statuses = await asyncio.gather(*(pay(http, f"p{number}", "30") for number in range(5)))
    assert sorted(statuses) == [201, 201, 201, 422, 422]
    assert await pay(http, "too-much", "10.01") == 422
    assert await pay(http, "the-rest", "10.00") == 201
    assert await balances(http) == ["-100.00", "0.00", "100.00"]
    assert await stele_ledger.query("SELECT COUNT(*) AS n FROM entries") == [{"n": 5}]


async def test_a_reference_is_booked_once(http):
    statuses = await asyncio.gather(*(pay(http, "rent", "60.5") for _ in range(5)))
    assert sorted(statuses) == [200, 200, 200, 200, 201]
    assert await pay(http, "rent", "60.50") == 200
    assert await pay(http, "rent", "60.51") == 409
    assert await pay(http, "rent", "60.50", payer="bank") == 409
    assert await balances(http) == ["-100.00", "39.50", "60.50"]


@pytest.mark.parametrize("kind", [OutcomeUnknown, NotFound, Invalid, Unauthenticated])
async def test_a_payment_in_doubt_can_be_repeated(http, monkeypatch, kind):
    transfer = books.transfer

    async def lose_response(*arguments):
        await transfer(*arguments)
        error = kind("the attempt after a lost response has failed")
        error.may_have_happened = True
        raise error

    with monkeypatch.context() as patch:
        patch.setattr(books, "transfer", lose_response)
        assert await pay(http, "rent", "10") == 503
    assert await pay(http, "rent", "10") == 200
    assert await balances(http) == ["-100.00", "90.00", "10.00"]


async def test_a_reopened_account_keeps_the_books(http):
    assert (await http.put("/accounts/shop")).status == 200
    assert (await http.put("/accounts/shop", json={"external": True})).status == 409
    assert await balances(http) == ["-100.00", "100.00", "0.00"]


async def test_bad_input_is_refused(http):
    for amount in (0.1, 1, None, "", "-1", "1.005", "1e2", "1,00", "NaN", "1\n", "9" * 37):
        assert await pay(http, "bad", amount) == 400, amount
    for body in (b"", b"{", b"[]", b'{"payer": "\xff"}', b'{"amont": "1"}'):
        assert (await http.put("/payments/bad", data=body)).status == 400, body
    for query in ("after=x", "after=-1", "limit=0", "limit=1001"):
        assert (await http.get(f"/accounts/shop/statement?{query}")).status == 400, query
    for path in ("/accounts/nobody", "/accounts/nobody/statement", "/payments/bad/receipt"):
        assert (await http.get(path)).status == 404, path
    assert await pay(http, "x" * 65, "1") == 400
    assert await pay(http, "bad", "0.00") == 422
    assert await pay(http, "bad", "1", payee="shop") == 422
    assert await pay(http, "bad", "1", payee="nobody") == 422
    assert await pay(http, "overflow", "9" * 36, "bank") == 422
    assert await balances(http) == ["-100.00", "100.00", "0.00"]


async def test_the_rules_bind_other_programs(http, stele_ledger):
    legs = [{"account": "shop", "amount": Decimal("-1.00")}, {"account": "bank", "amount": Decimal("0.99")}]
    with pytest.raises(ConstraintViolation) as refused:
        await stele_ledger.put("entries", "lopsided", {"legs": legs})
    assert refused.value.rule == "balanced"
    with pytest.raises(WriteOnceViolation):
        await stele_ledger.delete("entries", "deposit")
    with pytest.raises(WriteOnceViolation):
        await stele_ledger.query("UPDATE postings SET amount = 0")


async def test_pages_skip_and_repeat_nothing_while_payments_arrive(http, stele_ledger):
    for number in range(8):
        await pay(http, f"early-{number}", "1")
    postings, after = [], 0
    while after is not None:
        page = await get(http, "/accounts/shop/statement", after=after, limit=4)
        postings += page["postings"]
        await pay(http, f"late-{after}", "1")
        after = page["next"]
    assert [each["number"] for each in postings] == list(range(1, 12))
    assert postings[-1] == {"number": 11, "reference": "late-4", "amount": "-1.00", "balance": "90.00"}
    plan = str(await stele_ledger.query(f"EXPLAIN {books.STATEMENT}", "shop", 0, 4))
    assert "by_account" in plan
    assert "SORT" not in plan


async def test_a_receipt_verifies_offline(http, stele_policy, tmp_path):
    def verify(receipt):
        (tmp_path / "receipt.json").write_bytes(receipt)
        command = [sys.executable, "-m", "stele.cli", "verify", "receipt.json", "--policy", "trust.policy"]
        return subprocess.run(command, cwd=tmp_path).returncode

    (tmp_path / "trust.policy").write_text(stele_policy)
    receipt = await (await http.get("/payments/deposit/receipt")).read()
    assert verify(receipt) == 0
    assert verify(receipt.replace(b"100.00", b"900.00")) == 6
