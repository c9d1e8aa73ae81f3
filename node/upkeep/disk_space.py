"""Keeps a reserve of free space on the data disks: writes are refused before a disk is full.

A node with a full disk stops, and the disks of all replicas fill up at about the same time. So the leader
refuses commands that add data unless both the leader and a majority still have their reserve free. Changes
of rules and erasures may use a part of the reserve; seals, compactions and deletions of ledgers may use all
of it. The reserve grows with the state maps, because their compactions are the largest.

A series (one ledger per day, month or year) lists its ledgers in a separate ledger. Deleting an old ledger
requires a write to that list, so such writes may use as much of the reserve as erasures.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import structlog

from node.ledger.committer import CommitError
from node.notices import DiskLow, decode_notice, encode_notice, is_about_disks
from node.upkeep.clocks import Voter
from stele.format.names import OWN_LEDGERS
from stele.period.names import LIST_SUFFIX, RECORDS_TABLE, SUMMARIES_TABLE
from storage.commands import (
    BuildIndex,
    Command,
    ConcealHold,
    CorrectTime,
    CreateIndex,
    CreateTable,
    DeclareTable,
    DropIndex,
    DropTable,
    Erase,
    Import,
    PlaceHold,
    ReleaseHold,
    Replay,
    RequestApproval,
    SetApprovals,
    SetRetention,
    Transact,
    UndropTable,
)
from storage.database.directory import free_size_bytes
from storage.limits import MAP_WORK_SIZE_BYTES_MAX

_log = structlog.get_logger("node.disk_space")

_ADDING = CreateTable | CreateIndex | BuildIndex | Transact | Import | Replay
# Each change of a table writes all of its holds and rules again, up to 1 MiB.
_CHANGING_RULES = (
    SetRetention
    | DeclareTable
    | PlaceHold
    | ConcealHold
    | SetApprovals
    | DropTable
    | UndropTable
    | CorrectTime
)
_FREEING = Erase | ReleaseHold | DropIndex

_CHANGING_RULES_SIZE_BYTES = 256 << 20
"""The disk space that must stay free for a change of a table's rules to be accepted.

The threshold is capped at half of the configured disk reserve. The threshold for erasures is half of that.
"""

DISK_CHECK_INTERVAL_S = 1.0

DISK_LOW_VALID_S = 3.5
"""How long a member's disk counts as low after the member has said so, which it does at each check."""


class DiskReserveReached(CommitError):
    """Too little disk space is free for more data. Nothing was written."""


