"""Copy a node's database into a destination, for a backup or for a base of the archive."""

from __future__ import annotations

import asyncio
import os
import re
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple

import msgspec

from stele.backup.create import Copying
from stele.backup.earlier import EarlierBackups
from stele.backup.repository import Backup, Origin, Repository, RepositoryFailed, by_origin, generation, id_at
from stele.cli.options.connection import Connection
from stele.cli.options.member_addresses import with_reachable_addresses
from stele.cli.process.exits import UsageError, complain
from stele.cli.terminal.progress import progress_bar
from stele.client import BlockingClient, ClusterStatus, MemberStatus, NotFound, Unavailable
from stele.encryption import Recipients

_RECIPIENTS_VARIABLE = "STELE_BACKUP_RECIPIENTS"


class Cluster(NamedTuple):
    """A cluster as a backup finds it.

    `status` has the addresses that are reachable from here, and `advertised` the members' own. `restores` are
    the times at which it started from a backup without `steled recover`.
    """

    status: ClusterStatus
    advertised: list[MemberStatus]
    id: str
    recoveries: tuple[str, ...]
    restores: tuple[str, ...]

    def earlier_backups(self, repository: Repository) -> EarlierBackups:
        recovered = [id_at(datetime.fromtimestamp(generation([each])[0], UTC)) for each in self.recoveries]
        return EarlierBackups(repository, [*self.restores, *recovered])


def describe_cluster(connection: Connection) -> Cluster:
    """Raises SteleError."""
    with connection.open() as client:
        status = client.cluster(consistency="strong")
        history = _cluster_id(client), _recoveries(client), _restores(client)
    return Cluster(asyncio.run(with_reachable_addresses(connection, status)), status.members, *history)


def check_place(place: str, backups: list[Backup], cluster: Cluster) -> None:
    """Raise RepositoryFailed if the destination has backups of another cluster."""
    own = Origin(cluster.status.cluster, cluster.id)
    if others := [str(each) for each in by_origin(backups) if not each.may_be(own)]:
        raise RepositoryFailed(
            f"{place} holds backups of another cluster, {', '.join(others)}, and this is {own}: give each "
            "cluster a place of its own, such as another folder"
        )


def readable_refusal(place: str) -> UsageError:
    """The error for a copy without encryption beside encrypted ones."""
    return UsageError(
        f"{place} holds encrypted backups, and this one would be readable: give --recipient, set "
        f"{_RECIPIENTS_VARIABLE}, or confirm with --plain"
    )


@dataclass
class NodeCopier:
    """Stores the files of a node's database. `reuse_days` and `only_adds` are those of `Copying`."""

    connection: Connection
    repository: Repository
    recipients: Recipients
    reuse_days: float | None
    only_adds: bool = False
    _finished: dict[str, Backup | None] = field(default_factory=dict, init=False)
    """By node, the files of the last attempt, which may have ended without a manifest."""

    def copy(
        self, cluster: Cluster, earlier: EarlierBackups, node: str | None, *, whole: bool
    ) -> tuple[Backup, MemberStatus, int]:
        """Copy `node`, or else the first healthy voter that answers.

        Returns the manifest, which is not stored yet, the member, and the number of bytes copied.
        """
        status = cluster.status
        candidates = [_member(status, node)] if node else _candidates(status, earlier, self.recipients)
        # If one advertised address is unreachable from here, the others probably are, too.
        *preferred, last = sorted(candidates, key=lambda each: each in cluster.advertised)
        for member in preferred:
            try:
                backup, size_bytes = asyncio.run(self._copy(member, earlier, whole=whole))
                break
            except Unavailable as error:
                complain(f"{member.id} cannot be backed up; trying another node: {error}")
        else:
            member = last
            backup, size_bytes = asyncio.run(self._copy(member, earlier, whole=whole))
        if node and backup.node != node:
            raise Unavailable(f"{last.http} answered as {backup.node}: give an endpoint of {node} alone")
        backup = msgspec.structs.replace(backup, cluster_id=cluster.id, recoveries=cluster.recoveries)
        return backup, member, size_bytes

    async def _copy(
        self, member: MemberStatus, earlier: EarlierBackups, *, whole: bool
    ) -> tuple[Backup, int]:
        newest = earlier.newest([member.id], self.recipients.names)
        with progress_bar(f"Copying the database of {member.id}", "bytes") as bar:
            async with self.connection.open_one(member.http) as client:
                copying = Copying(
                    client,
                    self.repository,
                    lambda done, _: bar.update(done),
                    recipients=self.recipients,
                    reuse_days=self.reuse_days,
                    recent=[each for each in [*earlier.backups, newest] if each and each.node == member.id],
                    only_adds=self.only_adds,
                )
                unfinished = self._finished.get(member.id)
                try:
                    return await copying.run(None if whole else newest, unfinished), copying.copied_size_bytes
                finally:
                    self._finished[member.id] = copying.finished or unfinished


def recipients_of(given: tuple[str, ...], *, plain: bool) -> Recipients:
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
