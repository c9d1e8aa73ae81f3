"""The command `steled check-backup`."""

from __future__ import annotations

import errno
import json
import sys
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import Parameter

from consensus.errors import ConsensusError
from consensus.raft.recovery import payloads_after
from node import limits
from node.cli.checking import report_document, show_progress
from node.cli.exits import EXIT_FAILED, EXIT_OK, EXIT_USAGE, fail
from node.cli.private_folder import Interrupted, private_folder
from node.cli.repairing import fault_of_log
from node.cli.stored_journals import LedgerCheck, StoredJournals, named_ledgers
from node.ledger.own_ledgers import SYSTEM_LEDGER
from stele.backup.repository import Backup, BackupInvalid, Repository, RepositoryFailed
from stele.backup.restore import NotWritten, restore
from stele.cli.encryption import IdentityFiles
from stele.cli.process import EXIT_BY_SIGNAL
from stele.common.text import NotText, restored
from stele.encryption import EncryptionError, Identities
from stele.format.visible import make_visible
from stele.format.wording import plural
from stele.verify.errors import NewerFormat, VerificationError
from stele.verify.limits import POLICY_SIZE_BYTES_MAX
from stele.verify.policy import TrustPolicy
from storage import limits as storage_limits
from storage.check import fsck
from storage.check.findings import STORE_FORMAT_PLACE, FsckReport, Progress
from storage.database import directory
from storage.errors import DiskSpaceShort, FormatUnknown, NotAStore, StorageError, StorageFailed
from storage.store import Store
from storage.versions.format_upgrade import upgrade_closed

_DISK_ERRNOS = (errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EFBIG)


class _CannotCheck(Exception):
    """An argument is unusable."""


@dataclass
class _Report:
    """The result of a backup check.

    `data` lists damage to the database and to the backup's files. Journals are verified only without damage.
    """

    backup: Backup | None = None
    data: FsckReport = field(default_factory=FsckReport)
    journals: list[LedgerCheck] = field(default_factory=list)
    unapplied_entries: int = 0
    warnings: list[str] = field(default_factory=list)

    @property
    def passed(self) -> bool:
        return not self.data.findings and all(each.result != "failed" for each in self.journals)


def check_backup(
    place: str,
    /,
    *,
    policy: Annotated[tuple[Path, ...], Parameter(negative="", env_var="STELE_POLICY")] = (),
    backup: str | None = None,
    identity: IdentityFiles = (),
    temp_dir: Path | None = None,
    json_output: Annotated[bool, Parameter(name="--json", negative="")] = False,
) -> int:
    """Restore a backup into a temporary folder, and verify its data and signatures.

    Runs fsck, which includes the roots of provable indexes, and verifies each journal against the policy. It
    needs no cluster, settings or log key, and deletes the folder at the end. Exits with 0 if the backup
    passes, 1 if it is damaged or not signed as the policy requires, 2 if it cannot be checked, 74 if the
    temporary disk is full or fails.

    Parameters
    ----------
    place
        A directory, or a URL: s3://bucket/folder, gs://…, az://…; credentials come from the environment.
    policy
        The cluster's trust policy, from stele policy make; required. A policy covers all ledgers of its
        cluster. May be repeated, as for the policies from before and after a recovery.
    backup
        Its id, from stele backup list; by default the most complete one.
    temp_dir
        Where to create the temporary folder, which gets the whole database in plaintext. By default TMPDIR
        or /tmp.
    json_output
        Print the report as one line of JSON.
    """
    report = _Report()
    try:
        policies, identities = _read_policies(policy), Identities.read(identity)
        if temp_dir is not None and not temp_dir.is_dir():
            raise _CannotCheck(f"--temp-dir: there is no directory {temp_dir}")
        with private_folder(temp_dir, "stele-check-backup-") as folder, show_progress() as show:
            try:
                repository = Repository(place)
                report.backup = repository.get(backup)
                report.warnings += repository.unreadable.values()
                _restore(repository, report.backup, identities, folder, show)
                _check(report, report.backup, folder, policies, show)
            except BackupInvalid as error:
                report.data.add("backup", str(error))
    except Interrupted as interrupt:
        return fail("interrupted; the temporary folder was deleted", EXIT_BY_SIGNAL + interrupt.number)
    except (
        _CannotCheck,
        EncryptionError,
        RepositoryFailed,
        FormatUnknown,
        NewerFormat,
        PermissionError,
    ) as error:
        return fail(str(error), EXIT_USAGE)
    except (NotWritten, DiskSpaceShort, StorageFailed, OSError) as error:
        return fail(
            f"cannot use the temporary folder: {error}. Choose another disk with --temp-dir",
            limits.DISK_EXIT_CODE,
        )
    sys.stdout.write(_as_json(report) if json_output else make_visible(_as_text(report)))
    return EXIT_OK if report.passed else EXIT_FAILED


