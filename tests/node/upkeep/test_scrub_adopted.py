"""A new node installs a snapshot without reading the past, and checks its index trees afterwards."""

import asyncio
import random
from contextlib import closing, suppress
from unittest.mock import patch

import msgspec
import pytest

from node.upkeep.scrub_adopted import AdoptedTrees
from node.upkeep.scrubbing import Scrubbing
from stele.format.index_tree import node_of
from stele.rules.declaration import Declaration
from storage.check import scrub_adopted
from storage.check.fsck.trees import TreeEntries
from storage.check.scrub_adopted import AdoptedTree, TreeProgress
from storage.commands import BuildIndex, Erase, RequireVersion, SetRetention
from storage.database import directory
from storage.errors import InvariantBroken
from storage.index.provable import StoredTree, node_key
from storage.snapshot.received.progress import RepeatedProgress
from storage.versions.command_versions import LATEST_VERSION
from tests.storage.check.test_trees import FIELDS, create_index, posting, provable
from tests.storage.driver import LEDGER, Driver, committed
from tests.storage.index.replica import TABLE
from tests.storage.snapshot.test_continued import state_of
from tests.storage.snapshot.test_protected import DAY_US, install, leader_of, stamps
from tests.storage.snapshot.test_snapshot import NEVER, made, own, send

pytestmark = pytest.mark.virtual_time


def put(driver, *numbers, shift=0):
    committed(driver.one(driver.transact(*(driver.put(TABLE, f"k{n}", posting(n + shift)) for n in numbers))))


def erase(driver, number):
    return driver.one(Erase(LEDGER, TABLE, f"k{number}", None, "asked", *stamps(driver)[:3]))


def indexed(path):
    driver = Driver(path)
    driver.one(RequireVersion(LATEST_VERSION))
    driver.create(TABLE)
    committed(driver.one(driver.declare(TABLE, Declaration(FIELDS))))
    put(driver, *range(150))
    create_index(driver, "x")
    return driver


@pytest.fixture
def leader(tmp_path, monkeypatch):
    monkeypatch.setattr(scrub_adopted, "DOCUMENTS_AT_ONCE", 8)
    with closing((driver := indexed(tmp_path / "leader")).store):
        yield driver


@pytest.fixture
def join(leader, tmp_path):
    new = Driver(tmp_path / "new", seed=3)

    def joined():
        snapshots, snapshot = made(leader)
        received = send(snapshots, snapshot, new.path)
        received.check(snapshot.applied_index, NEVER)
        received.complete(new.store, own)
        assert is_unchecked(new)
        new.reopen()
        new.now = leader.now
        return new

    yield joined
    new.store.close()


def is_unchecked(driver):
    return Scrubbing(driver.store, None, rows_per_s=0, data_dir=driver.path).has_unchecked_trees


async def run_one_step(driver):
    task = asyncio.create_task(AdoptedTrees(driver.store, driver.path).run())
    await asyncio.sleep(0)
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


