"""`steled restore`: takes an empty data directory to a node that is ready to start."""

from __future__ import annotations

import hashlib
import sys
from contextlib import closing
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import App, Parameter

from consensus.errors import ConsensusError
from node import limits
from node.cli.checked_restore import CannotCheck, CheckedRestore, Report, read_policies
from node.cli.checking import show_progress
from node.cli.exits import EXIT_FAILED, EXIT_OK, EXIT_USAGE, fail
from node.cli.later_acts import Deletion, LaterActs
from node.cli.private_folder import Interrupted, private_folder
from node.cli.recover_command import print_recovery
from node.cli.settings import SOURCES, ConfigFile
from node.config import Config
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.trust.keys.hardware_key_files import take_up_named_keys
from node.trust.keys.signing_keys import SigningKeyInvalid, load_log_keys
from node.upkeep.recovery import NotRecovered, check_request, recover
from node.upkeep.restored import RESTORE_RECORD
from stele.backup.archive import Archive
from stele.backup.chains import Source, choose
from stele.backup.histories import histories_of
from stele.backup.repository import Backup, BackupInvalid, Repository, RepositoryFailed
from stele.backup.restore import NotWritten
from stele.cli.confirmation import is_agreed
from stele.cli.encryption import IdentityFiles
from stele.cli.exits import UsageError
from stele.cli.process import EXIT_BY_SIGNAL
from stele.common.files import write_private
from stele.encryption import EncryptionError, Identities
from stele.format.errors import InvalidTime
from stele.format.times import format_time, parse_time
from stele.format.visible import make_visible
from stele.hardware import HardwareKeyError
from stele.verify.errors import NewerFormat
from stele.verify.key_history import KeyHistory
from stele.verify.note import ED25519, VerifierKey
from stele.verify.policy import TrustPolicy
from storage.database import directory
from storage.errors import DiskSpaceShort, FormatUnknown, OwnedByOther, StorageError, StoreInUse
from storage.store import Store

restore_app = App(name="restore", config=SOURCES)

_Flag = Annotated[bool, Parameter(negative="")]

_UNUSABLE = (
    CannotCheck,
    EncryptionError,
    FormatUnknown,
    NewerFormat,
    NotRecovered,
    OwnedByOther,
    PermissionError,
    RepositoryFailed,
    SigningKeyInvalid,
    StoreInUse,
    UsageError,
)


class _Record(msgspec.Struct):
    """Shows that a database is a checked restore on which no node has run. `request` hashes the arguments."""

    request: str
    lines: list[str]


class _Refused(Exception):
    """The data is damaged, or not signed as required."""


