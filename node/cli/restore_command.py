"""`steled restore`: takes an empty data directory to a node that is ready to start."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from consensus.errors import ConsensusError
from node import limits
from node.cli.checking import show_progress
from node.cli.exits import EXIT_FAILED, EXIT_OK, EXIT_USAGE, fail
from node.cli.recover_command import print_recovery
from node.cli.settings import SOURCES, ConfigFile
from node.config import Config
from node.restore.checked_restore import CannotCheck, read_policies
from node.restore.choice import chosen, log_key_policies
from node.restore.installation import Installation, Refused
from node.restore.later_acts import LaterActs
from node.restore.private_folder import Interrupted
from node.restore.rehearsals import read_rehearsals
from node.restore.verifier import VerifierLost
from node.trust.keys.signing_keys import SigningKeyInvalid
from node.upkeep.recovery import RECOVERED_VOTERS, NotRecovered, check_request, recover
from stele.backup.chains import Source
from stele.backup.rehearsed import LOCAL_FOLDER
from stele.backup.repository import BackupInvalid, RepositoryFailed
from stele.backup.restore import NotWritten
from stele.cli.options.encryption import IdentityFiles
from stele.cli.options.time_options import restore_point
from stele.cli.process.entry import EXIT_BY_SIGNAL
from stele.cli.process.exits import UsageError
from stele.cli.terminal.confirmation import is_agreed
from stele.encryption import EncryptionError, Identities
from stele.format.times import format_time, parse_time
from stele.format.visible import make_visible
from stele.hardware import HardwareKeyError
from stele.verify.errors import NewerFormat
from stele.verify.policy import TrustPolicy
from storage.database import directory
from storage.errors import DiskSpaceShort, FormatUnknown, OwnedByOther, StorageError, StoreInUse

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
    VerifierLost,
)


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
    add_peers: _Flag = False,
    reset_log_key: _Flag = False,
    rehearsals: Path | None = None,
    kept: Path | None = None,
) -> int:
    """Make a new cluster of one node from an archive or a backup, after all nodes were lost.

    Restores into the node's empty data directory, replays the archive, verifies the data and its signatures,
    and recovers. It first prints its base, the amount to replay and an estimate; at the end, up to which time
    the data is complete, and how far each ledger is proved. After an interruption, run it again. Exits with 0
    if the node is ready to start, 1 if the data is damaged or forged, 2 if it cannot be restored as asked, 74
    if the disk is full or fails.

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
        Restore the state at the end of this time, such as 2027-01-04T12:00:00Z. Lists the later erasures,
        holds and revocations that this undoes, and asks.
    yes
        With --until: do not ask.
    add_peers
        If peers names exactly two or four new nodes, they become voters when they start.
    reset_log_key
        If the key that signs for this data is lost: continue with the new key in log_key_file. Clients that
        do not trust this key yet need a new trust policy.
    rehearsals
        The file to which steled check-backup records what has passed. The restore does not check that data
        again, apart from hashes of files, signatures and roots. So it trusts the machine that has rehearsed.
        For other data, all checks run. It takes the base with the lowest estimate.
    kept
        The folder of steled check-backup --keep, if that may only read the destination. Only its subfolder
        base is read, and only a base that --rehearsals names is used.
    """
    try:
        check_request(settings, reason)
        if kept is not None and (rehearsals is None or not (kept / LOCAL_FOLDER).is_dir()):
            raise UsageError(f"--kept needs the folder {kept / LOCAL_FOLDER}, and --rehearsals to prove it")
        if add_peers and 1 + len(settings.other_peers) not in RECOVERED_VOTERS:
            _warn("--add-peers will have no effect: it needs exactly two or four new nodes in peers")
        until_us = None if until is None else parse_time(restore_point("--until", until))
        with directory.DirectoryLock(settings.data_dir):
            policies = log_key_policies(settings) if log_key_only else _required_policies(policy)
            source = chosen(settings, place, backup, until_us, _warn)
            identities = Identities.read(identity)
            confirm = partial(_confirmed_acts, source, identities, is_confirmed=yes)
            passed = None if rehearsals is None else read_rehearsals(rehearsals, place, _warn)
            is_named = backup is not None
            lines = Installation(
                settings, source, identities, policies, passed, is_named, reset_log_key, _warn, _print, kept
            ).run(confirm, show_progress)
        _print(lines)
        try:
            done = recover(settings, reason, lambda: None, add_peers=add_peers, reset_log_key=reset_log_key)
        except (NotRecovered, SigningKeyInvalid) as error:
            raise NotRecovered(f"{error}. Keep data_dir: the next run then needs no download") from error
    except KeyboardInterrupt as interrupt:
        number = interrupt.number if isinstance(interrupt, Interrupted) else 2
        return fail("interrupted; run the command again", EXIT_BY_SIGNAL + number)
    except _UNUSABLE as error:
        return fail(str(error), EXIT_USAGE)
    except (NotWritten, DiskSpaceShort, OSError) as error:
        return fail(f"cannot write to {settings.data_dir}: {error}", limits.DISK_EXIT_CODE)
    except Refused as error:
        _print(error.lines)
        return fail(str(error), EXIT_FAILED)
    except (BackupInvalid, StorageError, ConsensusError, HardwareKeyError) as error:
        return fail(str(error), EXIT_FAILED)
    print_recovery(settings.node_id, done, add_peers=add_peers)
    return EXIT_OK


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


def _warn(text: str) -> None:
    sys.stderr.write(make_visible(f"warning: {text}\n"))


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
