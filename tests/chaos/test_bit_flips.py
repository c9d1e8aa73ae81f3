"""Bit flips reach the table files of the state maps."""

import random
from unittest.mock import AsyncMock

from rocksdict import AccessType, Rdict

from chaos.checkers.replicas import check_disks
from chaos.faults import disks
from storage import keys
from storage.database import directory
from tests.storage.driver import Driver


async def test_a_flip_in_a_table_of_the_state_maps_is_found(tmp_path, monkeypatch):
    driver = Driver(tmp_path)
    driver.create("cars")
    driver.one(driver.transact(*(driver.put("cars", f"k{n}", {"n": n}) for n in range(200))))
    driver.one(driver.seal())
    driver.store.close()
    database = Rdict(str(tmp_path / directory.STORE), access_type=AccessType.read_only())
    live = database.live_files()
    del database
    (name,) = (each["name"].lstrip("/") for each in live if each["start_key"].startswith(keys.STATE_NODES))
    assert [each.name for each in disks._files_of(tmp_path, disks._MAP_TABLES)] == [name]
    monkeypatch.setattr(disks, "_FILES", (disks._MAP_TABLES,))
    node = AsyncMock()
    node.place.data = tmp_path
    assert not check_disks({"n0": tmp_path}, print)
    flip = disks.BitFlip(AsyncMock(), node, random.Random(1))
    await flip.inject()
    evidence = await flip.heal()
    node.terminate.assert_awaited_once()
    assert name in evidence
    assert check_disks({"n0": tmp_path}, print)
