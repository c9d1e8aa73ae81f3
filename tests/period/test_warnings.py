"""A rotation warns of ledgers and exports that differ from the list, but not of another run's work."""

from datetime import timedelta

import obstore
import pytest

from stele.common.errors import InputError
from stele.common.observer import Observer
from stele.period.deletion import Archive
from stele.period.export_folder import ExportFolder
from stele.period.names import CLOSED_QUOTA_SIZE_BYTES, period_name
from stele.period.records import Deletion
from stele.period.rotation import _Rotation
from tests.node.qldb.journals import use_account
from tests.writers.bucket import serving

pytestmark = pytest.mark.system


def warnings_of_a_run(log, **options):
    """The warnings that name a period or its export."""
    warnings = []
    log.rotate(observer=Observer(warnings.append), **options)
    return [each for each in warnings if f"{log.name}-2" in each]


def tomorrow(log):
    return period_name(log.name, "day", log.calendar.now() + timedelta(days=1))


@pytest.mark.parametrize("days", [pytest.param(1, id="begun"), pytest.param(3, id="exported and deleted")])
def test_what_other_runs_have_recorded_meanwhile_is_not_reported(log, tmp_path, monkeypatch, days):
    archive, tidy = Archive(tmp_path), _Rotation.tidy
    first = log.rotate(keep_days=1, archive=archive)
    other_runs = iter(range(days))  # Only the first pass is overtaken.

    def overtaken(run):
        monkeypatch.setattr(_Rotation, "tidy", tidy)
        for _ in other_runs:
            log.rotate(1, archive=archive)
        tidy(run)

    monkeypatch.setattr(_Rotation, "tidy", overtaken)
    assert warnings_of_a_run(log, archive=archive) == []
    assert len(log.listed().series.periods) == 1 + days
    assert (first in log.ledgers()) == (days == 1)


def test_a_period_that_another_run_prepares_is_kept_and_not_reported(log):
    log.rotate()
    prepared = log.client.create_ledger(tomorrow(log), quota_size_bytes=CLOSED_QUOTA_SIZE_BYTES)
    assert warnings_of_a_run(log) == []
    assert log.client.ledger(log.rotate(1)).info().id == prepared.id


@pytest.mark.parametrize("kind", ["open", "with documents", "of another unit"])
def test_a_foreign_ledger_is_kept_and_reported_once(log, kind):
    log.rotate()
    name = f"{log.name}-2999" if kind == "of another unit" else tomorrow(log)
    log.client.create_ledger(name)
    if kind == "with documents":
        log.client.ledger(name).create_table("events")
        log.client.ledger(name).put("events", "k", {})
    if kind != "open":
        log.client.create_ledger(name, quota_size_bytes=CLOSED_QUOTA_SIZE_BYTES)
    (warning,) = warnings_of_a_run(log)
    assert name in warning
    assert name in log.ledgers()


def test_a_missing_period_is_reported_also_if_the_stage_fails(log, tmp_path, monkeypatch):
    archive, warnings = Archive(tmp_path), []
    first = log.rotate(keep_days=1, archive=archive)
    log.rotate(1, archive=archive)
    log.client.delete_ledger(first)

    def fail(*_):
        raise InputError("the folder cannot be read")

    monkeypatch.setattr(Archive, "tidy", fail)
    with pytest.raises(InputError):
        log.rotate(archive=archive, observer=Observer(warnings.append))
    assert sum(first in each for each in warnings) == 1


def test_an_unrecorded_export_is_kept_and_reported_once(log, tmp_path):
    export = tmp_path / f"{log.name}-2020-01-01.{'0' * 8}.2.{'0' * 32}.ndjson.gz"
    export.touch()
    (warning,) = warnings_of_a_run(log, keep_days=1, archive=Archive(tmp_path))
    assert export.name in warning
    assert export.exists()


@pytest.mark.parametrize("version", [None, "1"])
def test_a_bucket_that_keeps_an_earlier_export_is_refused(log, tmp_path, monkeypatch, version):
    name, head, warnings = log.rotate(), obstore.head, []
    ledger, period = log.client.ledger(name), log.listed().series.periods[name]
    monkeypatch.setattr(obstore, "head", lambda *arguments: head(*arguments) | {"version": version})
    with serving(tmp_path) as bucket:
        use_account(monkeypatch, bucket)
        archive, observer = Archive("s3://bucket"), Observer(warnings.append)
        for table in ("first", "second"):
            ledger.create_table(table)
            report, export = archive.store(period, ledger, observer)
        monkeypatch.setattr(ExportFolder, "remove", lambda _, name: (tmp_path / name).unlink())
        record = Deletion(name, period.ledger_id, report.size, report.root.hex(), export)
        if version:
            with pytest.raises(InputError) as refusal:
                archive.remove_prefixes(period, record, ledger, observer)
            next(each for each in tmp_path.iterdir() if each.name in str(refusal.value)).unlink()
        archive.remove_prefixes(period, record, ledger, observer)
    assert [each.name for each in tmp_path.iterdir()] == [export]
