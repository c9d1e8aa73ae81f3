"""stele backup …: backups of whole databases in a directory or an object store."""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Callable, Iterator, Mapping, Set
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial, reduce
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import App, Parameter
from cyclopts.validators import Number
from obstore.exceptions import PermissionDeniedError

from stele.backup.create import Copying
from stele.backup.earlier import EarlierBackups
from stele.backup.histories import History, compared, histories_of, record_divergence, to_keep
from stele.backup.repository import (
    Backup,
    BackupArchived,
    BackupInvalid,
    Lineage,
    Origin,
    Repository,
    RepositoryFailed,
    RepositoryUnreachable,
    by_origin,
    generation,
    id_at,
    mixed,
    with_less,
)
from stele.backup.restore import NotEmpty, NotWritten, SharedFiles, restore
from stele.cli.connection import OUTPUT, SESSION, Flag, Output, Session
from stele.cli.encryption import IdentityFiles, RecipientTexts
from stele.cli.erasure_lists import advise_repeating
from stele.cli.exits import InputError, UsageError, complain
from stele.cli.member_addresses import with_reachable_addresses
from stele.cli.progress import progress_bar
from stele.client import (
    BlockingClient,
    ClusterStatus,
    MemberStatus,
    NotFound,
    SteleError,
    Unavailable,
    VerificationFailed,
)
from stele.common.object_store import versioning_warning
from stele.encryption import Identities, Recipients
from stele.format.wording import plural

COLUMNS = ("id", "cluster", "cluster_id", "node", "size_bytes", "applied_index")

backup_app = App(
    name="backup",
    help="Back up the cluster, and restore backups.\n\n"
    "To test that a backup can be restored, and is genuine, run steled check-backup.",
)

_RECIPIENTS_VARIABLE = "STELE_BACKUP_RECIPIENTS"
_ID_HELP = "Its id, from stele backup list; by default "


@contextmanager
def _opened(place: str, *, create: bool = False) -> Iterator[Repository]:
    """Open the backup repository at `place`. On exit, print which backups are unreadable."""
    try:
        repository = Repository(place, create=create)
        try:
            yield repository
        finally:
            for why in repository.unreadable.values():
                complain(why)
    except RepositoryUnreachable as error:
        raise Unavailable(str(error)) from error
    except (RepositoryFailed, NotEmpty, NotWritten, BackupArchived) as error:
        raise InputError(str(error)) from error
    except BackupInvalid as error:
        raise VerificationFailed(f"{place}: {error}") from error


@contextmanager
def _private_files() -> Iterator[None]:
    """Create files for their owner only. obstore has no parameter for the mode."""
    former = os.umask(0o077)
    try:
        yield
    finally:
        os.umask(former)


