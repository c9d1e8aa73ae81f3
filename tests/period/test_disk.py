"""Deleted periods leave the disk. With -s, this prints the figures."""

from __future__ import annotations

import os
import random
from contextlib import suppress

import pytest

from stele.client import Put
from stele.period.deletion import Archive
from tests.node.served import ServedNode
from tests.period.conftest import ANY_TIME, Calendar, Log, connect
from tests.waiting import eventually

pytestmark = pytest.mark.system

EVENTS = int(os.environ.get("STELE_PERIOD_EVENTS", "100000"))
"""In each period of the slow test."""
BATCH = 500


def size_bytes(folder) -> int:
    total = 0
    for file in folder.rglob("*"):
        with suppress(FileNotFoundError):  # Compacted meanwhile.
            total += file.stat().st_size if file.is_file() else 0
    return total


@pytest.mark.parametrize("events_per_period", [BATCH, pytest.param(EVENTS, marks=pytest.mark.slow)])
def test_six_periods_with_a_retention_of_two_need_the_space_of_three(tmp_path, events_per_period):
    rng, archive = random.Random(73), Archive(tmp_path / "exports")
    with ServedNode(tmp_path, ANY_TIME) as node, connect(node) as client:
        log, data = Log(node, Calendar(node), client), node.config.data_dir
        sizes_bytes = []
        for day in range(6):
            ledger = client.ledger(log.rotate(1, keep_days=2, archive=archive))
            for first in range(0, events_per_period, BATCH):
                events = ({"user": n % 97, "request": rng.randbytes(100).hex()} for n in range(BATCH))
                ledger.write([Put("events", f"{first + n:012}", event) for n, event in enumerate(events)])
            sizes_bytes.append(size_bytes(data))
            print(f"after period {day + 1}: {sizes_bytes[-1] / 1e6:.1f} MB")
        eventually(lambda: size_bytes(data) < 1.25 * sizes_bytes[2], "the deleted periods are cleared")
        print(f"at rest: {size_bytes(data) / 1e6:.1f} MB; exports: {size_bytes(archive.folder) / 1e6:.1f} MB")
        assert len(log.ledgers()) == 3
        assert log.results(archive.folder) == ["verified"] * 6
