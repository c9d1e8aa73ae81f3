"""The times of puts that are no longer the newest revision of their key."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TypeAlias

from stele.verify.store import Map, Store

ReplacedPut: TypeAlias = tuple[str, str, int, int]
"""Table id, key, version, and the time of its block in microseconds."""


class ReplacedPuts:
    """The commit times of superseded puts, for checking erasures against retentions.

    No time can be dropped: an erasure may name any version, and a later retention covers older contents too.
    """

    def __init__(self, store: Store | None = None) -> None:
        store = store or Store()
        self._times = Map(store, "puts", tuple[str, str, int], int)
        self._spans = Map(store, "spans of puts", tuple[str, str], tuple[int, int])
        """The lowest and highest stored version of each key, to limit the lookups of `latest_at_us`."""

    def add(self, put: ReplacedPut) -> None:
        table, key, version, at_us = put
        self._times[table, key, version] = at_us
        lowest, highest = self._spans.find((table, key)) or (version, version)
        self._spans[table, key] = min(lowest, version), max(highest, version)

    def latest_at_us(self, table: str, key: str, first: int, last: int) -> int | None:
        """The latest commit time among a key's versions `first` to `last`; None if none is stored."""
        lowest, highest = self._spans.find((table, key)) or (0, -1)
        versions = range(max(first, lowest), min(last, highest) + 1)
        times = (self._times.find((table, key, version)) for version in versions)
        return max((at_us for at_us in times if at_us is not None), default=None)

    def __iter__(self) -> Iterator[ReplacedPut]:
        return ((*place, at_us) for place, at_us in self._times.items())
