"""`transact` with an idempotency key commits once, and returns only the result of that commit."""

import asyncio
import uuid
from decimal import Decimal
from functools import partial
from itertools import count

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import (
    BlockingClient,
    Client,
    CommittedEarlier,
    ConstraintViolation,
    Forbidden,
    IdempotencyKeyReused,
    Invalid,
    SigningKey,
    Transaction,
)
from stele.client.documents.open_transaction import TransactHints
from stele.client.transport.response import Answer
from stele.format.expiring_key import expiring_key
from tests.client.conftest import url_of
from tests.client.test_lost_answers import lossy
from tests.client.test_transact import increment
from tests.node.guarded import Guarded

_numbers = count()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Guarded(tmp_path_factory.mktemp("node"), {"access_control": True, "allow_erasure": True}) as served:
        yield served


@pytest.fixture
def books(node):
    with BlockingClient(node.url, token=node.admin) as client:
        client.create_ledger(name := f"books-{next(_numbers)}")
        found = client.ledger(name)
        found.create_table("invoices", ["amount DECIMAL(10, 2) CHECK (amount > 0)"])
        found.create_table("other")
        found.put("other", "counter", {"last": 0})
        yield found


def issue(transaction, **fields):
    number = transaction.update("other", "counter", add={"last": 1}).data["last"]
    transaction.put("invoices", str(number), {"amount": Decimal("1.5"), **fields})
    return number


def numbers(books):
    return [int(each.key) for each in books.scan("invoices")]


@pytest.mark.parametrize("key", ["a", expiring_key("a", 30)], ids=["lasting", "expiring"])
def test_a_restarted_program_gets_its_number_again(node, books, key):
    assert books.with_context({"try": 1}).transact(issue, idempotency_key=key) == 1
    assert books.transact(issue, idempotency_key="b") == 2
    with BlockingClient(node.url, token=node.admin) as restarted:
        assert restarted.ledger(books.name).with_context({"try": 2}).transact(issue, idempotency_key=key) == 1
    assert numbers(books) == [1, 2]
    assert books.get("other", "counter").data == {"last": 2}


def test_a_replay_sees_the_tables_and_indexes_of_its_time(books):
    def work(transaction):
        (found,) = transaction.query("SELECT VALUE COUNT(*) FROM invoices WHERE amount = 1.5")
        transaction.query("INSERT INTO invoices VALUE {'amount': 1.5} AT ?", str(found + 1))
        transaction.delete("other", "counter")
        transaction.commit()
        return found, transaction.id, transaction.committed

    books.transact(issue)
    books.query("CREATE INDEX by_amount ON invoices (amount)")
    first = books.transact(work, idempotency_key="a")
    for change in (
        "INSERT INTO invoices VALUE {'amount': 1.5}",
        "CREATE INDEX by_note ON invoices (note)",
        "DROP INDEX by_amount ON invoices",
        "ALTER TABLE invoices ADD CHECK (amount < 2)",
        "DROP TABLE invoices",
        "CREATE TABLE invoices",
    ):
        books.query(change)
        assert books.transact(work, idempotency_key="a") == first, change
    assert numbers(books) == []


def raises(transaction):
    issue(transaction)
    raise LookupError


def aborts(transaction):
    issue(transaction)
    transaction.abort()


def only_reads(transaction):
    transaction.get("other", "counter")


def test_a_run_without_a_commit_leaves_the_key_unused(books):
    with pytest.raises(LookupError):
        books.transact(raises, idempotency_key="a")
    with pytest.raises(ConstraintViolation):
        books.transact(partial(issue, amount=-1), idempotency_key="a")
    for work in (aborts, only_reads):
        books.transact(work, idempotency_key="a")
    assert books.transact(issue, idempotency_key="a") == 1


def test_a_replay_that_differs_names_the_first_commit(books):
    def random(transaction):
        return issue(transaction, token=str(uuid.uuid4()))

    books.transact(random, idempotency_key="a")
    for work in (random, raises, aborts, only_reads):
        with pytest.raises(CommittedEarlier) as caught:
            books.transact(work, idempotency_key="a")
        assert caught.value.committed.seq == books.get("invoices", "1").seq
        assert [each.key for each in caught.value.committed.revisions] == ["counter", "1"]
    assert numbers(books) == [1]


