"""Concurrent writes leave together, and their callers notice nothing."""

import asyncio
import contextvars
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from aiohttp import web

from stele.client import BlockingClient, Client, OutcomeUnknown, Put, SteleError, Unavailable, Update
from stele.client.transport import batching
from stele.format.api_token import new_token
from tests.client.served import drop, problem, serving
from tests.node.served import ServedNode
from tests.waiting import eventually_async


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        yield served


def batches_of(node):
    lines = node.ask("GET", "/metrics").body.decode().splitlines()
    return sum(float(x.split()[-1]) for x in lines if "request_seconds_count" in x and '/writes"' in x)


def shown(outcome):
    if not isinstance(outcome, SteleError):
        return type(outcome), getattr(outcome, "version", None), getattr(outcome, "data", None)
    known = outcome.problem
    members = known.status, known.field, known.current_version, known.detail
    return type(outcome), members, outcome.idempotency_key, outcome.may_have_happened


async def test_outcomes_are_those_of_single_requests(node):
    found = []
    for batch_writes in (False, True):
        before = batches_of(node)
        async with Client(node.url, batch_writes=batch_writes) as client:
            ledger = client.ledger(node.ledger(f"same{batch_writes}"))
            for key in "abc":
                await ledger.put("cars", key, {"n": 1}, idempotency_key=key)
            outcomes = await asyncio.gather(
                ledger.put("cars", "first", {}),
                ledger.put("cars", "a", {"n": 1}, idempotency_key="a"),
                ledger.put("cars", "a", {"n": 2}, idempotency_key="b"),
                ledger.put("cars", "a", {}, if_version=5, idempotency_key="d"),
                ledger.with_context({"user": "Zoë"}).put("cars", "ä ?#%", {"text": "\n\u2028"}),
                ledger.put("none", "a", {}, idempotency_key="e"),
                ledger.put("cars", "large", {"text": "x" * 100_000}),
                ledger.put("cars", "oversized", {"text": "x" * (1 << 20)}, idempotency_key="f"),
                ledger.update("cars", "b", add={"n": 2}),
                ledger.delete("cars", "c"),
                ledger.delete("cars", "none", idempotency_key="g"),
                ledger.add("cars", {}),
                ledger.write([Put("cars", "d", {})]),
                ledger.write_json(b'{"operations":', idempotency_key="h"),
                ledger.write_json(b'"\xff"', idempotency_key="i"),
                return_exceptions=True,
            )
            found.append([shown(each) for each in outcomes])
            assert [each.context async for each in ledger.history("cars", "ä ?#%")] == [{"user": "Zoë"}]
        assert (batches_of(node) > before) == batch_writes
    assert found[0] == found[1]


def test_threads_get_their_own_results(node):
    before = batches_of(node)
    with BlockingClient(node.url) as client, ThreadPoolExecutor(16) as threads:
        ledger = client.ledger(node.ledger("threads"))
        ledger.put("cars", "busy", {"n": 0})

        def write(n):
            return ledger.write([Update("cars", "busy", add={"n": 1}, set={"by": n})]).revisions[0].data

        found = [*threads.map(write, range(200))]
    assert [each["by"] for each in found] == [*range(200)]
    assert sorted(each["n"] for each in found) == [*range(1, 201)]
    assert batches_of(node) > before


async def test_commits_leave_together(node):
    async with Client(node.url) as client:
        ledger = client.ledger(node.ledger("commits"))
        transactions = [await ledger.begin() for _ in range(5)]
        for n, each in enumerate(transactions):
            await each.put("cars", f"k{n}", {})
        before = batches_of(node)
        await asyncio.gather(*[each.commit() for each in transactions])
    assert [each.committed.revisions[0].key for each in transactions] == [f"k{n}" for n in range(5)]
    assert batches_of(node) == before + 1


async def test_a_waiting_write_stalls_no_other(node, monkeypatch):
    writer, released = node.node.services.writer, asyncio.Event()
    write = writer.write

    async def slowly(draft, *arguments, **options):
        if draft.operations[0].key.startswith("slow"):
            await released.wait()
        return await write(draft, *arguments, **options)

    monkeypatch.setattr(writer, "write", slowly)
    async with Client(node.url) as client:
        ledger = client.ledger(node.ledger("waiting"))
        keys = "slow-alone", "slow", "slow-cancelled", "quick"
        *slow, cancelled, quick = [asyncio.create_task(ledger.put("cars", key, {})) for key in keys]
        assert (await quick).key == "quick"
        cancelled.cancel()
        assert (await ledger.put("cars", "later", {})).key == "later"
        assert not any(each.done() for each in slow)
        node.loop.call_soon_threadsafe(released.set)
        assert [each.key for each in await asyncio.gather(*slow)] == ["slow-alone", "slow"]