@backup_app.command
def create(
    place: str,
    /,
    *,
    node: str | None = None,
    whole: Flag = False,
    reuse_days: Annotated[float | None, Parameter(validator=Number(gte=0))] = None,
    recipient: RecipientTexts = (),
    plain: Flag = False,
    session: Session = SESSION,
) -> None:
    """Back up the database of one node while the cluster is running.

    Needs the role backup. Backups are incremental: only files that the node's newest backup lacks are copied.
    A backup holds everything, including contents and the hashes of API tokens, but not the log key: keep that
    elsewhere. Without --recipient, the public keys come from STELE_BACKUP_RECIPIENTS, separated by commas.

    Parameters
    ----------
    place
        A directory, or a URL: s3://bucket/folder, gs://…, az://…; credentials come from the environment.
    node
        The node to back up; by default a follower, to keep load off the leader, and another node if that
        fails. A node that does not reach the leader is refused, because it may lack acknowledged writes.
    whole
        Copy all files again. This repairs plain backups of this node in which a file is damaged.
    reuse_days
        Copy a file again if it was stored more than this many days ago. Use it if the bucket locks, archives
        or expires objects by their age.
    plain
        Do not encrypt, although the place holds encrypted backups or the environment names recipients.
    """
    recipients = _recipients(recipient, plain=plain)
    with session.open() as client:
        status = client.cluster(consistency="strong")
        cluster_id, recoveries, restores = _cluster_id(client), _recoveries(client), _restores(client)
    advertised = status.members
    status = asyncio.run(with_reachable_addresses(session, status))
    with _private_files(), _opened(place, create=True) as repository:
        recovered = [id_at(datetime.fromtimestamp(generation([each])[0], UTC)) for each in recoveries]
        earlier = EarlierBackups(repository, [*restores, *recovered])
        backups = earlier.backups
        own = Origin(status.cluster, cluster_id)
        others = [str(each) for each in by_origin(backups) if not each.may_be(own)]
        if others:
            raise RepositoryFailed(
                f"{place} holds backups of another cluster, {', '.join(others)}, and this is {own}: give "
                "each cluster a place of its own, such as another folder"
            )
        if not (recipients or plain) and earlier.has_encrypted:
            raise UsageError(
                f"{place} holds encrypted backups, and this one would be readable: give --recipient, set "
                f"{_RECIPIENTS_VARIABLE}, or confirm with --plain"
            )
        candidates = [_member(status, node)] if node else _candidates(status, earlier, recipients)
        # If one advertised address is unreachable from here, the others probably are, too.
        *preferred, last = sorted(candidates, key=lambda each: each in advertised)
        copy = partial(_copy, session, repository, recipients, earlier, reuse_days, whole=whole)
        for member in preferred:
            try:
                backup, copied_size_bytes = asyncio.run(copy(member))
                break
            except Unavailable as error:
                complain(f"{member.id} cannot be backed up; trying another node: {error}")
        else:
            member = last
            backup, copied_size_bytes = asyncio.run(copy(member))
        if node and backup.node != node:
            raise Unavailable(f"{last.http} answered as {backup.node}: give an endpoint of {node} alone")
        backup = repository.complete(
            msgspec.structs.replace(backup, cluster_id=cluster_id, recoveries=recoveries)
        )
        added = [each for each in repository.manifests().values() if each.id not in earlier.manifests]
        concurrent = tuple(each.id for each in added if each.id != backup.id)
        _record_lineage(session, repository, backup, earlier, Lineage(restores, concurrent))
        asyncio.run(_report_stored(session, member))
        _point_out_less([*backups, backup], backup)
        present = [*backups, *filter(None, map(repository.outline, added))]
        _point_out_histories(repository, present, partial(earlier.lineages, present))
        _point_out_plain(place, [each.is_encrypted for each in [*earlier.manifests.values(), *added]])
    session.printer().item({**_shown(backup), "copied_size_bytes": copied_size_bytes})


async def _report_stored(session: Session, member: MemberStatus) -> None:
    """Tell a node that its backup is stored. A failure is only a warning, because the backup is complete."""
    try:
        async with session.open_one(member.http) as client:
            await client.report_job("backup")
    except SteleError as error:
        complain(f"warning: the backup is stored, but checks and alerts may not count it: {error}")


def _record_lineage(
    session: Session, repository: Repository, backup: Backup, earlier: EarlierBackups, lineage: Lineage
) -> None:
    """Store how a backup relates to earlier ones, so that pruning can detect divergence.

    A failure is only a warning, because the backup is complete.
    """
    warning = "warning: prune may not notice if this backup lacks writes of earlier backups"
    try:
        with session.open() as client:
            lineage = compared(
                lineage, client, earlier.backups, repository, earlier.lineages(earlier.backups)
            )
    except (SteleError, RepositoryFailed) as error:
        complain(f"{warning}: {error}")
    try:
        repository.set_lineage(backup, lineage)
    except RepositoryFailed as error:
        complain(f"{warning}: {error}")


def _recipients(given: tuple[str, ...], *, plain: bool) -> Recipients:
    """The encryption keys from --recipient, or else STELE_BACKUP_RECIPIENTS; none with --plain."""
    if given and plain:
        raise UsageError("give either --recipient or --plain")
    listed = os.environ.get(_RECIPIENTS_VARIABLE)
    if given or plain or listed is None:
        return Recipients.parse(given)
    found = Recipients.parse(filter(str.strip, re.split(r"[,\n]|\s(?=age1|ssh-)", listed)))
    if not found:
        raise UsageError(f"{_RECIPIENTS_VARIABLE} is empty: set it to public keys, or unset it")
    return found


def _point_out_plain(place: str, are_encrypted: list[bool]) -> None:
    """Warn of plain backups among encrypted ones."""
    count = are_encrypted.count(False)
    if 0 < count < len(are_encrypted):
        complain(
            f"warning: {place} also holds {plural(count, 'backup')} without encryption: see stele backup "
            "list, and stele backup prune"
        )


def _cluster_id(client: BlockingClient) -> str:
    """The id of the ledger $system, or "" in the moment before a new cluster has created it."""
    try:
        return client.ledger("$system").info().id
    except NotFound:
        return ""


def _recoveries(client: BlockingClient) -> tuple[str, ...]:
    """List the cluster's runs of `steled recover`: the keys of the table "recoveries" in $system."""
    try:
        return tuple(each.key for each in client.ledger("$system").scan("recoveries"))
    except NotFound:
        return ()


