"""The command `steled check-backup`."""

from __future__ import annotations

import json
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import Parameter

from node import limits
from node.cli.checking import report_document, show_progress
from node.cli.exits import EXIT_FAILED, EXIT_OK, EXIT_USAGE, fail
from node.restore.backup_checks import BackupChecks
from node.restore.checked_restore import CannotCheck, Report, read_policies
from node.restore.kept_copy import KeptCopy
from node.restore.private_folder import Interrupted, private_folder
from node.restore.rehearsals import appending, is_within
from node.restore.verifier import VerifierLost
from stele.backup.repository import BackupArchived, BackupInvalid, Repository, RepositoryFailed
from stele.backup.restore import NotWritten
from stele.cli.backups.archives import required_archive
from stele.cli.backups.copies import recipients_of
from stele.cli.options.encryption import IdentityFiles, RecipientTexts
from stele.cli.process.entry import EXIT_BY_SIGNAL
from stele.cli.process.exits import UsageError
from stele.encryption import EncryptionError, Identities
from stele.format.times import format_time
from stele.format.visible import make_visible
from stele.format.wording import plural
from stele.verify.errors import NewerFormat
from storage.errors import FormatUnknown, OwnedByOther, StorageError, StoreInUse


def check_backup(
    place: str,
    /,
    *,
    policy: Annotated[tuple[Path, ...], Parameter(negative="", env_var="STELE_POLICY")] = (),
    backup: str | None = None,
    without_archive: Annotated[bool, Parameter(negative="")] = False,
    identity: IdentityFiles = (),
    temp_dir: Path | None = None,
    rehearsals: Path | None = None,
    keep: Path | None = None,
    whole: Annotated[bool, Parameter(negative="")] = False,
    recipient: RecipientTexts = (),
    json_output: Annotated[bool, Parameter(name="--json", negative="")] = False,
) -> int:
    """Restore a backup into a temporary folder, and verify its data and signatures.

    If there is an archive, it is replayed and checked too. Runs fsck, which includes the roots of provable
    indexes, and verifies each journal against the policy. It needs no cluster, settings or log key, and
    deletes the folder at the end. Exits with 0 if the backup passes, 1 if it is damaged or not signed as the
    policy requires, 2 if it cannot be checked, 74 if the temporary disk is full or fails.

    Parameters
    ----------
    place
        A directory, or a URL: s3://bucket/folder, gs://…, az://…; credentials come from the environment.
    policy
        The cluster's trust policy, from stele policy make; required. A policy covers all ledgers of its
        cluster. May be repeated, as for the policies from before and after a recovery.
    backup
        The id of a backup or base, from stele backup list; by default the most complete of each.
    without_archive
        Leave out the archive, as for credentials that may not read it.
    temp_dir
        Where to create the temporary folder, which gets the whole database in plaintext. By default TMPDIR
        or /tmp.
    rehearsals
        A file to which a line is appended for each backup or base that passes. With that file, steled restore
        skips the long checks of the same data. Keep it like the policy, outside the destination.
    keep
        A folder, at first new or empty, that keeps the checked copy of the archive, in plaintext. The next
        run checks only new segments. Each run stores its result as a base, which a restore with
        --rehearsals takes. Without an archive, each backup is checked once.
    whole
        With --keep: check everything, also the copy's newest base, while other runs continue the copy. If
        fsck or the verifier fails, the copy and its bases are no longer trusted.
    json_output
        Print the report as one line of JSON.
    """
    try:
        if not policy:
            raise CannotCheck(
                "--policy is required, because only signatures tell a backup from a forgery. Write the "
                "cluster's policy with: stele policy make LEDGER -o FILE"
            )
        policies, identities = read_policies(policy), Identities.read(identity)
        if temp_dir is not None and not temp_dir.is_dir():
            raise CannotCheck(f"--temp-dir: there is no directory {temp_dir}")
        if rehearsals is not None:
            _check_file(rehearsals, place)
        kept = None if keep is None else _kept(keep, rehearsals, place, backup is not None)
        with ExitStack() as stack:
            parent = temp_dir if kept is None or whole else stack.enter_context(kept.locked())
            folder = stack.enter_context(private_folder(parent, "stele-check-backup-"))
            show, repository = stack.enter_context(show_progress()), Repository(place, is_patient=True)
            archive = required_archive(repository, backup, is_skipped=without_archive)
            checks = BackupChecks(
                repository, archive, identities, policies, rehearsals, folder, show, not json_output
            )
            if kept is None:
                reports = checks.whole(backup)
            elif whole:
                reports = checks.whole_beside(kept)
            else:
                reports = checks.continuing(kept, recipients_of(recipient, plain=False))
    except Interrupted as interrupt:
        return fail("interrupted; the temporary folder was deleted", EXIT_BY_SIGNAL + interrupt.number)
    except (
        BackupArchived,
        CannotCheck,
        EncryptionError,
        RepositoryFailed,
        FormatUnknown,
        NewerFormat,
        OwnedByOther,
        PermissionError,
        StoreInUse,
        UsageError,
        VerifierLost,
    ) as error:
        return fail(str(error), EXIT_USAGE)
    except BackupInvalid as error:
        return fail(str(error), EXIT_FAILED)
    except (NotWritten, StorageError, OSError) as error:
        option = "--temp-dir" if keep is None or whole else "--keep"
        return fail(
            f"cannot use the temporary folder: {error}. Choose another disk with {option}",
            limits.DISK_EXIT_CODE,
        )
    sys.stdout.write(_as_json(reports) if json_output else make_visible("".join(map(_as_text, reports))))
    return EXIT_OK if all(each.passed for each in reports) else EXIT_FAILED


