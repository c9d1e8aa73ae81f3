"""In-memory statistics on how statements read tables, for index advice."""

from __future__ import annotations

import time
from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass

from msgspec.json import encode
from msgspec.structs import replace

from stele.query.plan.observed import Observed

QUERY_WAY_SIZE_BYTES_MAX = 512
"""Filter conditions above this size are left out of the statistics: field names can have any length."""

QUERY_WAYS_KEPT = 1_000
"""The maximum number of access patterns that a node remembers for advice on indexes."""

_AccessPattern = tuple[bytes, str, str, str | None, tuple[str, ...]]


@dataclass(slots=True)
class _PatternUsage:
    observed: Observed
    last_us: int


class QueryStatistics:
    """Counts each access pattern of a table, regardless of the values.

    The least recently used pattern is evicted when there are too many.
    """

    def __init__(self) -> None:
        self._since_us = _now_us()
        self._seen: OrderedDict[_AccessPattern, _PatternUsage] = OrderedDict()

    @property
    def since_us(self) -> int:
        """The statistics are complete since this time, in microseconds since the epoch."""
        return self._since_us

    def add(self, ledger_id: bytes, observed: Sequence[Observed]) -> None:
        now_us = _now_us()
        for each in observed:
            if len(encode((each.conditions, each.missing))) > QUERY_WAY_SIZE_BYTES_MAX:
                each = replace(each, conditions="", missing=())  # It still counts as a use of its index.
            way = ledger_id, each.table, each.conditions, each.index, each.missing
            before = self._seen.pop(way, None)
            if before is not None:
                each = replace(
                    each,
                    statements=before.observed.statements + each.statements,
                    documents=before.observed.documents + each.documents,
                )
            self._seen[way] = _PatternUsage(each, now_us)
        while len(self._seen) > QUERY_WAYS_KEPT:
            _, forgotten = self._seen.popitem(last=False)
            self._since_us = forgotten.last_us

    def of(self, ledger_id: bytes) -> list[Observed]:
        return [seen.observed for way, seen in self._seen.items() if way[0] == ledger_id]


def _now_us() -> int:
    return time.time_ns() // 1_000
