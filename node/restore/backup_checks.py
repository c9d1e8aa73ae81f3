"""The runs of `steled check-backup`: a whole check, or the continuation of a kept copy."""

from __future__ import annotations

from collections.abc import Callable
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
from stele.backup.rehearsed import rehearsed_sources
from stele.backup.rehearsed_upload import store_rehearsed
from stele.backup.repository import BackupArchived, BackupInvalid, Repository
from stele.encryption import Identities, Recipients
from stele.verify.policy import TrustPolicy
from storage.check.findings import Progress
from storage.database import directory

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
        """Check the newest base of a kept copy too, and distrust the copy after a failure. Takes no lock."""
        if self.archive is None:
            return self.whole(None)
        newest = newest_of(self.archive, lambda _: None)  # The archive's own report has the warnings.
        warnings: list[str] = []
        passed = read_rehearsals(kept.rehearsals, self.repository.place, warnings.append)
        bases = [each for each in passed if each.is_base]
        sources = rehearsed_sources(newest, kept.folder, {each.backup for each in bases}, warnings.append)
        own = [self._check(lambda _: sources[0], bases)] if sources else []
        _distrust_after(own, kept)
        *beside, last = self.whole(None)
        _distrust_after([last], kept)
        last.warnings += warnings
        return [*beside, *own, last]

    def continuing(self, kept: KeptCopy, recipients: Recipients) -> list[Report]:
        """Continue the locked copy, or else begin one with a whole check. Stores the result as a base."""
        if self.archive is None:
            raise CannotCheck("--keep needs an archive, which stele backup follow writes")
        report = Report()
        source = newest_of(self.archive, report.warnings.append)
        if (later := kept.continued(source)) is not None:
            CheckedRestore(
                later, self.identities, self.policies, self.folder, report, self.show, copy=kept.copy
            ).run()
        reports = [report]
        if later is None or not report.passed:
            reports = self.whole(None)
            reasons = [each.what for each in report.data.findings]
            reasons += [f"{each.ledger}: {each.note}" for each in report.journals if each.result == "failed"]
            report = reports[-1]
            report.warnings += [f"the replay onto the kept copy has failed: {each}" for each in reasons[:1]]
            if report.passed and report.backup is not None:
                source = source._replace(backup=report.backup)
        if report.passed:
            self._keep(kept, source, report, recipients)
        elif report.has_run_fsck:  # A bad new segment says nothing against the copy.
            _distrust_after([report], kept)
        if kept.drop_if_distrusted() and report.passed:
            raise CannotCheck("a whole check has failed meanwhile, so the kept copy was deleted")
        return reports

    def _keep(self, kept: KeptCopy, source: Source, report: Report, recipients: Recipients) -> None:
        kept.replace_by(self.folder, source, report)
        base = store_rehearsed(
            kept.copy / directory.STORE,
            source,
            report.applied_index,
            report.complete_us or 0,
            keep=kept.folder,
            recipients=recipients,
            identities=self.identities,
            warn=report.warnings.append,
        )
        digest, report.stored_base = digest_of(base), base.id
        line = report.rehearsal()
        line = msgspec.structs.replace(line, backup=base.id, manifest=digest, digest=digest, is_base=True)
        record(kept.rehearsals, line)

    def _check(self, find: _Find, bases: list[Rehearsal] | None = None) -> Report:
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
                repeats_checks=True,
            ).run()
        except BackupArchived:
            raise
        except BackupInvalid as error:
            report.data.add("backup", str(error))
        return report


def _distrust_after(reports: list[Report], kept: KeptCopy) -> None:
    if not all(each.passed for each in reports):
        kept.distrust()
        reports[-1].warnings.append("the kept copy and its bases are no longer trusted")
