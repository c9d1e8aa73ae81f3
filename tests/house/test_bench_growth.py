"""`bench growth` continues an interrupted fill, keeps its rows, and leaves room on the disk."""

import fcntl
import json
import subprocess
import sys
from dataclasses import replace

import pytest

from bench import growth, limits, size
from bench.connection import BenchmarkError
from storage.database import directory
from storage.errors import StoreInUse
from tests.house.tree import ROOT
from tests.waiting import eventually

PLAN = growth.Plan(
    [200], 0.2, None, None, 200, fill_only=False, keep_free_bytes=-limits.GROWTH_STEP_SIZE_BYTES
)
SMALL_STREAMS = "from bench import limits, __main__; limits.GROWTH_STREAM_DOCUMENTS = 1000; __main__.main()"


async def rows_of(plan, folder):
    lines = []
    await growth.run(plan, folder, lines.append, print)
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines[1:]]


def test_documents_have_random_keys_and_varied_contents_of_about_100_bytes():
    keys, contents = zip(*map(growth.document, range(1000)), strict=True)
    assert len(set(keys)) == len(set(contents)) == 1000
    assert 400 < sum(keys[at] < keys[at + 1] for at in range(999)) < 600
    assert all(json.loads(each) and 85 < len(each) < 115 for each in contents)
    key, changed = growth.document(7, variant=1)
    assert (key, changed != contents[7]) == (keys[7], True)


async def test_a_fill_does_not_begin_without_room(tmp_path):
    with pytest.raises(BenchmarkError, match="--keep-free-gb"):
        await rows_of(replace(PLAN, keep_free_bytes=1e18), tmp_path)
    assert not (tmp_path / "main/data").exists()


async def test_two_runs_do_not_share_a_folder(tmp_path):
    with (tmp_path / "lock").open("ab") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(BenchmarkError, match="another run"):
            await rows_of(PLAN, tmp_path)


@pytest.mark.slow
async def test_a_fill_stops_when_the_disk_gets_short(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "GROWTH_STREAM_DOCUMENTS", 50)
    notes = []

    def use_up_disk(text):
        notes.append(text)
        monkeypatch.setattr(limits, "GROWTH_STEP_SIZE_BYTES", 10**18)

    with pytest.raises(BenchmarkError, match="--keep-free-gb"):
        await growth.run(PLAN, tmp_path, print, use_up_disk)
    assert len(notes) == 1


def is_unused(data):
    try:
        with directory.DirectoryLock(data):
            return True
    except StoreInUse:
        return False


@pytest.mark.slow
async def test_a_killed_fill_leaves_no_node_and_continues(tmp_path):
    options = ["--documents", "1000000", "--fill-only", "--keep-free-gb", "0", "--data", tmp_path]
    command = [sys.executable, "-c", SMALL_STREAMS, "growth", *options]
    with subprocess.Popen(command, cwd=ROOT, stderr=subprocess.PIPE, text=True) as fill:  # noqa: ASYNC220
        first_line = fill.stderr.readline()
        fill.kill()
    assert "1,000 documents" in first_line
    eventually(lambda: is_unused(tmp_path / "main/data"), "the node ends with the benchmark")
    notes = []
    await growth.run(replace(PLAN, sizes=[500, 20_000], fill_only=True), tmp_path, print, notes.append)
    assert "too many for 500" in notes[0]
    assert "20,000 documents" in notes[1]


@pytest.mark.slow
async def test_a_later_run_repeats_the_rows_of_sizes_that_are_outgrown(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "REST_S", limits.REST_PERIOD_S)
    plan = replace(PLAN, sizes=[200, 400], against=str(ROOT))
    rows = await rows_of(plan, tmp_path)
    assert [each[:2] for each in rows] == [["this", "200"], [str(ROOT), "200"], ["this", "400"]]
    assert await rows_of(PLAN, tmp_path) == rows[:1]


@pytest.mark.slow
async def test_a_comparison_of_sizes_leaves_a_ledger_whose_fill_continues(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "REST_S", limits.REST_PERIOD_S)
    monkeypatch.setattr(limits, "SIZE_READS", 5)
    lines = []
    await size.run(replace(PLAN, sizes=[200, 400]), tmp_path, lines.append, print)
    printed = "\n".join(lines)
    assert [printed.count(each) for each in ("a full backup", "| warm |", "| cold |")] == [2, 3, 3]
    assert "without a page cache" in printed
    assert [each[:2] for each in await rows_of(replace(PLAN, sizes=[600]), tmp_path)] == [["this", "600"]]
