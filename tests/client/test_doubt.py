"""What the client does after a proxy has left the outcome of a request open."""

import asyncio
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest

from chaos.calls.proxy import FAULTS, Fault, Proxy, Response
from stele.cli.main import run
from stele.client import (
    BlockingClient,
    Client,
    Invalid,
    NotFound,
    OutcomeUnknown,
    ServerFailed,
    SteleError,
    TransactionEnded,
    Unauthenticated,
)
from tests.client.accounts import DEBIT, balances, credit, debit
from tests.client.conftest import url_of


@pytest.fixture
def proxy(single):
    with Proxy(url_of(single)) as running:
        yield running


@pytest.fixture
async def client(proxy):
    async with Client(proxy.url, only_these=True) as opened:
        yield opened


@pytest.fixture
def behind(client, accounts):
    return client.ledger(accounts)


def is_commit(request):
    return request.path.endswith("/commit")


def with_method(method):
    return lambda request: request.method == method and "/documents/" in request.path


@pytest.mark.parametrize(
    ("fault", "former_class"),
    [("500", ServerFailed), ("json-200", ServerFailed), ("401", Unauthenticated), ("408", Invalid)],
)
async def test_an_unknown_outcome_keeps_its_key_and_its_former_class(proxy, behind, fault, former_class):
    proxy.arm(FAULTS[f"{fault}-forwarded"], with_method("PATCH"))
    with pytest.raises(OutcomeUnknown) as raised:
        await debit(behind)
    assert isinstance(raised.value, former_class)
    await behind.update("t", "a", add={"n": -10}, idempotency_key=raised.value.idempotency_key)
    assert await balances(behind) == [990, 0]


async def test_a_commit_without_a_key_is_settled_by_its_id(proxy, behind):
    proxy.arm(FAULTS["502-forwarded"], is_commit)
    proxy.arm(FAULTS["500-unforwarded"], is_commit)
    with pytest.raises(OutcomeUnknown) as raised:
        await behind.transact(debit)
    error = raised.value
    assert (error.idempotency_key, error.retryable, error.tx in str(error)) == (None, False, True)
    assert (await behind.transaction(error.tx)).status == "committed"


async def test_a_commit_in_doubt_takes_only_another_commit(proxy, behind):
    proxy.arm(FAULTS["500-forwarded"], is_commit)

    async def pay(tx):
        await debit(tx)
        for call in (tx.commit, tx.abort, lambda: credit(tx)):
            with pytest.raises(OutcomeUnknown):
                await call()

    await behind.transact(pay)
    assert await balances(behind) == [990, 0]


async def test_a_put_survives_a_lost_response_but_not_a_late_copy(proxy, behind):
    proxy.arm(FAULTS["drop-response"], with_method("PUT"))
    async with await behind.begin() as tx:
        await tx.put("t", "a", {"n": 1})
    proxy.arm(FAULTS["late"], with_method("PUT"), late_before=is_commit)
    tx = await behind.begin()
    for n in (2, 3):
        await tx.put("t", "a", {"n": n})
    with pytest.raises(TransactionEnded):
        await tx.commit()
    assert await balances(behind) == [1, 0]


async def test_a_lost_response_does_not_make_a_missing_document_deleted(proxy, behind):
    async def redeem(tx):
        await tx.delete("t", "voucher")
        await credit(tx)

    proxy.arm(FAULTS["502-forwarded"], with_method("DELETE"))
    with pytest.raises(NotFound):
        await behind.transact(redeem)
    assert await balances(behind) == [1000, 0]


@pytest.mark.parametrize("fault", ["html-200", "json-200", "bare-204", "403", "500"])
async def test_a_write_that_no_node_has_confirmed_prevents_the_commit(proxy, behind, fault):
    async def pay(tx):
        with suppress(SteleError):
            await tx.put("t", "a", {"n": 990})
        await credit(tx)

    proxy.arm(FAULTS[f"{fault}-unforwarded"], with_method("PUT"))
    with pytest.raises(SteleError) as raised:
        await behind.transact(pay)
    assert (raised.value.may_have_happened, await balances(behind)) == (False, [1000, 0])


async def test_a_task_group_runs_again(proxy, behind):
    async def pay(tx):
        async with asyncio.TaskGroup() as group:
            for each in (debit, credit):
                group.create_task(each(tx))

    armed = proxy.arm(FAULTS["repeat"], with_method("PATCH"))
    await behind.transact(pay)
    assert (armed.hits, await balances(behind)) == (1, [990, 10])


async def test_a_proposed_id_is_used_only_once(proxy, behind):
    async def work(tx):
        await tx.put("t", "a", {"tx": uses_id and tx.id})

    uses_id = False
    await behind.transact(work)
    uses_id = True
    armed = proxy.arm(FAULTS["repeat"], lambda request: "stele-proposed-id" in request.headers)
    await behind.transact(work)
    found = await behind.get("t", "a")
    assert (armed.hits, found.data) == (1, {"tx": found.tx})


@pytest.mark.parametrize("fault", ["html-200", "json-200", "bare-204"])
async def test_calls_without_a_result_check_their_success(proxy, client, behind, fault):
    await behind.create_index("t", "by_n", ["n"])
    proxy.arm(FAULTS[f"{fault}-unforwarded"], lambda request: request.method != "GET", times=None)
    for call in (
        lambda: behind.drop_index("t", "by_n"),
        lambda: behind.withdraw("0" * 32),
        lambda: behind.set_approval_rules("t", []),
        lambda: behind.set_retention("t", keep_days=1),
        lambda: behind.place_hold("t", reason="a case"),
        lambda: client.delete_ledger(behind.name),
        lambda: client.remove_member("n9"),
        lambda: client.remove_grant("ada", "reader"),
        lambda: client.create_token("ada", expires_at=datetime.now(UTC) + timedelta(days=1)),
        client.resume_expiry,
    ):
        with pytest.raises(OutcomeUnknown):
            await call()


def test_closing_a_client_leaves_the_write_of_another_thread_unknown(proxy, accounts):
    is_committed, is_closed = threading.Event(), threading.Event()
    proxy.arm(
        FAULTS["drop-response"],
        with_method("PATCH"),
        before_response=lambda: (is_committed.set(), is_closed.wait(60)),
    )
    with ThreadPoolExecutor(1) as pool:
        with BlockingClient(proxy.url, only_these=True) as client:
            write = pool.submit(debit, client.ledger(accounts))
            assert is_committed.wait(60)
        is_closed.set()
    assert isinstance(write.exception(), OutcomeUnknown)
    assert write.exception().may_have_happened


async def test_an_internal_error_of_a_node_is_no_refusal(proxy, behind):
    problem = b'{"type":"urn:stele:problem:internal-error","status":500}'
    proxy.arm(Fault(response=Response(500, {}, problem)), with_method("PATCH"))
    with pytest.raises(OutcomeUnknown):
        await debit(behind)


def test_a_command_takes_the_key_that_its_error_names(proxy, blocking_books, capsys):
    command = ["query", blocking_books.name, DEBIT, "--endpoints", proxy.url]
    proxy.arm(FAULTS["500-forwarded"], lambda request: request.method == "POST")
    assert run(command) == 5
    assert run([*command, *re.search(r"(--idempotency-key) ([\w-]+)", capsys.readouterr().err).groups()]) == 0
    assert blocking_books.get("t", "a").data == {"n": 990}
