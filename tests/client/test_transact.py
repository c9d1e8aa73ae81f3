"""`transact` runs work in a transaction: again after a conflict, and never twice with effect."""

from __future__ import annotations

import asyncio
import threading

import aiohttp
import pytest

import stele.client.documents.open_transaction
from stele.client import (
    BlockingClient,
    BlockingTransaction,
    Client,
    ConditionFailed,
    Invalid,
    NotFound,
    OutcomeUnknown,
    SteleError,
    Transaction,
    Unavailable,
)
from stele.client.documents.open_transaction import Reruns
from stele.client.transport.http import Request
from stele.client.transport.response import Answer
from stele.wire.transactions import Begun
from tests.client.conftest import url_of
from tests.client.test_lost_answers import lossy
from tests.cluster.cluster import Cluster


async def increment(transaction: Transaction) -> int:
    try:
        n = int((await transaction.get("cars", "count")).data["n"])
    except NotFound:
        n = 0
    await transaction.put("cars", "count", {"n": n + 1})
    return n + 1


@pytest.mark.system
async def test_work_that_conflicts_runs_again_and_is_committed_once(single: Cluster, ledger: str) -> None:
    async with Client(url_of(single), timeout_s=120) as client:
        here = client.ledger(ledger)
        size = (await here.info()).size
        counts = await asyncio.gather(*(here.transact(increment) for _ in range(20)))
        assert sorted(counts) == list(range(1, 21))
        assert (await here.info()).size == size + 20


async def test_it_sees_its_own_writes_and_says_what_was_committed(single: Cluster, ledger: str) -> None:
    async with Client(url_of(single)) as client:
        here = client.ledger(ledger)
        await here.put("cars", "old", {"n": 1})
        async with await here.begin() as transaction:
            await transaction.put("cars", "new", {"n": 2})
            await transaction.delete("cars", "old")
            with pytest.raises(NotFound):
                await transaction.delete("cars", "old")
            assert [each.data async for each in transaction.scan("cars", prefix="", limit=5)] == [{"n": 2}]
            assert await transaction.query("SELECT VALUE c.n FROM cars c WHERE c.n > ?", 1) == [2]
        committed = transaction.committed
        assert committed is not None
        assert {each.key for each in committed.revisions} == {"new", "old"}
        assert (await here.transaction(transaction.id)).seq == committed.seq


async def test_work_that_fails_writes_nothing(single: Cluster, ledger: str) -> None:
    async def fail(transaction: Transaction) -> None:
        await transaction.put("cars", "a", {})
        raise LookupError

    async with Client(url_of(single)) as client:
        here = client.ledger(ledger)
        with pytest.raises(LookupError):
            await here.transact(fail)
        with pytest.raises(Invalid):
            await here.transact(lambda transaction: transaction.put("cars", "..", {}))
        assert [document async for document in here.scan("cars")] == []


async def test_a_cancelled_transaction_is_ended_at_once(
    single: Cluster, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stele.client.documents.open_transaction, "ABORT_TIMEOUT_S", 60.0)
    begun: asyncio.Future[Transaction] = asyncio.get_running_loop().create_future()

    async def hang(transaction: Transaction) -> None:
        await transaction.put("cars", "a", {})
        begun.set_result(transaction)
        await asyncio.Event().wait()

    async with Client(url_of(single)) as client:
        call = asyncio.create_task(client.ledger(ledger).transact(hang))
        transaction = await begun
        call.cancel()
        with pytest.raises(asyncio.CancelledError):
            await call
    assert await end(single, ledger, transaction) == 404


async def end(cluster: Cluster, ledger: str, transaction: Transaction) -> int:
    """End a transaction without its client's knowledge; return the status of the answer."""
    path = f"/v1/ledgers/{ledger}/sessions/{transaction.id}"
    async with aiohttp.request("DELETE", url_of(cluster) + path) as answer:
        return answer.status


def test_a_failure_to_abort_does_not_hide_why(single: Cluster, ledger: str) -> None:
    client = BlockingClient(url_of(single))

    def fail(transaction: BlockingTransaction) -> None:
        client.close()
        raise LookupError

    with pytest.raises(LookupError):
        client.ledger(ledger).transact(fail)


