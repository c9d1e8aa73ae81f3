"""`bench size` continues an interrupted fill, and leaves room on the disk."""

import fcntl
import json
import subprocess
import sys

import pytest

from bench import limits
from bench.common.connection import BenchmarkError
from bench.common.documents import random_document
from bench.size import documents
from bench.size.growth import Plan
from bench.size.payments import fill, run
from storage.database import directory
from storage.errors import StoreInUse
from tests.benchmarks.running import cells
from tests.house.tree import ROOT
from tests.waiting import eventually

PLAN = Plan(200, 400, 0.2, keep_free_bytes=-limits.SIZE_STEP_SIZE_BYTES)
SMALL_STREAMS = (
    "from bench import limits, __main__; limits.SIZE_STREAM_DOCUMENTS = 1000; limits.REST_S = 0.25; "
    "__main__.main()"
)


async def rows_of(plan, folder, note=print):
    lines = []
    await documents.run(plan, folder, lines.append, note)
    return cells(lines)


def test_documents_have_random_keys_and_varied_contents_of_about_100_bytes():
    keys, contents = zip(*map(random_document, range(1000)), strict=True)
    assert len(set(keys)) == len(set(contents)) == 1000
    assert 400 < sum(keys[at] < keys[at + 1] for at in range(999)) < 600
    assert all(json.loads(each) and 85 < len(each) < 115 for each in contents)
    key, changed = random_document(7, variant=1)
    assert (key, changed != contents[7]) == (keys[7], True)


async def test_a_fill_does_not_begin_without_room(tmp_path):
    with pytest.raises(BenchmarkError, match="--keep-free-gb"):
        await rows_of(PLAN._replace(keep_free_bytes=1e18), tmp_path)
    assert not (tmp_path / "main/data").exists()


async def test_two_runs_do_not_share_a_folder(tmp_path):
    with (tmp_path / "lock").open("ab") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(BenchmarkError, match="another run"):
            await rows_of(PLAN, tmp_path)


@pytest.mark.slow
async def test_a_fill_stops_when_the_disk_gets_short(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "SIZE_STREAM_DOCUMENTS", 50)
    notes = []

    def use_up_disk(text):
        notes.append(text)
        monkeypatch.setattr(limits, "SIZE_STEP_SIZE_BYTES", 10**18)

    with pytest.raises(BenchmarkError, match="--keep-free-gb"):
        await rows_of(PLAN, tmp_path, use_up_disk)
    assert len(notes) == 1


def is_unused(data):
    try:
        with directory.DirectoryLock(data):
            return True
    except StoreInUse:
        return False


@pytest.mark.slow
async def test_a_killed_fill_leaves_no_node_and_continues(tmp_path, monkeypatch):
    options = ["--beside", "1000", "--seconds", "0.1", "--keep-free-gb", "0", "--data", tmp_path]
    command = [sys.executable, "-c", SMALL_STREAMS, "size", *options]
    with subprocess.Popen(command, cwd=ROOT, stderr=subprocess.PIPE, text=True) as filling:  # noqa: ASYNC220
        assert any("3,000 documents" in line for line in filling.stderr)
        filling.kill()
    eventually(lambda: is_unused(tmp_path / "main/data"), "the node ends with the benchmark")
    monkeypatch.setattr(limits, "REST_S", limits.REST_PERIOD_S)
    monkeypatch.setattr(limits, "SIZE_READS", 5)
    with pytest.raises(BenchmarkError, match="outgrown 400"):
        await rows_of(PLAN, tmp_path)
    # A finished run also leaves a ledger whose fill continues.
    for size in (10_000, 15_000):
        rows = await rows_of(PLAN._replace(large=size), tmp_path)
        assert ["documents", "200", f"{size:,}", "ratio"] in rows
        assert [sum(each in " ".join(row) for row in rows) for each in ("a full backup", "cold cache")] == [
            2,
            3,
        ]


@pytest.mark.slow
def test_an_interrupted_fill_of_payments_continues_and_all_steps_get_the_right_answers(tmp_path, monkeypatch):
    pay, sent, lines = fill.pay, [], []

    async def interrupted_once(node, numbers):
        await pay(node, numbers)
        sent.append(numbers.start)
        if len(sent) == 2:
            raise BenchmarkError("interrupted")

    monkeypatch.setattr(fill, "pay", interrupted_once)
    monkeypatch.setattr("bench.limits.REST_S", 0.25)
    monkeypatch.setattr("bench.limits.PAYMENTS_MIN", 2_000)
    monkeypatch.setattr("bench.limits.PAYMENTS_MANIFEST_FILES", 1)
    with pytest.raises(BenchmarkError, match="interrupted"):
        run.run(12_000, "load", None, tmp_path, lines.append, [].append)
    run.run(12_000, "all", None, tmp_path, lines.append, [].append)
    assert sent[:3] == [0, 120, 120]
    assert [each[2] for each in cells(lines) if each[1] == "steled fsck"] == ["1,200", "12,000"]