def written(path):
    key = path.rpartition("/")[2]
    members = {"version": 0, "seq": 1, "tx": "0" * 32, "at": "2026-01-01T00:00:00.000000Z"}
    return {"ledger": "l", "table": "t", "key": key, **members}


def line(index, write):
    return json.dumps({"index": index, "status": 201, "headers": {}, "body": written(write["target"])}) + "\n"


class Recorder:
    """Notes the keys of each request. `refuse` may answer a batch."""

    def __init__(self, refuse=None):
        self.requests, self.senders, self.refuse = [], {}, refuse
        self.released, self.connections = asyncio.Event(), set()

    async def handle(self, request):
        self.connections.add(request.transport)
        is_batch = request.path.endswith("/writes")
        writes = (await request.json())["writes"] if is_batch else [{"target": request.path}]
        keys = [written(each["target"])["key"] for each in writes]
        self.requests.append(keys)
        self.senders |= dict.fromkeys(keys, request.headers.get("Authorization"))
        if "slow" in keys:
            await self.released.wait()
        if not is_batch:
            return web.json_response(written(request.path))
        if self.refuse is not None:
            return self.refuse(request, writes)
        return web.Response(text="".join(reversed([line(*each) for each in enumerate(writes)])))


def put_all(client, keys):
    return [asyncio.create_task(client.ledger("l").put("t", key, {}, idempotency_key=key)) for key in keys]


async def test_a_write_that_ends_while_held_is_never_sent(monkeypatch):
    monkeypatch.setattr(batching, "BATCH_HOLD_S_MIN", 60)
    server = Recorder()
    async with serving(server.handle) as url, Client(url) as client:
        slow, cancelled, *others = put_all(client, ["slow", "cancelled", "a", "b"])
        await eventually_async(lambda: server.requests, "the first write has arrived")
        cancelled.cancel()
        client._transport.timeout_s = 0.01
        with pytest.raises(Unavailable) as late:
            await client.ledger("l").put("t", "late", {})
        assert not late.value.may_have_happened
        server.released.set()
        assert [each.key for each in await asyncio.gather(slow, *others)] == ["slow", "a", "b"]
    assert server.requests == [["slow"], ["a", "b"]]


@pytest.mark.parametrize(("slug", "status"), [("route-unknown", 404), ("upgrade-incomplete", 503)])
async def test_a_refused_batch_leads_to_single_requests(slug, status):
    server = Recorder(lambda *_: problem(slug, status))
    async with serving(server.handle) as url, Client(url) as client:
        for keys in ("abc", "def"):
            assert [each.key for each in await asyncio.gather(*put_all(client, keys))] == [*keys]
    assert sorted(server.requests) == [["a"], ["b"], ["b", "c"], ["c"], ["d"], ["e"], ["f"]]


async def test_only_writes_without_an_outcome_are_repeated():
    server = Recorder(lambda request, writes: web.Response(text=line(0, writes[0]) + '{"index":1'))
    async with serving(server.handle) as url, Client(url) as client:
        assert [each.key for each in await asyncio.gather(*put_all(client, "abc"))] == [*"abc"]
    assert server.requests == [["a"], ["b", "c"], ["c"]]


@pytest.mark.parametrize("refuse", [lambda request, _: drop(request), lambda *_: web.Response(status=502)])
async def test_a_lost_response_leaves_each_outcome_unknown(refuse, monkeypatch):
    monkeypatch.setattr("stele.client.transport.retry.wait_s", lambda *_: 60)
    async with serving(Recorder(refuse).handle) as url, Client(url, timeout_s=0.5) as client:
        _, *errors = await asyncio.gather(*put_all(client, "abc"), return_exceptions=True)
    assert [(type(each), each.idempotency_key) for each in errors] == [(OutcomeUnknown, key) for key in "bc"]


async def test_each_write_has_the_token_of_its_caller():
    tokens, token, server = [new_token(), new_token()], contextvars.ContextVar("token"), Recorder()
    async with serving(server.handle) as url, Client(url, token=token.get) as client:
        tasks = []
        for n in range(8):
            token.set(tokens[n % 2])
            tasks += put_all(client, [str(n)])
        await asyncio.gather(*tasks)
    assert server.senders == {str(n): f"Bearer {tokens[n % 2]}" for n in range(8)}
    assert len(server.requests) == 4


async def test_a_cancelled_close_leaves_no_connection_open():
    server = Recorder()
    async with serving(server.handle) as url, Client(url) as client:
        callers = put_all(client, ["a", "slow", "b"])
        await eventually_async(lambda: len(server.requests) == 2, "the batch has arrived")
        await client.ledger("other").put("t", "idle", {})  # No caller closes this connection.
        closing = asyncio.create_task(client.close())
        await asyncio.sleep(0)
        for each in (closing, *callers):
            each.cancel()
        await asyncio.wait([closing, *callers])
        server.released.set()
        assert closing.cancelled()
        await eventually_async(
            lambda: all(each.is_closing() for each in server.connections), "all are closed"
        )
