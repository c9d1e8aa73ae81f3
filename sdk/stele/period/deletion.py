"""Delete periods (ledgers for one day, month or year) whose retention has expired."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from tempfile import gettempdir

from stele.client import BlockingClient, BlockingLedger, Conflict, LedgerInfo
from stele.client.times import time_text
from stele.common.drafts import draft_folder, remove_abandoned
from stele.common.errors import InputError
from stele.common.observer import Observer
from stele.encryption import Identities
from stele.encryption.keys import temporary_keys
from stele.journal.exporting import export_journal
from stele.journal.verifying import VerifiedExport
from stele.period.export_folder import EXPORT_NAME, ExportFolder
from stele.period.holds import missing_holds, series_holds
from stele.period.journals import check_export, check_ledger, tally_from
from stele.period.listing import SeriesList, Step, inventory_of
from stele.period.records import Deletion, Period, Series, Settings
from stele.verify.errors import VerificationError
from stele.verify.export import ExportReport

_DRAFTS = re.compile(r"\.(?P<stem>[^.]+\.\w+)\..*")
"""Matches the temporary folders that releases up to 0.5.0 may have left among the exports."""
_NO_EXPORT = "nowhere"
"""The export name in the deletion record of a ledger that went missing, and so has no export.

If exports are enabled, a deletion record without a name is ignored.
"""


@dataclass(frozen=True)
class Archive:
    """The folder or URL for exports, and the public keys for which they are encrypted."""

    folder: Path | str
    recipients: Sequence[str] = ()

    def store(self, period: Period, ledger: BlockingLedger, observer: Observer) -> tuple[ExportReport, str]:
        """Export and verify a period. Returns the report, and the file's name. Raises as `check_export`."""
        recipients, identities, suffix = [*self.recipients], Identities(), ".ndjson.gz"
        if recipients:  # A further key, which is never stored, lets this process verify the file.
            own, identities = temporary_keys()
            recipients, suffix = [*recipients, *own.names], f"{suffix}.age"
        folder = ExportFolder(self.folder)
        with folder.explaining("export to"):
            if folder.path is not None:
                folder.path.mkdir(parents=True, exist_ok=True)
            with draft_folder(folder.path or Path(gettempdir())) as drafts:
                draft = Path(drafts, f"draft{suffix}")
                export_journal(ledger, draft, observer=observer, recipients=recipients)
                report, _ = check_export(period, draft, identities, observer)
                # After a restore, other blocks can have the same size. The root keeps their exports apart.
                name = f"{_stem(period)}.{report.size}.{(report.root or b'').hex()[:32]}{suffix}"
                folder.publish(draft, name)
        return report, name

    def remove_prefixes(
        self, period: Period, record: Deletion, ledger: BlockingLedger, observer: Observer
    ) -> None:
        """Remove a period's earlier exports whose blocks are a prefix of its final export.

        They may have contents that were erased since. Raises InputError if one of them may have to stay.
        """
        folder = ExportFolder(self.folder)
        for name in folder.names():
            parts = EXPORT_NAME.fullmatch(name)
            if not parts or parts["stem"] != _stem(period) or name == record.export:
                continue
            size, root = int(parts["size"]), parts["root"]
            if not 0 < size <= record.size:
                continue
            wanted = check_ledger(period, ledger, observer, [size])[1].roots[size]
            try:
                if not name.endswith(".age"):  # Only the name of an encrypted export can be read.
                    with folder.fetched(name) as path:
                        root = (VerifiedExport(path, None, observer=observer).report.root or b"").hex()
            except (InputError, VerificationError) as error:
                if name not in folder.names():  # Another run has removed it.
                    continue
                raise InputError(
                    f"the earlier export {name} cannot be checked: delete it, or move it away. {error}"
                ) from error
            if root and wanted.startswith(root):
                if folder.keeps_versions(name):
                    raise InputError(
                        f"the earlier export {name} may have erased contents, which the bucket would keep: "
                        "delete it with all its versions"
                    )
                folder.remove(name)

    def tidy(self, deleted: Iterable[Period]) -> None:
        """Remove the temporary export folders left by periods that were exported and deleted."""
        folder = ExportFolder(self.folder)
        remove_abandoned(folder.path or Path(gettempdir()))
        names = set(folder.names())
        stems = {_stem(period) for period in deleted if period.deletion and period.deletion.export in names}
        for name in names:
            if folder.path and (draft := _DRAFTS.fullmatch(name)) and draft["stem"] in stems:
                with folder.explaining("tidy"):
                    shutil.rmtree(folder.path / name)


def _stem(period: Period) -> str:
    return f"{period.name}.{period.ledger_id[:8]}"


