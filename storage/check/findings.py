"""Findings of fsck."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple, TypeVar

FINDINGS_MAX = 1_000
PROGRESS_EVERY_ROWS = 4_096

_Row = TypeVar("_Row")

Progress = Callable[[str, int, int], None]
"""Called with (what is being checked, how much is done, how much there is)."""


def no_progress(_what: str, _done: int, _total: int) -> None:
    """Progress that goes nowhere."""


def with_progress(found: Iterable[_Row], progress: Progress, what: str, expected: int) -> Iterator[_Row]:
    """Yield the rows of `found`, and report how many are done. `expected` may be an estimate."""
    done = 0
    for done, row in enumerate(found, 1):
        yield row
        if done % PROGRESS_EVERY_ROWS == 0:
            progress(what, done, max(done, expected))
    progress(what, done, done)


STORE_FORMAT_PLACE = "store format"
"""The `Finding.where` label for a store whose format this version cannot read."""

RAFT_LOG_PLACE = "Raft log"
"""The `Finding.where` label for damage in the Raft log, which leaves the journal intact."""

SYNC_MARK_PLACE = "sync mark"
"""The `Finding.where` label for a store that has lost synced writes."""

SETTINGS_PLACE = "settings"
"""The end of `Finding.where` for values that are readable, but that no command can have given a ledger."""


class Finding(NamedTuple):
    """One thing that is wrong: `where` names the ledger and the row, `what` says what and at which byte."""

    where: str
    what: str

    @property
    def is_in_ledger(self) -> bool:
        return self.where.startswith("ledger ")

    @property
    def is_of_settings(self) -> bool:
        """Whether this may come from a forged backup that was restored, and so be on every node."""
        return self.is_in_ledger and self.where.endswith(f"' {SETTINGS_PLACE}")


@dataclass
class FsckReport:
    """The result of a check. It is clean when `findings` is empty.

    At most `FINDINGS_MAX` findings are kept; `findings_total` counts them all.
    """

    findings: list[Finding] = field(default_factory=list)
    findings_total: int = 0
    ledgers: int = 0
    blocks: int = 0
    revisions: int = 0
    tiles: int = 0
    rows: int = 0
    roots: dict[str, str] = field(default_factory=dict)
    last_blocks: dict[str, tuple[int, str]] = field(default_factory=dict)
    """By ledger, the number and the leaf hash of its last block."""

    def add(self, where: str, what: str) -> None:
        self.findings_total += 1
        if len(self.findings) < FINDINGS_MAX:
            self.findings.append(Finding(where, what))

    def compare(self, where: str, stored: bytes | None, expected: bytes) -> None:
        """Adds a finding that names the first byte in which a stored row differs from the right one."""
        if stored is None:
            self.add(where, "the row is missing")
        elif stored != expected:
            self.add(where, f"byte {first_difference(stored, expected)} of {len(stored)} is wrong")


def first_difference(stored: bytes, expected: bytes) -> int:
    """The offset of the first byte in which two unequal strings differ."""
    for offset, (a, b) in enumerate(zip(stored, expected, strict=False)):
        if a != b:
            return offset
    return min(len(stored), len(expected))
