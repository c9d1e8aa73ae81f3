"""Updates and batches, through the client and a node."""

import asyncio
from decimal import Decimal

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import (
    BlockingClient,
    Client,
    Committed,
    ConditionFailed,
    ConstraintViolation,
    Delete,
    Gone,
    IdempotencyKeyReused,
    Invalid,
    NotFound,
    OutcomeUnknown,
    Put,
    SigningKey,
    TrustPolicy,
    Unavailable,
    Update,
    VersionIs,
    VersionMismatch,
    Write,
    WriteOnceViolation,
)
from storage import limits
from tests.client.refused import outcomes_of
from tests.node.served import ServedNode


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("updates")) as served:
        yield served


@pytest.fixture
async def books(node, request):
    async with Client(node.url, trust=TrustPolicy.on_first_use()) as client:
        ledger = client.ledger(node.ledger(f"books{len(await client.ledgers())}"))
        await ledger.create_table("accounts", ["balance DECIMAL(38, 2) NOT NULL CHECK (balance >= 0)"])
        await ledger.create_table("postings", write_once=True)
        await ledger.write([Put("accounts", name, {"balance": 100}) for name in "ab"])
        yield ledger


def transfer(reference, amount):
    return [
        Update("accounts", "a", add={"balance": -Decimal(amount)}),
        Update("accounts", "b", add={"balance": Decimal(amount)}),
        Put("postings", reference, {"amount": amount}),
    ]


async def balances(ledger):
    return [str((await ledger.get("accounts", name)).data["balance"]) for name in "ab"]


async def test_concurrent_transfers_never_conflict_or_overdraw(books):
    await books.create_index("accounts", "by_balance", ["balance"])
    found = await asyncio.gather(
        *(books.write(transfer(f"p{n}", "3.01")) for n in range(40)), return_exceptions=True
    )
    done = [each for each in found if isinstance(each, Committed)]
    assert {type(each) for each in found} == {Committed, ConstraintViolation}
    assert sorted(each.revisions[1].data["balance"] for each in done) == [
        100 + n * Decimal("3.01") for n in range(1, 34)
    ]
    assert await balances(books) == ["0.67", "199.33"]
    assert await books.query("SELECT VALUE id FROM accounts BY id WHERE balance = 0.67") == ["a"]


async def test_a_repeated_update_gets_its_first_values_until_they_are_erased(node, books):
    async def update(amount=1):
        return await books.update(
            "accounts", "a", add={"balance": amount}, set={"n": 1}, idempotency_key="once"
        )

    first = await update()
    await books.update("accounts", "a", add={"balance": 5}, remove=["n"])
    assert await update() == first
    assert (first.data, await balances(books)) == (
        {"balance": Decimal("101.00"), "n": 1},
        ["106.00", "100.00"],
    )
    with pytest.raises(IdempotencyKeyReused):
        await update(2)


async def test_updates_see_earlier_operations_and_obey_conditions(books):
    add = Update("accounts", "c", add={"balance": 1})
    done = await books.write([Put("accounts", "c", {"balance": 1}), add, add])
    assert [each.data for each in done.revisions] == [None, {"balance": 2}, {"balance": 3}]
    with pytest.raises(NotFound):
        await books.write([Delete("accounts", "c"), add])
    with pytest.raises(ConditionFailed):
        await books.write([add], conditions=[VersionIs("accounts", "c", 0)])
    with pytest.raises(VersionMismatch):
        await books.update("accounts", "c", add={"balance": 1}, if_version=0)
    await books.delete("accounts", "c")
    with pytest.raises(Gone):
        await books.write([add])


async def test_what_cannot_be_updated(node, books):
    await books.put("postings", "p", {"n": 1})
    for error, table, key, parts in [
        (WriteOnceViolation, "postings", "p", {"add": {"n": 1}}),
        (NotFound, "accounts", "nobody", {"add": {"balance": 1}}),
        (NotFound, "nothing", "a", {"add": {"balance": 1}}),
        (ConstraintViolation, "accounts", "a", {"add": {"balanse": 1}}),
        (ConstraintViolation, "accounts", "a", {"remove": ["balance"]}),
        (Invalid, "accounts", "a", {"add": {"balance": "lots"}}),
        (Invalid, "accounts", "a", {"set": {"legs[0]": 1}}),
        (Invalid, "accounts", "a", {}),
    ]:
        with pytest.raises(error):
            await books.update(table, key, **parts)
    async with Client(node.url) as client:
        signed = client.ledger(books.name, signer=SigningKey("ada", Ed25519PrivateKey.generate()))
        with pytest.raises(Invalid):
            await signed.write(transfer("p2", "1"))
    assert await balances(books) == ["100.00", "100.00"]