def _check_file(path: Path, place: str) -> None:
    """Open the file of rehearsals before the long work. Raises CannotCheck."""
    if is_within(path, place):
        raise CannotCheck(f"--rehearsals: keep {path} outside {place}, where a forger could change it")
    try:
        with appending(path):
            pass
    except OSError as error:
        raise CannotCheck(f"--rehearsals: {path}: {error.strerror or error}") from error


def _kept(folder: Path, rehearsals: Path | None, place: str, is_partial: bool) -> KeptCopy:
    """Raises CannotCheck and OSError."""
    if rehearsals is None or is_partial:
        raise CannotCheck("--keep needs --rehearsals, and excludes --backup")
    if is_within(folder, place):
        raise CannotCheck(f"--keep: {folder} lies in {place}, where a forger could change it")
    if "://" not in (local := place.removeprefix("file://")) and is_within(Path(local), str(folder)):
        raise CannotCheck(f"--keep: {folder} contains the destination {place}")
    return KeptCopy(folder, rehearsals)


def _as_json(reports: list[Report]) -> str:
    """The first report. The member `archive` has the archive's, even if that is the first."""
    document = _document(reports[0]) | {"passed": all(each.passed for each in reports)}
    last = reports[-1]
    if len(reports) > 1 or last.replayed_entries is not None:
        complete = format_time(last.complete_us) if last.complete_us and last.passed else None
        replay = {"replayed_entries": last.replayed_entries, "complete_until": complete}
        document["archive"] = _document(last) | replay | {"stored_base": last.stored_base}
    if len(reports) > 2:
        document["kept"] = _document(reports[1])
    return json.dumps(document) + "\n"


def _document(report: Report) -> dict[str, object]:
    return {
        "passed": report.passed,
        "passed_earlier_at": report.passed_at,
        "backup": report.backup and report.backup.id,
        "fsck": report_document(report.data),
        "ledgers": msgspec.to_builtins(report.journals),
        "unapplied_entries": report.unapplied_entries,
        "warnings": report.warnings,
    }


def _as_text(report: Report) -> str:
    name = "backup" if report.backup is None else f"backup {report.backup.id}"
    return "\n".join([*report.lines(), f"{name}: {_verdict(report)}", ""])


def _verdict(report: Report) -> str:
    if report.passed_at is not None:
        return f"passed at {report.passed_at}, so this run has skipped it"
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