def _restores(client: BlockingClient) -> tuple[str, ...]:
    """Return the times at which the cluster started from a backup without `steled recover`.

    The times have the format of backup ids. Such a start pauses automatic erasure, so they are read from the
    system table `expiry_pauses`.
    """
    try:
        pauses = client.ledger("$system").history("expiry_pauses", "cluster", verify=False)
        return tuple(id_at(each.at) for each in pauses if each.data == {"cause": "restore"})
    except NotFound:
        return ()


async def _copy(
    session: Session,
    repository: Repository,
    recipients: Recipients,
    earlier: EarlierBackups,
    reuse_days: float | None,
    member: MemberStatus,
    *,
    whole: bool,
) -> tuple[Backup, int]:
    """Back up one node; also returns the bytes copied."""
    newest = earlier.newest([member.id], recipients.names)
    with progress_bar(f"Copying the database of {member.id}", "bytes") as bar:
        async with session.open_one(member.http) as client:
            copying = Copying(
                client,
                repository,
                lambda done, _: bar.update(done),
                recipients=recipients,
                reuse_days=reuse_days,
                recent=[each for each in [*earlier.backups, newest] if each and each.node == member.id],
            )
            return await copying.run(None if whole else newest), copying.copied_size_bytes


def _member(status: ClusterStatus, node: str) -> MemberStatus:
    found = next((each for each in status.members if each.id == node), None)
    if found is None:
        raise UsageError(f"there is no member {node!r}: see stele cluster status")
    return found


def _candidates(status: ClusterStatus, earlier: EarlierBackups, recipients: Recipients) -> list[MemberStatus]:
    """The healthy voters in the order to try them: followers first, led by the last one backed up."""
    healthy = [each for each in status.members if each.healthy and each.voter]
    if not healthy:
        raise UsageError("no member of the cluster is healthy; name one with --node")
    newest = earlier.newest({each.id for each in healthy if each.id != status.leader}, recipients.names)
    last = newest.node if newest else None
    return sorted(healthy, key=lambda each: (each.id == status.leader, each.id != last, each.lag or 0))


def _shown(backup: Backup) -> dict[str, object]:
    encryption = {"encrypted": True, "recipients": list(backup.recipients)} if backup.recipients else {}
    return {name: getattr(backup, name) for name in COLUMNS} | encryption


def _print_list(output: Output, backups: list[Backup], incomplete: Set[str] = frozenset()) -> None:
    default = {"encrypted": False} if any(each.recipients for each in backups) else {}
    rows, columns = [default | _shown(each) for each in backups], [*COLUMNS, *default]
    if incomplete:
        rows = [row | {"incomplete": row["id"] in incomplete} for row in rows]
        columns.append("incomplete")
    output.printer().items(rows, columns)


def _readable_backups(repository: Repository, place: str) -> list[Backup]:
    """Return all readable backups. Raises RepositoryFailed if `place` has no backups, as after a typo."""
    found = repository.outlines()
    if not found and not repository.unreadable:
        raise RepositoryFailed(f"{place} holds no backup")
    return found


def _point_out_less(backups: list[Backup], only: Backup | None = None) -> None:
    """Warn of backups whose log ends before that of an older backup. `only` selects one to check."""
    for backup, older in with_less(backups):
        if only is None or backup.id == only.id:
            complain(
                f"the backup {backup.id} of {backup.node} has less than the older {older.id} of {older.node}"
                f": the log up to entry {backup.applied_index}, not {older.applied_index}"
            )


def _point_out_histories(
    repository: Repository, backups: list[Backup], read_lineages: Callable[[], Mapping[str, Lineage]]
) -> None:
    """Warn of each cluster whose backups may have diverged, as after a restore."""
    try:
        lineages = read_lineages()
        clusters = [histories_of(each, lineages) for each in by_origin(backups).values()]
    except RepositoryFailed as error:
        complain(f"warning: cannot look for diverged histories in lineage/: {error}")
        return
    for histories in clusters:
        ends = [history[-1] for history in histories]
        if len(ends) > 1:
            names = ", ".join(f"{each.id} of {each.node}" for each in ends)
            complain(
                f"warning: {repository.place} holds {len(ends)} histories that may have diverged, as after a "
                f"restore, recovery or rehearsal. They end with {names}. Each may have the only copy of some "
                "writes, and stays with its erased contents until you run stele backup prune --abandon ID"
            )


def _point_out_incomplete(ids: Set[str]) -> None:
    for each in sorted(ids):
        complain(f"the backup {each} is incomplete: stele backup verify names its missing or archived files")


