"""stele backup follow and unfollow, and what list, verify and prune do with the log archive."""

from __future__ import annotations

import errno
import os
import signal
import threading
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import takewhile
from typing import Annotated

from cyclopts import Parameter
from cyclopts.validators import Number

from stele.backup.archive import Archive, SegmentName
from stele.backup.chains import (
    Base,
    Chain,
    heirs_of,
    history_ends,
    is_after,
    needed_by,
    reach_of,
    read_chains,
    staying_bases,
)
from stele.backup.follow import Archiver, in_background
from stele.backup.recipients import Names, mark_if_mixed, readable_warning, recipients_of_chain
from stele.backup.repository import (
    Backup,
    BackupArchived,
    BackupInvalid,
    Repository,
    RepositoryFailed,
    time_of,
)
from stele.backup.segment import Head
from stele.cli.backups.copies import (
    NodeCopier,
    check_place,
    describe_cluster,
    readable_refusal,
    recipients_of,
)
from stele.cli.backups.places import (
    check_successors,
    opened,
    private_files,
    remove_orphans,
    verify_files,
    warning_of_versions,
)
from stele.cli.backups.rehearsed_bases import mention_rehearsed, prune_rehearsed, verify_rehearsed
from stele.cli.options.connection import SESSION, Flag, Output, Session
from stele.cli.options.encryption import RecipientTexts
from stele.cli.process.exits import Exit, InputError, UsageError, complain
from stele.cli.terminal.progress import progress_bar
from stele.common.object_store import is_denied
from stele.encryption import Identities
from stele.format.times import datetime_of, format_time
from stele.format.wording import plural

BASE_COLUMNS = ("base", "node", "size_bytes", "encrypted", "restores_from", "restores_until", "chain")

_NEW_BASE = "stele backup follow --whole"

_ENDED_AFTER = timedelta(hours=1)
"""An archive counts as ended if a backup is this much newer than its last segment."""


def follow(
    place: str,
    /,
    *,
    whole: Flag = False,
    reuse_days: Annotated[float | None, Parameter(validator=Number(gte=0))] = None,
    recipient: RecipientTexts = (),
    plain: Flag = False,
    earlier_recipients: Flag = False,
    session: Session = SESSION,
) -> None:
    """Archive every write within about a second, until SIGTERM. A preview.

    Needs the role backup. It stores signed segments of the Raft log, and takes a base backup daily and after
    a gap. It never overwrites or deletes. The nodes keep their log for it, and raise an alarm if it stops,
    until you run stele backup unfollow. Without --recipient, the public keys come from
    STELE_BACKUP_RECIPIENTS. New recipients stop every archiver that has others. To restore, run steled
    restore.

    Parameters
    ----------
    place
        A directory, or a URL: s3://bucket/folder, gs://…, az://…; credentials come from the environment.
    whole
        Take a base at once, and copy all files again. Use it after stele backup verify has found damage.
    reuse_days
        Copy a file of a base again if it was stored more than this many days ago. Use it if the bucket locks,
        archives or expires objects by their age.
    plain
        Do not encrypt, although the place holds encrypted backups or the environment names recipients.
    earlier_recipients
        Return to recipients that the archive has had before, or to none. Give it for one start only.
    """
    recipients = recipients_of(recipient, plain=plain)
    describe_cluster(session)  # Without access to the cluster, nothing is created.
    with (
        private_files(),
        opened(place, create=True, is_patient=False) as repository,
        session.open() as client,
    ):
        archive = Archive(repository, create=True)
        # The thread of bases has a repository of its own.
        bases = Archive(Repository(place, is_patient=True), create=True).bases
        copier = NodeCopier(session, bases, recipients, reuse_days, only_adds=True)

        def check() -> None:
            cluster = describe_cluster(session)
            earlier = [cluster.earlier_backups(each) for each in (repository, Archive(repository).bases)]
            check_place(place, [backup for each in earlier for backup in each.backups], cluster)
            if not (recipients or plain) and (
                any(each.has_encrypted for each in earlier) or archive.ends_encrypted()
            ):
                raise readable_refusal(place)

        def copy_base(is_whole: bool) -> Backup:
            cluster = describe_cluster(session)
            return copier.copy(cluster, cluster.earlier_backups(copier.repository), None, whole=is_whole)[0]

        archiver = Archiver(
            client,
            archive,
            recipients,
            copy_base,
            check,
            complain,
            whole=whole,
            plain=plain,
            is_confirmed=earlier_recipients,
        )
        stopped = threading.Event()
        try:
            # A request to a bucket may block for minutes, and signals must not wait for it.
            in_background(archiver.run, stopped).result()
        except KeyboardInterrupt as interrupt:
            if interrupt.args == (signal.SIGTERM,):
                os._exit(Exit.OK)
            raise
        finally:
            stopped.set()


