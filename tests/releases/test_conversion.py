"""Stores of 0.6.0 are converted, and no interruption or damage leads to a wrong state map."""

import json
import random
import shutil
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest

from storage import keys, limits
from storage.check import fsck
from storage.conversion import map_conversion
from storage.conversion.format_upgrade import FORMAT_15, STORE_FORMAT, format_of, upgrade
from storage.database import directory
from storage.database.engine import Batch, Engine
from storage.erasure.erased_ranges import under
from storage.errors import DiskSpaceShort, InvariantBroken
from storage.statemap.tree import level_of
from storage.store import Store
from tests.releases import V0_6, V0_8, python, tree_of
from tests.releases.programs.proofs import checked_proofs, proofs_of
from tests.releases.record import PROGRAMS
from tests.releases.same_bytes.replica import Run, Step
from tests.releases.test_same_bytes import reported
from tests.storage.driver import LEDGER, Driver, committed

pytestmark = pytest.mark.system

NEIGHBOURS = (
    1008525, 1664342, 1682286, 2136226, 2425617, 2654348, 3163074, 5522438, 6824218, 7642127, 7820828,
    8306735, 8713097, 4706169, 5853644, 7660542, 137986, 164998, 536875, 543415,
)  # fmt: skip
"""Keys whose hashes share at least 18 bits in the driver's ledger. The first 13 share 22 bits."""
KEYS = [*map(str, NEIGHBOURS), *(f"k{n}" for n in range(600))]
PROVED = [*KEYS[:40], "absent"]


class Written(NamedTuple):
    """The data directories that both versions have made from the same entries."""

    old: Path
    new: Path
    proofs: list[str]

    def copy(self, folder):
        old, new = (shutil.copytree(each, folder / each.name) for each in (self.old, self.new))
        return Written(old, new, self.proofs)


def check_old_map(rows, number, ending):
    """A kill must leave both stored and dirty buckets, and a clean stop a saved tree."""
    last_seal = max(key for key in rows if key.startswith(keys.of_ledger(b"Z", number)))
    sealed_size = int.from_bytes(last_seal[-8:])
    if ending == "kill":
        assert 0 < int.from_bytes(rows[keys.of_ledger(keys.SAVED_TREES, number)]) < sealed_size
    else:
        assert any(key.startswith(keys.saved_tree(number, sealed_size)) for key in rows)


def write(folder, seals, ending):
    driver, rng = Driver(folder / "new"), random.Random(1)
    with closing(driver.store):
        driver.create("cars")
        for number in range(seals):
            chosen = rng.sample(KEYS, 100) if number else KEYS[:40]
            committed(
                driver.one(driver.transact(*(driver.put("cars", key, {"n": number}) for key in chosen)))
            )
            committed(driver.one(driver.transact(driver.delete("cars", chosen[-1]))))
            driver.one(driver.seal())
        committed(driver.one(driver.transact(driver.put("cars", KEYS[0], {"is": "unsealed"}))))
        proofs, number = proofs_of(driver.store, PROVED), driver.store.ledger(LEDGER).number
    steps = [Step(each, False, False) for each in driver.entries]
    stored = reported(tree_of(V0_6), folder / "old", Run(steps, 0, ending)).rows
    if seals > 1:
        check_old_map(stored, number, ending)
    else:
        assert not any(key.startswith(keys.OLD_BUCKETS) for key in stored)
    return Written(folder / "old", folder / "new", proofs)


@pytest.fixture(scope="module")
def killed(tmp_path_factory):
    """0.6.0 was killed, and has left buckets of different seals."""
    return write(tmp_path_factory.mktemp("killed"), 12, "kill")


@pytest.fixture(scope="module")
def stopped(tmp_path_factory):
    return write(tmp_path_factory.mktemp("stopped"), 12, "close")


@pytest.fixture(scope="module")
def young(tmp_path_factory):
    """0.6.0 was killed before it stored a bucket."""
    return write(tmp_path_factory.mktemp("young"), 1, "kill")


def rows_in(data_dir, *kinds):
    with closing(Engine(data_dir / directory.STORE, read_only=True)) as engine:
        return {key: row for key, row in engine.scan(*keys.EVERYTHING) if not kinds or key.startswith(kinds)}


def check_converted(data_dir, written):
    """A start must give the rows of a replay, and leave no old bucket."""
    assert checked_proofs(data_dir, PROVED) == written.proofs
    assert rows_in(data_dir, keys.STATE_NODES, keys.OLD_BUCKETS) == rows_in(written.new, keys.STATE_NODES)
    assert format_of(data_dir / directory.STORE) == STORE_FORMAT


