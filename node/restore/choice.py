"""Chooses the backup or base of a restore, and the policies that must prove it."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from node.config import Config
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.trust.keys.hardware_key_files import take_up_named_keys
from node.trust.keys.log_key_reset import lacking_log_key
from node.trust.keys.signing_keys import load_log_keys
from node.upkeep.recovery import NotRecovered
from stele.backup.archive import Archive
from stele.backup.chains import Source, choose, reach_of, read_chains
from stele.backup.repository import Backup, BackupInvalid, Repository, RepositoryFailed
from stele.verify.key_history import KeyHistory
from stele.verify.note import ED25519, VerifierKey
from stele.verify.origin import Origin
from stele.verify.policy import TrustPolicy


def log_key_policies(settings: Config) -> list[TrustPolicy]:
    take_up_named_keys(settings, KeyHistory())
    origin = f"{settings.cluster}/{SYSTEM_LEDGER}"
    keys = [each.public_key().public_bytes_raw() for each in load_log_keys(settings.log_key_path)]
    return [TrustPolicy((VerifierKey(origin, ED25519, each),)) for each in keys]


def chosen(
    settings: Config, place: str, backup: str | None, until_us: int | None, warn: Callable[[str], None]
) -> Source:
    repository = Repository(place, is_patient=True)
    try:
        archive = None if backup in repository.manifests() else Archive.find(repository)
    except RepositoryFailed as error:
        raise RepositoryFailed(
            f"{error}. A backup that --backup names needs no access to archive/"
        ) from error
    source = choose(repository, archive, backup, until_us, warn)
    if source.backup.cluster != settings.cluster:
        raise NotRecovered(
            f"cluster: the data is of cluster {source.backup.cluster}, not {settings.cluster}: set that name"
        )
    return source


def older_bases(source: Source) -> list[Backup]:
    """The earlier bases from which the segments lead to the same writes, newest first."""
    if source.archive is None or source.end is None:
        return []
    chains = [each for each in read_chains(source.archive) if each.id == source.base.link.chain]
    bases = [base for each in chains for base in each.bases if base.link.at_us < source.base.link.at_us]
    reach, end_us = reach_of(source.archive, bases), source.until_us or source.end.at_us
    found = [each.backup for each in reversed(bases)]
    return [each for each in found if each.id in reach and reach[each.id].at_us >= end_us]


def check_log_key_early(settings: Config, source: Source, policies: Sequence[TrustPolicy]) -> None:
    """Raise SigningKeyInvalid before the download if the node lacks the archive's last, trusted log key."""
    if source.archive is None or source.end is None or source.until_us is not None:
        return
    try:
        signer = source.archive.read(source.end).head.log_key
    except BackupInvalid:
        return  # The replay reports the damage, with a way around it.
    trusted = {key.public_key: key for each in policies for key in each.logs}
    if signer in trusted and all(each.logs[0].public_key != signer for each in log_key_policies(settings)):
        raise lacking_log_key(settings, trusted[signer])


def check_policies_early(source: Source, policies: Sequence[TrustPolicy]) -> None:
    """Raise BackupInvalid before the download if all policies are of other clusters."""
    clusters = {Origin.parse(key.name).cluster for each in policies for key in each.logs}
    if source.backup.cluster not in clusters:
        raise BackupInvalid(
            f"the data is of cluster {source.backup.cluster}, but the policies are for "
            f"{', '.join(sorted(clusters))}: give --policy with that cluster's trust policy"
        )
