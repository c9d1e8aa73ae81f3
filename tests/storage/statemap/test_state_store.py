"""The state maps of a whole store: kills, failed writes, snapshots, deletions, and the shared cache."""

from __future__ import annotations

import random
from contextlib import closing
from pathlib import Path

import pytest

from chaos.checkers.traces import files_with
from stele.format.state_map import BUCKET_HEAD_SIZE_BYTES
from storage import keys, limits
from storage.check import fsck
from storage.commands import CreateLedger, CreateTable, DropLedger, SetLedger
from storage.database.cache_sizes import CacheSizes
from storage.errors import StorageFailed
from storage.statemap.nodes import BUCKET, INNER
from storage.store import Store
from tests.storage.apply.test_deletion import clear
from tests.storage.apply.test_erasure import erase
from tests.storage.driver import LEDGER, Driver, committed
from tests.storage.near import stored_nodes
from tests.storage.snapshot.test_protected import install


@pytest.fixture(autouse=True)
def _with_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "STATE_TOP_LEVEL", 1)


def killed(driver: Driver) -> None:
    """Everything that was written is there; what was in memory is not."""
    driver.store.engine.flush()
    driver.store.engine.close()
    driver.store._lock.release()


def started_again(driver: Driver) -> None:
    killed(driver)
    driver.store = Store.open(driver.path)


def load(driver: Driver, rounds: int, seed: int = 3) -> None:
    chosen = random.Random(seed)
    for n in range(rounds):
        puts = [driver.put("cars", f"k{key}", {"n": n}) for key in chosen.sample(range(400), 30)]
        committed(driver.one(driver.transact(*puts)))
        if n % 3 == 0:
            committed(driver.one(driver.seal()))


def root(driver: Driver) -> bytes:
    return driver.store.machine.ledgers[LEDGER].map.root


def stored(driver: Driver) -> dict[int, bytes]:
    return stored_nodes(driver.store.engine, driver.store.machine.ledgers[LEDGER].number)


def test_a_killed_node_has_the_map_of_its_newest_seal(driver: Driver) -> None:
    for seed in range(2):
        load(driver, 12, seed)
        before = root(driver), driver.store.sealed(LEDGER), stored(driver)
        started_again(driver)
        assert (root(driver), driver.store.sealed(LEDGER), stored(driver)) == before
    assert fsck_is_clean(driver)


@pytest.mark.parametrize("applied", [0, 1, 12], ids=["new node", "empty ledger", "behind"])
def test_a_replay_and_a_snapshot_give_the_same_rows(driver: Driver, tmp_path: Path, applied: int) -> None:
    load(driver, 20)
    assert {row[0] for row in stored(driver).values()} == {BUCKET, INNER}
    replayed, follower = Driver(tmp_path / "replayed"), Driver(tmp_path / "follower")
    for each, entries in ((replayed, driver.entries), (follower, driver.entries[:applied])):
        for index, entry in enumerate(entries, 1):
            each.store.machine.apply(index, entry)
    expected = stored(driver)
    with closing(replayed.store), closing(follower.store):
        assert stored(replayed) == expected
        install(driver, follower)
    driver.store = Store.open(driver.path)
    assert stored(driver) == expected


def test_all_ledgers_share_the_bound_of_the_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The rows of each ledger would fit alone."""
    size_bytes_max = 40_000
    monkeypatch.setattr(CacheSizes, "buckets_size_bytes", size_bytes_max)
    driver, sizes_bytes = Driver(tmp_path / "store"), []
    with closing(driver.store):
        for name in "abcdef":
            draw = driver.random_bytes
            driver.one(CreateLedger(name, draw(16), draw(16), driver.tick(), "tester", True))
            driver.one(CreateTable(name, "cars", draw(16), driver.tick(), "tester", draw(32)))
            puts = [driver.put("cars", f"k{n}", {}) for n in range(150)]
            committed(driver.one(driver.transact(*puts, ledger=name)))
            committed(driver.one(driver.seal(name)))
            sizes_bytes.append(sum(map(len, driver.store.machine._map_cache.rows.values())))
    assert size_bytes_max // 4 < sizes_bytes[0] <= max(sizes_bytes) <= size_bytes_max


def test_an_erasure_completes_while_the_map_has_unflushed_rows(driver: Driver) -> None:
    """An unflushed family would keep the write-ahead log, which has the erased content too."""
    secret = driver.random_bytes(20).hex()
    committed(driver.one(driver.transact(driver.put("cars", "k", {"secret": secret}))))
    load(driver, 4)
    assert files_with(driver.path, secret.encode())
    committed(driver.one(erase(driver)))
    committed(driver.one(driver.seal()))
    clear(driver, driver.store.clearing.pending())
    assert not files_with(driver.path, secret.encode())


@pytest.mark.parametrize("is_flushed", [False, True])
def test_the_key_hashes_of_a_deleted_ledger_leave_the_files(driver: Driver, is_flushed: bool) -> None:
    load(driver, 6)
    buckets = [row for row in stored(driver).values() if row[0] == BUCKET]
    hashes = [each[BUCKET_HEAD_SIZE_BYTES:][:32] for each in buckets]
    if is_flushed:
        driver.reopen()
    assert all(files_with(driver.path, each) for each in hashes)
    driver.one(SetLedger(LEDGER, False))
    driver.one(DropLedger(LEDGER))
    clear(driver, driver.store.clearing.pending())
    assert not any(files_with(driver.path, each) for each in hashes)
    driver.reopen()
    for kind in (keys.STATE_NODES, keys.SAVED_TREES):
        assert list(driver.store.engine.scan(kind, keys.end_of(kind))) == []


def test_after_a_failed_write_the_store_keeps_the_map_of_the_seal_before(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The seal is in memory alone: its saved tree would be that of another journal."""
    load(driver, 6)
    before = root(driver)

    def fail(*_arguments: object, **_options: object) -> None:
        raise StorageFailed("the disk is full")

    with monkeypatch.context() as patch:
        patch.setattr(driver.store.engine, "write", fail)
        with pytest.raises(StorageFailed):
            driver.apply(driver.transact(driver.put("cars", "k1", {"late": 1})), driver.seal())
    driver.reopen()
    assert root(driver) == before
    assert fsck_is_clean(driver)


def fsck_is_clean(driver: Driver) -> bool:
    driver.store.close()
    findings = fsck.check(driver.path).findings
    driver.store = Store.open(driver.path)
    return findings == []
