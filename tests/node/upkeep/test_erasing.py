"""When a node begins a pass that clears erasures."""

from __future__ import annotations

import asyncio
import time
from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from node.upkeep import erasing
from storage import rows
from storage.clearing import PendingIndex
from storage.errors import RewriteDeferred
from tests.storage.driver import LEDGER, Driver


async def test_expired_contents_wait_for_a_later_pass_and_a_request_does_not(tmp_path, monkeypatch):
    monkeypatch.setattr(erasing, "ERASURE_POLL_S", 0)
    monkeypatch.setattr(erasing, "REWRITING_SHARE_MAX", 1.0)
    monkeypatch.setattr(erasing, "EXPIRED_SHARE_MAX", 1e-9)
    driver = Driver(tmp_path)
    driver.create("cars")
    pending = driver.store.machine.ledgers[LEDGER].erasures
    log = Mock(is_leader=False, status=lambda: SimpleNamespace(first_index=10))
    task = erasing.Erasing(driver.store, log, Mock(), Mock(now_us=lambda: 1), Mock(turn=nullcontext))
    running = asyncio.create_task(task.run(lambda: asyncio.sleep(0)))

    async def cleared() -> None:
        async with asyncio.timeout(30):
            while pending:  # noqa: ASYNC110
                await asyncio.sleep(0.001)

    pending.add(5, rows.ErasureRow(1, 1, "a"), is_expiry=True)
    await cleared()
    pending.add(6, rows.ErasureRow(2, 1, "b"), is_expiry=True)
    for _ in range(100):
        await asyncio.sleep(0)
    assert log.compact_to.call_count == 1
    assert task.paused_until_us() == pytest.approx(erasing.EXPIRED_PAUSE_S_MAX * 1e6, rel=0.1)
    pending.add(7, rows.ErasureRow(3, 1, "c"))
    assert task.paused_until_us() is None
    await cleared()
    assert log.compact_to.call_count == 2
    running.cancel()
    await task.close()
    driver.store.close()


@pytest.mark.parametrize("fails", [False, True])
async def test_a_pass_runs_in_its_turn_and_neither_waiting_nor_failing_is_a_pause(monkeypatch, fails):
    events, completed = [], asyncio.Event()

    @asynccontextmanager
    async def turn():
        events.append("turn")
        yield
        completed.set()

    def rewrite():
        events.append("rewrite")
        time.sleep(0.05)
        if fails:
            raise RewriteDeferred("a copy shares the files")

    monkeypatch.setattr(erasing, "_other_threads_time_s", lambda: 7.0)
    clearing = Mock(pending=lambda: [PendingIndex(1, 1, 1)], rewriting=lambda _: rewrite, is_awaited=False)
    log = Mock(is_leader=False, status=lambda: SimpleNamespace(first_index=10))
    task = erasing.Erasing(Mock(clearing=clearing), log, Mock(), Mock(now_us=lambda: 1), Mock(turn=turn))
    running = asyncio.create_task(task.run(lambda: asyncio.sleep(0)))
    await completed.wait()
    running.cancel()
    assert (events, task.paused_until_us()) == (["turn", "rewrite"], None)