async def test_long_numbers_keep_their_digits(node, books):
    path = f"/v1/ledgers/{books.name}/tables/accounts/documents/a"
    found = await asyncio.to_thread(node.ask, "PATCH", path, b'{"add": {"balance": 12345678901234567890.01}}')
    assert found.json["data"] == {"balance": "12345678901234567990.01"}


async def test_the_bytes_that_a_transaction_updates_are_bounded(books):
    await books.put("cars", "big", {"n": 0, "text": "x" * 1_000_000})
    count = limits.UPDATED_SIZE_BYTES_MAX // 1_000_000
    add = Update("cars", "big", add={"n": 1})
    (refused, *others) = await outcomes_of(
        books.write_many([Write([add] * (count + 1)), *[Write([add] * 3)] * 4])
    )
    assert refused.problem.slug == "rule-refused"
    assert {type(each) for each in others} == {Committed}
    assert (await books.get("cars", "big")).data["n"] == 12


async def test_each_transaction_of_a_batch_has_its_own_outcome(books):
    writes = [
        Write(transfer("p1", "60"), idempotency_key="k1"),
        Write(transfer("p2", "60")),
        Write(transfer("p1", "1")),
        Write(transfer("p3", "1"), [VersionIs("accounts", "a", 0)]),
        Write(transfer("p4", "40"), idempotency_key="k4"),
    ]
    found = await outcomes_of(books.write_many(writes))
    assert [type(each) for each in found] == [
        Committed,
        ConstraintViolation,
        WriteOnceViolation,
        ConditionFailed,
        Committed,
    ]
    assert (found[1].rule, found[4].seq - found[0].seq) == ("balance_check", 1)
    assert await books.write_many([writes[4], writes[0]]) == [found[4], found[0]]
    assert await books.write_many([]) == []
    with pytest.raises(Invalid, match=r"transactions\[1\]"):
        await books.write_many([Write([Put("cars", "k", {})]), Write([Update("accounts", "a")])])
    with pytest.raises(NotFound):
        await books.get("cars", "k")
    assert await balances(books) == ["0.00", "200.00"]


async def test_a_batch_without_a_response_keeps_its_keys(books, monkeypatch):
    call = books._session.call

    async def lost(request):
        await call(request)
        error = Unavailable("no answer")
        error.may_have_happened = True
        raise error

    with monkeypatch.context() as patched:
        patched.setattr(books._session, "call", lost)
        found = await outcomes_of(books.write_many([Write(transfer(name, "1")) for name in ("p1", "p2")]))
    assert {type(each) for each in found} == {OutcomeUnknown}
    again = [
        Write(transfer(name, "1"), idempotency_key=each.idempotency_key)
        for name, each in zip(("p1", "p2"), found, strict=True)
    ]
    assert {type(each) for each in await books.write_many(again)} == {Committed}
    assert await balances(books) == ["98.00", "102.00"]


async def test_an_update_in_an_interactive_transaction(books):
    async def work(transaction):
        await transaction.put("accounts", "c", {"balance": 1})
        return (await transaction.update("accounts", "c", add={"balance": "0.5"})).data

    assert await books.transact(work) == {"balance": Decimal("1.50")}
    assert (await books.get("accounts", "c")).version == 0


def test_a_repeated_commit_names_the_broken_rule_again(node):
    base = f"/v1/ledgers/{node.ledger('repeated')}"
    with BlockingClient(node.url) as client:
        client.ledger("repeated").create_table("accounts", ["balance INT CHECK (balance >= 0)"])
    session = f"{base}/sessions/{node.ask('POST', f'{base}/sessions').json['session']}"
    assert node.ask("PUT", f"{session}/tables/accounts/documents/a", {"balance": -1}).status == 204
    refusals = [node.ask("POST", f"{session}/commit").json for _ in range(2)]
    assert [(each.get("field"), each.get("rule")) for each in refusals] == [("balance", "balance_check")] * 2
