"""A store of a previous format is converted when it is opened."""

from __future__ import annotations

import json
from itertools import pairwise
from pathlib import Path

import msgspec
import pytest

from storage import keys, rows
from storage.check import fsck
from storage.commands import Erase
from storage.conversion import format_upgrade
from storage.conversion.format_upgrade import (
    STORE_FORMAT,
    UNCOUNTED_FORMAT,
    UNTALLIED_FORMATS,
    upgrade,
    upgrade_closed,
)
from storage.database.engine import Batch, Engine
from storage.errors import FormatUnknown
from storage.snapshot.received.check import check_received
from storage.store import Store
from storage.versions.command_versions import LATEST_VERSION
from tests.releases import DATA
from tests.releases.programs.structs import ROWS
from tests.storage.driver import LEDGER, Driver, committed


@pytest.fixture
def written(tmp_path: Path) -> Driver:
    """A ledger with rewritten, deleted and erased documents, also in a dropped table whose name is reused."""
    driver = Driver(tmp_path / "store")
    driver.create("cars", "trees")
    for table in ("cars", "trees"):
        committed(driver.one(driver.transact(*(driver.put(table, key, {"of": table}) for key in "abc"))))
        committed(driver.one(driver.transact(driver.put(table, "a", {"n": 1}), driver.delete(table, "b"))))
        erasure = Erase(LEDGER, table, "a", None, "asked for", driver.random_bytes(16), driver.tick(), "ann")
        committed(driver.one(erasure))
    driver.apply(driver.drop_table("cars"), driver.create_table("cars"), driver.seal())
    return driver


def go_back(engine: Engine) -> None:
    """Give a store the rows of the oldest format."""
    batch = Batch()
    for key, row in engine.scan(b"U", b"V"):
        batch.put(key, row[: rows.U64.size])
    for key, row in engine.scan(b"J", b"K"):
        fields = msgspec.structs.astuple(rows.decode_journal_end(row))
        batch.put(key, rows.with_checksum(rows.encode(fields[:-2])))
    batch.put(keys.FORMAT, UNCOUNTED_FORMAT)
    engine.write(batch)


def test_a_store_of_the_previous_format_is_converted(
    written: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    usage = written.store.usage(LEDGER)
    go_back(written.store.engine)
    reports: list[tuple[int, int]] = []
    monkeypatch.setattr(format_upgrade, "ROWS_REPORTED", 5)
    upgrade(written.store.engine, lambda done, at_most: reports.append((done, at_most)))
    assert reports[0][0] == 0
    assert all(later - earlier >= 5 for (earlier, _), (later, _) in pairwise(reports))
    assert len(reports) > 2
    assert all(done <= at_most for done, at_most in reports)
    written.reopen()
    assert written.store.usage(LEDGER) == usage
    committed(written.one(written.transact(written.put("cars", "new", {}))))
    written.store.close()
    assert fsck.check(written.path).findings == []


def test_a_store_that_counts_already_is_converted_without_reading_it(
    written: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    batch = Batch()
    batch.put(keys.FORMAT, UNTALLIED_FORMATS[-1])
    written.store.engine.write(batch)
    monkeypatch.delattr(format_upgrade, "_count")
    written.reopen()
    committed(written.one(written.transact(written.put("cars", "new", {}))))


def test_a_snapshot_of_a_previous_format_is_refused_until_it_is_converted(
    written: Driver, tmp_path: Path
) -> None:
    applied = written.store.machine.applied_index
    copy = tmp_path / "copy"
    go_back(written.store.engine)
    written.store.engine.checkpoint(copy)
    with pytest.raises(FormatUnknown, match="Stop all nodes, upgrade them"):
        check_received(copy, applied)
    for _ in range(2):
        upgrade_closed(copy)
        check_received(copy, applied)


def test_changed_rows_have_another_format() -> None:
    """Nodes of the released version would otherwise read such rows, and drop their new fields."""
    released = DATA / f"{STORE_FORMAT.decode()}.json"
    assert not released.exists() or json.loads(released.read_text()) == ROWS


def test_a_store_that_requires_a_newer_protocol_is_refused(written: Driver) -> None:
    batch = Batch()
    batch.put(keys.REQUIRED_VERSION, rows.U64.pack(LATEST_VERSION + 1))
    written.store.engine.write(batch)
    written.store.close()
    with pytest.raises(FormatUnknown, match=f"requires version {LATEST_VERSION + 1}"):
        Store.open(written.path)
    assert len(fsck.check(written.path).findings) == 1
