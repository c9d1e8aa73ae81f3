"""Interactive transactions take turns on contended documents, in few requests."""

import asyncio
from unittest.mock import patch

import pytest

from node.ledger import turns
from stele.client import Client, ConditionFailed, Invalid, NotFound
from tests.client.accounts import elsewhere
from tests.node.served import ServedNode

CLIENTS, ROUNDS = 12, 5


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("contention")) as served:
        yield served


@pytest.fixture
async def books(node, monkeypatch):
    for name in ("TURN_S_MAX", "SHARED_WAIT_S_MAX", "CONTENDED_S"):
        monkeypatch.setattr(turns, name, 30.0)  # No test depends on the speed of the machine.
    monkeypatch.setattr(turns, "LONG_TURN_S_MAX", 60.0)
    monkeypatch.setattr(turns, "LONG_TURN_PAUSE_S", 0.0)
    async with Client(node.url) as client:
        ledger = client.ledger(node.ledger(f"books{len(await client.ledgers())}", "t"))
        await ledger.create_index("t", "by_name", ["name"])
        for name in "ab":
            await ledger.put("t", name, {"name": name, "n": 0})
        yield ledger


async def by_key(transaction, name):
    found = (await transaction.get("t", name)).data
    await transaction.put("t", name, found | {"n": found["n"] + 1})


async def by_index(transaction, name):
    await transaction.query("UPDATE t SET n = n + 1 WHERE name = ?", name)


async def contend(books, add, name):
    """Cause one conflict."""
    with pytest.raises(ConditionFailed):  # noqa: PT012
        async with await books.begin() as transaction:
            await add(transaction, name)
            await books.update("t", name, add={"n": 0})


async def count(books, name):
    return (await books.get("t", name)).data["n"]


@pytest.mark.system
@pytest.mark.parametrize("add", [by_key, by_index])
async def test_after_a_conflict_nothing_runs_twice(books, add):
    await contend(books, add, "a")
    runs = []

    async def work(transaction):
        runs.append(await add(transaction, "a"))

    async def client():
        for _ in range(ROUNDS):
            await books.transact(work)

    await asyncio.gather(*(client() for _ in range(CLIENTS)))
    assert len(runs) == await count(books, "a") == CLIENTS * ROUNDS


@pytest.mark.parametrize("add", [by_key, by_index])
async def test_updates_do_not_starve_those_who_read(books, add):
    first = []

    async def conflict_once(transaction):
        if not first:
            await add(transaction, "a")
            first.append(await elsewhere(books.update("t", "a", add={"n": 0})))

    await books.transact(conflict_once)
    runs, updates = [], []

    async def update():
        while len(runs) < ROUNDS:
            updates.append(await books.update("t", "a", add={"n": 1}))

    async def work(transaction):
        runs.append(await add(transaction, "a"))

    async def transact():
        for _ in range(ROUNDS):
            await books.transact(work)

    await asyncio.gather(transact(), *(update() for _ in range(CLIENTS)))
    assert (len(runs), await count(books, "a")) == (ROUNDS, ROUNDS + len(updates))


async def test_opposite_orders_do_not_deadlock(books):
    both = asyncio.Barrier(2)
    for name in "ab":
        await contend(books, by_key, name)

    async def client(first, second):
        runs = []

        async def work(transaction):
            runs.append(await by_key(transaction, first))
            if len(runs) == 1:
                await both.wait()
            await by_key(transaction, second)

        await books.transact(work)

    async with asyncio.timeout(10):
        await asyncio.gather(client("a", "b"), client("b", "a"))
    assert [await count(books, name) for name in "ab"] == [2, 2]


async def test_a_stalled_client_loses_its_turn_and_no_write(books, monkeypatch):
    monkeypatch.setattr(turns, "TURN_S_MAX", 0.05)
    await contend(books, by_key, "a")
    has_read, other_is_done = asyncio.Event(), asyncio.Event()

    async def stalling(transaction):
        await by_key(transaction, "a")
        has_read.set()
        await other_is_done.wait()

    stalled = asyncio.create_task(books.transact(stalling))
    await has_read.wait()
    async with asyncio.timeout(10):
        await books.transact(lambda transaction: by_key(transaction, "a"))
    other_is_done.set()
    await stalled
    assert await count(books, "a") == 2


async def test_the_rerun_of_a_slow_function_keeps_its_turn(node, books):
    await contend(books, by_key, "a")
    runs, others = [], []

    async def slow(transaction):
        runs.append(await by_key(transaction, "a"))
        others.append(asyncio.create_task(elsewhere(books.update("t", "a", add={"n": 10}))))
        node.advance(1)
        if len(runs) == 1:
            await others[0]
        else:
            await asyncio.to_thread(node.until_handling, 1)

    with patch.object(turns, "TURN_S_MAX", 0.5):
        await books.transact(slow)
    await asyncio.gather(*others)
    assert (len(runs), await count(books, "a")) == (2, 21)


async def test_a_snapshot_never_advances_past_a_change_of_what_was_read(books):
    await contend(books, by_key, "b")

    async def work(transaction):
        first = await transaction.get("t", "a")
        await books.query("UPDATE t SET n = n + 1")
        return first.data["n"], (await transaction.get("t", "b")).data["n"]

    assert await books.transact(work) == (0, 0)


async def test_a_function_that_uses_read_seq_keeps_its_snapshot(books):
    await contend(books, by_key, "a")

    async def work(transaction):
        read_seq = transaction.read_seq
        await books.update("t", "a", add={"n": 1})
        return (await transaction.get("t", "a")).data, (await books.get("t", "a", as_of_seq=read_seq)).data

    inside, outside = await books.transact(work)
    assert inside == outside == {"name": "a", "n": 0}


async def test_a_transfer_takes_three_requests(books, monkeypatch):
    async def work(transaction):
        for name in "ab":
            await by_key(transaction, name)
        await transaction.put("t", "posting", {})

    await books.transact(work)
    call, sent = books._session.call, []
    monkeypatch.setattr(books._session, "call", lambda request: sent.append(request) or call(request))
    await books.transact(work)
    assert (len(sent), await count(books, "b")) == (3, 2)


async def test_reads_and_statements_see_buffered_writes(books):
    await books.transact(lambda transaction: by_key(transaction, "a"))

    async def work(transaction):
        with pytest.raises(NotFound):
            await transaction.get("t", "c")
        await transaction.put("t", "c", {"n": 1})
        with pytest.raises(Invalid):
            await transaction.query("SELECT * FORM t")
        await transaction.query("UPDATE t BY id SET n = n + 1 WHERE id = 'c'")
        await transaction.put("t", "d", {"n": 3})
        await transaction.put("t", "e", {"n": 4})
        await transaction.delete("t", "e")
        await transaction.put("t", "f", {"n": 5})
        assert (await transaction.get("t", "d")).data == {"n": 3}
        with pytest.raises(NotFound):
            await transaction.put("nothing", "k", {})
        return [each.data["n"] async for each in transaction.scan("t", after="b")]

    assert await books.transact(work) == [2, 3, 5]
    assert [each.data["n"] async for each in books.scan("t", after="b")] == [2, 3, 5]


async def test_a_failed_first_read_is_in_the_read_set(books):
    runs = []

    async def work(transaction):
        runs.append(1)
        try:
            await transaction.get("t", "c")
        except NotFound:
            await elsewhere(books.put("t", "c", {"n": 7}))
            await transaction.put("t", "c", {"n": 1})

    await books.transact(work)
    assert (len(runs), await count(books, "c")) == (2, 7)
