"""The balance benchmark measures what its cases say."""

import asyncio
import json
import subprocess
import sys
from collections import Counter

import pytest

from bench import balance
from bench.balance import Cost
from bench.balance_load import GET, HUGE_UNVERIFIED, SMALL_UNVERIFIED, SUM, Books
from bench.meter import metered
from tests.house.test_bench import serving
from tests.house.tree import ROOT


def test_small_accounts_keep_ten_postings_while_the_table_grows():
    books = Books()
    lines = [json.loads(line) for size in (200, 2000) for line in books.grow(size)]
    assert len({each["key"] for each in lines}) == 2000
    assert sorted(Counter(each["data"]["account"] for each in lines).values()) == [10] * 100 + [1000]


def test_each_aim_takes_the_worst_sum():
    small = dict.fromkeys((GET, HUGE_UNVERIFIED, SMALL_UNVERIFIED, f"{SUM} a", f"{SUM} b"), Cost(1, 1))
    large = small | {f"{SUM} a": Cost(1, 20_000), f"{SUM} b": Cost(2.5, 1)}
    cells = [line.strip("| ").split(" | ") for line in balance.aims(small, large)]
    assert [(each[2], each[4]) for each in cells] == [
        ("20,000", "NO"),
        ("2.50", "yes"),
        ("2.50", "NO"),
        ("1.00", "yes"),
    ]


async def test_the_meter_counts_only_responses():
    async def handle(reader, writer):
        writer.write(await reader.readexactly(3) * 50_000)
        writer.close()

    server, address = await serving(handle)
    async with server, metered(address) as meter:
        reader, writer = await asyncio.open_connection(address.host, meter.url.rpartition(":")[2])
        writer.write(b"abc")
        assert await reader.read() == b"abc" * 50_000
        writer.close()
        assert (meter.take_bytes(), meter.take_bytes()) == (150_000, 0)


@pytest.mark.slow
def test_a_small_run_gets_the_right_answers(tmp_path):
    command = [
        sys.executable,
        "-m",
        "bench",
        "balance",
        "--documents=2000",
        "--samples=3",
        "--data",
        tmp_path,
    ]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert f"| {SUM}, everything | 2,000 |" in done.stdout