@pytest.mark.parametrize("is_new", [True, False])
def test_an_installation_reads_no_old_blocks_or_documents(tmp_path, monkeypatch, is_new):
    monkeypatch.setattr("storage.limits.INDEX_CHANGES_KEPT", 2)

    def rows_read(payments):
        sender = indexed((folder := tmp_path / str(payments)) / "first")
        committed(sender.one(SetRetention(LEDGER, TABLE, 1, None, *stamps(sender))))
        for number in range(payments):
            put(sender, 1_000 + number)
        sender.now += 2 * DAY_US
        for number in range(payments // 10):
            committed(erase(sender, 1_000 + number))
        receiver, sender = (Driver(folder / "new"), sender) if is_new else (sender, leader_of(sender, folder))
        committed(erase(sender, 0))
        receiver.store.machine.check_time = lambda at_us: None
        with closing(receiver.store), patch.object(RepeatedProgress, "repeat_if_due") as read:
            install(sender, receiver)
        return read.call_count

    # The journals' last tiles have the same size. A start reads each pending erasure and its block.
    small, large = rows_read(30), rows_read(229)
    assert large - small <= 2 * 19 + 10


async def test_restarts_repeat_no_work(join):
    new = join()
    with patch.object(TreeEntries, "as_of", autospec=True, side_effect=TreeEntries.as_of) as recomputed:
        for _ in range(35):
            await run_one_step(new)
    assert not is_unchecked(new)
    assert 150 <= recomputed.call_count <= 160


@pytest.mark.parametrize("seed", range(4))
def test_writes_erasures_and_restarts_raise_no_false_alarm(leader, seed):
    chosen, state = random.Random(seed), state_of(leader)
    table = state.tables[TABLE]
    tree = AdoptedTree(leader.store.engine, TreeProgress(state.number, table.indexes["x"].number))
    while not tree.step(state, table, table.indexes["x"]):
        for number in chosen.sample(range(200), 6):
            match chosen.randrange(5):
                case 0:
                    erase(leader, number)
                case 1:
                    leader.one(leader.transact(leader.delete(TABLE, f"k{number}")))
                case 2:
                    leader.one(leader.seal())
                case _:
                    put(leader, number, shift=chosen.randrange(9))
        if seed % 2:
            tree = AdoptedTree(leader.store.engine, tree.progress)


FORGERIES = {
    "missing": lambda changes: ({}, 0),
    "extra": lambda changes: (changes | {key[:-1] + b"x\0": each for key, each in changes.items()}, 0),
    "amount": lambda changes: ({key: (7, each[1]) for key, each in changes.items()}, 0),
    "erased": lambda changes: (changes, 1),
}


def forge(leader, name):
    change = StoredTree.change

    def forged(tree, batch, seq, changes, erased):
        change(tree, batch, seq, *FORGERIES[name](changes))

    with patch.object(StoredTree, "change", forged):
        put(leader, 500)
    committed(leader.one(leader.seal()))


@pytest.mark.parametrize("forgery", FORGERIES)
async def test_a_mismatch_stops_the_node_at_every_start(leader, join, forgery):
    forge(leader, forgery)
    new = join()
    for _ in range(2):
        with pytest.raises(InvariantBroken, match=r"index 'x'.*does not follow from the journal"):
            await AdoptedTrees(new.store, new.path).run()


async def test_a_damaged_file_hides_nothing(leader, join):
    forge(leader, "amount")
    ((new := join()).path / directory.UNCHECKED).write_bytes(b"[{\xff")
    with pytest.raises(InvariantBroken):
        await AdoptedTrees(new.store, new.path).run()


async def test_progress_in_another_store_is_ignored(leader):
    state = state_of(leader)
    stale = TreeProgress(
        state.number, state.tables[TABLE].indexes["x"].number, 3, bytes(32), 2, (99, 9), (5, 5)
    )
    (leader.path / directory.UNCHECKED).write_bytes(msgspec.json.encode([stale, TreeProgress(99, 1)]))
    await AdoptedTrees(leader.store, leader.path).run()
    assert not is_unchecked(leader)


async def test_an_unfinished_index_is_checked_after_its_build(leader, join):
    seq = committed(leader.one(provable(leader.create_index(TABLE, "y", "account")))).seq
    new = join()
    task = asyncio.create_task(AdoptedTrees(new.store, new.path).run())
    await asyncio.sleep(600)
    assert is_unchecked(new)
    new.apply(BuildIndex(LEDGER, TABLE, seq), new.seal())
    await task
    assert not is_unchecked(new)


async def test_a_node_that_differs_from_its_link_is_a_mismatch(leader, join):
    new = join()
    engine, prefix = new.store.engine, state_of(new).tables[TABLE].indexes["x"].tree_prefix
    top = node_of(engine.get(node_key(prefix, "")))
    digit, child = next(iter(top.children.items()))
    top.link(digit, child._replace(hash=bytes(32)))
    batch = engine.batch()
    batch.put(node_key(prefix, ""), msgspec.msgpack.encode(top))
    engine.write(batch)
    with pytest.raises(InvariantBroken, match="does not match its hash"):
        await AdoptedTrees(new.store, new.path).run()
