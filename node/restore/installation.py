"""Puts a checked restore into a node's data directory."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from contextlib import AbstractContextManager, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import msgspec

from node.config import Config
from node.restore.checked_restore import CheckedRestore, Report
from node.restore.choice import check_log_key_early, check_policies_early, older_bases
from node.restore.later_acts import Deletion, LaterActs
from node.restore.plan import Plan, plan_of, quickest
from node.restore.private_folder import private_folder
from node.restore.rehearsals import Rehearsal
from node.upkeep.recovery import NotRecovered, check_recoverable, unproved_recoveries
from node.upkeep.restored import RESTORE_RECORD
from stele.backup.chains import Source
from stele.backup.rehearsed import reading_local, rehearsed_sources
from stele.common.files import sync_directory, write_private
from stele.encryption import Identities
from stele.format.times import format_time
from stele.verify.policy import TrustPolicy
from storage.check.findings import Progress
from storage.database import directory
from storage.store import Store


class _Record(msgspec.Struct):
    """Shows that a database is a checked restore on which no node has run. `request` hashes the arguments."""

    request: str
    lines: list[str]


class Refused(Exception):
    """The data is damaged, or not signed as required. `lines` are the report."""

    def __init__(self, message: str, lines: list[str]) -> None:
        super().__init__(message)
        self.lines = lines


@dataclass
class Installation:
    """A restore into the locked data directory.

    `is_named`: the operator has chosen the backup. `rehearsals` is None without a file of them.
    `kept` is a copy of the rehearsal's folder. `say` gets the plan before the work.
    """

    settings: Config
    source: Source
    identities: Identities
    policies: list[TrustPolicy]
    rehearsals: list[Rehearsal] | None
    is_named: bool
    reset_log_key: bool
    warn: Callable[[str], None]
    say: Callable[[list[str]], None]
    kept: Path | None

    def run(
        self,
        confirm: Callable[[], LaterActs | None],
        show_progress: Callable[[], AbstractContextManager[Progress]],
    ) -> list[str]:
        """Put the checked data there, unless an earlier run has. Returns the report.

        `confirm` asks the operator about what a restore to an earlier time undoes.
        """
        source, data_dir = self.source, self.settings.data_dir
        policies = list(map(str, self.policies))
        asked = source.backup.sha256, source.backup.id, source.until_us or source.end, policies
        request, work = hashlib.sha256(repr(asked).encode()).hexdigest(), data_dir / directory.RESTORING
        directory.remove(work)
        if (data_dir / directory.STORE).exists() or directory.holds_database(data_dir):
            return _earlier_report(data_dir, request)
        later = confirm()
        work.mkdir(mode=0o700)  # While it exists, a node refuses to start with an empty database.
        check_policies_early(source, self.policies)
        if not self.reset_log_key:
            check_log_key_early(self.settings, source, self.policies)
        with reading_local(self.kept), private_folder(work, "data-") as folder:
            plan = self._plan()
            self.say([*plan.lines()])
            with show_progress() as show:
                lines, store = self._checked(plan.source, folder, later, show), folder / directory.STORE
            write_private(store / RESTORE_RECORD, msgspec.json.encode(_Record(request, lines)))
            directory.sync_tree(store)
            store.rename(data_dir / directory.STORE)
        directory.remove(work)
        sync_directory(data_dir)
        return lines

    def _plan(self) -> Plan:
        source, passed = self.source, self.rehearsals or ()
        if self.is_named or source.archive is None or not passed:
            return plan_of(source, passed)
        made = rehearsed_sources(source, self.kept, {each.backup for each in passed}, self.warn)
        return quickest(source, passed, made)

    def _checked(self, source: Source, folder: Path, later: LaterActs | None, show: Progress) -> list[str]:
        """Restore into a folder, and return the report. Raises Refused."""
        report = Report(source.backup)
        CheckedRestore(
            source,
            self.identities,
            self.policies,
            folder,
            report,
            show,
            is_kept=True,
            later_keys=later.key_documents if later else [],
            rehearsals=self.rehearsals or (),
            check_first=partial(self._check_first, source, report),
        ).run()
        lines = list(report.lines())
        if not report.passed:
            message = f"nothing was restored, because {source.backup.id} has failed the checks above"
            others = [self.source.backup] if source != self.source else older_bases(source)
            if other := next(filter(self.source.repository.has_files, others), None):
                message += f". To restore the same writes from another base, add --backup {other.id}"
            elif (
                report.data.findings
                and not source.is_rehearsed
                and rehearsed_sources(source, None, None, self.warn)
            ):
                message += (
                    ". A rehearsed base may still lead to all writes: before you give any up, add "
                    "--rehearsals with a fresh copy of the rehearsing machine's file, and no --backup"
                )
            raise Refused(message, lines)
        if source.archive is None:
            lines += _limits_of_backup(report)
        if later and later.deletions:
            with closing(Store.open(folder, ignore_mark=True)) as store:
                lines += [_compared(store, each) for each in later.deletions]
        return lines

    def _check_first(self, source: Source, report: Report, store: Store, signed_size: int) -> None:
        """Refuse what needs no check of the data. Raises NotRecovered and SigningKeyInvalid."""
        check_recoverable(self.settings, store, reset_log_key=self.reset_log_key)
        for each in unproved_recoveries(store, signed_size):
            fact = f"the data has a recovery that no policy proves: {each}"
            if not self.is_named:
                stored = source if source.repository is self.source.repository else self.source
                raise NotRecovered(
                    f"{fact}. If that was a rehearsal, choose a base from before it with --backup, from "
                    "stele backup list. If it was real, add the later policy with another --policy, or "
                    f"accept it with --backup {stored.backup.id}"
                )
            report.warnings.append(fact)
        if self.rehearsals is not None and report.trusted is None:
            self.warn(
                f"--rehearsals names no rehearsal that has passed on this data ({source.backup.id}), "
                "so all checks run"
            )


def _earlier_report(data_dir: Path, request: str) -> list[str]:
    """The report of an earlier run with the same result. Raises NotRecovered for any other database."""
    store = data_dir / directory.STORE
    if not (store / RESTORE_RECORD).exists():
        raise NotRecovered(
            f"{data_dir} has a database already. Keep it: it may have writes that the backup lacks. If a "
            "majority of its cluster is intact, run steled repair instead of a restore. Otherwise restore "
            f"with another data_dir. If this node has only waited for its cluster, move {store} away"
        )
    record = msgspec.json.decode((store / RESTORE_RECORD).read_bytes(), type=_Record)
    if record.request != request:
        raise NotRecovered(
            f"{store} is from an earlier restore with other arguments, or from before the archive grew. No "
            "node has run on it. To restore again, move that folder out of the data directory"
        )
    return record.lines


def _limits_of_backup(report: Report) -> list[str]:
    """What a restore without an archive lacks."""
    name, until = report.backup.id if report.backup else "", format_time(report.complete_us or 0)
    lines = [
        f"restored the backup {name}: the data is complete up to about {until}",
        "warning: later erasures, holds and revocations are undone. Repeat them before users connect "
        "(docs/runbooks/recovery.md)",
    ]
    if unsigned := sum(each.unsigned_blocks for each in report.journals):
        lines.append(
            f"warning: no signature proves the last {unsigned} blocks, and the new cluster signs them"
        )
    return lines


def _compared(store: Store, deletion: Deletion) -> str:
    """Compare a restored ledger with the record of its later deletion."""
    name, info = deletion.ledger, store.ledger(deletion.ledger)
    recorded = f"{deletion.size} blocks with the root {deletion.root}"
    if info is not None and info.id.hex() == deletion.ledger_id:
        if (info.size, store.journal(name).root(info.size).hex()) == (deletion.size, deletion.root):
            return f"{name}: equal to the record of its deletion: {recorded}"
        found = f"has {info.size} blocks"
    else:
        found = "did not exist yet"
    return (
        f"warning: {name} {found}, but the record of its deletion has {recorded}. For all of them, restore "
        f"with --until {format_time(deletion.at_us - 1)}"
    )