def unfollow(*, session: Session = SESSION) -> None:
    """End the archiver's registration, so that the nodes no longer wait for it.

    Needs the role backup. A running archiver stops, and registers again if it is restarted. The archive
    stays, and can restore the times up to now.
    """
    with session.open() as client:
        client.unregister_archiver()
    complain("the cluster has no archiver now: later writes are lost with the cluster until the next backup")


def required_archive(repository: Repository, backup: str | None, *, is_skipped: bool) -> Archive | None:
    """The archive for a command that answers for the whole destination, unless `backup` names a backup.

    Raises RepositoryFailed if the archive's folder is out of reach.
    """
    if is_skipped or (backup is not None and backup in repository.manifests()):
        return None
    try:
        return Archive.find(repository)
    except RepositoryFailed as error:
        raise type(error)(
            f"cannot look for an archive: {error}. Allow access to archive/, or add --without-archive"
        ) from error


def archive_in(repository: Repository) -> Archive | None:
    """The archive for a command that needs none. Only warns if its folder is out of reach."""
    try:
        return Archive.find(repository)
    except RepositoryFailed as error:
        if not (is_denied(error.__cause__) or getattr(error.__cause__, "errno", None) == errno.ELOOP):
            raise
        complain(f"warning: cannot look for an archive: {error}")
        return None


def _chains(archive: Archive) -> list[Chain]:
    """Read the chains, and warn of unreadable bases."""
    chains = read_chains(archive)
    for why in archive.bases.unreadable.values():
        complain(why)
    return chains


def _point_out_choices(chains: list[Chain]) -> None:
    """Warn of what would stop a restore without options."""
    if len(ends := history_ends(chains)) > 1:
        complain(
            f"warning: the archive has {len(ends)} histories that may have diverged, as after a restore or a "
            f"rehearsal: {'; '.join(map(str, ends))}. A restore needs --backup. Each history stays with its "
            "erased contents until you run stele backup prune --abandon with its newest base"
        )
    if chains and not chains[-1].bases:
        complain(
            f"warning: the archive's newest writes, up to {format_time(chains[-1].until_us)}, cannot be "
            "restored until stele backup follow has stored a base"
        )


def list_archive(archive: Archive, output: Output | None) -> None:
    """Print the times that each base can restore. Without `output`, summarize them on standard error."""
    chains = _chains(archive)
    incomplete = archive.bases.incomplete([base.backup for each in chains for base in each.bases])
    recorded, rows = archive.recorded_recipients(), []
    for chain in (each for each in chains if each.bases):
        reach = reach_of(archive, chain.bases)
        segment_recipients, readable = _encryption_of(archive, chain, recorded)
        for base in chain.bases:
            backup, link = base
            is_encrypted = bool(backup.recipients) and not any(map(base.needs, readable))
            until_us = reach[backup.id].at_us if backup.id in reach.keys() - incomplete else None
            times = [format_time(link.at_us), format_time(until_us)] if until_us else [None, None]
            shown = [backup.id, backup.node, backup.size_bytes, is_encrypted, *times, chain.id]
            keys = {"recipients": list(backup.recipients), "segment_recipients": segment_recipients}
            rows.append(dict(zip(BASE_COLUMNS, shown, strict=True)) | keys)
            if until_us != chain.until_us:
                complain(f"warning: the base {backup.id} lacks a file or a segment: run stele backup verify")
    if output is not None:
        output.printer().items(rows, BASE_COLUMNS)
        for chain in chains:
            if chain.bases and chain.bases[-1].backup.recoveries:
                complain(f"the chain {chain.id} is of a recovered cluster: {chain}")
    else:
        complain(
            f"the archive has {plural(len(rows), 'base')}: add --archive for the times that they restore"
        )
    mention_rehearsed(archive)
    _point_out_choices(chains)


