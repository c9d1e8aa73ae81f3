"""An erased value leaves an index that was rebuilt, even if a range tombstone was cut at its key."""

from __future__ import annotations

import random
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from chaos.checkers.traces import search_files
from stele.rules.declaration import Declaration, Field
from storage import limits
from storage.commands import BuildIndex
from tests.storage.apply.test_erasure import erase
from tests.storage.driver import LEDGER, Driver, committed
from tests.storage.snapshot.test_erasure_snapshot import complete
from tests.storage.test_clearing import installed, killed, put, settle

NAMES = {f"{n:04}": random.Random(n).randbytes(400).hex() for n in range(1_000)}
CONTROL = "0000"


class Rebuilt(NamedTuple):
    path: Path
    now: int


def shrink_files(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(limits, "FILE_SIZE_BYTES", 16 << 10)
    patch.setattr(limits, "BASE_LEVEL_SIZE_BYTES", 1 << 20)
    patch.setattr(limits, "LEVEL_ZERO_FILES", 1)


def build(driver: Driver) -> None:
    index = driver.store.machine.ledgers[LEDGER].tables["cars"].indexes["name"]
    while index.progress.state == "building":
        driver.one(BuildIndex(LEDGER, "cars", index.number))


def retype(driver: Driver, kind: str) -> None:
    declaration = Declaration((Field("STRING", "name"), Field(kind, "born")))
    committed(driver.one(driver.declare("cars", declaration, checked_seq=driver.store.view(LEDGER).seq)))
    build(driver)


@pytest.fixture(scope="module")
def rebuilt(tmp_path_factory: pytest.TempPathFactory) -> Rebuilt:
    with pytest.MonkeyPatch.context() as patch:
        shrink_files(patch)
        driver = Driver(tmp_path_factory.mktemp("rebuilt"), seed=2)
        driver.create("cars")
        put(driver, {key: {"name": name} for key, name in NAMES.items()})
        committed(driver.one(driver.create_index("cars", "name", "name", "born")))
        build(driver)
        driver.store.engine.rewrite([(b"A", b"z")])
        retype(driver, "DATE")
        settle(driver)
        driver.store.close()
    return Rebuilt(driver.path, driver.now)


@pytest.fixture
def driver(rebuilt: Rebuilt, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Driver]:
    shrink_files(monkeypatch)
    driver = Driver(shutil.copytree(rebuilt.path, tmp_path / "data"))
    driver.now = rebuilt.now
    yield driver
    driver.store.close()


def keys_at_cuts(driver: Driver) -> list[str]:
    """The documents whose entries both end a file and begin the next, in the order of the index."""
    files = driver.store.engine._database.live_files()
    starts, ends = ({(each["level"], each[bound]) for each in files} for bound in ("start_key", "end_key"))
    return [key for _, cut in sorted(starts & ends) for key, name in NAMES.items() if name.encode() in cut]


def check_gone(driver: Driver, key: str) -> None:
    erased, kept = NAMES[key].encode(), NAMES[CONTROL].encode()
    found = search_files(driver.path, [erased, kept])
    assert found.get(erased) is None
    assert kept in found


def erase_at_a_cut(driver: Driver) -> None:
    settle(driver)
    key = keys_at_cuts(driver)[-2]
    committed(driver.one(erase(driver, key)))
    complete(driver)
    check_gone(driver, key)


def entry_files(driver: Driver) -> set[str]:
    files = driver.store.engine._database.live_files()
    return {each["name"] for each in files if each["start_key"][:1] == each["end_key"][:1] == b"P"}


@pytest.mark.system
@pytest.mark.parametrize("event", [settle, killed, installed])
def test_a_key_at_which_a_tombstone_was_cut_leaves_the_files(driver, event):
    settle(driver)
    event(driver)
    erase_at_a_cut(driver)


def test_each_rebuild_costs_one_rewrite_of_the_whole_index(driver):
    erase_at_a_cut(driver)
    retype(driver, "TIMESTAMP")
    erase_at_a_cut(driver)
    driver.reopen()
    settle(driver)
    before = entry_files(driver)
    committed(driver.one(erase(driver, "0001")))
    complete(driver)
    check_gone(driver, "0001")
    assert before & entry_files(driver)


def test_an_index_that_is_rebuilt_during_a_pass_is_cleared_whole(driver, monkeypatch):
    erase_at_a_cut(driver)
    rewrite = driver.store.engine.rewrite

    def rebuild_first(ranges):
        monkeypatch.setattr(driver.store.engine, "rewrite", rewrite)
        retype(driver, "TIMESTAMP")
        settle(driver)
        assert keys_at_cuts(driver)
        rewrite(ranges)

    monkeypatch.setattr(driver.store.engine, "rewrite", rebuild_first)
    committed(driver.one(erase(driver, "0001")))
    complete(driver)
    check_gone(driver, "0001")
    assert keys_at_cuts(driver) == []