@restore_app.default
def restore_node(
    place: str,
    /,
    *,
    settings: Config,
    reason: str,
    config: ConfigFile = None,
    policy: Annotated[tuple[Path, ...], Parameter(negative="", env_var="STELE_POLICY")] = (),
    log_key_only: _Flag = False,
    backup: str | None = None,
    until: str | None = None,
    yes: _Flag = False,
    identity: IdentityFiles = (),
    reset_log_key: _Flag = False,
) -> int:
    """Make a new cluster of one node from an archive or a backup, after all nodes were lost.

    Restores into the node's empty data directory, replays the archive, verifies the data and its signatures,
    and recovers. Prints up to which time the data is complete, and how far each ledger is proved. After an
    interruption, run it again. Exits with 0 if the node is ready to start, 1 if the data is damaged or
    forged, 2 if it cannot be restored as asked, 74 if the disk is full or fails.

    Parameters
    ----------
    place
        A directory, or a URL: s3://bucket/folder, gs://…, az://…; credentials come from the environment.
    reason
        Why this was necessary. It is recorded in the journal permanently.
    policy
        The lost cluster's trust policy. May be repeated, as for the policies from before and after a
        recovery.
    log_key_only
        Without a policy: check the signatures only with the key in log_key_file. This accepts a forgery by
        anybody who has that key.
    backup
        The id of a backup, or of a base of the archive, from stele backup list. By default, the newest data
        is restored, unless there are several histories.
    until
        Restore the state at this time, such as 2027-01-04T12:00:00Z. Lists the later erasures, holds and
        revocations that this undoes, and asks.
    yes
        With --until: do not ask.
    reset_log_key
        If the key that signs for this data is lost: continue with the new key in log_key_file. Clients that
        do not trust this key yet need a new trust policy.
    """
    try:
        check_request(settings, reason)
        until_us = None if until is None else _parsed(until)
        with directory.DirectoryLock(settings.data_dir):
            policies = _log_key_policies(settings) if log_key_only else _required_policies(policy)
            source = _chosen(settings, place, backup, until_us)
            lines = _restored(settings, source, Identities.read(identity), policies, is_confirmed=yes)
        _print(lines)
        try:
            done = recover(settings, reason, lambda: None, reset_log_key=reset_log_key)
        except (NotRecovered, SigningKeyInvalid) as error:
            raise NotRecovered(f"{error}. Keep data_dir: the next run then needs no download") from error
    except KeyboardInterrupt as interrupt:
        number = interrupt.number if isinstance(interrupt, Interrupted) else 2
        return fail("interrupted; run the command again", EXIT_BY_SIGNAL + number)
    except _UNUSABLE as error:
        return fail(str(error), EXIT_USAGE)
    except (NotWritten, DiskSpaceShort, OSError) as error:
        return fail(f"cannot write to {settings.data_dir}: {error}", limits.DISK_EXIT_CODE)
    except (_Refused, BackupInvalid, StorageError, ConsensusError, HardwareKeyError) as error:
        return fail(str(error), EXIT_FAILED)
    print_recovery(settings.node_id, done)
    return EXIT_OK


def _parsed(until: str) -> int:
    try:
        return parse_time(until)
    except InvalidTime as error:
        raise UsageError(f"--until: {error}") from error


def _print(lines: list[str]) -> None:
    for line in lines:
        sys.stdout.write(make_visible(line.replace("\n", " ")) + "\n")
    sys.stdout.flush()


def _required_policies(paths: tuple[Path, ...]) -> list[TrustPolicy]:
    if not paths:
        raise UsageError(
            "give --policy with the lost cluster's trust policy, because only signatures tell a backup from "
            "a forgery. If you have no policy, add --log-key-only, which checks with the key in log_key_file"
        )
    return read_policies(paths)


def _log_key_policies(settings: Config) -> list[TrustPolicy]:
    take_up_named_keys(settings, KeyHistory())
    origin = f"{settings.cluster}/{SYSTEM_LEDGER}"
    keys = [each.public_key().public_bytes_raw() for each in load_log_keys(settings.log_key_path)]
    return [TrustPolicy((VerifierKey(origin, ED25519, each),)) for each in keys]


def _chosen(settings: Config, place: str, backup: str | None, until_us: int | None) -> Source:
    repository = Repository(place)
    try:
        archive = None if backup in repository.manifests() else Archive.find(repository)
    except RepositoryFailed as error:
        raise RepositoryFailed(
            f"{error}. A backup that --backup names needs no access to archive/"
        ) from error
    source = choose(repository, archive, backup, until_us, _warn)
    if source.archive is None and backup is None:
        _check_one_history(repository, source.backup)
    if source.backup.cluster != settings.cluster:
        raise NotRecovered(
            f"cluster: the data is of cluster {source.backup.cluster}, not {settings.cluster}: set that name"
        )
    return source


