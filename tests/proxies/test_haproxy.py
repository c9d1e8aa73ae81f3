"""The payments example on three nodes behind HAProxy, while leaders die and responses are lost."""

import asyncio
import random
import subprocess
import sys
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from decimal import Decimal

import aiohttp
import pytest

from stele.client import Client
from tests.cluster.members import Members
from tests.house.tree import ROOT
from tests.ports import free_port
from tests.proxies.haproxy import HOST, LossyLinks, running_haproxy
from tests.proxies.journal import commits_of
from tests.waiting import eventually_async

pytestmark = pytest.mark.system

ACCOUNTS = ["bank", *(f"shop{number}" for number in range(7))]
PAYERS = 4
LOST_SHARE = 0.06


@pytest.fixture
def members(tmp_path):
    with Members(tmp_path).running() as running:
        running.settled()
        assert running.stele("ledger", "create", "payments").code == 0
        assert running.stele("schema", "apply", "payments", str(ROOT / "examples/payments/schema")).code == 0
        assert running.stele("policy", "make", "payments", "-o", str(tmp_path / "policy")).code == 0
        yield running


@asynccontextmanager
async def running_service(endpoint, policy):
    """Yields an HTTP client of the service, whose accounts are open."""
    port = free_port()
    options = ["--policy", policy, "--endpoints", endpoint, "--only-these", "--port", str(port)]
    process = await asyncio.create_subprocess_exec(
        sys.executable, ROOT / "examples/payments/service.py", "payments", *options, stdout=subprocess.DEVNULL
    )

    async def has_accounts():
        assert process.returncode is None
        with suppress(aiohttp.ClientConnectorError):
            for name in ACCOUNTS:
                async with http.put(f"/accounts/{name}", json={"external": name == "bank"}) as response:
                    assert response.ok, await response.text()
            return True

    try:
        async with aiohttp.ClientSession(f"http://{HOST}:{port}") as http:
            await eventually_async(has_accounts, "the service listens")
            yield http
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


class Payers:
    """Callers that repeat a request after a 503, as the example's README says."""

    def __init__(self, http):
        self._http = http
        self.is_stopping = False
        self.statuses = Counter()
        self.acknowledged = {}
        """By reference: the amount for each of the two accounts."""

    async def pay_until_stopped(self, seed):
        draw = random.Random(seed)
        while not self.is_stopping:
            payer, payee = draw.sample(ACCOUNTS, 2)
            await self._pay(draw.randbytes(8).hex(), payer, payee, Decimal(draw.randrange(1, 1000)) / 100)

    async def _pay(self, reference, payer, payee, amount):
        payment, status = {"payer": payer, "payee": payee, "amount": str(amount)}, 503
        while status == 503:
            async with self._http.put(f"/payments/{reference}", json=payment) as response:
                status, text = response.status, await response.text()
            self.statuses[status] += 1
        if status in (200, 201):
            self.acknowledged[reference] = {payer: -amount, payee: amount}
        else:
            assert status == 422, text
            assert "no_overdraft" in text

    async def wait_for_more(self, count):
        for total in range(len(self.acknowledged), len(self.acknowledged) + count):
            await eventually_async(lambda total=total: len(self.acknowledged) > total, "payments go on")


def replace_leader(members):
    leader = members.leader()
    members.kill(leader)
    members.start(leader)
    members.settled()


def has_retried_steps_and_commits(haproxy):
    retried = [request for request in haproxy.requests() if request.retries]
    has_update = any(request.method == "PATCH" for request in retried)
    return has_update and any(request.path.endswith("/commit") for request in retried)


def written(commit, table):
    return {revision.key: revision.data for revision in commit.revisions if revision.table == table}


def amounts(legs):
    return sorted((leg["account"], Decimal(leg["amount"])) for leg in legs)


def replay(commits, acknowledged):
    """Check that the commits are the acknowledged payments, once and whole. Returns the balances."""
    assert sorted(key for commit in commits for key in written(commit, "entries")) == sorted(acknowledged)
    balances = dict.fromkeys(ACCOUNTS, Decimal(0))
    for commit in commits:
        [(reference, entry)] = written(commit, "entries").items()
        legs = sorted(acknowledged[reference].items())
        assert amounts(entry["legs"]) == amounts(written(commit, "postings").values()) == legs
        for account, amount in legs:
            balances[account] += amount
            assert Decimal(written(commit, "accounts")[account]["balance"]) == balances[account]
    return balances


@pytest.mark.extended
@pytest.mark.parametrize(
    ("kills", "payments_between"), [(2, 20), pytest.param(10, 100, marks=pytest.mark.slow)]
)
async def test_each_acknowledged_payment_is_booked_once(members, tmp_path, kills, payments_between):
    async with AsyncExitStack() as stack:
        links = LossyLinks()
        ports = [await stack.enter_async_context(links.to(port)) for port in members.http.values()]
        haproxy = stack.enter_context(running_haproxy(tmp_path, ports))
        payers = Payers(await stack.enter_async_context(running_service(haproxy.url, tmp_path / "policy")))
        links.share = LOST_SHARE
        async with asyncio.TaskGroup() as tasks:
            for seed in range(PAYERS):
                tasks.create_task(payers.pay_until_stopped(seed))
            # Before the first kill, a retry repeats a request that a node has carried out.
            while not has_retried_steps_and_commits(haproxy):
                await payers.wait_for_more(1)
            for _ in range(kills):
                await asyncio.to_thread(replace_leader, members)
                await payers.wait_for_more(payments_between)
            payers.is_stopping = True

        client = await stack.enter_async_context(Client([*map(members.url, members.http)]))
        ledger = client.ledger("payments")
        commits = await commits_of(ledger, "entries", "postings")
        balances = {account.key: account.data["balance"] async for account in ledger.scan("accounts")}
        assert balances == replay(commits, payers.acknowledged)
        assert sum(balances.values()) == 0

        # A transaction that bypassed HAProxy would have no steps in its log.
        logged = {segment for request in haproxy.requests() for segment in request.path.split("/")}
        assert {commit.tx for commit in commits} <= logged
        retries = sum(request.retries for request in haproxy.requests())
        print(f"{len(commits)} payments, {kills} kills, {links.lost} lost responses, {retries} retries")
        print(f"statuses of the service: {dict(payers.statuses)}")
