"""Verify the ledger that records a series' history, then check the series' other ledgers against it."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from gzip import BadGzipFile
from itertools import islice
from pathlib import Path
from typing import Any, Literal, NamedTuple

import msgspec
from obstore.exceptions import BaseError

from stele.client import BlockingClient, BlockingLedger, NotFound, NotTrusted, VerificationFailed
from stele.common.errors import InputError, UsageError
from stele.common.observer import LOGGING, Observer
from stele.encryption import DecryptionFailed, Identities
from stele.format.names import table_name
from stele.format.wording import plural
from stele.journal.verifying import VerifiedExport, verify_journal
from stele.period.export_folder import ExportFolder
from stele.period.journals import Tally, block_of, check_export, check_ledger
from stele.period.names import LIST_SUFFIX, RECORDS_TABLE, SUMMARIES_TABLE, periods_among
from stele.period.records import Period, Series, series_of, summary_key
from stele.verify.errors import NewerFormat, VerificationError
from stele.verify.export import ExportReport

Result = Literal["verified", "deleted", "not checked", "FAILED"]


class Finding(NamedTuple):
    """The result for one period. `late_writes` counts the documents that were written after its end."""

    period: str
    result: Result
    detail: str = ""
    late_writes: int = 0


class _Summarized(NamedTuple):
    key: str
    seq: int
    at: datetime
    data: Any


class _ListReader:
    """Collects a series' records from the journal of `<series>-periods`. Needs only document keys."""

    def __init__(self) -> None:
        self._records: list[_Summarized] = []
        self._faults: list[str] = []

    def read(self, line: bytes) -> None:
        block = block_of(line)
        seq, at = block.header.seq, datetime.fromisoformat(block.header.at)
        keys = [each.leaf.key for each in block.revisions if table_name(each.leaf.table) == SUMMARIES_TABLE]
        summaries = dict(key.partition(" ")[::2] for key in keys)
        for revision in block.revisions:
            key = revision.leaf.key
            if table_name(revision.leaf.table) != RECORDS_TABLE:
                continue
            try:
                data = msgspec.json.decode(summaries.get(key, ""))
            except msgspec.DecodeError:
                self._faults.append(f"record {key!r} in block {seq} of the list has no summary")
                continue
            self._records.append(_Summarized(key, seq, at, data))
            if isinstance(revision.erased, int) or revision.leaf.version:
                self._faults.append(f"record {key!r} in block {seq} of the list was erased or replaced")
            elif isinstance(revision.data, msgspec.Raw) and (
                summary_key(key, msgspec.json.decode(revision.data)) != f"{key} {summaries[key]}"
            ):
                self._faults.append(f"record {key!r} in block {seq} of the list differs from its summary")

    def series(self, report: ExportReport) -> Series:
        # A record that a fast clock has dated counts as written at the correction.
        records = self._records
        for seq, at in report.corrections:
            corrected_at = datetime.fromisoformat(at)
            records = [
                record._replace(at=min(record.at, corrected_at)) if record.seq < seq else record
                for record in records
            ]
        series = series_of(report.name.removesuffix(LIST_SUFFIX), records)
        series.faults += self._faults
        if not series.periods:
            series.faults.append(f"ledger {report.name} records no period")
        return series


def proved_series(ledger: BlockingLedger, observer: Observer = LOGGING) -> Series:
    """Verify the whole journal of the ledger `<series>-periods`, and return the series that it records.

    Raises as `verify_journal`.
    """
    reader = _ListReader()
    return reader.series(verify_journal(ledger, observer=observer, on_block=reader.read))


def exported_series(export: VerifiedExport) -> Series:
    """Rebuild a series' settings and periods from a verified export of the ledger `<series>-periods`."""
    reader = _ListReader()
    with export.open() as source:
        for line in islice(export.reread(source), 1, None):
            reader.read(line)
    return reader.series(export.report)


