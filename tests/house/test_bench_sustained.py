"""The sustained benchmark uses all documents, and survives and counts refusals."""

import asyncio
from array import array
from unittest.mock import AsyncMock

import pytest

from bench import footprint, limits, sustained
from bench.connection import Address, BenchmarkError, Measurement


class Flaky:
    """A peer that refuses each batch once."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.refused: set[range] = set()
        self.written: list[int] = []
        self.read: list[int] = []

    async def leader(self) -> Address:
        return Address("127.0.0.1", 0)

    def pids(self) -> list[int]:
        return []

    def put(self, number: int) -> bytes:
        return b""

    def get(self, number: int) -> bytes:
        self.read.append(number)
        return b""

    async def write_batch(self, numbers: range) -> None:
        await asyncio.sleep(0)
        if numbers not in self.refused:
            self.refused.add(numbers)
            raise BenchmarkError("no leader")
        self.written += numbers

    async def check_document(self, number: int) -> None:
        assert number in self.written


async def test_a_run_reads_all_documents_and_outlasts_refusals(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = 0.0

    def clock() -> float:
        nonlocal now_s
        now_s += 0.01
        return now_s

    async def breaks_once(address, requests, into, **_) -> None:
        if not into.refused:
            raise ConnectionResetError
        for _ in range(200):
            next(requests)
            into.latencies_s.append(0.001)

    monkeypatch.setattr(sustained, "monotonic", clock)
    monkeypatch.setattr(sustained, "keep_busy", breaks_once)
    monkeypatch.setattr(footprint, "table", AsyncMock(return_value=[]))
    monkeypatch.setattr(limits, "REST_S", 0)
    monkeypatch.setattr(limits, "BULK_RESUME_PAUSE_S", 0)
    monkeypatch.setattr(limits, "SUSTAINED_BATCH_DOCUMENTS", 8)
    one, other, lines = Flaky("one"), Flaky("other"), []
    await sustained.run([one, other], 50, 1.0, 3, lines.append)
    assert one.read == other.read
    assert set(one.read) == set(range(50)) < set(one.written)
    assert len(one.written) == len(set(one.written))
    assert sum(line.endswith("| 3 / 3 |") for line in lines) == 4


async def test_a_lasting_refusal_ends_a_load(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SUSTAINED_BATCH_TIMEOUT_S", 0)
    with pytest.raises(BenchmarkError, match="keeps refusing"):
        await sustained.load(Flaky("one"), iter([range(5)]))


def test_a_row_has_rates_spreads_ratio_and_p99() -> None:
    one = sustained.Result(Measurement(3, array("d", [0.001, 0.005]), refused=2), [10, 60, 20])
    other = sustained.Result(Measurement(3, array("d", [0.002])), [60, 50, 70])
    row = sustained.line(sustained.Case("put", 64, 1), [one, other])
    assert row == "| put | 64 | 30 (10 to 60) | 60 (50 to 70) | 0.50 | 5.0 | 2.0 | 2 / 0 |"
