"""What timestamps of outside authorities (RFC 3161) prove about the times in a journal."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from math import ceil

import msgspec
from cryptography.x509 import Certificate

from stele.client.models import Timestamp
from stele.verify.checkpoint import Checkpoint
from stele.verify.errors import InvalidTimestamp
from stele.verify.limits import CLOCKS_DIFFER_MAX
from stele.verify.timestamp import check_stamped, stamped_data, stated_by, verify_timestamp

GAP = timedelta(days=1)
"""A block that waits longer than this for its first timestamp is reported as a gap."""

LISTED_MAX = 10_000
"""The most timestamps, and the most gaps, that a report lists. It states how many more there are."""


class Stamped(msgspec.Struct, frozen=True, omit_defaults=True):
    """A timestamp of the journal's first `size` blocks.

    `fault` says why the signature of the authority does not hold.
    """

    size: int
    at: str
    authority: str
    fault: str = ""


class Authority(msgspec.Struct):
    """An authority, with the number of its timestamps, and of those whose signature does not hold."""

    name: str
    first_at: str
    last_at: str = ""
    timestamps: int = 0
    invalid: int = 0


class Gap(msgspec.Struct, frozen=True, omit_defaults=True):
    """A run of blocks whose first block waited more than a day for an RFC 3161 timestamp.

    `begin` is the first block's time. `end` is when the run was timestamped; empty if it is still waiting.
    """

    first_seq: int
    last_seq: int
    begin: str
    end: str = ""


class Timestamps(msgspec.Struct, kw_only=True):
    """A summary of how RFC 3161 timestamps cover the blocks of the reporting period.

    `checked` says whether the auditor named trusted authorities; timestamps with an invalid signature then
    cover nothing. `blocks` counts all blocks, and `covered` the timestamped blocks. Block `slowest_seq`
    waited longest for its timestamp: `longest_wait_s`. Block `earliest_seq` claims a time furthest after its
    own timestamp: `longest_lead_s`. Leads within the tolerated clock skew are ignored.
    """

    checked: bool
    blocks: int = 0
    covered: int = 0
    longest_wait_s: int = 0
    slowest_seq: int = 0
    longest_lead_s: int = 0
    earliest_seq: int = 0
    authorities: list[Authority] = []
    stamps: list[Stamped] = []
    stamps_count: int = 0
    gaps: list[Gap] = []
    gaps_count: int = 0


def _rounded_up(when: datetime) -> str:
    """A time in whole seconds that is not earlier than `when`."""
    with suppress(OverflowError):  # The last second of the year 9999.
        when += timedelta(microseconds=-when.microsecond % 1_000_000)
    return when.isoformat().replace("+00:00", "Z")


class Coverage:
    """Finds the first timestamp of each block in a period."""

    def __init__(
        self,
        origin: str,
        authorities: Sequence[Certificate],
        stamps_from: Callable[[int], Iterator[Timestamp]],
        made_at: str,
    ) -> None:
        """`stamps_from(n)` yields the timestamps of checkpoints of at least n blocks, smallest first."""
        self._origin = origin
        self._authorities = authorities
        self._stamps_from = stamps_from
        self._made_at = datetime.fromisoformat(made_at)
        self._stamps: Iterator[Timestamp] | None = None
        self._next: Timestamp | None = None
        self._waiting: list[tuple[int, str]] = []
        """The (number, time) of the first and the last of the blocks that still await a timestamp."""
        self._authors: dict[str, Authority] = {}
        self.found = Timestamps(checked=bool(authorities))
        self.fault = ""
        """The error message for the first timestamp that does not match the journal or is untrusted."""

    def append(self, seq: int, at: str, root: Callable[[], bytes], *, is_of_period: bool) -> None:
        """Advance to block `seq`, and check the timestamps taken when it was the journal's last block.

        `root` computes the root hash at that point. `is_of_period`: the block is in the reporting period.
        """
        if is_of_period:
            self.found.blocks += 1
            self._waiting = [*self._waiting[:1], (seq, at)]
            if self._stamps is None:
                self._stamps = self._stamps_from(seq + 1)
                self._next = next(self._stamps, None)
        while self._stamps is not None and self._next is not None and self._next.size <= seq + 1:
            if self._waiting and self._next.size == seq + 1:
                self._take(self._next, root())
            self._next = next(self._stamps, None)

    def finish(self) -> Timestamps:
        """Return the summary of timestamp coverage. Call this after the last block."""
        if self._waiting:
            self._note_wait(self._made_at, "")
        self.found.authorities = list(self._authors.values())
        return self.found

    def _take(self, stamp: Timestamp, root: bytes) -> None:
        fault = ""
        try:
            text = stamped_data(Checkpoint(self._origin, stamp.size, root), stamp.note)
            check_stamped(stamp.token, text)
            when, name = stated_by(stamp.token)
        except InvalidTimestamp as error:
            self.fault = self.fault or f"the timestamp of the first {stamp.size} blocks: {error}"
            return
        if self._authorities:
            try:
                verify_timestamp(stamp.token, text, self._authorities)
            except InvalidTimestamp as error:
                fault = str(error)
                self.fault = self.fault or (
                    f"the timestamp of the first {stamp.size} blocks is forged, or its authority is not in "
                    f"--timestamp-ca-file: {error}"
                )
        at = _rounded_up(when)
        authority = self._authors.setdefault(name, Authority(name, at))
        authority.last_at = at
        authority.timestamps += 1
        authority.invalid += bool(fault)
        self.found.stamps_count += 1
        if len(self.found.stamps) < LISTED_MAX:
            self.found.stamps.append(Stamped(stamp.size, at, name, fault))
        if not fault:
            self._note_wait(when, at)
            self._note_lead(when)
            self.found.covered = self.found.blocks
            self._waiting = []

    def _note_wait(self, end: datetime, end_text: str) -> None:
        """Record how long the pending blocks lacked a timestamp, and report a gap beyond `GAP`.

        They got a timestamp at `end` or, if `end_text` is empty, still had none then.
        """
        (first_seq, begin), (last_seq, _) = self._waiting[0], self._waiting[-1]
        wait = end - datetime.fromisoformat(begin)
        if end_text and wait.total_seconds() > self.found.longest_wait_s:
            self.found.longest_wait_s, self.found.slowest_seq = ceil(wait.total_seconds()), first_seq
        if wait <= GAP:
            return
        self.found.gaps_count += 1
        if len(self.found.gaps) < LISTED_MAX:
            self.found.gaps.append(Gap(first_seq, last_seq, begin, end_text))

    def _note_lead(self, stamped: datetime) -> None:
        """Track how far a block's own time is ahead of the RFC 3161 timestamp that covers the block.

        Differences within the tolerated clock skew are ignored.
        """
        seq, at = self._waiting[-1]
        lead = datetime.fromisoformat(at) - stamped
        if lead > max(CLOCKS_DIFFER_MAX, timedelta(seconds=self.found.longest_lead_s)):
            self.found.longest_lead_s, self.found.earliest_seq = ceil(lead.total_seconds()), seq
