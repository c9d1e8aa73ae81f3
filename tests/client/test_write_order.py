"""One client's writes to a key commit in the order of their calls."""

import asyncio
import json
import random
from itertools import count

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import Client, Delete, Put, Update, VersionMismatch, Write
from stele.format.note import SigningKey
from tests.client.served import drop, problem, proxying, serving
from tests.client.test_batching import Recorder, put_all
from tests.node.served import ServedNode
from tests.waiting import eventually_async

LARGE = "x" * 20_000
_numbers = count()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        yield served


async def first_of(outcomes):
    return (await outcomes)[0]


def some_write(ledger, chance):
    """The keys of a random write, and its call."""
    a, b = chance.sample("abcd", 2)
    data = {"pad": LARGE if chance.random() < 0.1 else ""}
    text = json.dumps({"operations": [{"op": "put", "table": "cars", "key": a, "data": data}]})
    keys, call = chance.choice(
        [
            ([a], lambda: ledger.put("cars", a, data)),
            ([a], lambda: ledger.with_context({"by": "ann"}).update("cars", a, set=data)),
            ([a], lambda: ledger.write_json(text.encode())),
            ([a, b], lambda: ledger.write([Put("cars", a, data), Update("cars", b, set=data)])),
            ([a, b], lambda: ledger.write([Delete("cars", a), Put("cars", a, {}), Put("cars", b, {})])),
            ([a], lambda: first_of(ledger.write_many([Write([Put("cars", a, data)])]))),
        ]
    )
    return keys, call()


@pytest.mark.system
@pytest.mark.parametrize("fault", ["none", "no batches", "no route", "refusals", "lost responses"])
async def test_writes_of_any_size_and_kind_keep_their_order(node, fault, monkeypatch):
    monkeypatch.setattr("stele.client.transport.retry.wait_s", lambda *_: 0.001)
    chance, faults = random.Random(5), random.Random(6)

    async def handle(request, body, forward):
        if fault == "no route" and request.path.endswith("/writes"):
            return problem("route-unknown", 404)
        if fault == "refusals" and faults.random() < 0.3:
            return problem("overloaded", 503, retryable=True)
        response = await forward()
        return drop(request) if fault == "lost responses" and faults.random() < 0.3 else response

    async with (
        proxying(node.url, handle) as url,
        Client(url, only_these=True, batch_writes=fault != "no batches") as client,
    ):
        ledger = client.ledger(node.ledger(f"l{next(_numbers)}"))
        size = (await ledger.write([Put("cars", key, {}) for key in "abcd"])).seq
        writes = [some_write(ledger, chance) for _ in range(80)]
        outcomes = await asyncio.gather(*[call for _, call in writes])
    for key in "abcd":
        seqs = [size, *[each.seq for (keys, _), each in zip(writes, outcomes, strict=True) if key in keys]]
        assert seqs == sorted(set(seqs))


async def test_a_busy_key_needs_few_requests_and_a_refusal_stops_no_later_write(node):
    requests = []

    async def handle(request, body, forward):
        requests.append(request.path)
        return await forward()

    async with proxying(node.url, handle) as url, Client(url, only_these=True) as client:
        ledger = client.ledger(node.ledger("busy"))
        calls = [ledger.put("cars", "k", {}, if_version=999 if n == 7 else None) for n in range(300)]
        *outcomes, deleted = await asyncio.gather(*calls, ledger.delete("cars", "k"), return_exceptions=True)
    assert isinstance(outcomes.pop(7), VersionMismatch)
    assert [each.version for each in (*outcomes, deleted)] == [*range(300)]
    assert len(requests) < 10


async def test_signed_writes_keep_their_order(node):
    async with Client(node.url) as client:
        ledger = client.ledger(node.ledger("signed"), signer=SigningKey("ann", Ed25519PrivateKey.generate()))
        first, second, third = await asyncio.gather(
            ledger.put("cars", "k", {"pad": LARGE}),
            ledger.write([Put("cars", "k", {}), Put("cars", "other", {})]),
            ledger.delete("cars", "k"),
        )
    assert [first.version, second.revisions[0].version, third.version] == [0, 1, 2]


async def test_a_write_that_ends_while_it_waits_lets_no_later_one_pass():
    server = Recorder()
    async with serving(server.handle) as url, Client(url) as client:
        (first,) = put_all(client, ["slow"])
        await eventually_async(lambda: server.requests, "the first write has arrived")
        cancelled, last, other = put_all(client, ["slow", "slow", "other"])
        await other
        cancelled.cancel()
        await put_all(client, ["another"])[0]
        assert server.requests == [["slow"], ["other"], ["another"]]
        server.released.set()
        await asyncio.gather(first, last)
    assert server.requests[3:] == [["slow"]]