def deletable_at(series: Series, period: Period, ledger: BlockingLedger) -> datetime | None:
    """The end of the longest retention, counted from the period's end or a later write; None for never."""
    kept_until = series.kept_until(period)
    if kept_until is None or period.end is None or period.ended_at is None:
        return None
    tables = inventory_of(ledger).tables  # Also dropped tables, whose retention lasts.
    days = [ledger.retention(table.id, verify=False).keep_days or 0 for table in tables if not table.system]
    later = tally_from(ledger, period.end.size)
    written_at, changed_at = (
        max(period.ended_at, at or period.ended_at) for at in (later.written_at, later.changed_at)
    )
    # The cluster also counts a table's retention from a change of its rules, such as the release of a hold.
    return max(kept_until + (written_at - period.ended_at), changed_at + timedelta(days=max(days, default=0)))


def obstacle_of(info: LedgerInfo, ledger: BlockingLedger) -> str | None:
    """The reason why a ledger cannot be deleted at any age, such as a hold; or None."""
    if info.deletion_protection:
        return "it has deletion protection"
    if info.importing or info.move is not None:
        return "it is being imported or moved"
    if info.expiry_paused:
        return (
            "a restore or import may have lost holds, or the clock has stepped: place the holds again or "
            "correct the clock, and run stele retention resume"
        )
    for table in ledger.tables():
        if ledger.retention(table.name, verify=False).holds:
            return f"table {table.name!r} has a hold"
        if table.state == "active" and ledger.approval_rules(table.name, verify=False).rules:
            return f"table {table.name!r} has approval rules"
    return None


def delete_period(
    client: BlockingClient, listed: SeriesList, period: Period, archive: Archive | None, observer: Observer
) -> Step:
    """Export, verify and delete a past period's ledger. Raises as `Archive.store`.

    Returns a "kept" step with the reason if, for example, a hold or retention rule forbids the deletion.
    """
    ledger = client.ledger(period.name)
    if (reason := _protection(client, listed, period, ledger)) is not None:
        return _kept_step(period, reason)
    if (advice := _missing_option(listed.settings, archive)) is not None:
        raise InputError(f"{period.name} is due for deletion, but {advice}")
    if archive is None:
        report, export = check_ledger(period, ledger, observer)[0], None
    else:
        report, export = archive.store(period, ledger, observer)
    # Verification can take hours.
    if (reason := _protection(client, listed, period, ledger)) is not None:
        return _kept_step(period, reason)
    record = Deletion(period.name, period.ledger_id, report.size, (report.root or b"").hex(), export)
    if record != period.deletion:
        listed.append(record)
    period = listed.series.periods[period.name]
    if archive is not None and period.deletion == record:
        archive.remove_prefixes(period, record, ledger, observer)
    if period.deletion != record or ledger.info().size != record.size:
        return _kept_step(period, "it has changed since it was verified, so the next run verifies it again")
    try:
        client.delete_ledger(period.name, ledger_id=period.ledger_id)
    except Conflict as error:
        return _kept_step(period, str(error))
    return Step(period.name, "deleted", "" if export is None else f"exported as {export}")


def deletion_of_missing(client: BlockingClient, listed: SeriesList, name: str) -> Deletion | None:
    """Build the deletion record for a period's ledger that was deleted by hand.

    Returns None if the deletion is already recorded. Raises Conflict.
    """
    period = listed.series.periods.get(name)
    if period is None or period.ledger_id in {info.id for info in client.ledgers()}:
        raise Conflict(f"{name} is not a missing period of the series: see stele period list")
    if period.deletion is not None:
        return None
    until = listed.series.kept_until(period)
    if period.end is None or until is None or listed.cluster_time() < until:
        raise Conflict(f"{name} is not due for deletion, so its loss cannot be recorded: restore it")
    export = _NO_EXPORT if listed.settings.exports else None
    return Deletion(name, period.ledger_id, period.end.size, period.end.root, export, was_missing=True)


def why_kept(
    client: BlockingClient,
    listed: SeriesList,
    period: Period,
    ledger: BlockingLedger,
    archive: Archive | None,
) -> str | None:
    """The reason why a period that is due for deletion must stay, or None."""
    return _protection(client, listed, period, ledger) or _missing_option(listed.settings, archive)


def _protection(
    client: BlockingClient, listed: SeriesList, period: Period, ledger: BlockingLedger
) -> str | None:
    """The hold or rule that forbids a period's deletion, or None."""
    info = ledger.info()
    if (obstacle := obstacle_of(info, ledger)) is not None:
        advice = f": to release it, run stele ledger create {period.name} --no-deletion-protection"
        return obstacle + (advice if info.deletion_protection else "")
    if missing_holds(ledger, series_holds(client, listed.series.name)):
        return "the series has a hold"
    until = deletable_at(listed.series, period, ledger)
    if until is not None and listed.cluster_time() < until:
        return f"a later change, or the retention of a table, keeps it until {time_text(until)}"
    return None


def _missing_option(settings: Settings, archive: Archive | None) -> str | None:
    """The option that this run lacks to delete a period, as advice; or None."""
    if settings.exports and archive is None:
        return "the series exports its periods: give --export-to"
    if settings.encrypts and not (archive and archive.recipients):
        return "the series encrypts its exports: give --recipient"
    return None


def _kept_step(period: Period, reason: str) -> Step:
    return Step(
        period.name, "kept", reason + (", although its deletion is recorded" if period.deletion else "")
    )
