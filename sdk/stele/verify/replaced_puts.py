"""The times of puts that are no longer the newest revision of their key."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TypeAlias

ReplacedPut: TypeAlias = tuple[str, str, int, int]
"""Table id, key, version, and the time of its block in microseconds."""


class ReplacedPuts:
    """Keeps the times in memory, because this package does no I/O. `stele.journal.spilled_puts` uses a file.

    None can be forgotten: an erasure may name any version, and a later retention covers older contents too.
    """

    def __init__(self) -> None:
        self._times: dict[tuple[str, str], dict[int, int]] = {}

    def add(self, put: ReplacedPut) -> None:
        table, key, version, at_us = put
        self._times.setdefault((table, key), {})[version] = at_us

    def latest_at_us(self, table: str, key: str, first: int, last: int) -> int | None:
        """The latest time of the versions `first` to `last`; None if none of them is here."""
        times = self._times.get((table, key), {})
        return max((at_us for version, at_us in times.items() if first <= version <= last), default=None)

    def __iter__(self) -> Iterator[ReplacedPut]:
        for (table, key), times in self._times.items():
            for version, at_us in times.items():
                yield table, key, version, at_us