def _read_policies(paths: Sequence[Path]) -> list[TrustPolicy]:
    if not paths:
        raise _CannotCheck(
            "--policy is required, because only signatures tell a backup from a forgery. Write the "
            "cluster's policy with: stele policy make LEDGER -o FILE"
        )
    policies = []
    for path in paths:
        try:
            with path.open("rb") as file:
                policies.append(TrustPolicy.parse(restored(file.read(POLICY_SIZE_BYTES_MAX + 1))))
        except OSError as error:
            raise _CannotCheck(f"--policy: {path}: {error.strerror or error}") from error
        except (NotText, VerificationError) as error:
            raise _CannotCheck(f"--policy: {path}: {error}") from error
    return policies


def _restore(
    repository: Repository, backup: Backup, identities: Identities, folder: Path, show: Progress
) -> None:
    size_bytes, done_bytes = backup.size_bytes, 0
    needed_bytes = size_bytes + storage_limits.START_DISK_FREE_SIZE_BYTES_MIN
    if (free_bytes := directory.free_size_bytes(folder)) < needed_bytes:
        raise DiskSpaceShort(
            f"{free_bytes >> 20} MiB are free in {folder.parent}, but it needs {needed_bytes >> 20} MiB"
        )

    def progress(piece_size_bytes: int) -> None:
        nonlocal done_bytes
        done_bytes += piece_size_bytes
        show("restoring: bytes", done_bytes, size_bytes)

    restore(repository, backup, folder, progress, identities=identities)


def _check(
    report: _Report, backup: Backup, folder: Path, policies: list[TrustPolicy], show: Progress
) -> None:
    """Run fsck on a restored backup and verify its journals, recording the results in `report`.

    Disk errors and an unknown format are raised. Other storage errors become findings.
    """
    try:
        if not fsck.is_store(folder):
            raise NotAStore("the backup has no database")
        upgrade_closed(folder / directory.STORE)
        report.data = fsck.check(folder, show, fault_of_log)
        if any(each.where == STORE_FORMAT_PLACE for each in report.data.findings):
            raise FormatUnknown(f"cannot read the backup: {report.data.findings[0].what}")
        if not report.data.findings:
            with closing(Store.open(folder)) as store:
                _check_journals(report, backup, store, policies, show)
    except (FormatUnknown, DiskSpaceShort):
        raise
    except (StorageError, ConsensusError) as error:
        if isinstance(error, StorageFailed) and error.errno in _DISK_ERRNOS:
            raise
        report.data.add("store", str(error))


def _check_journals(
    report: _Report, backup: Backup, store: Store, policies: list[TrustPolicy], show: Progress
) -> None:
    if store.ledger(SYSTEM_LEDGER) is None:
        report.data.add("store", f"it lacks the ledger {SYSTEM_LEDGER}, which every cluster has")
        return
    # The node writes some of the files when it makes the copy, and its clock also dates the blocks.
    journals = StoredJournals(store, policies, max(each.modified_us for each in backup.files))
    report.journals = [journals.check(info, show) for info in store.ledgers()]
    report.unapplied_entries = sum(1 for _ in payloads_after(store.raft_rows, store.machine.applied_index))
    report.warnings += [
        f"a policy names the ledger {name!r}, which the backup lacks"
        for name in sorted(named_ledgers(policies))
        if store.ledger(name) is None
    ]


def _as_json(report: _Report) -> str:
    document = {
        "passed": report.passed,
        "backup": report.backup and report.backup.id,
        "fsck": report_document(report.data),
        "ledgers": msgspec.to_builtins(report.journals),
        "unapplied_entries": report.unapplied_entries,
        "warnings": report.warnings,
    }
    return json.dumps(document) + "\n"


def _as_text(report: _Report) -> str:
    lines = [f"{finding.where}: {finding.what}" for finding in report.data.findings]
    for each in report.journals:
        until = f" up to {each.signed_until}" if each.signed_until else ""
        lines.append(
            f"{each.ledger}: {each.result}: {plural(each.signed_blocks, 'block')} signed{until}, "
            f"{each.unsigned_blocks} not signed"
        )
        if each.note is not None:
            lines.append(f"  {each.note}")
    lines += [f"warning: {each}" for each in report.warnings]
    name = "backup" if report.backup is None else f"backup {report.backup.id}"
    return "\n".join([*lines, f"{name}: {_verdict(report)}", ""])


def _verdict(report: _Report) -> str:
    if report.data.findings:
        return f"FAILED: damaged, {plural(report.data.findings_total, 'finding')}; no signature was checked"
    results = [each.result for each in report.journals]
    if "failed" in results:
        return f"FAILED: {results.count('failed')} of {plural(len(results), 'ledger')} not verified"
    limits_of_check = {
        "unchecked ledger": results.count("unchecked"),
        "unsigned block": sum(each.unsigned_blocks for each in report.journals),
        "unapplied log record": report.unapplied_entries,
    }
    left = ", ".join(plural(count, what) for what, count in limits_of_check.items() if count)
    verified = f"passed: data sound, {plural(results.count('verified'), 'ledger')} verified"
    return f"{verified}; not proved: {left}" if left else verified
