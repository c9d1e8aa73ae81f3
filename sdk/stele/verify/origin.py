"""Names of logs: the first line of their checkpoints, and the names of their keys."""

from __future__ import annotations

import re
from typing import NamedTuple

_reused_name_matches = re.compile(r"([^.]+)\.([0-9a-f]{32})").fullmatch


class Origin(NamedTuple):
    """A ledger's log: "<cluster>/<ledger>".

    If a deleted ledger had the name, ".<id>" is appended.
    """

    cluster: str
    ledger: str
    ledger_id: str | None

    @classmethod
    def parse(cls, origin: str) -> Origin:
        """Split an origin. `cluster` is empty for the origin of another kind of log."""
        cluster, _, name = origin.rpartition("/")
        found = _reused_name_matches(name)
        return cls(cluster, name, None) if found is None else cls(cluster, found[1], found[2])

    def has_name_of(self, other: Origin) -> bool:
        """Whether these are different ledgers with one name, as when a ledger is deleted and recreated."""
        return self != other and self[:2] == other[:2]
