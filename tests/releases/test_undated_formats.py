"""Stores of formats 5 and 6 become the same, wherever in the log and in its conversion a node stopped."""

import itertools
import shutil
from contextlib import closing

import msgspec
import pytest

from storage import keys
from storage.check import fsck
from storage.commands import Erase, RequireVersion, SetRetention, encode_command
from storage.conversion import format_packing, format_upgrade
from storage.database.engine import Batch, Engine
from storage.errors import FormatUnknown, InvariantBroken
from storage.outcomes import Refused
from storage.store import Store
from storage.versions.command_versions import LATEST_VERSION
from tests.releases import unpack
from tests.storage.driver import LEDGER, Driver, committed


@pytest.fixture(params=[5, 6])
def old(request, tmp_path):
    return unpack(f"format-{request.param}", tmp_path)


def caught_up(folder, name):
    """The rows of a store that has applied the rest of the log."""
    entries, roots = msgspec.msgpack.decode((folder / "log").read_bytes())
    with closing(Store.open(folder / name)) as store:
        machine = store.machine
        for payload in entries[machine.applied_index :]:
            machine.apply(machine.applied_index + 1, payload)
        assert {ledger: state.tree.root(state.size) for ledger, state in machine.ledgers.items()} == roots
        found = {key: row for key, row in store.engine.scan(*keys.EVERYTHING) if key[0] in b"BCDELNTUXZ"}
    assert fsck.check(folder / name).findings == []
    return found


@pytest.mark.system
def test_a_node_that_was_behind_makes_the_same_blocks(old):
    assert caught_up(old, "half") == caught_up(old, "whole")


def test_an_empty_node_makes_the_same_blocks(tmp_path):
    unpack("format-5", tmp_path)
    assert caught_up(tmp_path, "empty") == caught_up(tmp_path, "whole")


class Killed(Exception):
    pass


def test_a_conversion_resumes_after_a_crash_at_any_write(old, monkeypatch):
    """RocksDB recovers a prefix of the writes. Each start here gets one write further."""
    with closing(Engine(shutil.copytree(old / "half/store", old / "undisturbed"))) as engine:
        format_upgrade.upgrade(engine)
        expected = dict(engine.scan(*keys.EVERYTHING))
    monkeypatch.setattr(format_packing, "BATCH_SIZE_BYTES", 1)
    with closing(Engine(old / "half/store")) as engine:
        write, crashes = engine.write, itertools.count()

        def write_and_crash(batch, sync=False):
            before = dict(engine.scan(b"M", b"N"))
            write(batch)
            if dict(engine.scan(b"M", b"N")) != before:
                raise Killed

        monkeypatch.setattr(engine, "write", write_and_crash)
        while engine.get(keys.FORMAT) != format_upgrade.STORE_FORMAT:
            with pytest.raises(Killed):
                format_upgrade.upgrade(engine)
            assert engine.get(keys.FORMAT) not in (format_packing.FORMAT_5, format_packing.FORMAT_6)
            assert next(crashes) < 2 * len(expected)
        format_upgrade.upgrade(engine)  # The last crash has left the old buckets.
        assert dict(engine.scan(*keys.EVERYTHING)) == expected


def test_a_conversion_does_not_hide_damage(old):
    with closing(Engine(old / "half/store")) as engine:
        key, row = next(each for each in engine.scan(b"B", b"C") if b'"kind":"tx"' in each[1])
        batch = Batch()
        batch.put(key, row.replace(b"anonymous", b"anonymouz"))
        engine.write(batch)
    with pytest.raises(InvariantBroken):
        Store.open(old / "half")


def test_an_old_store_does_not_count_as_damaged(old):
    """`steled repair` would set it aside."""
    with pytest.raises(FormatUnknown):
        fsck.check(old / "half")


def test_an_undated_entry_gets_around_no_rule(tmp_path):
    driver = Driver(tmp_path)
    with closing(driver.store):
        driver.create("cars")
        committed(driver.one(driver.transact(driver.put("cars", "a", {}))))
        stamp = {"tx": b"r" * 16, "at": driver.tick(), "by": "ann", "salt": bytes(32)}
        committed(driver.one(SetRetention(LEDGER, "cars", keep_days=9, erase_after_days=None, **stamp)))
        erasure = Erase(LEDGER, "cars", "a", None, "early", b"e" * 16, driver.tick(), "ann")
        payload, machine = b"\xdd\0\0\0\1" + encode_command(erasure), driver.store.machine
        assert isinstance(machine.apply(machine.applied_index + 1, payload)[0], Refused)
        driver.one(RequireVersion(LATEST_VERSION))
        with pytest.raises(InvariantBroken):
            machine.apply(machine.applied_index + 1, payload)