def _encryption_of(
    archive: Archive, chain: Chain, recorded: dict[str, Names]
) -> tuple[Names | None, list[SegmentName]]:
    """The recipients of a chain's segments. If they are unknown: None, and the readable segments.

    Only a chain with unknown recipients is read, from its first encrypted base on.
    """
    try:
        if (names := recipients_of_chain(archive, chain, recorded)) is not None:
            return names, []
    except BackupInvalid as error:
        complain(f"warning: {error}: run stele backup verify")
        if not any(each.backup.recipients for each in chain.bases):
            return None, []
    complain(
        f"warning: the recipients of the segments in the chain {chain.id} are unknown. Keep all earlier "
        "identities while this chain is listed: see docs/operate/encryption.md#a-mixed-archive"
    )
    first = next((each for each in chain.bases if each.backup.recipients), None)
    fetched, readable = archive.fetched(needed_by(archive, first) if first else ()), []
    with closing(fetched), progress_bar(f"Reading the chain {chain.id}", "segments") as bar:
        for count, (name, future) in enumerate(fetched, start=1):
            try:
                readable += [] if future.result().is_encrypted else [name]
            except BackupInvalid as error:
                complain(f"warning: {error}: run stele backup verify")
            bar.update(count)
    if readable:
        complain(f"warning: {readable_warning(chain.id, len(readable))}")
    return None, readable


def verify_archive(archive: Archive, base_id: str | None) -> None:
    """Read the bases, or one of them, and all later segments. Raises BackupInvalid and InputError."""
    chains = _chains(archive)
    unreadable = {each for each in archive.bases.unreadable if base_id in (None, each)}
    chosen = [
        each._replace(bases=[b for b in each.bases if base_id in (None, b.backup.id)]) for each in chains
    ]
    failed, damaged = verify_files(archive.bases, [base.backup for each in chosen for base in each.bases])
    faults = len(damaged | (unreadable - archive.bases.archived))
    unchecked = len(failed | unreadable) - faults
    is_encrypted = any(base.backup.recipients for each in chains for base in each.bases)
    for chain in (each for each in chosen if each.bases):
        errors = list(_faults_of(archive, chain, is_encrypted=is_encrypted))
        for error in errors:
            complain(str(error))
        archived = sum(isinstance(each, BackupArchived) for each in errors)
        faults, unchecked = faults + len(errors) - archived, unchecked + archived
        if not errors and not any(each.backup.id in failed for each in chain.bases):
            complain(f"the archive is intact from {chain}")
    _point_out_choices(chains)
    if faults:
        raise BackupInvalid(
            f"the archive has {plural(faults, 'fault')}. A restore stops at a fault, unless it begins with a "
            f"later base: to take one now, restart the archiver as {_NEW_BASE}"
        )
    if unchecked:
        raise InputError("a part of the archive was not checked: retrieve its files")
    if not any(each.bases for each in chosen):
        raise InputError("the archive has no base yet, so it can restore nothing")
    if base_id is None:
        verify_rehearsed(archive)


def _faults_of(archive: Archive, chain: Chain, *, is_encrypted: bool) -> Iterator[BackupInvalid]:
    """Read a chain from its first base on, and yield each damaged segment and each gap.

    If the archive `is_encrypted`, warn of readable segments.
    """
    index, former, readable = chain.bases[0].backup.applied_index, None, 0
    fetched = archive.fetched(needed_by(archive, chain.bases[0]))
    with closing(fetched), progress_bar(f"Verifying the chain {chain.id}", "segments") as bar:
        for count, (name, future) in enumerate(fetched, start=1):
            if name.after > index:
                yield BackupInvalid(f"the entries {index + 1} to {name.after} are missing before {name.path}")
            index = name.last
            try:
                segment = future.result()
                if not segment.is_encrypted:
                    readable += 1
                    segment.body(Identities())
            except BackupInvalid as error:
                yield error
            else:
                if former is not None and _contradicts(segment.head, former):
                    yield BackupInvalid(f"{name.path} belongs to another history than the segment before it")
                former = segment.head
            bar.update(count)
    if readable and is_encrypted:
        complain(f"warning: {readable_warning(chain.id, readable)}")
    reach = reach_of(archive, chain.bases)
    for each in chain.bases:
        if each.backup.id not in reach:
            yield BackupInvalid(f"the first segments of the base {each.backup.id} are missing")


def _contradicts(head: Head, former: Head) -> bool:
    hashes = {head.after: head.previous, head.last: head.end}
    return hashes.get(former.last, former.end) != former.end


