"""The comparison with peers uses all documents, and survives and counts refusals."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from bench import limits
from bench.common.connection import Address, BenchmarkError
from bench.peers import footprint, shop, sustained, through_clients
from bench.peers.immudb import Programs


class Flaky:
    """A peer that refuses each batch once."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.refused: set[range] = set()
        self.written: list[int] = []
        self.read: list[int] = []

    async def leader(self) -> Address:
        return Address("127.0.0.1", 0)

    def processor_s(self) -> float:
        return 0.0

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
    monkeypatch.setattr(limits, "PEERS_BATCH_DOCUMENTS", 8)
    one, other, lines = Flaky("one"), Flaky("other"), []
    await sustained.run([one, other], sustained.Plan(50, 1.0, 3), lines.append)
    assert one.read == other.read
    assert set(one.read) == set(range(50)) < set(one.written)
    assert len(one.written) == len(set(one.written))
    assert lines[-1].count(": 3 refusals") == 8


async def test_a_lasting_refusal_ends_a_load(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PEERS_BATCH_TIMEOUT_S", 0)
    with pytest.raises(BenchmarkError, match="keeps refusing"):
        await sustained.load(Flaky("one"), iter([range(5)]))


def test_the_size_on_disk_omits_space_that_was_allocated_in_advance(tmp_path):
    (tmp_path / "file").write_bytes(b"x" + bytes(1 << 20))
    assert through_clients._used_bytes(tmp_path) == 1 << 16


def test_each_question_knows_the_rows_that_it_must_find():
    events, questions = [shop.event(number, 200) for number in range(200)], shop.questions(200)
    statement, ids = questions["indexed"]()
    assert ids == [each["id"] for each in events if f"'{each['tenant']}'" in statement]
    assert len(ids) == shop.TENANT_ROWS
    statement, ids = questions["filter"]()
    assert ids == [each["id"] for each in events if statement.endswith(f" {each['amount']}")]


def test_a_missing_program_of_immudb_is_named(tmp_path):
    (tmp_path / "immudb").touch(0o700)
    with pytest.raises(BenchmarkError, match="immuadmin is not a program"):
        Programs.checked(tmp_path / "immudb", None)
