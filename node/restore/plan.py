"""Finds the base from which a restore is quickest, and estimates its time.

The choice decides only the time. CheckedRestore skips its long checks by the digest of what it has read.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from node.restore.rehearsals import Rehearsal, digest_of
from stele.backup.chains import Base, Source, reach_of
from stele.format.times import format_time
from stele.format.wording import plural

# The terms of the formula in docs/runbooks/recovery.md.
_START_S = 5
_DOWNLOAD_MIB_S = 100
_REPLAY_MIB_S = 0.5
_CHECK_START_S = 2
_CHECK_MIB_S = 8

_TRIED_BASES_MAX = 16
"""Each try lists the segments after a base."""


class Plan(NamedTuple):
    """A way to restore. `segments_size_bytes` is the stored size of the segments that it replays."""

    source: Source
    is_rehearsed: bool
    entries: int = 0
    segments_size_bytes: int = 0

    @property
    def time_s(self) -> float:
        base_mib, segments_mib = self.source.backup.size_bytes / 2**20, self.segments_size_bytes / 2**20
        check_s = 0 if self.is_rehearsed else _CHECK_START_S + (base_mib + segments_mib) / _CHECK_MIB_S
        return _START_S + base_mib / _DOWNLOAD_MIB_S + segments_mib / _REPLAY_MIB_S + check_s

    def lines(self) -> Iterator[str]:
        backup, state = self.source.backup, "rehearsed" if self.is_rehearsed else "not rehearsed"
        yield f"base: {backup.id} in {self.source.repository.place}, {backup.size_bytes >> 20} MiB, {state}"
        yield f"to replay: {plural(self.entries, 'log record')}, {self.segments_size_bytes / 2**20:.1f} MiB"
        yield f"estimate: {math.ceil(self.time_s)} s"


def plan_of(source: Source, rehearsals: Sequence[Rehearsal]) -> Plan:
    """The restore from exactly this backup or base. Raises RepositoryFailed."""
    is_rehearsed = _is_rehearsed(source, rehearsals)
    if source.archive is None:
        return Plan(source, is_rehearsed)
    last = first = source.backup.applied_index
    size_bytes = 0
    for name, stored_bytes in source.archive.sizes(source.base.link.chain, first):
        if source.base.needs(name):
            last, size_bytes = max(last, name.last), size_bytes + stored_bytes
        if source.until_us is not None and name.at_us >= source.until_us:
            break
    return Plan(source, is_rehearsed, last - first, size_bytes)


def quickest(source: Source, rehearsals: Sequence[Rehearsal], made: Iterable[Source]) -> Plan:
    """The quickest way to the writes of `source`. `made` are from the bases that rehearsals have stored.

    Of those and of the archiver's, only the newest proved one is weighed, because it has least to replay.
    Raises RepositoryFailed.
    """
    own = plan_of(source, rehearsals)
    plans = [own] if _is_complete(source) else []
    if not (plans and own.is_rehearsed):
        plans += [plan_of(each, rehearsals) for each in islice(_older(source, rehearsals), 1)]
    proved = (each for each in made if _is_rehearsed(each, rehearsals))
    plans += [plan_of(each, rehearsals) for each in islice(proved, 1)]
    return min(plans, key=lambda each: each.time_s, default=own)


def _is_rehearsed(source: Source, rehearsals: Sequence[Rehearsal]) -> bool:
    """Whether a rehearsal has passed this manifest, with no write after the time that is restored."""
    until = None if source.until_us is None else format_time(source.until_us)
    named = [each for each in rehearsals if each.backup == source.backup.id]
    manifests = {each.manifest for each in named if until is None or each.complete_until <= until}
    return bool(manifests) and digest_of(source.backup) in manifests


def _older(source: Source, rehearsals: Sequence[Rehearsal]) -> Iterator[Source]:
    """The same restore from the archiver's earlier bases that are rehearsed and usable, newest first."""
    if source.archive is None or source.end is None:
        return
    ids, link = {each.backup for each in rehearsals}, source.base.link
    bases = [Base(each, each.link) for each in source.repository.outlines() if each.link and each.id in ids]
    bases = [each for each in bases if each.link.chain == link.chain and each.link.at_us < link.at_us]
    for base in sorted(bases, key=lambda each: each.link.at_us, reverse=True)[:_TRIED_BASES_MAX]:
        other = source._replace(backup=base.backup)
        if _is_rehearsed(other, rehearsals) and _is_complete(other):
            yield other


def _is_complete(source: Source) -> bool:
    """Whether no file or segment is missing. Missing segments would make a plan look quicker."""
    if source.archive is not None and source.end is not None:
        reached = reach_of(source.archive, [source.base]).get(source.backup.id)
        if reached is None or reached.at_us < (source.until_us or source.end.at_us):
            return False
    return source.repository.has_files(source.backup)
