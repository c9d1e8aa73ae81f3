"""The runs of `steled check-backup`: a whole check, or the continuation of a kept copy."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import msgspec

from node.restore.checked_restore import CannotCheck, CheckedRestore, Report
from node.restore.choice import check_policies_early
from node.restore.kept_copy import KeptCopy
from node.restore.rehearsals import Rehearsal, digest_of, read_rehearsals, record
from stele.backup.archive import Archive
from stele.backup.chains import Source, choose, newest_of
from stele.backup.rehearsed import reading_local, rehearsed_sources
from stele.backup.rehearsed_upload import UPLOAD_ANEW, store_rehearsed
from stele.backup.repository import Backup, BackupArchived, BackupInvalid, Repository
from stele.common.files import write_whole
from stele.encryption import Identities, Recipients
from stele.verify.policy import TrustPolicy
from storage.check.findings import Progress
from storage.database import directory

_RETRY_AFTER_S = 6 * 3_600
_Find = Callable[[Callable[[str], None]], Source]
"""Chooses what to check, and passes warnings to its argument."""


@dataclass
class BackupChecks:
    """Checks in the private `folder`. The methods return reports, the last of which is the archive's.

    They raise as `CheckedRestore.run`. Without `stops_early`, every report has the result of fsck.
    """

    repository: Repository
    archive: Archive | None
    identities: Identities
    policies: list[TrustPolicy]
    rehearsals: Path | None
    folder: Path
    show: Progress
    stops_early: bool

    def whole(self, backup: str | None) -> list[Report]:
        """Check the named backup or base, or else the newest backup and the archive."""
        repository, archive = self.repository, self.archive
        finds: list[_Find] = [partial(choose, repository, archive, backup, None)]
        if backup is None and archive is not None:
            finds = [partial(choose, repository, None, None, None)] if repository.manifests() else []
            finds.append(partial(newest_of, archive))
        reports = []
        for find in finds:
            reports.append(report := self._check(find))
            if report.passed and self.rehearsals is not None:
                record(self.rehearsals, report.rehearsal())
        return reports

    def whole_beside(self, kept: KeptCopy) -> list[Report]:
        """Check the newest base of a kept copy too, and distrust the copy after damage. Other runs go on."""
        newest = kept.newest_in(self.archive, lambda _: None)  # The archive's own report has the warnings.
        if newest is None:
            return self.whole(None)
        warnings: list[str] = []
        with ExitStack() as reading:
            reading.enter_context(reading_local(kept.folder))
            passed = read_rehearsals(kept.rehearsals, self.repository.place, warnings.append)
            bases = [each for each in passed if each.is_base][-1:] if kept.continued(newest) else []
            own = [self._check(partial(_base, each, newest, kept), bases, reading.close) for each in bases]
        if any(each.data.findings for each in own):
            (kept.folder / UPLOAD_ANEW).touch()
        _distrust_after(own, kept)
        *beside, last = self.whole(None)
        _distrust_after([last], kept)
        last.warnings += warnings
        return [*beside, *own, last]

    def continuing(self, kept: KeptCopy, recipients: Recipients) -> list[Report]:
        """Continue the locked copy, or else begin one with a whole check. Stores the result as a base."""
        report = Report()
        if (source := kept.newest_in(self.archive, report.warnings.append)) is None:
            return self._newest_backup_once(kept, report)
        if (later := kept.continued(source)) is not None:
            check_policies_early(source, self.policies)  # The new base takes the cluster's name from it.
            CheckedRestore(
                later, self.identities, self.policies, self.folder, report, self.show, copy=kept.copy
            ).run()
        reports = [report]
        if later is None or _needs_new_copy(report, later, source):
            reports = self._whole_unless_failed(kept, source)
            reasons = [each.what for each in report.data.findings]
            report = reports[-1]
            report.warnings += [f"the replay onto the kept copy has failed: {each}" for each in reasons[:1]]
            if report.passed and report.backup is not None:
                source = source._replace(backup=report.backup)
        if report.passed:
            self._keep(kept, source, report, recipients)
        _distrust_after([report], kept)
        if kept.set_aside_if_distrusted() and report.passed:
            raise CannotCheck("a whole check has failed meanwhile, so the kept copy is no longer trusted")
        return reports

    def _newest_backup_once(self, kept: KeptCopy, report: Report) -> list[Report]:
        source = choose(self.repository, None, None, None, report.warnings.append)
        digest = digest_of(source.backup)
        for each in reversed(read_rehearsals(kept.rehearsals, self.repository.place, report.warnings.append)):
            if each.digest == digest:
                report.backup, report.passed_at = source.backup, each.checked_at
                return [report]
        return self._whole_unless_failed(kept, source)

    def _whole_unless_failed(self, kept: KeptCopy, source: Source) -> list[Report]:
        failed, data = kept.folder / "failed", f"{digest_of(source.backup)} {self.policies}"
        is_recent = failed.exists() and time.time() - failed.stat().st_mtime < _RETRY_AFTER_S
        if is_recent and failed.read_text() == data:
            raise BackupInvalid(f"this data has failed a recent check. To repeat it, delete {failed}")
        failed.unlink(missing_ok=True)
        reports = self.whole(None)
        if not reports[-1].passed:
            write_whole(failed, data.encode())
        return reports

    def _keep(self, kept: KeptCopy, source: Source, report: Report, recipients: Recipients) -> None:
        def note(base: Backup) -> None:
            digest, report.stored_base = digest_of(base), base.id
            line = report.rehearsal()
            line = msgspec.structs.replace(line, backup=base.id, manifest=digest, digest=digest, is_base=True)
            record(kept.rehearsals, line)

        kept.replace_by(self.folder, source, report)
        store_rehearsed(
            kept.copy / directory.STORE,
            source,
            report.applied_index,
            report.complete_us or 0,
            keep=kept.folder,
            recipients=recipients,
            identities=self.identities,
            warn=report.warnings.append,
            on_stored=note,
        )

    def _check(
        self, find: _Find, bases: list[Rehearsal] | None = None, on_read: Callable[[], None] = lambda: None
    ) -> Report:
        """Run all checks, and leave the store in the folder. `bases` prove those of a kept copy."""
        directory.remove(self.folder / directory.STORE)
        report = Report()
        try:
            source = find(report.warnings.append)
            report.backup = source.backup
            if self.stops_early:
                check_policies_early(source, self.policies)
            CheckedRestore(
                source,
                self.identities,
                self.policies,
                self.folder,
                report,
                self.show,
                stops_early=self.stops_early,
                rehearsals=bases or (),
                check_first=lambda *_: on_read(),
                repeats_checks=True,
            ).run()
        except BackupArchived:
            raise
        except BackupInvalid as error:
            report.data.add("backup", str(error))
        return report


def _base(line: Rehearsal, newest: Source, kept: KeptCopy, warn: Callable[[str], None]) -> Source:
    if not (sources := rehearsed_sources(newest, kept.folder, {line.backup}, warn)):
        raise BackupInvalid(f"the kept copy's base {line.backup} or a later segment is missing")
    return sources[0]


def _needs_new_copy(report: Report, later: Source, source: Source) -> bool:
    """Whether the copy is damaged, or its replay has failed and the archiver has a newer base."""
    is_damaged = report.is_unsound or any(each.where == "store" for each in report.data.findings)
    is_passed_by = source.backup.applied_index > later.backup.applied_index
    return is_damaged or (is_passed_by and bool(report.data.findings))


def _distrust_after(reports: list[Report], kept: KeptCopy) -> None:
    if any(each.is_unsound for each in reports):
        kept.distrust()
        reports[-1].warnings.append("the kept copy is distrusted, and misses erasures until a run passes")
