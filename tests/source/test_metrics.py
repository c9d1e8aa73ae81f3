"""A source that ends at a gap shows it to Prometheus first."""

import asyncio
from urllib.request import urlopen

import pytest

from stele.cli.process.running import run_until_stopped
from stele.client import Conflict
from stele.source.metrics import Metrics
from tests.ports import free_port


async def test_a_gap_is_served_until_it_is_scraped(monkeypatch):
    monkeypatch.setattr("stele.source.metrics.GAP_SCRAPE_WAIT_S", 3600)
    metrics, address, ended = Metrics("shop"), f"127.0.0.1:{free_port()}", asyncio.Event()

    async def work():
        metrics.has_gap = True
        ended.set()
        raise Conflict("a gap")

    def scrape():
        with urlopen(f"http://{address}/metrics", timeout=10) as response:
            return response.read().decode()

    running = asyncio.create_task(run_until_stopped(work(), metrics, address, once=False))
    await ended.wait()
    assert not (await asyncio.wait([running], timeout=0.6))[0]
    assert 'stele_source_gap{ledger="shop"} 1.0' in await asyncio.to_thread(scrape)
    with pytest.raises(Conflict):
        await running