def test_an_erasure_does_not_free_the_key(node, books):
    books.transact(issue, idempotency_key="a")
    books.erase("other", "counter", versions=[0], reason="read by the function")
    with pytest.raises(CommittedEarlier):
        books.transact(issue, idempotency_key="a")
    books.erase("invoices", "1", versions=[0], reason="written by the function")
    with pytest.raises(CommittedEarlier) as caught:
        books.transact(issue, idempotency_key="a")
    assert caught.value.committed.revisions[-1].key == "1"
    assert books.get("other", "counter").data == {"last": 1}
    with (
        BlockingClient(node.url, token=node.token("other", "writer", ledger=books.name)) as client,
        pytest.raises(IdempotencyKeyReused) as refused,
    ):
        client.ledger(books.name).transact(pytest.fail, idempotency_key="a")
    assert not isinstance(refused.value, CommittedEarlier)


def test_an_erased_write_is_not_confirmed(books):
    books.transact(issue, idempotency_key="a")
    books.erase("invoices", "1", "all", reason="test", idempotency_key="b")
    with pytest.raises(CommittedEarlier):
        books.transact(issue, idempotency_key="a")
    with pytest.raises(IdempotencyKeyReused):
        books.transact(pytest.fail, idempotency_key="b")


def test_other_writes_and_principals_cannot_use_the_key(node, books):
    books.transact(issue, idempotency_key="a")
    books.put("other", "x", {}, idempotency_key="b")
    with pytest.raises(IdempotencyKeyReused):
        books.put("other", "x", {}, idempotency_key="a")
    with pytest.raises(IdempotencyKeyReused):
        books.transact(pytest.fail, idempotency_key="b")
    with pytest.raises(Invalid):
        books.transact(pytest.fail, idempotency_key="")
    for role, keys, error in (("writer", "a", IdempotencyKeyReused), ("reader", "az", Forbidden)):
        with BlockingClient(node.url, token=node.token(role, role, ledger=books.name)) as client:
            for key in keys:
                with pytest.raises(error) as caught:
                    client.ledger(books.name).transact(pytest.fail, idempotency_key=key)
                assert type(caught.value) is error
                assert caught.value.problem.tx is None


def test_signed_transactions_are_replayed(node, books):
    def work(transaction):
        transaction.query("UPDATE other SET last = last + 1")
        return transaction.get("other", "counter").data["last"]

    signer = SigningKey("ada", Ed25519PrivateKey.generate())
    with BlockingClient(node.url, token=node.admin) as client:
        signing = client.ledger(books.name, signer=signer)
        assert [signing.transact(work, idempotency_key=key) for key in "aba"] == [1, 2, 1]


@pytest.mark.system
async def test_racing_calls_commit_once_for_each_key(single, ledger):
    async with Client(url_of(single)) as client:
        here = client.ledger(ledger)
        told = await asyncio.gather(*(here.transact(increment, idempotency_key=key) for key in "abcd" * 4))
        assert told == told[:4] * 4
        assert sorted(told[:4]) == [1, 2, 3, 4]
        assert (await here.get("cars", "count")).data == {"n": 4}


@pytest.mark.parametrize("is_lost", [False, True])
async def test_the_loser_of_a_race_does_not_get_its_own_result(single, ledger, is_lost):
    async with lossy(single) as (between, client, _):
        here, runs = client.ledger(ledger), count()

        async def overtaken(transaction):
            await transaction.put("cars", "loser", {})  # It has read nothing, so nothing conflicts.
            if next(runs) == 0:
                await here.transact(increment, idempotency_key="a")
                if is_lost:
                    between.lose("POST")

        with pytest.raises(CommittedEarlier):
            await here.transact(overtaken, idempotency_key="a")
        assert [each.key async for each in here.scan("cars")] == ["count"]


async def test_a_leader_that_ignores_the_key_is_refused():
    async def old_leader(request):
        return Answer(201, {}, b'{"session":"%b","read_seq":0}' % (b"0" * 32))

    with pytest.raises(Invalid):
        await Transaction(old_leader, "/v1/ledgers/x", TransactHints(), print).begin_with_key("a")
