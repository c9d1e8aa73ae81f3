"""When a source saves its position although it has no row to record."""

import asyncio
import struct
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from stele.source.metrics import Metrics
from stele.source.pgoutput import parse_lsn
from stele.source.replication import Keepalive
from stele.source.state import Settings, State
from stele.source.stream import IDLE_INTERVAL_MAX_S, IDLE_INTERVAL_MIN_S, IDLE_WAL_BYTES, Stream

SKIPPED_OID = 1
INSERT = b"I" + struct.pack("!IcHc", SKIPPED_OID, b"N", 1, b"n")


class Idle:
    """A stream with scripted messages and a manual clock. `saved` has the LSN of each ledger write."""

    def __init__(self, monkeypatch):
        self.lsn, self.saved, self._now_s = 0, [], 0.0
        clock = SimpleNamespace(monotonic=lambda: self._now_s, time=lambda: self._now_s)
        monkeypatch.setattr("stele.source.stream.time", clock)
        recorder = Mock(state=State(Settings("slot", "", 0, 0)), append=self._append, flush=AsyncMock())
        self._stream = Stream(Mock(known={SKIPPED_OID: None}), recorder, Metrics("idle"), 1, "utf-8")

    def commit(self, *changes):
        commit_lsn, self.lsn = self.lsn + 100, self.lsn + 150
        begin = struct.pack("!cQqI", b"B", commit_lsn, 1, commit_lsn)
        asyncio.run(self._read([begin, *changes, struct.pack("!cxQQq", b"C", commit_lsn, self.lsn, 1)]))

    def wait(self, duration_s, wal_bytes=0):
        self._now_s += duration_s
        self.lsn += wal_bytes
        asyncio.run(self._read([Keepalive(self.lsn, is_waiting=False)]))

    async def _read(self, messages):
        async with self._stream.reading(Mock(read=lambda: messages.pop(0))):
            await self._stream.read(None, lambda: not messages)

    async def _append(self, block):
        self.saved.append(parse_lsn(block.position.lsn))


@pytest.fixture
def idle(monkeypatch):
    return Idle(monkeypatch)


def test_skipped_changes_share_one_write_per_interval(idle):
    expected = []
    for _ in range(2):
        idle.commit(INSERT)
        idle.commit(INSERT)
        idle.wait(IDLE_INTERVAL_MIN_S)
        expected.append(idle.lsn)
    assert idle.saved == expected


def test_the_long_interval_applies_again_once_a_skipped_change_is_saved(idle):
    idle.commit(INSERT)
    idle.wait(IDLE_INTERVAL_MIN_S)
    idle.wait(IDLE_INTERVAL_MIN_S, wal_bytes=50)
    assert len(idle.saved) == 1
    idle.wait(IDLE_INTERVAL_MAX_S)
    assert idle.saved[1:] == [idle.lsn]


def test_a_transaction_without_changes_does_not_shorten_the_interval(idle):
    """PostgreSQL 14 sends such a transaction for each commit to an unpublished table."""
    idle.commit()
    idle.wait(IDLE_INTERVAL_MIN_S)
    assert idle.saved == []


def test_wal_growth_shortens_the_interval_without_a_skipped_change(idle):
    idle.wait(IDLE_INTERVAL_MIN_S, wal_bytes=IDLE_WAL_BYTES - 1)
    assert idle.saved == []
    idle.wait(0, wal_bytes=1)
    assert idle.saved == [idle.lsn]