def verify_periods(
    series: Series,
    client: BlockingClient | None,
    exports: Path | str | None = None,
    identities: Identities | None = None,
    observer: Observer = LOGGING,
) -> Iterator[Finding]:
    """Verify each ledger of a series, and yield a Finding for it. `series` must be verified already.

    Without a `client`, only the recorded exports are checked. If an export cannot be fetched and no check has
    failed, InputError is raised after all findings have been yielded.
    """
    folder = None if exports is None else ExportFolder(exports)
    if folder is not None:
        if folder.path is not None and not folder.path.is_dir():
            raise UsageError(f"{exports} is not a folder")
        folder.warn_of_unrecorded(series, observer)
    ledgers = (
        {}
        if client is None
        else {info.name: info.id for info in periods_among(series.name, client.ledgers())}
    )
    has_failed, unread = bool(series.faults), []
    for period in series.periods.values():
        exists = ledgers.get(period.name) == period.ledger_id
        if exists:
            del ledgers[period.name]
        try:
            if period.deletion is not None and not exists:
                yield _of_deleted(series, period, folder, identities or Identities(), observer)
            elif client is None:
                yield Finding(period.name, "not checked", "it is a ledger, and no cluster was asked")
            else:
                yield _of_ledger(series, period, client.ledger(period.name), observer)
        except (NotTrusted, NewerFormat):
            raise
        except (VerificationFailed, VerificationError) as error:
            has_failed = True
            yield Finding(period.name, "FAILED", str(error))
        except InputError as error:
            unread.append(f"{period.name} was not checked: {error}")
            yield Finding(period.name, "not checked", str(error))
    for name in ledgers:
        observer.warn(f"warning: ledger {name} is named like a period, but the list does not have its id")
    if unread and not has_failed:
        raise InputError(f"{'; '.join(unread)}. No other period has failed")


def _of_ledger(series: Series, period: Period, ledger: BlockingLedger, observer: Observer) -> Finding:
    try:
        report, tally = check_ledger(period, ledger, observer)
    except NotFound as error:
        raise VerificationFailed(f"it is missing, and no deletion is recorded: {error}") from error
    state = "its deletion is recorded, but it exists" if period.deletion else f"it is {period.state}"
    return _verified(series, period, report, tally, state, observer)


def _of_deleted(
    series: Series, period: Period, exports: ExportFolder | None, identities: Identities, observer: Observer
) -> Finding:
    deletion = period.deletion
    if deletion is not None and deletion.was_missing:
        detail = "at an unknown time, without an export; it was recorded as missing after its retention"
        observer.warn(f"warning: {period.name} was deleted {detail}")
        return Finding(period.name, "deleted", detail)
    if deletion is None or deletion.export is None:
        return Finding(period.name, "deleted", "after its retention, without an export")
    if exports is None:
        return Finding(period.name, "not checked", f"give --exports for {deletion.export}")
    if deletion.export.endswith(".age") and not identities:
        raise UsageError(f"{deletion.export} is encrypted: give --identity")
    try:
        with exports.fetched(deletion.export) as path:
            report, tally = check_export(period, path, identities, observer)
    except (InputError, DecryptionFailed) as error:
        cause = error.__cause__
        is_of_access = isinstance(cause, OSError | BaseError) and not isinstance(cause, BadGzipFile)
        if isinstance(error, InputError) and is_of_access and deletion.export in exports.names():
            raise
        raise VerificationFailed(f"its export cannot be read: {error}") from error
    if report.size != deletion.size:  # Nothing proves the further blocks.
        raise VerificationFailed(f"its export has {report.size} blocks, and the list has {deletion.size}")
    return _verified(series, period, report, tally, f"in {deletion.export}", observer)


def _verified(
    series: Series, period: Period, report: ExportReport, tally: Tally, place: str, observer: Observer
) -> Finding:
    notes = [place]
    if tally.writes:
        notes.append(f"{plural(tally.writes, 'document')} written after its end")
    if tally.erasures:
        notes.append(plural(tally.erasures, "erasure"))
    if early := sum(max(at, written) < written + series.retention_at(at) for written, at in tally.erased):
        notes.append(f"{plural(early, 'erasure')} within the series' retention")
        observer.warn(f"warning: {period.name} has {notes[-1]}")
    if report.withheld:
        notes.append(f"the contents of {plural(report.withheld, 'revision')} not shown")
    if report.early_erasures:
        notes.append(f"{plural(len(report.early_erasures), 'erasure')} too early by the corrected time")
    return Finding(period.name, "verified", "; ".join(notes), tally.writes)
