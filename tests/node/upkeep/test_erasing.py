"""When a node begins a pass that clears erasures."""

from __future__ import annotations

import asyncio
import time
from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from node.upkeep import erasing
from node.upkeep.erasing_pause import PAUSE_FILE, PauseFile
from storage import rows
from storage.errors import RewriteDeferred
from storage.upkeep.clearing import PendingIndex
from tests.storage.driver import LEDGER, Driver


@pytest.mark.parametrize("pause_s", [3600, 86_400])
async def test_expired_contents_wait_for_a_later_pass_and_a_request_does_not(tmp_path, monkeypatch, pause_s):
    monkeypatch.setattr(erasing, "ERASURE_POLL_S", 0)
    monkeypatch.setattr(erasing, "REWRITING_SHARE_MAX", 1.0)
    monkeypatch.setattr(erasing, "EXPIRED_SHARE_MAX", 1e-12)
    driver = Driver(tmp_path)
    driver.create("cars")
    pending = driver.store.machine.ledgers[LEDGER].erasures
    log = Mock(is_leader=False, status=lambda: SimpleNamespace(first_index=10))
    task = erasing.Erasing(
        driver.store,
        log,
        Mock(),
        Mock(now_us=lambda: 1),
        Mock(permit=nullcontext),
        PauseFile(tmp_path, pause_s),
    )
    running = asyncio.create_task(task.run(lambda: asyncio.sleep(0)))

    async def cleared(seq) -> None:
        async with asyncio.timeout(30):
            while seq in pending:  # noqa: ASYNC110
                await asyncio.sleep(0.001)

    pending.add(5, rows.ErasureRow(1, 1, "a"), is_expiry=True)
    await cleared(5)
    pending.add(6, rows.ErasureRow(2, 1, "b"), is_expiry=True)
    for _ in range(100):
        await asyncio.sleep(0)
    assert log.compact_to.call_count == 1
    assert not driver.store.clearing.is_due
    assert task.paused_until_us() == pytest.approx(pause_s * 1e6, rel=0.1)
    pending.add(7, rows.ErasureRow(3, 1, "c"))
    assert task.paused_until_us() is None
    await cleared(7)
    assert not pending  # Clients rely on the order.
    assert log.compact_to.call_count == 2
    running.cancel()
    await task.close()
    restarted = erasing.Erasing(
        driver.store, log, Mock(), Mock(now_us=lambda: 1), Mock(), PauseFile(tmp_path, pause_s)
    )
    assert restarted.paused_until_us() == pytest.approx(pause_s * 1e6, rel=0.1)
    driver.store.close()


@pytest.mark.parametrize("fails", [False, True])
async def test_a_pass_runs_in_its_turn_and_neither_waiting_nor_failing_is_a_pause(
    tmp_path, monkeypatch, fails
):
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
    task = erasing.Erasing(
        Mock(clearing=clearing),
        log,
        Mock(),
        Mock(now_us=lambda: 1),
        Mock(permit=turn),
        PauseFile(tmp_path, 3600),
    )
    running = asyncio.create_task(task.run(lambda: asyncio.sleep(0)))
    await completed.wait()
    running.cancel()
    assert (events, task.paused_until_us()) == (["turn", "rewrite"], None)


def test_a_saved_pause_ends_on_time_whatever_happens_between_starts(tmp_path, monkeypatch):
    def at(now_s, length_s_max=86_400):
        monkeypatch.setattr("node.upkeep.erasing_pause.time", Mock(time=lambda: now_s))
        return PauseFile(tmp_path, length_s_max)

    assert at(1000).begin(50_000) == 50_000
    assert [at(now_s).left_s() for now_s in (2000, 50_000, 60_000, 999)] == [49_000, 1000, 0, 0]
    assert at(2000, 3600).left_s() == 2600
    (tmp_path / PAUSE_FILE).write_text("{")
    assert at(2000).left_s() == 0


async def test_the_log_is_compacted_during_a_long_pause(monkeypatch):
    monkeypatch.setattr(erasing, "SHORT_PAUSE_S_MAX", 0)
    clearing, log = Mock(pending=lambda: [Mock(raft_index=7)], is_awaited=False), Mock()
    pauses = Mock(left_s=lambda: 86_400)
    task = erasing.Erasing(Mock(clearing=clearing), log, Mock(), Mock(), Mock(), pauses)
    running = asyncio.create_task(task.run(Mock()))
    await asyncio.sleep(0)
    running.cancel()
    log.compact_to.assert_called_once_with(7)
    clearing.rewriting.assert_not_called()
