"""A wait for background work fails when its progress stops."""

import asyncio
from types import SimpleNamespace

import pytest

from tests import waiting
from tests.waiting import HANG_S, eventually, eventually_async


@pytest.mark.virtual_time
@pytest.mark.parametrize("stops_s", [0, 3 * HANG_S])
async def test_a_wait_lasts_as_long_as_its_work_advances(stops_s):
    clock = asyncio.get_running_loop().time
    with pytest.raises(AssertionError, match="no progress"):
        await eventually_async(lambda: False, progress=lambda: min(clock(), stops_s) // 10)
    assert clock() == pytest.approx(stops_s + HANG_S, abs=1)


def test_a_blocking_wait_does_too(monkeypatch):
    slept_s = []
    monkeypatch.setattr(
        waiting, "time", SimpleNamespace(monotonic=lambda: sum(slept_s), sleep=slept_s.append)
    )
    with pytest.raises(AssertionError, match="no progress"):
        eventually(lambda: False, within_s=2, progress=lambda: min(sum(slept_s), 5) // 1)
    assert sum(slept_s) == pytest.approx(7, abs=0.2)
