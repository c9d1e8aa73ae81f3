"""stele backup …: backups of whole databases in a directory or an object store."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Set
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter
from cyclopts.validators import Number

from stele.backup.earlier import EarlierBackups
from stele.backup.histories import (
    History,
    check_one_history,
    compared,
    histories_of,
    record_divergence,
    to_keep,
)
from stele.backup.repository import (
    Backup,
    BackupInvalid,
    Lineage,
    Repository,
    RepositoryFailed,
    by_origin,
    mixed,
    time_of,
    with_less,
)
from stele.backup.restore import restore
from stele.cli.backups.archives import (
    archive_in,
    follow,
    list_archive,
    plan_pruning,
    required_archive,
    unfollow,
    verify_archive,
)
from stele.cli.backups.copies import (
    NodeCopier,
    check_place,
    describe_cluster,
    readable_refusal,
    recipients_of,
)
from stele.cli.backups.places import (
    bytes_of,
    check_successors,
    opened,
    private_files,
    remove_orphans,
    verify_files,
    warning_of_versions,
)
from stele.cli.erasures.lists import advise_repeating
from stele.cli.options.connection import OUTPUT, SESSION, Flag, Output, Session
from stele.cli.options.encryption import IdentityFiles, RecipientTexts
from stele.cli.process.exits import InputError, UsageError, complain
from stele.client import MemberStatus, SteleError
from stele.encryption import Identities
from stele.format.wording import plural

COLUMNS = ("id", "cluster", "cluster_id", "node", "size_bytes", "applied_index")

backup_app = App(
    name="backup",
    help="Back up the cluster, and restore backups.\n\n"
    "To restore a lost cluster, run steled restore. To test that a backup can be restored, and is genuine, "
    "run steled check-backup.",
)
backup_app.command(follow)
backup_app.command(unfollow)

_KEEP_DAYS_MAX = 365_000
_ID_HELP = "Its id, from stele backup list; by default "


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
    recipients = recipients_of(recipient, plain=plain)
    cluster = describe_cluster(session)
    with private_files(), opened(place, create=True) as repository:
        earlier = cluster.earlier_backups(repository)
        backups = earlier.backups
        check_place(place, backups, cluster)
        if not (recipients or plain) and earlier.has_encrypted:
            raise readable_refusal(place)
        copier = NodeCopier(session, repository, recipients, reuse_days)
        backup, member, copied_size_bytes = copier.copy(cluster, earlier, node, whole=whole)
        backup = repository.complete(backup)
        added = [each for each in repository.manifests().values() if each.id not in earlier.manifests]
        concurrent = tuple(each.id for each in added if each.id != backup.id)
        _record_lineage(session, repository, backup, earlier, Lineage(cluster.restores, concurrent))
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


def _point_out_plain(place: str, are_encrypted: list[bool]) -> None:
    """Warn of plain backups among encrypted ones."""
    count = are_encrypted.count(False)
    if 0 < count < len(are_encrypted):
        complain(
            f"warning: {place} also holds {plural(count, 'backup')} without encryption: see stele backup "
            "list, and stele backup prune"
        )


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


def _readable_backups(repository: Repository, place: str, *, required: bool) -> list[Backup]:
    """Return all readable backups. If `required`, raises RepositoryFailed for none, as after a typo."""
    found = repository.outlines()
    if required and not found and not repository.unreadable:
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
            names = ", ".join(each.label for each in ends)
            complain(
                f"warning: {repository.place} holds {len(ends)} histories that may have diverged, as after a "
                f"restore, recovery or rehearsal. They end with {names}. Each may have the only copy of some "
                "writes, and stays with its erased contents until you run stele backup prune --abandon ID"
            )


def _point_out_incomplete(ids: Set[str]) -> None:
    for each in sorted(ids):
        complain(f"the backup {each} is incomplete: stele backup verify names its missing or archived files")


@backup_app.command(name="list")
def list_backups(place: str, /, *, archive: Flag = False, output: Output = OUTPUT) -> None:
    """List the backups in a folder or object store, and the times that its archive can restore.

    The backup with the newest data comes last. Backups that lack a file are marked.

    Parameters
    ----------
    archive
        List only the bases of the archive, with their times. JSON and CSV show them only with this option.
    """
    with opened(place, is_patient=False) as repository:
        found = archive_in(repository)
        if archive and found is None:
            raise RepositoryFailed(f"{place} holds no archive: stele backup follow writes one")
        is_table = output.format == "table"
        backups = [] if archive else _readable_backups(repository, place, required=found is None)
        if backups or not (archive or (found and is_table)):
            incomplete = repository.incomplete(backups)
            _print_list(output, backups, incomplete)
            _point_out_incomplete(incomplete)
            _point_out_less(backups)
        if found is not None:
            list_archive(found, output if archive or is_table else None)


@backup_app.command(name="verify")
def verify_backups(
    place: str,
    /,
    *,
    backup: Annotated[str | None, Parameter(help=f"{_ID_HELP}all.")] = None,
    without_archive: Flag = False,
    output: Output = OUTPUT,
) -> None:
    """Read all backups and the archive, and check every file. Exit code 6 if one has changed or is missing.

    Lists the intact backups. Encrypted backups need no key. This compares hashes of files only: steled
    check-backup also verifies the data and its signatures.

    Parameters
    ----------
    without_archive
        Leave out the archive, as for credentials that may not read it.
    """
    with opened(place) as repository:
        archive = required_archive(repository, backup, is_skipped=without_archive)
        if archive is not None and backup in archive.bases.manifests():
            verify_archive(archive, backup)
            return
        try:
            _verify_backups(repository, backup, output, required=archive is None)
        finally:
            if archive is not None and backup is None:
                verify_archive(archive, None)


def _verify_backups(repository: Repository, backup: str | None, output: Output, *, required: bool) -> None:
    if backup is None:
        found = _readable_backups(repository, repository.place, required=required)
    else:
        found = [repository.get(backup)]
    unreadable = set(repository.unreadable) if backup is None else set()
    count = len(found) + len(unreadable)
    failed, damaged = verify_files(repository, found)
    failed |= unreadable
    damaged |= unreadable - repository.archived
    if count or output.format != "table":
        _print_list(output, [each for each in found if each.id not in failed])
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
    backup: Annotated[
        str | None, Parameter(help=f"{_ID_HELP}the most complete one, unless there are several histories.")
    ] = None,
    identity: IdentityFiles = (),
    output: Output = OUTPUT,
) -> None:
    """Write a backup's files to a new data directory. Prefer `steled restore`, which also checks signatures.

    This command does not use the archive. Afterwards, run `steled recover`, place the holds that the backup
    lacks, run `stele erasure repeat` for the erasures made since the backup, and `stele retention resume`.
    Nothing expires until then.

    A damaged node of a cluster that still has a majority needs no backup: run `steled repair`.
    """
    identities = Identities.read(identity)
    with opened(place) as repository:
        backups = repository.outlines()
        if (archive := archive_in(repository)) is not None:
            advice = (
                f"{place} holds an archive, which only steled restore replays (docs/runbooks/recovery.md)"
            )
            if not backups or backup in archive.bases.manifests():
                raise RepositoryFailed(advice)
            complain(f"warning: this backup may lack later writes: {advice}")
        found = repository.choose(backups, backup)
        _point_out_less(backups, found)
        if backup is None:
            check_one_history(repository, backups, found, complain)
        with bytes_of(found.size_bytes, f"Restoring {found.id}") as progress:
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
    keep: Annotated[int | None, Parameter(validator=Number(gte=1))] = None,
    keep_days: Annotated[float | None, Parameter(validator=Number(gte=0, lte=_KEEP_DAYS_MAX))] = None,
    cluster: str | None = None,
    abandon: Annotated[tuple[str, ...], Parameter(negative="")] = (),
    delete_unreadable: Flag = False,
    without_archive: Flag = False,
) -> None:
    """Delete old backups and the old part of the archive, and print the oldest time that remains.

    Contents erased from a ledger remain in earlier backups until these are pruned. After a restore or
    recovery, the newest backup of each history stays until you abandon that history.

    Parameters
    ----------
    keep
        How many backups to keep. Those with the newest data are kept. Incomplete backups do not count.
        Without --keep-days, the archive stays whole.
    keep_days
        Keep the backups of this many days, and what the archive needs to restore any time in them. The
        newest backup and the newest base always stay.
    cluster
        Name or id of the cluster whose backups are pruned. Necessary if the place holds backups of several
        clusters. Backups by older releases have no cluster id, and are kept if they may come from several
        clusters with the same name. To prune them, give that name, or '' for all backups without an id.
    abandon
        Delete all backups of the history that ends with this backup or base. Writes that only this history
        has are lost. May be repeated.
    delete_unreadable
        Also delete backups whose manifest is damaged. Without this, nothing is deleted while there is one,
        because it may need any of the files.
    without_archive
        Leave the archive alone, as for credentials that may not read it.
    """
    if keep is None and keep_days is None:
        raise UsageError("say what to keep: give --keep-days, or --keep")
    since = datetime.now(UTC) - timedelta(days=keep_days or 0)

    def count_to_keep(histories: list[History]) -> int:
        recent = [each for history in histories for each in history if time_of(each.id) >= since]
        return max(keep or 1, 0 if keep_days is None else len(recent))

    with opened(place) as repository:
        if keep_days is None and not without_archive:
            archive = archive_in(repository)
        else:
            archive = required_archive(repository, None, is_skipped=without_archive)
        backups = _readable_backups(repository, place, required=archive is None)
        pruning = None
        if archive is not None:
            heir = _staying_newest(repository, backups, abandon)
            pruning = plan_pruning(archive, None if keep_days is None else since, abandon, cluster, heir)
            abandon = tuple(each for each in abandon if each not in pruning.abandoned)
        if backups or repository.unreadable or abandon:
            has_base = pruning is not None and pruning.outlasts(backups)
            _prune(repository, backups, count_to_keep, cluster, abandon, delete_unreadable, has_base=has_base)
            if (keep_days is not None or archive) and (left := repository.manifests()):
                complain(f"the oldest backup that remains is {min(left)}")
        if pruning is not None:
            pruning.run(backups, delete_unreadable=delete_unreadable)


def _staying_newest(repository: Repository, backups: list[Backup], abandon: tuple[str, ...]) -> Backup | None:
    """For --abandon: the newest backup, unless it is abandoned too, or has a damaged file."""
    newest = max(backups, key=lambda each: each.id, default=None)
    if not abandon or newest is None or newest.id in abandon:
        return None
    return None if verify_files(repository, [newest])[0] else newest


def _prune(
    repository: Repository,
    backups: list[Backup],
    keep: Callable[[list[History]], int],
    cluster: str | None,
    abandon: tuple[str, ...],
    delete_unreadable: bool,
    *,
    has_base: bool,
) -> None:
    """Prune the backups outside the archive. `has_base`: the archive keeps a newer copy of the cluster."""
    place = repository.place
    if not backups and not repository.unreadable:
        raise UsageError(f"--abandon: no history ends with {abandon[0]!r}: see stele backup list")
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
    clusters = _without(
        [histories_of(origins[each], lineages) for each in chosen], abandon, may_all_go=has_base
    )
    kept = [_backups_to_keep(repository, histories, keep(histories)) for histories in clusters]
    if delete_unreadable:
        repository.remove_unreadable()
    with warning_of_versions(repository, backups[::-1], place, "pruned backups"):
        for origin, histories in zip(chosen, kept, strict=True):
            record_divergence(repository, histories, lineages)
            ids = {each.id for history in histories for each in history}
            repository.remove([each for each in origins[origin] if each.id not in ids])
    remove_orphans(repository)
    left = repository.outlines()
    _point_out_histories(repository, left, repository.lineages)
    _point_out_plain(place, [bool(each.recipients) for each in left])
    for origin in unsure:
        complain(
            f"kept {plural(len(origins[origin]), 'backup')} of an earlier version, which may belong to "
            f"another cluster named {origin.cluster}: if not, prune them with --cluster ''"
        )


def _without(
    clusters: list[list[History]], abandoned: tuple[str, ...], *, may_all_go: bool
) -> list[list[History]]:
    """Drop the chains of backups whose last id is in `abandoned`. Raises UsageError."""
    ends = [history[-1].id for histories in clusters for history in histories]
    if unknown := [each for each in abandoned if each not in ends]:
        raise UsageError(f"--abandon: no history ends with {unknown[0]!r}: choose from {', '.join(ends)}")
    left = [[each for each in histories if each[-1].id not in abandoned] for histories in clusters]
    if not (may_all_go or all(left)):
        raise UsageError("--abandon would delete all backups of the cluster: keep one history")
    return left


def _backups_to_keep(repository: Repository, histories: list[History], keep: int) -> list[History]:
    """Choose the backups that pruning keeps in each of a cluster's `histories`.

    Raises BackupInvalid if the newest `keep` backups all lack files.
    """
    if not histories:
        return []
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
            complete = [each for each in staying if each.id not in incomplete]
            check_successors(repository, complete, leaving, "stele backup create --whole")
    return kept
