"""The installed TypeScript client applies each write once, in Node.js and in Chromium."""

import asyncio
import json
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from stele.verify import TrustPolicy, verify_answer
from tests.cluster.members import Members
from tests.commands import stele
from tests.node.console.browser import started_browser
from tests.node.served import ServedNode
from tests.typescript.package import run, served

TRANSFERS = 60

pytestmark = pytest.mark.system


@pytest.fixture
def site(installed, tmp_path):
    """The URL of an application in `tmp_path`, whose origin is not that of a node."""
    for name in ("package.json", "index.html", "node_modules"):
        (tmp_path / name).symlink_to(installed / name)
    shutil.copy(Path(__file__).parent / "client" / "transfers.js", tmp_path)
    with served(tmp_path) as url:
        yield url


async def in_nodejs(site, members, leader, settings):
    script = f"""
        import {{ transfers }} from "./transfers.js";
        const kill = () => process.kill({members.pid(leader)}, "SIGKILL");
        console.log(JSON.stringify(await transfers({json.dumps(settings)}, kill)));"""
    return json.loads(run("node", "--input-type=module", "-e", script, cwd=members.root))


async def in_chromium(site, members, leader, settings):
    async with started_browser() as browser:
        page = await browser.new_page()
        await page.expose_function("kill", lambda: members.kill(leader))
        await page.goto(site)
        script = "async (settings) => (await import('/transfers.js')).transfers(settings, kill, localStorage)"
        return await page.evaluate(script, settings)


@pytest.mark.parametrize("runtime", [in_nodejs, pytest.param(in_chromium, marks=pytest.mark.extended)])
def test_transfers_go_through_a_leader_kill(runtime, site, tmp_path):
    policy, receipt = tmp_path / "trust.policy", tmp_path / "receipt.json"
    with Members(tmp_path, cors_origins=[site]).running() as members:
        members.settled()
        assert members.stele("ledger", "create", "bank").code == 0
        assert members.stele("policy", "make", "bank", "--required", "2", "-o", str(policy)).code == 0
        leader = members.leader()
        endpoints = [members.url(each) for each in (leader, *members.http)]
        settings = {"endpoints": endpoints, "policy": policy.read_text(), "count": TRANSFERS}
        result = asyncio.run(runtime(site, members, leader, settings))
        assert members.ended(leader) is not None
    assert result["accounts"] == [["89999999999999999.40", TRANSFERS, True], ["0.60", TRANSFERS, True]]
    assert sorted(result["streamed"]) == list(range(TRANSFERS))
    receipt.write_text(result["receipt"])
    assert stele("verify", receipt, "--policy", policy).code == 0
    answer = verify_answer(result["answer"].encode(), TrustPolicy.parse(policy.read_text()))
    assert (answer.receipt.rows, len(answer.signers), answer.replicas) == ([{"n": TRANSFERS}], 2, 3)


async def test_an_update_that_the_browser_resends_adds_once(site, tmp_path):
    """Chromium repeats a request without telling the page if a reused connection closes."""
    updates = []

    async def relay(from_browser, to_browser):
        from_node, to_node = await asyncio.open_connection("127.0.0.1", node.port)

        async def requests():
            with closing(to_node):
                while data := await from_browser.read(65536):
                    if data.startswith(b"PATCH"):
                        updates.append(to_browser)
                    to_node.write(data)

        async def responses():
            with closing(to_browser):
                while (data := await from_node.read(65536)) and updates != [to_browser]:
                    to_browser.write(data)

        await asyncio.gather(requests(), responses())

    script = """async (port) => {
        const ledger = new (await import("stele-ledger")).Client(`127.0.0.1:${port}`).ledger("bank");
        await ledger.put("cars", "k", { n: 0 });
        await ledger.transact((tx) => tx.update("cars", "k", { add: { n: 1 } }));
        return (await ledger.get("cars", "k")).data.n;
    }"""
    with ServedNode(tmp_path, {"cors_origins": (site,)}) as node:
        node.ledger("bank")
        async with await asyncio.start_server(relay, "127.0.0.1", 0) as proxy, started_browser() as browser:
            page = await browser.new_page()
            await page.goto(site)
            assert await page.evaluate(script, proxy.sockets[0].getsockname()[1]) == 1
    assert len(updates) > 1


@pytest.mark.extended
async def test_a_browser_batches_concurrent_writes(site, tmp_path):
    script = """async (url) => {
        const ledger = new (await import("stele-ledger")).Client(url).ledger("bank");
        await ledger.put("cars", "k", { n: 0 });
        const add = async () => (await ledger.update("cars", "k", { add: { n: 1 } })).data.n;
        return Promise.all(Array.from({ length: 20 }, add));
    }"""
    methods = []
    with ServedNode(tmp_path, {"cors_origins": (site,)}) as node:
        node.ledger("bank")
        async with started_browser() as browser:
            page = await browser.new_page()
            await page.goto(site)
            page.on("request", lambda request: methods.append(request.method))
            assert await page.evaluate(script, node.url) == list(range(1, 21))
    assert (methods.count("PATCH"), methods.count("POST")) == (0, 1)
