"""After a slip in its function, `transact` commits at most once, never in part, and says what happened."""

import asyncio
import inspect
import itertools
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass
from datetime import date
from functools import partial
from types import SimpleNamespace
from unittest.mock import create_autospec

import msgspec
import pydantic
import pytest

from stele.client import (
    BulkLine,
    Client,
    ConditionFailed,
    Invalid,
    NotFound,
    OwnWriteConflict,
    Put,
    Transaction,
    TransactionCommitted,
    TrustPolicy,
    Unavailable,
    Update,
    VersionIs,
    Write,
)
from stele.client.bridge import LoopThread
from tests.client.accounts import DEBIT, balances, credit, debit, elsewhere
from tests.client.conftest import url_of
from tests.client.test_signed_writes import ADA

pytestmark = [pytest.mark.system, pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")]


@pytest.fixture
async def signed(single, accounts):
    async with Client(url_of(single), trust=TrustPolicy.on_first_use()) as client:
        yield client.ledger(accounts, signer=ADA)


# The commit


@pytest.mark.parametrize("key", [None, "order-1"])
@pytest.mark.parametrize(
    "later",
    [lambda tx: tx.get("t", "a"), lambda tx: tx.put("t", "b", {}), credit],
)
async def test_a_call_after_the_commit_names_it(books, later, key):
    async def pay(tx):
        await tx.get("t", "a")
        await tx.put("t", "a", {"n": 990})
        await tx.commit()
        await later(tx)

    with pytest.raises(TransactionCommitted) as raised:
        await books.transact(pay, idempotency_key=key)
    assert raised.value.may_have_happened
    assert raised.value.committed.seq == (await books.get("t", "a")).seq
    assert await balances(books) == [990, 0]


async def test_an_abort_after_the_commit_is_logged(books, caplog):
    async def pay(tx):
        await debit(tx)
        await tx.commit()
        await tx.abort()

    await books.transact(pay)
    assert (await books.get("t", "a")).tx in caplog.text
    assert await balances(books) == [990, 0]


async def test_commit_may_be_the_last_call(books, signed):
    runs = []

    async def work(tx):
        runs.append(await tx.query(statement))
        await tx.commit()

    for statement, ledger in itertools.product((DEBIT, "SELECT * FROM t"), (books, signed)):  # noqa: B007
        await ledger.transact(work)
    assert (len(runs), await balances(books)) == (4, [980, 0])


@pytest.mark.parametrize(("error", "seen"), [(LookupError, LookupError), (Unavailable, TransactionCommitted)])
def test_an_error_after_the_commit_names_it(blocking_books, error, seen):
    def pay(tx):
        debit(tx)
        tx.commit()
        raise error("later")

    with pytest.raises(seen) as raised:
        blocking_books.transact(pay)
    assert raised.match(blocking_books.get("t", "a").tx)


async def test_an_explicit_transaction_may_be_aborted_in_finally(books):
    tx = await books.begin()
    await debit(tx)
    await tx.commit()
    await tx.commit()
    await tx.abort()
    with pytest.raises(TransactionCommitted):
        await credit(tx)
    assert await balances(books) == [990, 0]


async def test_a_refusal_after_the_commit_admits_it(books):
    async def pay(tx):
        await debit(tx)
        await tx.commit()
        await books.get("t", "none")

    with pytest.raises(NotFound) as raised:
        await books.transact(pay)
    assert raised.value.may_have_happened


# Calls that are not awaited


async def helper(tx):
    found = await tx.get("t", "b")
    await tx.put("t", "b", {"n": found.data["n"] + 10})


async def method(self):
    await credit(self.tx)


@dataclass(slots=True)
class Repository:
    tx: Transaction


async def scanning_helper(tx):
    async for _ in tx.scan("t", prefix="b"):
        await credit(tx)


async def slow_helper(tx):
    await tx.put("t", "c", {})
    await asyncio.Event().wait()


@pytest.mark.parametrize(
    "slip",
    [
        lambda tx, kept: credit(tx) and None,
        lambda tx, kept: credit(tx),
        lambda tx, kept: kept.append(credit(tx)),
        lambda tx, kept: kept.append(asyncio.create_task(credit(tx))),
        lambda tx, kept: helper(tx) and None,
        lambda tx, kept: helper(tx),
        lambda tx, kept: kept.append(asyncio.create_task(helper(tx))),
        lambda tx, kept: method(SimpleNamespace(tx=tx)) and None,
        lambda tx, kept: method(Repository(tx)) and None,
        lambda tx, kept: (1, helper(tx)),
        lambda tx, kept: kept.append(tx.query(DEBIT)),
        lambda tx, kept: kept.append(asyncio.create_task(scanning_helper(tx))),
        lambda tx, kept: tx.abort() and None,
        lambda tx, kept: (credit(tx) for _ in "x"),
    ],
)
async def test_a_forgotten_await_prevents_the_commit(books, slip):
    kept = []

    async def pay(tx):
        await debit(tx)
        return slip(tx, kept)

    with pytest.raises(Invalid):
        await books.transact(pay)
    await asyncio.gather(*kept, return_exceptions=True)
    assert await balances(books) == [1000, 0]


@pytest.mark.parametrize(
    ("call", "expected"),
    [
        (credit, [990, 10]),
        (helper, [1000, 0]),
        (slow_helper, [1000, 0]),
        (lambda tx: tx.get("t", "none"), [1000, 0]),
        (lambda tx: tx.delete("t", "none"), [1000, 0]),
    ],
)
async def test_a_running_task_is_committed_only_if_it_completes(books, call, expected):
    tasks = []

    async def pay(tx):
        await debit(tx)
        tasks.append(asyncio.create_task(call(tx)))
        await asyncio.sleep(0)

    with suppress(Invalid):
        await books.transact(pay)
    tasks[0].cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    assert await balances(books) == expected


async def test_a_refusal_prevents_the_commit_unless_the_function_has_seen_it(books):
    async def pay(tx):
        task = asyncio.create_task(tx.delete("t", "none"))
        await asyncio.wait([task])
        if is_seen:
            assert isinstance(task.exception(), NotFound)
        await debit(tx)

    is_seen = False
    with pytest.raises(Invalid):
        await books.transact(pay)
    is_seen = True
    await books.transact(pay)
    assert await balances(books) == [990, 0]


def test_a_generator_is_refused_only_if_it_uses_the_transaction(blocking_books):
    def pay(tx):
        yield debit(tx)

    with pytest.raises(Invalid):
        blocking_books.transact(pay)
    found = blocking_books.transact(lambda tx: (tx.id and each.key for each in list(tx.scan("t"))))
    assert list(found) == ["a", "b"]


async def test_the_methods_stay_coroutine_functions(books):
    async with await books.begin() as tx:
        assert inspect.iscoroutinefunction(tx.put)
    await create_autospec(Transaction, instance=True).put("t", "a", {})


# Interruptions


async def test_a_cancelled_write_ends_the_run_and_a_cancelled_read_does_not(books):
    cancelled = [debit, lambda tx: tx.get("t", "a")]

    async def pay(tx):
        await credit(tx)
        with suppress(TimeoutError):
            async with asyncio.timeout(0):
                await cancelled.pop(0)(tx)
        await debit(tx)

    await books.transact(pay)
    assert (cancelled, await balances(books)) == ([], [990, 10])


@pytest.mark.parametrize("write", [debit, lambda tx: tx.query(DEBIT)])
def test_an_interrupt_after_the_response_prevents_the_commit(blocking_books, monkeypatch, write):
    def interrupted(self, future, timeout_s):
        future.result()
        raise KeyboardInterrupt

    tx = blocking_books.begin()
    with monkeypatch.context() as patch, suppress(KeyboardInterrupt):
        patch.setattr(LoopThread, "wait", interrupted)
        write(tx)
    with pytest.raises(type(tx.failure)):
        tx.commit()
    assert blocking_books.get("t", "a").data == {"n": 1000}


# Writes outside the transaction

OUTSIDE = {
    "update": debit,
    "statement": lambda ledger: ledger.query(DEBIT),
    "returning": lambda ledger: ledger.query(f"{DEBIT} RETURNING n"),
    "write": lambda ledger: ledger.write([Update("t", "a", add={"n": -10})]),
    "many": lambda ledger: ledger.write_many([Write([Update("t", "a", add={"n": -10})])]),
    "nested": lambda ledger: ledger.transact(debit),
    "context": lambda ledger: debit(ledger.with_context({"user": "u"})),
}
READS = {
    "get": lambda tx: tx.get("t", "a"),
    "update": debit,
    "scan": lambda tx: list(tx.scan("t", prefix="a")),
    "by key": lambda tx: tx.query("SELECT * FROM t BY id WHERE id = 'a'"),
    "all": lambda tx: tx.query("SELECT * FROM t"),
}


@pytest.mark.parametrize("name", OUTSIDE)
@pytest.mark.parametrize("read", READS)
def test_no_rerun_after_a_conflict_with_an_own_write(blocking_books, read, name):
    def pay(tx):
        runs.append(READS[read](tx))
        OUTSIDE[name](blocking_books)
        credit(tx)

    runs = []
    with pytest.raises(OwnWriteConflict) as raised:
        blocking_books.transact(pay)
    assert raised.value.may_have_happened
    assert len(runs) == (2 if read == "all" or name == "returning" else 1)
    assert [each.data["n"] for each in blocking_books.scan("t")] == [990, 0]


@pytest.mark.parametrize(
    "write",
    [
        lambda books, other: asyncio.gather(debit(books)),
        lambda books, other: other.query(DEBIT),
        lambda books, other: books.query(DEBIT, idempotency_key=uuid.uuid4()),
        lambda books, other: books.bulk([BulkLine(key="a", data={"n": 990})], table="t"),
    ],
)
async def test_a_write_that_may_be_deliberate_is_not_repeated(books, signed, write):
    async def pay(tx):
        await tx.get("t", "a")
        with suppress(OwnWriteConflict):
            await write(books, signed)
        await credit(tx)

    with pytest.raises(OwnWriteConflict):
        await books.transact(pay)
    assert ((await books.get("t", "a")).version, await balances(books)) == (1, [990, 0])


@pytest.mark.parametrize(
    "convert",
    [
        lambda ledger, version: ledger.put("t", "a", {"n": 5}, if_version=version),
        lambda ledger, version: ledger.write(
            [Put("t", "a", {"n": 5})], conditions=[VersionIs("t", "a", version)]
        ),
    ],
)
@pytest.mark.parametrize("is_signed", [False, True])
async def test_a_conditional_outside_write_is_made_once(books, signed, convert, is_signed):
    ledger = signed if is_signed else books

    async def pay(tx, always=False):
        found = await tx.get("t", "a")
        if always or found.data["n"] == 1000:
            await convert(ledger, found.version)
        await tx.put("t", "b", found.data)

    await ledger.transact(pay)
    with pytest.raises(OwnWriteConflict):
        await ledger.transact(partial(pay, always=True))
    assert ((await books.get("t", "a")).version, await balances(books)) == (2, [5, 5])


async def test_a_missing_document_may_be_created_outside(books):
    async def pay(tx):
        try:
            await tx.get("t", "account")
        except NotFound:
            await books.put("t", "account", {})
        await books.add("cars", {}, idempotency_key="add")
        await books.query("INSERT INTO cars VALUE {}", idempotency_key="insert")
        await books.transact(lambda other: other.get("t", "a"))
        await debit(tx)

    await books.transact(pay)
    assert await balances(books) == [990, 0]


@pytest.mark.parametrize("end", [lambda tx: tx.get("t", "a"), Transaction.abort, Transaction.commit])
async def test_an_outside_write_is_not_mistaken_for_the_finished_work(books, end):
    async def pay(tx):
        await tx.put("cars", "log", {})
        try:
            await tx.get("t", "payment")
        except NotFound:
            await books.put("t", "payment", {})
            await debit(tx)
        else:
            await end(tx)

    with pytest.raises(OwnWriteConflict):
        await books.transact(pay)
    assert [each async for each in books.scan("cars")] == []


async def test_a_task_of_the_function_is_not_mistaken_for_another_writer(books):
    async def pay(tx):
        if (await tx.get("t", "a")).data["n"] == 1000:
            await asyncio.gather(debit(books), credit(tx))

    with pytest.raises(OwnWriteConflict):
        await books.transact(pay)


async def test_another_conflict_does_not_hide_an_own_write(books):
    async def pay(tx):
        await tx.query("UPDATE t BY id SET seen = 1 WHERE id IN (?, ?)", "a", "b")
        await credit(books)
        await elsewhere(debit(books))

    with pytest.raises(OwnWriteConflict):
        await books.transact(pay)
    assert await balances(books) == [990, 10]


async def test_an_outside_write_with_a_fixed_key_keeps_working(books):
    async def pay(tx):
        await tx.get("t", "a")
        await books.query(DEBIT, idempotency_key="fee-1")
        await credit(tx)

    await books.transact(pay)
    assert await balances(books) == [990, 10]


@pytest.mark.parametrize("read", ["get", "by key"])
async def test_other_writers_cause_reruns_beside_outside_writes(books, read):
    runs = []

    async def pay(tx):
        await books.update("t", "a", set={"seen": True}, idempotency_key="1")  # It precedes the snapshot.
        runs.append(await READS[read](tx))
        await books.put("t", "log", {}, idempotency_key=f"run-{len(runs)}")
        await books.put("cars", "a", {}, idempotency_key="2")
        await books.query("INSERT INTO t VALUE {'note': 1}", idempotency_key="3")
        if len(runs) < 3:
            await elsewhere(debit(books))
        await credit(tx)

    await books.transact(pay)
    assert (len(runs), await balances(books)) == (3, [980, 10])


def test_endless_conflicts_do_not_deny_the_writes_of_other_threads(blocking_books, monkeypatch):
    monkeypatch.setattr("stele.client.documents.reruns.Reruns.next_wait_s", lambda _: None)

    def pay(tx):
        tx.get("t", "a")
        pool.submit(Context().run, debit, blocking_books).result()
        credit(tx)

    with ThreadPoolExecutor(1) as pool, pytest.raises(ConditionFailed) as raised:
        blocking_books.transact(pay)
    assert "nothing was written" not in str(raised.value).lower()


async def test_an_error_admits_outside_writes(books):
    async def pay(tx):
        await debit(books)
        await tx.get("t", "none")

    with pytest.raises(NotFound) as raised:
        await books.transact(pay)
    assert raised.value.may_have_happened


# The id and the snapshot


@pytest.mark.parametrize("has_run_without", [False, True])
async def test_the_id_causes_no_rerun(books, has_run_without):
    async def load(tx):
        for key in rows:
            await tx.put("cars", key, {"tx": tx.id})
        await tx.get("t", "a")

    rows = []
    if has_run_without:
        await books.transact(load)
    rows = iter("xyz")
    await books.transact(load)
    found = [await books.get("cars", key) for key in "xyz"]
    assert {each.data["tx"] for each in found} == {found[0].tx}


@pytest.mark.parametrize("is_first", [False, True])
async def test_read_seq_causes_no_rerun(books, is_first):
    rows = iter("xyz")

    async def load(tx):
        for key in rows:
            await tx.put("cars", key, {"seq": is_first and tx.read_seq})
        return tx.read_seq

    assert await books.transact(load) == (await books.get("cars", "x")).seq - 1


async def test_read_seq_stays_true_on_a_busy_document(books):
    with suppress(ConditionFailed):
        async with await books.begin() as tx:
            await debit(tx)
            await debit(books)
    writes = [debit]

    async def work(tx):
        await tx.get("t", "b")
        read_seq = tx.read_seq
        if writes:
            await elsewhere(writes.pop()(books))
        return read_seq, (await tx.get("t", "a")).data

    read_seq, data = await books.transact(work)
    assert (await books.get("t", "a", as_of_seq=read_seq)).data == data


@pytest.mark.parametrize("name", ["id", "read_seq"])
def test_a_blocking_function_gets_both_at_once(blocking_books, name):
    rows = iter("xyz")
    blocking_books.transact(lambda tx: [tx.put("cars", key, {name: getattr(tx, name)}) for key in rows])
    assert [each.key for each in blocking_books.scan("cars")] == ["x", "y", "z"]


# Values and endings


async def test_a_document_is_encoded_when_its_call_starts(books, signed):
    async def stored(write):
        data, tasks = {}, []
        for data["n"] in range(3):
            tasks.append(asyncio.create_task(write(str(data["n"]), data)))
            await asyncio.sleep(0)
        await asyncio.gather(*tasks)

    for call in (
        lambda: stored(lambda key, data: signed.put("cars", key, data)),
        lambda: stored(lambda key, data: signed.add("cars", data)),
        lambda: stored(lambda key, data: signed.write([Put("cars", key, data)])),
        lambda: stored(lambda key, data: signed.query("INSERT INTO cars ?", data)),
        lambda: books.transact(lambda tx: stored(lambda key, data: tx.put("cars", key, data))),
        lambda: books.transact(lambda tx: stored(lambda key, data: tx.query("INSERT INTO cars ?", data))),
    ):
        await call()
        assert sorted([each.data["n"] async for each in books.scan("cars")]) == [0, 1, 2]
        await books.query("DELETE FROM cars")


async def test_a_struct_is_not_initialized_again(books):
    class Fee(msgspec.Struct, rename="upper"):
        n: int
        due: date

        def __post_init__(self):
            self.n += 5

    fee = Fee(100, date(2027, 1, 2))
    await books.put("t", "fee", fee)
    assert (await books.get("t", "fee")).data == {"N": 105, "DUE": "2027-01-02"}
    assert fee.due == date(2027, 1, 2)


async def test_an_idempotency_key_may_be_a_uuid(books):
    key = uuid.uuid4()
    for each in (key, str(key)):
        await books.transact(debit, idempotency_key=each)
    with pytest.raises(Invalid):
        await books.put("t", "a", {}, idempotency_key=7)
    assert await balances(books) == [990, 0]


async def test_closing_the_client_ends_a_stream(single, books, monkeypatch):
    monkeypatch.setattr("stele.client.journal.change_stream.CHANGES_SILENCE_S", 3_600)
    client = Client(url_of(single))
    changes = client.ledger(books.name).changes(from_seq=(await debit(books)).seq)
    await anext(changes)
    following = asyncio.ensure_future(anext(changes, None))
    await asyncio.sleep(0)
    await client.close()
    await debit(books)
    assert await following is None


class _Event(pydantic.BaseModel):
    level: int = pydantic.Field(alias="log.level")


class _EventStruct(msgspec.Struct):
    level: int = msgspec.field(name="log.level")


@pytest.mark.parametrize("event", [_EventStruct, lambda level: _Event(**{"log.level": level})])
async def test_the_names_of_a_model_are_not_paths(books, event):
    updates = (
        lambda model: books.update("t", "e", set=model),
        lambda model: books.transact(lambda tx: tx.update("t", "e", set=model)),
        lambda model: books.write([Update("t", "e", set=model)]),
        lambda model: books.write_many([Write([Update("t", "e", set=model)])]),
    )
    await books.put("t", "e", event(0))
    for level, update in enumerate(updates, 1):
        await update(event(level))
        assert (await books.get("t", "e")).data == {"log.level": level}
    assert (await books.update("t", "e", set={"log.level": 9})).data == {"log.level": 4, "log": {"level": 9}}
