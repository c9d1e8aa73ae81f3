"""Chooses the backup or base of a restore, and the policies that must prove it."""

from __future__ import annotations

from collections.abc import Callable

from node.config import Config
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.trust.keys.hardware_key_files import take_up_named_keys
from node.trust.keys.signing_keys import load_log_keys
from node.upkeep.recovery import NotRecovered
from stele.backup.archive import Archive
from stele.backup.chains import Source, choose
from stele.backup.histories import histories_of
from stele.backup.repository import Backup, Repository, RepositoryFailed
from stele.verify.key_history import KeyHistory
from stele.verify.note import ED25519, VerifierKey
from stele.verify.policy import TrustPolicy


def log_key_policies(settings: Config) -> list[TrustPolicy]:
    take_up_named_keys(settings, KeyHistory())
    origin = f"{settings.cluster}/{SYSTEM_LEDGER}"
    keys = [each.public_key().public_bytes_raw() for each in load_log_keys(settings.log_key_path)]
    return [TrustPolicy((VerifierKey(origin, ED25519, each),)) for each in keys]


def chosen(
    settings: Config, place: str, backup: str | None, until_us: int | None, warn: Callable[[str], None]
) -> Source:
    repository = Repository(place)
    try:
        archive = None if backup in repository.manifests() else Archive.find(repository)
    except RepositoryFailed as error:
        raise RepositoryFailed(
            f"{error}. A backup that --backup names needs no access to archive/"
        ) from error
    source = choose(repository, archive, backup, until_us, warn)
    if source.archive is None and backup is None:
        _check_one_history(repository, source.backup, warn)
    if source.backup.cluster != settings.cluster:
        raise NotRecovered(
            f"cluster: the data is of cluster {source.backup.cluster}, not {settings.cluster}: set that name"
        )
    return source


def _check_one_history(repository: Repository, chosen: Backup, warn: Callable[[str], None]) -> None:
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
        warn(f"the backup {each.id} is from before a recovery, and may have writes that the recovery lost")