@backup_app.command(name="list")
def list_backups(place: str, /, *, output: Output = OUTPUT) -> None:
    """List the backups in a folder or object store.

    The backup with the newest data comes last. Backups that lack a file are marked.
    """
    with _opened(place) as repository:
        backups = _readable_backups(repository, place)
        incomplete = repository.incomplete(backups)
        _print_list(output, backups, incomplete)
        _point_out_incomplete(incomplete)
        _point_out_less(backups)


@backup_app.command(name="verify")
def verify_backups(
    place: str,
    /,
    *,
    backup: Annotated[str | None, Parameter(help=f"{_ID_HELP}all.")] = None,
    output: Output = OUTPUT,
) -> None:
    """Read all backups and check every file, shared ones once. Exit code 6 if one has changed.

    Lists the intact backups. Encrypted backups need no key. This compares hashes of files only: steled
    check-backup also verifies the data and its signatures.
    """
    with _opened(place) as repository:
        found = _readable_backups(repository, place) if backup is None else [repository.get(backup)]
        failed = set(repository.unreadable) if backup is None else set()
        count = len(found) + len(failed)
        damaged = failed - repository.archived
        files = SharedFiles(repository, found)
        with _bytes_of(files.size_bytes, f"Verifying {place}") as progress:
            for what, needed_by in files.damage(progress):
                failed |= needed_by
                others = f" and {len(needed_by) - 1} others" if len(needed_by) > 1 else ""
                complain(f"{what}; needed by {max(needed_by)}{others}")
        _print_list(output, [each for each in found if each.id not in failed])
        damaged |= files.damaged
        if damaged:
            raise BackupInvalid(
                f"{len(damaged)} of {count} backups are damaged. Later backups can share a damaged file, "
                "so make the next one with `stele backup create --whole`"
            )
        if failed:
            raise InputError(f"{len(failed)} of {count} backups were not checked: retrieve their files")


@backup_app.command(name="restore")
def restore_backup(
    place: str,
    directory: Path,
    /,
    *,
    backup: Annotated[str | None, Parameter(help=f"{_ID_HELP}the most complete one.")] = None,
    identity: IdentityFiles = (),
    output: Output = OUTPUT,
) -> None:
    """Write a backup to a new data directory, verified.

    Then run `steled recover`, place the holds that the backup lacks, run `stele erasure repeat` for the
    erasures made since the backup, and `stele retention resume`. Nothing expires until then.

    A damaged node of a cluster that still has a majority needs no backup: run `steled repair`.
    """
    identities = Identities.read(identity)
    with _opened(place) as repository:
        backups = repository.outlines()
        found = repository.choose(backups, backup)
        _point_out_less(backups, found)
        if backup is None:
            _point_out_histories(repository, backups, repository.lineages)
        with _bytes_of(found.size_bytes, f"Restoring {found.id}") as progress:
            restore(repository, found, directory, progress, identities=identities)
    complain(
        "if the cluster is lost, run steled recover before you start this node; only a cluster of one node "
        "starts without that, if it still has its cosigner key. If a majority is intact, a node needs no "
        "backup: steled repair lets it copy the data of the others"
    )
    advise_repeating(f"the backup {found.id}")
    output.printer().item(_shown(found))