def _check_one_history(repository: Repository, chosen: Backup) -> None:
    """Raise RepositoryFailed if a backup has diverged from `chosen`, unless that was recovered from it."""
    ends = [each[-1] for each in histories_of(repository.outlines(), repository.lineages())]
    others = [each for each in ends if each.id != chosen.id]
    if any(not set(each.recoveries) < set(chosen.recoveries) for each in others):
        names = ", ".join(f"{each.id} of {each.node}" for each in ends)
        raise RepositoryFailed(
            f"{repository.place} holds histories that may have diverged, as after a restore or a rehearsal. "
            f"They end with {names}: choose one with --backup"
        )
    for each in others:
        _warn(f"the backup {each.id} is from before a recovery, and may have writes that the recovery lost")


def _warn(text: str) -> None:
    sys.stderr.write(make_visible(f"warning: {text}\n"))


def _restored(
    settings: Config,
    source: Source,
    identities: Identities,
    policies: list[TrustPolicy],
    *,
    is_confirmed: bool,
) -> list[str]:
    """Put the checked data into the locked data directory, unless it is there. Returns the report."""
    data_dir, work = settings.data_dir, settings.data_dir / directory.RESTORING
    asked = source.backup.sha256, source.backup.id, source.until_us or source.end, list(map(str, policies))
    request = hashlib.sha256(repr(asked).encode()).hexdigest()
    directory.remove(work)
    if (data_dir / directory.STORE).exists() or directory.holds_database(data_dir):
        return _earlier_report(data_dir, request)
    later = _confirmed_acts(source, identities, is_confirmed=is_confirmed)
    report = Report(source.backup)
    work.mkdir(mode=0o700)  # While it exists, a node refuses to start with an empty database.
    with private_folder(work, "data-") as folder, show_progress() as show:
        keys = later.key_documents if later else []
        CheckedRestore(
            source, identities, policies, folder, report, show, is_kept=True, later_keys=keys
        ).run()
        lines = list(report.lines())
        if not report.passed:
            _print(lines)
            raise _Refused(f"nothing was restored, because {source.backup.id} has failed the checks above")
        if source.archive is None:
            lines += _limits_of_backup(report)
        if later and later.deletions:
            with closing(Store.open(folder, ignore_mark=True)) as store:
                lines += [_compared(store, each) for each in later.deletions]
        write_private(folder / directory.STORE / RESTORE_RECORD, msgspec.json.encode(_Record(request, lines)))
        directory.sync_tree(folder / directory.STORE)
        (folder / directory.STORE).rename(data_dir / directory.STORE)
    directory.remove(work)
    directory.sync_directory(data_dir)
    return lines


def _earlier_report(data_dir: Path, request: str) -> list[str]:
    """The report of an earlier run with the same result. Raises NotRecovered for any other database."""
    store = data_dir / directory.STORE
    if not (store / RESTORE_RECORD).exists():
        raise NotRecovered(
            f"{data_dir} has a database already. Keep it: it may have writes that the backup lacks. If a "
            "majority of its cluster is intact, run steled repair instead of a restore. Otherwise restore "
            "with another data_dir"
        )
    record = msgspec.json.decode((store / RESTORE_RECORD).read_bytes(), type=_Record)
    if record.request != request:
        raise NotRecovered(
            f"{store} is from an earlier restore with other arguments, or from before the archive grew. No "
            "node has run on it. To restore again, move that folder out of the data directory"
        )
    return record.lines


def _confirmed_acts(source: Source, identities: Identities, *, is_confirmed: bool) -> LaterActs | None:
    """For a restore to an earlier time, list what it undoes, and ask. Raises UsageError."""
    if source.archive is None or source.until_us is None:
        return None
    until = format_time(source.until_us)
    _print([f"a restore to {until} undoes all later writes. These requests erased or protected data:"])
    later = LaterActs(source.archive, identities, source.until_us, lambda line: _print([f"  {line}"]))
    with show_progress() as show:
        later.read(source.base.link.chain, show)
    question = "Bring the erased contents back, without these holds and revocations?"
    if not (is_confirmed or is_agreed([], question, otherwise="read the list, and add --yes")):
        raise UsageError("nothing was restored")
    return later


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
