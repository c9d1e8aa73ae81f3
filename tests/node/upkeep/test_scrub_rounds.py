"""A round of the scrub ends, although ledgers grow and the node restarts."""

import asyncio
import itertools
from contextlib import asynccontextmanager, suppress

import pytest

from node.upkeep import scrubbing
from node.upkeep.scrub_progress import PROGRESS_FILE
from node.upkeep.scrubbing import Scrubbing
from storage import keys
from storage.check.scrub_trees import tree_rows
from storage.database.engine import Batch, Engine
from tests.storage.driver import LEDGER, Driver

pytestmark = pytest.mark.virtual_time

WEEK_S = 7 * 86_400


@pytest.fixture
def driver(tmp_path):
    made = Driver(tmp_path / "store")
    made.create("cars")
    for _ in range(98):
        write(made)
    yield made
    made.store.close()


@pytest.fixture
def small_steps(monkeypatch):
    """Steps as small as beside writes, so that 100 blocks show the pace exactly."""
    monkeypatch.setattr(scrubbing, "SCRUB_IDLE_ROWS_AT_ONCE", scrubbing.SCRUB_ROWS_AT_ONCE)


def write(driver):
    driver.one(driver.transact(driver.put("cars", "k", {})))


@asynccontextmanager
async def running(driver, data_dir=None, rows_per_s=10):
    scrub = Scrubbing(driver.store, None, rows_per_s=rows_per_s, data_dir=data_dir)
    task = asyncio.create_task(scrub.run())
    yield scrub
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


async def test_a_round_ends_at_the_size_with_which_it_began(driver):
    async with running(driver) as scrub:
        for _ in range(300):
            await asyncio.sleep(0.05)
            write(driver)
    assert (scrub.rounds, scrub.blocks) == (1, 100)


async def test_a_round_and_its_age_survive_restarts(driver, small_steps, tmp_path, monkeypatch):
    checked, ages_s = [], []
    monkeypatch.setattr(scrubbing, "check_block", lambda disk, state, seq: checked.append(seq) or 1)
    for now_s in (1_000, 2_000, 3_000):
        monkeypatch.setattr("time.time", lambda now_s=now_s: now_s)
        async with running(driver, tmp_path) as scrub:
            await asyncio.sleep(4)
        ages_s.append(scrub.age_s)
    assert (checked[:100], ages_s) == (list(range(100)), [0, 1_000, 0])


async def test_the_progress_is_saved_before_a_kill(driver, tmp_path):
    async with running(driver, tmp_path, rows_per_s=1):
        await asyncio.sleep(90)
        async with running(driver, tmp_path) as successor:
            await asyncio.sleep(3)
    assert successor.rounds == 1


@pytest.mark.parametrize("text", [b"", b"\xff", b'{"finished_s":0,"ledgers":[{"number":99,"size":5}]}'])
async def test_a_torn_or_outdated_file_is_harmless(driver, tmp_path, text):
    (tmp_path / PROGRESS_FILE).write_bytes(text)
    async with running(driver, tmp_path) as scrub:
        await asyncio.sleep(20)
    assert scrub.blocks == 100


@pytest.mark.parametrize(
    ("rows", "cost_s", "rows_per_s", "expected_per_s"),
    [(100, 0, None, 80), (150 * WEEK_S, 0, None, 175), (150 * WEEK_S, 0.01, None, 20), (10**9, 0.01, 40, 40)],
)
async def test_the_pace(driver, small_steps, monkeypatch, rows, cost_s, rows_per_s, expected_per_s):
    monkeypatch.setattr(Engine, "rows_estimated", rows)
    monkeypatch.setattr("time.thread_time", itertools.count(0, cost_s).__next__)
    async with running(driver, rows_per_s=rows_per_s) as scrub:
        await asyncio.sleep(80 / expected_per_s)
    assert 76 <= scrub.blocks <= 84


async def test_steps_are_large_only_while_nothing_is_written(driver):
    small, large = scrubbing.SCRUB_ROWS_AT_ONCE, scrubbing.SCRUB_IDLE_ROWS_AT_ONCE
    async with running(driver, rows_per_s=1) as scrub:
        await asyncio.sleep(small + large - 0.5)
        assert scrub.blocks == small + large
        write(driver)
        await asyncio.sleep(1)
        assert scrub.blocks == small + large + small


def test_the_walk_through_growing_trees_ends(driver):
    engine, number = driver.store.engine, driver.store.ledger(LEDGER).number
    trees = keys.of_ledger(b"p", number)

    def add(tree, row):
        key, batch = trees.ljust(keys.INDEX_PREFIX_SIZE_BYTES, tree) + row, Batch()
        batch.put(key, b"")
        engine.write(batch)
        return key.removeprefix(trees)

    rows = [add(tree, row) for tree in (b"1", b"2") for row in (b"n0", b"n1", b"s0")]
    walked = []
    for start in itertools.islice(tree_rows(engine, number), 20):
        walked.append(start)
        add(b"1", b"n2%02d" % len(walked))
    assert walked == rows
