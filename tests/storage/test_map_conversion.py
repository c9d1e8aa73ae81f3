"""The conversions between formats 15 and 16, without the code of an earlier release."""

from __future__ import annotations

import hashlib
import random
from contextlib import closing
from pathlib import Path

import pytest

from stele.format.state_map import ROW_SIZE_BYTES
from storage import keys
from storage.conversion import map_conversion
from storage.conversion.format_upgrade import silent, upgrade
from storage.database import directory
from storage.database.engine import Engine
from storage.downgrade import downgrade
from storage.erasure.erased_ranges import under
from storage.snapshot.outgoing import StoreSnapshots
from storage.statemap.nodes import NodeCache
from storage.statemap.state_map import StateMap
from storage.store import Store
from tests.storage.driver import Driver, committed
from tests.storage.snapshot.test_snapshot import NEVER, own, send

Rows = dict[bytes, bytes]


def rows_of(engine: Engine, kind: bytes = keys.STATE_NODES) -> Rows:
    return dict(engine.scan(*under(kind)))


def write(driver: Driver, numbers: range) -> None:
    for n in numbers:
        committed(driver.one(driver.transact(driver.put("cars", f"k{n}", {}))))
    committed(driver.one(driver.seal()))


@pytest.fixture
def downgraded(tmp_path: Path) -> tuple[Path, Rows]:
    """A data directory of format 15, and the rows that its map had in format 16."""
    driver = Driver(tmp_path / "old")
    with closing(driver.store):
        driver.create("cars")
        write(driver, range(20))
        expected = rows_of(driver.store.engine)
    assert downgrade(driver.path, silent)
    return driver.path, expected


def test_a_new_node_converts_the_maps_of_a_snapshot(downgraded: tuple[Path, Rows], tmp_path: Path) -> None:
    path, expected = downgraded
    with closing(Engine(path / directory.STORE)) as old, closing(Store.open(tmp_path / "new")) as new:
        snapshots = StoreSnapshots(old, path)
        snapshot = snapshots.make(NEVER)
        received = send(snapshots, snapshot, tmp_path / "new")
        snapshots.release()
        received.check(snapshot.applied_index, NEVER)
        received.complete(new, own)
    with closing(Store.open(tmp_path / "new")) as new:
        assert rows_of(new.engine) == expected


def test_a_replay_in_several_parts_skips_no_block(
    downgraded: tuple[Path, Rows], monkeypatch: pytest.MonkeyPatch
) -> None:
    path, expected = downgraded
    monkeypatch.setattr(map_conversion, "_REPLAYED_BLOCKS_MAX", 3)
    with closing(Engine(path / directory.STORE)) as engine:
        batch = engine.batch()
        for kind in (keys.OLD_BUCKETS, keys.SAVED_TREES):  # As after a kill before the first write-back.
            batch.delete_range(*under(kind))
        engine.write(batch)
        upgrade(engine)
        assert rows_of(engine) == expected


def test_a_conversion_leaves_no_saved_tree_of_format_15(downgraded: tuple[Path, Rows]) -> None:
    """Such a tree has another depth, so fsck would report it in a converted backup."""
    with closing(Engine(downgraded[0] / directory.STORE)) as engine:
        assert rows_of(engine, keys.SAVED_TREES)
        upgrade(engine)
        assert not rows_of(engine, keys.SAVED_TREES)


def test_the_keys_and_rows_of_format_16_do_not_change(tmp_path: Path) -> None:
    """The shared prefixes give short pages, full pages, and the long keys below level 31."""
    rng = random.Random(1)
    rows = [bytes(shared) + rng.randbytes(ROW_SIZE_BYTES - shared) for shared in (0, 2, 3, 9) * 100]
    with closing(Engine(tmp_path / "db")) as engine:
        built = StateMap(engine, 1, NodeCache(0))
        built.stage(rows)
        sealed = built.seal()
    digest = hashlib.sha256(b"".join(sealed.keys + sealed.rows)).hexdigest()
    assert digest == "7131b33f50aaa588bbb512096e4cc10928f1ff268da17f1939d73141ce6c7ca9"