class DiskSpace:
    """Tracks the free disk space of this node, and of other members that report low space.

    Low means less than twice the reserve, the space that ordinary writes must leave free. `on_check` is
    called with whether this node's space is low. Belongs to one event loop.
    """

    def __init__(
        self,
        node_id: str,
        data_dir: Path,
        reserve_size_bytes: int,
        replica: Voter,
        monotonic_s: Callable[[], float] = time.monotonic,
        *,
        on_check: Callable[[bool], None] = lambda is_low: None,
        map_size_bytes: Callable[[], int] = lambda: 0,
    ) -> None:
        self._on_check = on_check
        self._map_size_bytes = map_size_bytes
        self.reserve_size_bytes = self._reserve_size_bytes_min = reserve_size_bytes
        self._node_id = node_id
        self._data_dir = data_dir
        self._replica = replica
        self._monotonic_s = monotonic_s
        self._told: dict[str, tuple[float, DiskLow]] = {}
        """By member, this one included: when it last said that its disk is low."""
        self._refusal: str | None = None

    @property
    def free_size_bytes(self) -> int:
        """The free space on the data directory's disk. Raises OSError."""
        return free_size_bytes(self._data_dir)

    def admit(self, command: Command) -> None:
        """Raise DiskReserveReached for a command that may not use the space that is left."""
        if self._refusal is None:
            return
        refusal = self._why_refused(self._short(command))
        if refusal is not None:
            raise DiskReserveReached(refusal)

    def admit_upload(self, size_bytes: int) -> None:
        """Raise DiskReserveReached if chunks of this size would stop other writes."""
        disks = self._low()
        with suppress(OSError):  # `check` logs it.
            disks[self._node_id] = DiskLow(self.free_size_bytes, self.reserve_size_bytes)
        short = {
            member_id: disk
            for member_id, disk in disks.items()
            if disk.free_size_bytes - size_bytes < disk.reserve_size_bytes
        }
        if (refusal := self._why_refused(short)) is not None:
            raise DiskReserveReached(f"the file needs {size_bytes} bytes, but {refusal}")

    def alarm(self) -> str | None:
        """An alarm if this node's disk is low."""
        try:
            free = self.free_size_bytes
        except OSError as error:
            return f"cannot read the free space of the disk of {self._data_dir}: {error.strerror}"
        if free >= 2 * self.reserve_size_bytes:
            return None
        return (
            f"{free >> 20} MiB are free on the disk of {self._data_dir}. "
            f"Below {self.reserve_size_bytes >> 20} MiB (at least disk_reserve_mib), the node accepts no "
            "writes as leader; it stops when the disk is full"
        )

    def shortage(self) -> str | None:
        """Why this node accepts no writes as leader; None while its own disk has room."""
        low = self._short().get(self._node_id)
        return None if low is None else _described(self._node_id, low)

    def warnings(self) -> list[str]:
        """A warning for each member whose disk is low."""
        return [_described(member_id, low) for member_id, low in self._low().items()]

    def _low(self) -> dict[str, DiskLow]:
        since_s = self._monotonic_s() - DISK_LOW_VALID_S
        return {member_id: low for member_id, (at_s, low) in sorted(self._told.items()) if at_s > since_s}

    # Checks.

    def take(self, peer_id: str, body: bytes) -> None:
        """Store a member's notice about its disk. Ignores other notices."""
        notice = decode_notice(peer_id, body) if is_about_disks(body) else None
        if isinstance(notice, DiskLow):
            self._told[peer_id] = self._monotonic_s(), notice

    async def run(self) -> None:
        """Check the free space regularly, as a background task."""
        while True:
            self.check()
            await asyncio.sleep(DISK_CHECK_INTERVAL_S)

    def check(self) -> None:
        """Notify peers if this node's disk is low, and decide whether to refuse client writes as leader."""
        self._told.pop(self._node_id, None)
        for_maps = min(2 * self._map_size_bytes(), MAP_WORK_SIZE_BYTES_MAX)
        self.reserve_size_bytes = max(self._reserve_size_bytes_min, for_maps)
        try:
            low = DiskLow(self.free_size_bytes, self.reserve_size_bytes)
        except OSError as error:
            _log.error("cannot read the free space", data_dir=str(self._data_dir), reason=str(error))
        else:
            if low.free_size_bytes < 2 * low.reserve_size_bytes:
                self._told[self._node_id] = self._monotonic_s(), low
                self._replica.notify(None, encode_notice(low))
        self._on_check(self._node_id in self._told)
        before, self._refusal = self._refusal, self._why_refused(self._short())
        if self._refusal is not None and before is None:
            _log.error("disk space is short; refusing writes as leader", reason=self._refusal)
        elif self._refusal is None and before is not None:
            _log.info("disk space is sufficient; accepting writes again")

    def _short(self, command: Command | None = None) -> dict[str, DiskLow]:
        """The members with too little free disk space for `command`, by default an ordinary write."""
        return {
            member_id: low
            for member_id, low in self._low().items()
            if low.free_size_bytes < _left_size_bytes(command, low.reserve_size_bytes)
        }

    def _why_refused(self, short: dict[str, DiskLow]) -> str | None:
        voters = [member for member in self._replica.status().members if member.voter]
        present = {member.id for member in voters if member.connected or member.id == self._node_id}
        present -= {member.id for member in voters if member.snapshotting}
        quorum = len(voters) // 2 + 1
        # Without a majority nothing is committed anyway, for another reason.
        majority_is_short = len(present - short.keys()) < quorum <= len(present)
        if self._node_id not in short and not majority_is_short:
            return None
        return (
            f"{'; '.join(_described(*each) for each in short.items())}. Nothing was written. Writes continue "
            "when there is room: enlarge the disk, or erase contents, or delete a ledger that is not needed"
        )


def _left_size_bytes(command: Command | None, reserve_size_bytes: int) -> int:
    """The free disk space required to accept `command`, or an ordinary write if `command` is None.

    The result is 0 for deleting a ledger, and for small commands such as CreateLedger and SetLedger. It is
    also 0 for writes to the cluster's own ledgers, so that keys and tokens can always be revoked.
    """
    if isinstance(command, RequestApproval):
        return _left_size_bytes(command.wanted, reserve_size_bytes)
    size_bytes = min(reserve_size_bytes // 2, _CHANGING_RULES_SIZE_BYTES)
    if isinstance(command, Transact) and _is_record_of_series(command):
        return size_bytes // 2
    if command is None or (isinstance(command, _ADDING) and command.ledger not in OWN_LEDGERS):
        return reserve_size_bytes
    if not isinstance(command, _CHANGING_RULES | _FREEING) or command.ledger in OWN_LEDGERS:
        return 0
    return size_bytes // 2 if isinstance(command, _FREEING) else size_bytes


def _is_record_of_series(command: Transact) -> bool:
    """Whether a transaction updates the list of a series of rotated ledgers (administrators only)."""
    tables = [operation.table for operation in command.operations]
    return command.ledger.endswith(LIST_SUFFIX) and tables == [RECORDS_TABLE, SUMMARIES_TABLE]


def _described(member_id: str, low: DiskLow) -> str:
    return (
        f"the disk of {member_id} has {low.free_size_bytes >> 20} MiB free, and its reserve "
        f"(at least disk_reserve_mib) is {low.reserve_size_bytes >> 20} MiB"
    )