@backup_app.command
def prune(
    place: str,
    /,
    *,
    keep: Annotated[int, Parameter(validator=Number(gte=1))],
    cluster: str | None = None,
    abandon: Annotated[tuple[str, ...], Parameter(negative="")] = (),
    delete_unreadable: Flag = False,
) -> None:
    """Delete old backups, and the files that only they use.

    Contents erased from a ledger remain in earlier backups until these are pruned. After a restore or
    recovery, the newest backup of each history stays until you abandon that history.

    Parameters
    ----------
    keep
        How many backups to keep. Those with the newest data are kept. Incomplete backups do not count.
    cluster
        Name or id of the cluster whose backups are pruned. Necessary if the place holds backups of several
        clusters. Backups by older releases have no cluster id, and are kept if they may come from several
        clusters with the same name. To prune them, give that name, or '' for all backups without an id.
    abandon
        Delete all backups of the history that ends with this backup. Writes that only this history has are
        lost. May be repeated.
    delete_unreadable
        Also delete backups whose manifest is damaged. Without this, nothing is deleted while there is one,
        because it may need any of the files.
    """
    with _opened(place) as repository:
        backups = _readable_backups(repository, place)
        if not backups:
            raise BackupInvalid("nothing was deleted, because no backup is readable: make a new backup first")
        origins = by_origin(backups)
        unsure = mixed(origins) if cluster is None else []
        chosen = [each for each in origins if each not in unsure and (cluster is None or cluster in each)]
        if unsure and not chosen:
            raise RepositoryFailed(
                f"nothing was deleted, because {place} may hold backups of several clusters with the name "
                f"{unsure[0].cluster}, which earlier versions did not tell apart. If all are of one, add "
                f"--cluster {unsure[0].cluster}"
            )
        if len(chosen) > 1 and cluster != "":
            raise UsageError(
                f"{place} holds backups of several clusters, {', '.join(map(str, chosen))}: choose one with "
                "--cluster and its name or id"
            )
        if cluster is not None and not chosen:
            raise UsageError(f"{place} holds no backup of the cluster {cluster!r}: see stele backup list")
        lineages = repository.lineages()
        clusters = _without([histories_of(origins[each], lineages) for each in chosen], abandon)
        kept = [_backups_to_keep(repository, histories, keep) for histories in clusters]
        if delete_unreadable:
            repository.remove_unreadable()
        if repository.keeps_versions(*reversed(backups)):
            complain(f"warning: {versioning_warning(place, 'pruned backups')}")
        for origin, histories in zip(chosen, kept, strict=True):
            record_divergence(repository, histories, lineages)
            ids = {each.id for history in histories for each in history}
            repository.remove([each for each in origins[origin] if each.id not in ids])
        if recent := repository.remove_orphans():
            complain(
                f"kept {plural(recent, 'file')} of an unfinished backup, which may still be running. They "
                "can contain erased contents: prune again after a day"
            )
        left = repository.outlines()
        _point_out_histories(repository, left, repository.lineages)
        _point_out_plain(place, [bool(each.recipients) for each in left])
        for origin in unsure:
            complain(
                f"kept {plural(len(origins[origin]), 'backup')} of an earlier version, which may belong to "
                f"another cluster named {origin.cluster}: if not, prune them with --cluster ''"
            )


def _without(clusters: list[list[History]], abandoned: tuple[str, ...]) -> list[list[History]]:
    """Drop the chains of backups whose last id is in `abandoned`. Raises UsageError."""
    ends = [history[-1].id for histories in clusters for history in histories]
    if unknown := [each for each in abandoned if each not in ends]:
        raise UsageError(f"--abandon: no history ends with {unknown[0]!r}: choose from {', '.join(ends)}")
    left = [[each for each in histories if each[-1].id not in abandoned] for histories in clusters]
    if not all(left):
        raise UsageError("--abandon would delete all backups of the cluster: keep one history")
    return left


def _backups_to_keep(repository: Repository, histories: list[History], keep: int) -> list[History]:
    """Choose the backups that pruning keeps in each of a cluster's `histories`.

    Raises BackupInvalid if the newest `keep` backups all lack files.
    """
    incomplete = repository.incomplete([each for history in histories for each in history])
    latest = [each.id for each in histories[-1][-keep:]]
    if incomplete.issuperset(latest):
        raise BackupInvalid(
            f"nothing was deleted, because files of {', '.join(latest)} are missing or archived: make a new "
            "backup first. stele backup verify names the files"
        )
    kept = to_keep(histories, keep, lambda each: each.id not in incomplete)
    _point_out_incomplete(incomplete & {each.id for history in kept for each in history})
    for history, staying in zip(histories, kept, strict=True):
        if leaving := history[: -len(staying)]:
            _check_successors(repository, [each for each in staying if each.id not in incomplete], leaving)
    return kept


def _check_successors(repository: Repository, staying: list[Backup], leaving: list[Backup]) -> None:
    """Before pruning, raise BackupInvalid unless a backup in `staying` has intact files.

    To read only changed data, the check skips any file that every backup in `leaving` also uses.
    """
    shared = reduce(set.intersection, (set(map(each.path_of, each.files)) for each in leaving))
    for backup in staying:
        own = [each for each in backup.files if backup.path_of(each) not in shared]
        files = SharedFiles(repository, [msgspec.structs.replace(backup, files=own)])
        try:
            if not any(files.damage(lambda _: None)):
                return
        except RepositoryFailed as error:
            if not isinstance(error.__cause__, PermissionDeniedError):
                raise
            complain(f"warning: cannot check the backups that stay, so run stele backup verify: {error}")
            return
    raise BackupInvalid(
        f"nothing was deleted, because the backups that would stay are damaged, up to {staying[-1].id}: run "
        "stele backup create --whole first. stele backup verify names the files"
    )


@contextmanager
def _bytes_of(size_bytes: int, title: str) -> Iterator[Callable[[int], None]]:
    done = 0
    with progress_bar(title, "bytes", total=size_bytes) as bar:

        def progress(size_bytes: int) -> None:
            nonlocal done
            done += size_bytes
            bar.update(done, completed=done)

        yield progress