@dataclass
class Pruning:
    """What a prune deletes from an archive. `staying` has the bases that stay, by chain.

    `abandoned` are the ids given to --abandon that name a history of the archive.
    """

    archive: Archive
    chains: list[Chain]
    staying: dict[str, list[Base]]
    abandoned: set[str]
    complete: list[Chain]
    """The chains of which a complete base stays."""

    is_by_age: bool

    def outlasts(self, backups: list[Backup]) -> bool:
        """Whether the archive can restore a time after all these backups."""
        return any(not any(is_after(backup, each) for backup in backups) for each in self.complete)

    def run(self, backups: list[Backup], *, delete_unreadable: bool) -> None:
        """`backups` are those beside the archive. Raises RepositoryFailed."""
        archive, bases = self.archive, self.archive.bases
        if self.is_by_age or self.abandoned:
            if delete_unreadable:
                bases.remove_unreadable()
            elif bases.unreadable:
                bases.remove([])  # Refuses, because such a base may need any file or segment.
            self._delete()
            prune_rehearsed(archive, delete_unreadable=delete_unreadable)
        else:
            complain("the archive was not pruned: add --keep-days")
        left = read_chains(archive)
        if starts := [each.bases[0].link.at_us for each in left if each.bases]:
            complain(f"the oldest time that the archive can restore is {format_time(min(starts))}")
        _point_out_choices(left)
        if left and left[-1].bases:
            ended = datetime_of(left[-1].until_us) + _ENDED_AFTER
            if any(time_of(each.id) > ended for each in backups):
                complain(
                    f"warning: the archive has ended: {left[-1]}. It stays with its erased contents until "
                    f"you run stele backup follow, or prune with --abandon {left[-1].bases[-1].backup.id}"
                )

    def _delete(self) -> None:
        archive, bases = self.archive, self.archive.bases
        leaving = [
            b.backup for each in self.chains for b in each.bases if b not in self.staying.get(each.id, [])
        ]
        with warning_of_versions(bases, leaving, archive.place, "pruned bases and segments"):
            # A whole chain loses its bases last, so that an interrupted --abandon can be repeated.
            for chain in self.chains:
                if chain.id not in self.staying:
                    archive.delete(chain.id, archive.names(chain.id))
                else:
                    mark_if_mixed(archive, chain)
            bases.remove(leaving)
        for chain_id, (first, *_) in ((each, kept) for each, kept in self.staying.items() if kept):
            old = takewhile(lambda name: name.last <= first.backup.applied_index, archive.names(chain_id))  # noqa: B023
            archive.delete(chain_id, (each for each in old if not first.needs(each)))
        remove_orphans(bases)


def plan_pruning(
    archive: Archive,
    since: datetime | None,
    abandon: tuple[str, ...],
    cluster: str | None,
    heir: Backup | None,
) -> Pruning:
    """Choose what stays: everything from `since` on, or for None all but the abandoned histories.

    The whole archive can be abandoned only if `heir`, a complete backup that stays, is newer. Deletes
    nothing. Raises BackupInvalid if the bases that would stay are damaged, and UsageError.
    """
    chains = _chains(archive)
    backups = [base.backup for each in chains for base in each.bases]
    if cluster is not None and not any(cluster in (each.cluster, each.cluster_id) for each in backups):
        since = None  # The archive is another cluster's.
    incomplete = archive.bases.incomplete(backups)
    for chain in chains if since or abandon else ():
        incomplete |= {each.backup.id for each in chain.bases} - reach_of(archive, chain.bases).keys()
    ends = history_ends(chains)
    dropped = [each for each in ends if each.bases[-1].backup.id in abandon]
    abandoned = {each.bases[-1].backup.id for each in dropped}
    if dropped and dropped == ends:
        if heir is None or not is_after(heir, chains[-1]):
            raise UsageError("--abandon would delete the cluster's newest data: keep one history")
        return Pruning(archive, chains, {}, abandoned, [], is_by_age=False)
    kept_ends = [each for each in ends if each not in dropped]
    gone = [
        each
        for each in chains
        if each in dropped
        or (any(end.continues(each) for end in dropped) and not any(end.continues(each) for end in kept_ends))
    ]
    kept = [each for each in chains if each not in gone]
    if since is None:
        staying = {each.id: each.bases for each in kept}
    else:
        staying = staying_bases(kept, round(since.timestamp() * 1_000_000), incomplete)
    complete = {
        each: [b.backup for b in bases if b.backup.id not in incomplete] for each, bases in staying.items()
    }
    for chain in chains:
        if leaving := [each.backup for each in chain.bases if each not in staying.get(chain.id, [])]:
            heirs = kept if chain in gone else heirs_of(chain, kept)
            successors = [backup for each in heirs for backup in complete.get(each.id, [])]
            if not successors:
                raise BackupInvalid(
                    f"nothing was deleted, because no complete base would stay: run {_NEW_BASE} first"
                )
            check_successors(archive.bases, successors, leaving, _NEW_BASE)
    restorable = [each for each in kept if complete.get(each.id)]
    return Pruning(archive, chains, staying, abandoned, restorable, is_by_age=since is not None)
