"""A client queues a burst of requests, and adapts to a node's limit of connections."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest
from aiohttp import web

from node.upkeep import open_files
from stele.client import Client, OutcomeUnknown, Unavailable
from stele.client.limits import WINDOW_REQUESTS_MAX
from tests.client.served import serving
from tests.node.served import ServedNode

pytestmark = pytest.mark.system


@pytest.fixture
def node(tmp_path: Path) -> Iterator[ServedNode]:
    served = ServedNode(tmp_path).start()
    served.ledger("shop")
    yield served
    served.stop()


async def test_a_burst_beyond_the_limit_of_connections_is_written_once(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(open_files, "CONNECTIONS_MAX", 64)
    async with Client([node.url], timeout_s=90) as client:
        shop = client.ledger("shop")
        written = await asyncio.gather(*(shop.put("cars", f"k{n}", {}) for n in range(3000)))
    assert {each.version for each in written} == {0}


async def test_a_write_that_never_had_its_turn_is_not_uncertain() -> None:
    arrived: list[str] = []
    full, ended = asyncio.Event(), asyncio.Event()

    async def hang(request: web.Request) -> web.StreamResponse:
        arrived.extend((await request.json()).get("writes", [request.path]))
        if len(arrived) == WINDOW_REQUESTS_MAX:
            full.set()
        await ended.wait()
        return web.Response()

    async with serving(hang) as url, Client([url]) as client:
        shop = client.ledger("shop")
        others = [asyncio.create_task(shop.put("cars", f"k{n}", {})) for n in range(WINDOW_REQUESTS_MAX + 50)]
        try:
            await full.wait()
            client._transport.timeout_s = 0.05
            with pytest.raises(Unavailable, match="was not sent") as failed:
                await shop.put("cars", "late", {})
        finally:
            for each in others:
                each.cancel()
            await asyncio.gather(*others, return_exceptions=True)
            ended.set()
    assert not isinstance(failed.value, OutcomeUnknown)
    assert not failed.value.may_have_happened
