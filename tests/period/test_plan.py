"""Each run makes the periods match the series, and deletes what is due."""

from __future__ import annotations

import pytest
from obstore.store import MemoryStore

from node.telemetry import series_reading
from stele.client import Conflict, SteleError
from stele.common.errors import InputError, UsageError
from stele.period import export_folder
from stele.period.deletion import Archive
from stele.period.names import period_name
from stele.period.records import Settings
from stele.period.settings import CLUSTER_LEDGERS_MAX
from storage import limits
from tests.waiting import eventually


@pytest.mark.system
def test_a_raised_retention_reaches_the_periods_that_it_covers_once(log):
    outlived, old = (log.client.ledger(log.rotate(1, keep_days=1)) for _ in range(2))
    old.create_table("added")
    log.rotate(5, keep_days=3, previews=True)
    assert (log.actions()[outlived.name], old.retention("events").keep_days) == ("delete", 1)
    log.rotate(keep_days=3)
    assert outlived.name not in log.ledgers()
    assert [old.retention(table).keep_days for table in ("events", "added")] == [3, 3]
    log.rotate(2)
    log.rotate(1)
    assert old.name not in log.ledgers()


def test_deletion_that_is_added_later_allows_erasures(log):
    first = log.rotate()
    second = log.client.ledger(log.rotate(1, delete_after_days=1))
    second.put("events", "e", {})
    second.erase("events", "e", "all", reason="on request")
    log.rotate(1)
    log.rotate(1)
    assert (log.actions()[first], log.actions()[second.name]) == ("kept", "deleted")


def test_an_erasure_within_the_retention_is_reported(log):
    ledger = log.client.ledger(log.rotate(keep_days=9))
    ledger.create_table("added")
    ledger.put("added", "e", {})
    ledger.erase("added", "e", "all", reason="too early")
    assert "1 erasure within" in log.findings()[0].detail


def test_deletion_at_the_limit_of_ledgers(log, monkeypatch):
    assert CLUSTER_LEDGERS_MAX == limits.LEDGERS_MAX
    names = [log.rotate(1, keep_days=1) for _ in range(2)]
    monkeypatch.setattr(limits, "LEDGERS_MAX", len(log.node.node.services.store.machine.ledgers))
    names.append(log.rotate(1))
    assert log.ledgers() == names[1:]


@pytest.mark.slow  # The client repeats each refused request until its time limit.
def test_deletion_on_a_full_disk(log, monkeypatch):
    names = [log.rotate(1, keep_days=1) for _ in range(3)]
    disk = log.node.node.services.disk_space
    with monkeypatch.context() as patch:
        patch.setattr("node.upkeep.disk_space.free_size_bytes", lambda _: disk.reserve_size_bytes - 1)
        patch.setattr(disk, "_refusal", None)
        eventually(lambda: disk._refusal, "the node refuses writes")
        for _ in range(2):
            with pytest.raises(SteleError):
                log.rotate(1)
    assert log.ledgers() == [names[2], period_name(log.name, "day", log.calendar.now())]


def test_a_missing_period_is_recorded_and_a_bare_ledger_removed(log, tmp_path):
    first, _ = (log.rotate(1, delete_after_days=1, archive=Archive(tmp_path)) for _ in range(2))
    log.client.delete_ledger(first)
    with pytest.raises(Conflict):
        log.rotate(missing=[first])
    log.calendar.skip()
    gauge = series_reading(log.node.node.services.store, int(log.calendar.now().timestamp() * 1e6))
    assert dict(gauge[3])[(log.name,)] // 3600 == 12
    bare = log.client.create_ledger(period_name(log.name, "day", log.calendar.now()))
    log.rotate(1, missing=[first])
    assert log.actions()[bare.name] == "removed"
    assert log.results(tmp_path) == ["deleted", "verified", "verified"]


def test_a_shorter_export_with_other_blocks_stays(log, tmp_path):
    first, _ = (log.rotate(1, keep_days=1) for _ in range(2))
    other = tmp_path / f"{first}.{log.client.ledger(first).info().id[:8]}.2.{'0' * 32}.ndjson.gz.age"
    other.touch()
    log.rotate(1, archive=Archive(tmp_path))
    assert (log.actions()[first], other.exists()) == ("deleted", True)


def test_a_hold_without_copies_keeps_a_period(log):
    first, _ = (log.rotate(1, keep_days=1) for _ in range(2))
    log.client.ledger(f"{log.name}-periods").place_hold("period_records", reason="case")
    log.rotate(1, previews=True)
    assert log.actions()[first] == "keep"


def test_settings_written_by_0_4_0_add_no_retention(log):
    log.rotate(delete_after_days=5)
    log.listed().append(Settings("day", 5, exports=True))
    assert log.listed().settings.retention_days == 0


def test_an_upload_is_read_back(log, monkeypatch):
    for place in ("s3:/bucket", "memory:///", "unknown://bucket"):
        with pytest.raises(UsageError):
            log.rotate(archive=Archive(place))
    bucket, archive = MemoryStore(), Archive("s3://bucket/audit")
    monkeypatch.setattr("stele.common.place.open_store", lambda _, **_options: bucket)
    monkeypatch.setattr("stele.common.place.MemoryStore", ())
    first, _ = (log.rotate(1, keep_days=1, archive=archive) for _ in range(2))
    with monkeypatch.context() as patch:
        patch.setattr(export_folder, "upload", lambda store, name, _: store.put(name, b"damaged"))
        with pytest.raises(InputError):
            log.rotate(1, archive=archive)
    log.rotate(archive=archive)
    assert log.actions()[first] == "deleted"
    assert log.results(archive.folder) == ["verified"] * 3