async def test_a_cancellation_counts_even_if_the_abort_is_refused() -> None:
    async def refuse(request: Request) -> Answer:
        raise NotFound("the ledger was deleted")

    transaction = Transaction(refuse, "/v1/ledgers/x", Begun("0" * 32, 0), lambda seq: None)
    with pytest.raises(asyncio.CancelledError):
        async with transaction:
            raise asyncio.CancelledError


async def test_a_lost_answer_to_the_commit_is_settled(single: Cluster, ledger: str) -> None:
    runs = 0

    async with lossy(single) as (between, client, _):

        async def work(transaction: Transaction) -> None:
            nonlocal runs
            runs += 1
            await increment(transaction)
            between.lose("POST")

        here = client.ledger(ledger)
        await here.transact(work)
        assert (runs, between.sent) == (1, 2)
        assert (await here.get("cars", "count")).version == 0


async def test_a_transaction_that_has_lost_a_request_is_not_committed(single: Cluster, ledger: str) -> None:
    """Also when the work goes on as if nothing was: it runs again from its beginning."""
    runs = 0

    async with lossy(single) as (between, client, _):

        async def work(transaction: Transaction) -> None:
            nonlocal runs
            runs += 1
            await transaction.query("SELECT 1")  # A lost begin is simply sent again.
            if runs == 1:
                between.lose("POST")
            try:
                await transaction.query("SELECT * FROM cars")
            except Unavailable:
                assert runs == 1
            await transaction.put("cars", str(runs), {})

        here = client.ledger(ledger)
        await here.transact(work)
        assert [document.key async for document in here.scan("cars")] == ["2"]


async def test_conflicts_to_the_end_are_raised(
    single: Cluster, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Reruns, "next_wait_s", lambda _: None)
    async with Client(url_of(single)) as client, Client(url_of(single)) as other:

        async def work(transaction: Transaction) -> None:
            await increment(transaction)
            await other.ledger(ledger).transact(increment)

        with pytest.raises(ConditionFailed, match="when the others pause"):
            await client.ledger(ledger).transact(work)


async def test_a_transaction_that_ends_in_every_run_was_unavailable(
    single: Cluster, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As when the leader changes shortly before the timeout."""

    async def work(transaction: Transaction) -> None:
        assert await end(single, ledger, transaction) == 204
        await transaction.put("cars", "a", {})

    monkeypatch.setattr(Reruns, "next_wait_s", lambda _: None)
    async with Client(url_of(single)) as client:
        with pytest.raises(Unavailable, match="nothing was written") as raised:
            await client.ledger(ledger).transact(work)
        assert not isinstance(raised.value, OutcomeUnknown)


async def test_work_that_aborts_is_not_run_again(single: Cluster, ledger: str) -> None:
    runs = 0

    async def pay(transaction: Transaction) -> str:
        nonlocal runs
        runs += 1
        await transaction.put("cars", "a", {})
        await transaction.abort()
        return "insufficient"

    async def write_after_all(transaction: Transaction) -> None:
        await transaction.abort()
        await transaction.put("cars", "a", {})

    async with Client(url_of(single)) as client:
        here = client.ledger(ledger)
        assert await here.transact(pay) == "insufficient"
        assert runs == 1
        with pytest.raises(Invalid, match="was aborted"):
            await here.transact(write_after_all)
        with pytest.raises(NotFound):
            await here.get("cars", "a")


def test_blocking_work_runs_in_the_thread_that_calls(single: Cluster, ledger: str) -> None:
    with BlockingClient(url_of(single)) as client:
        here = client.ledger(ledger)

        def work(transaction: BlockingTransaction) -> threading.Thread:
            found = {document.key: document.data["n"] for document in transaction.scan("cars")}
            transaction.put("cars", "count", {"n": found.get("count", 0) + 1})
            return threading.current_thread()

        def run() -> None:
            for _ in range(5):
                assert here.transact(work) is threading.current_thread()

        threads = [threading.Thread(target=run) for _ in range(3)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert here.get("cars", "count").data == {"n": 15}

        def fail(transaction: BlockingTransaction) -> None:
            transaction.put("cars", "count", {"n": 0})
            raise SteleError("no")

        with pytest.raises(SteleError, match="no"):
            here.transact(fail)
        assert here.get("cars", "count").data == {"n": 15}

        async def write_later(transaction: BlockingTransaction) -> None:
            transaction.put("cars", "count", {"n": 0})

        with pytest.raises(Invalid, match="coroutine"):
            here.transact(write_later)  # type: ignore[unused-coroutine]