def check_with_release(data_dirs, written):
    said = python(tree_of(V0_6), PROGRAMS / "proofs.py", *data_dirs, text=" ".join(PROVED))
    assert json.loads(said) == [written.proofs] * len(data_dirs)


@pytest.mark.parametrize("kind", ["killed", "stopped", "young"])
def test_a_conversion_gives_the_rows_of_a_replay(kind, request, tmp_path):
    written = request.getfixturevalue(kind).copy(tmp_path)
    check_converted(written.old, written)
    assert fsck.check(written.old).findings == []
    assert max(level_of(keys.node_of(key)) for key in rows_in(written.old, keys.STATE_NODES)) >= 12


def test_a_replay_in_several_parts_skips_no_block(stopped, tmp_path, monkeypatch):
    written = stopped.copy(tmp_path)
    monkeypatch.setattr(map_conversion, "_REPLAYED_BLOCKS_MAX", 3)
    with closing(Engine(written.old / directory.STORE)) as engine:
        batch = engine.batch()
        for kind in (keys.OLD_BUCKETS, keys.SAVED_TREES):  # As after a kill before the first write-back.
            batch.delete_range(*under(kind))
        engine.write(batch)
        upgrade(engine)
    check_converted(written.old, written)


def test_a_conversion_leaves_no_saved_tree_of_format_15(stopped, tmp_path):
    """Such a tree has another depth, so fsck would report it in a converted backup."""
    path = stopped.copy(tmp_path).old
    assert rows_in(path, keys.SAVED_TREES)
    with closing(Engine(path / directory.STORE)) as engine:
        upgrade(engine)
    assert not rows_in(path, keys.SAVED_TREES)


@pytest.mark.parametrize("fault", ["kill", pytest.param("full-disk", marks=pytest.mark.extended)])
@pytest.mark.parametrize("action", ["upgrade", "downgrade"])
def test_a_store_opens_after_an_interruption_at_any_write(action, fault, killed, tmp_path):
    tree, source = (None, killed.old) if action == "upgrade" else (tree_of(V0_8), killed.new)
    python(tree, PROGRAMS / "interrupted.py", action, fault, source, tmp_path / "interrupted")
    interrupted = sorted((tmp_path / "interrupted").iterdir())
    assert len(interrupted) > 8
    formats = set()
    for each in interrupted:
        formats.add(format_of(each / directory.STORE))
        check_converted(each, killed)
    assert formats == {FORMAT_15, STORE_FORMAT}


def test_too_little_space_is_refused_before_anything_changes(stopped, tmp_path, monkeypatch):
    written = stopped.copy(tmp_path)
    before = rows_in(written.old)
    monkeypatch.setattr(directory, "free_size_bytes", lambda _: limits.START_DISK_FREE_SIZE_BYTES_MIN + 1000)
    with pytest.raises(DiskSpaceShort, match="conversion"):
        Store.open(written.old)
    assert rows_in(written.old) == before
    check_with_release([written.old], written)


DAMAGES = {
    "flipped": lambda row: row[:-1] + bytes([row[-1] ^ 1]),
    "cut": lambda row: row[:-1],
    "deleted": lambda _: None,
}


def damage(data_dir, kind, how):
    """Damage the last row of a kind."""
    with closing(Engine(data_dir / directory.STORE)) as engine:
        key, row = engine.last(*under(kind))
        batch = Batch()
        if (changed := DAMAGES[how](row)) is None:
            batch.delete(key)
        else:
            batch.put(key, changed)
        engine.write(batch, sync=True)


@pytest.mark.parametrize(
    "how", [each if each == "flipped" else pytest.param(each, marks=pytest.mark.extended) for each in DAMAGES]
)
def test_a_damaged_map_is_not_converted(how, stopped, tmp_path):
    written = stopped.copy(tmp_path)
    damage(written.old, keys.OLD_BUCKETS, how)
    with pytest.raises(InvariantBroken):
        Store.open(written.old)
    assert format_of(written.old / directory.STORE) == FORMAT_15
    assert [each.where for each in fsck.check(written.old).findings] == [f"ledger {LEDGER!r} state map"]


def test_fsck_changes_no_file_of_an_unconverted_store(killed, tmp_path):
    written = killed.copy(tmp_path)

    def files():
        return {each: each.read_bytes() for each in written.old.rglob("*") if each.is_file()}

    before = files()
    assert fsck.check(written.old).findings == []
    assert files() == before
