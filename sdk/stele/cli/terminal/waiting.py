"""Wait for conditions of the cluster, with progress on standard error."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Hashable
from time import monotonic, sleep
from typing import TypeVar

from stele.cli.options.connection import Connection
from stele.cli.process.exits import complain
from stele.cli.terminal.progress import progress_bar
from stele.client import (
    BlockingClient,
    ClusterStatus,
    Conflict,
    MemberInfo,
    MemberStatus,
    NotFound,
    SteleError,
    Unavailable,
)
from stele.common.observer import Meter

T = TypeVar("T")

WAIT_S_DEFAULT = 3600.0
"""Without --wait-s, a command gives up after this long without progress."""
POLL_S = 0.2
REPORT_S = 10.0
"""Interval of progress lines if standard error is not a terminal."""
STARTING_TIMEOUT_S = 2.0
"""The timeout of a request to a member that may be starting."""
_KEY_IS_LOST = "does not cosign, because"
"""Text that identifies the leader's warning about a voter that cannot cosign until its key is repaired."""
_STEP = re.compile(r"step (\d+)")
_DONE = re.compile(r"(\d[\d,]*) of ")


class Headway:
    """Tells whether awaited work has stalled. Work that is repeated after a failure is not progress."""

    def __init__(self, patience_s: float = WAIT_S_DEFAULT) -> None:
        self._patience_s = patience_s
        self._advanced_s = self._excused_s = monotonic()
        self._furthest: dict[Hashable, tuple[int, ...]] = {}

    @property
    def idle_s(self) -> float:
        return monotonic() - self._advanced_s

    @property
    def has_stalled(self) -> bool:
        return monotonic() - max(self._advanced_s, self._excused_s) > self._patience_s

    def excuse(self, idle_s_max: float) -> None:
        """Assume that the work advances unseen now, for up to `idle_s_max` since its last progress."""
        self._excused_s = min(monotonic(), self._advanced_s + idle_s_max)

    def note(self, work: Hashable, *reached: int) -> None:
        """Record how far a part of the work is. A new part, or a new maximum, is progress."""
        if work not in self._furthest or reached > self._furthest[work]:
            self._furthest[work], self._advanced_s = reached, monotonic()

    def note_text(self, work: Hashable, text: str) -> None:
        """Record a node's report such as "step 2, 1,000 of 5,000". Nodes send no separate numbers."""
        found = _STEP.search(text), _DONE.search(text)
        self.note(work, *(int(each[1].replace(",", "")) if each else 0 for each in found))

    def note_member(self, leader: str, member: MemberStatus) -> None:
        """Record how far a member has caught up. Another leader sends its snapshot from the start."""
        if member.snapshot_progress is not None:
            self.note_text((member.id, "snapshot", leader), member.snapshot_progress)
        elif member.connected and member.lag is not None:
            # The lag grows during a snapshot, so the lag before it is no measure.
            had_snapshot = (member.id, "snapshot", leader) in self._furthest
            self.note((member.id, "lag", had_snapshot), -member.lag)


def wait_until(
    title: str,
    unit: str,
    look: Callable[[Meter], T | str],
    wait_s: float | None,
    late: str,
    *,
    total: float = 1.0,
    headway: Headway | None = None,
) -> T:
    """Call `look` until it returns a result.

    Until then it returns a text that says what is missing. `look` also moves the progress bar and `headway`.
    Raises Unavailable after `wait_s` or, if that is None, once the work has stalled. The message begins with
    `late`.
    """
    began_s, report_s, headway = monotonic(), 0.0, headway or Headway()
    with progress_bar(title, unit, total=total) as bar:
        while True:
            missing = look(bar)
            if not isinstance(missing, str):
                return missing
            if wait_s is None and headway.has_stalled:
                raise Unavailable(f"{late}, after {headway.idle_s:.0f} s without progress: {missing}")
            if wait_s is not None and monotonic() > began_s + wait_s:
                raise Unavailable(f"{late} within {wait_s:g} s: {missing}")
            bar.describe(f"{title}: {missing}")
            if not sys.stderr.isatty() and monotonic() >= report_s:
                report_s = monotonic() + REPORT_S
                complain(missing)
            sleep(POLL_S)


def as_the_leader_sees_it(client: BlockingClient) -> ClusterStatus | None:
    """The cluster's status from its leader; None if no leader answers."""
    try:
        return client.cluster(consistency="strong")
    except Unavailable:
        return None


def starting_members(connection: Connection, status: ClusterStatus) -> list[str]:
    """A progress message for each disconnected member that is still starting.

    The first start of a new version may convert the data for minutes. Standbys are skipped.
    """
    found = []
    for member in status.members:
        if member.connected is False and not member.standby:
            try:
                with connection.open_one_blocking(member.http, timeout_s=STARTING_TIMEOUT_S) as client:
                    client.alarms()
            except SteleError as error:
                if error.slug == "starting":
                    found.append(f"{member.id}: {error}")
    return found


def wait_until_whole(
    client: BlockingClient,
    connection: Connection,
    wait_s: float | None,
    *,
    allow_lost_keys: bool = False,
    voters_min: int = 0,
) -> ClusterStatus:
    """Wait until the leader reports full redundancy.

    Every voter is then up, has nearly all of the log, and cosigns. Raises as `wait_until`.
    """
    headway = Headway()

    def look(bar: Meter) -> ClusterStatus | str:
        status = as_the_leader_sees_it(client)
        if status is None:
            return "no leader answers"
        for member in status.members:
            if not member.standby:
                headway.note_member(status.node, member)
        healthy = sum(each.voter and each.healthy is True for each in status.members)
        bar.update(healthy, completed=healthy / max(1, sum(each.voter for each in status.members)))
        if status.missing is None:
            return f"{status.node} does not report what is missing; it may run an older version"
        if (voters := sum(each.voter for each in status.members)) < voters_min:
            return "; ".join([f"the cluster has {voters} of {voters_min} voters", *status.missing])
        if status.missing and all(_KEY_IS_LOST in each for each in status.missing):
            if not allow_lost_keys:
                return "; ".join([*status.missing, "to do that after the wait, give --allow-lost-keys"])
            complain(f"warning: {'; '.join(status.missing)}. Do that before you stop another node")
            return status
        starting = starting_members(connection, status)
        for text in starting:
            headway.note_text((text.partition(":")[0], "start"), text)
        return "; ".join([*status.missing, *starting]) or status

    late = "the cluster is not fully redundant"
    return wait_until("waiting for the cluster", "voters", look, wait_s, late, headway=headway)


def promote_when_caught_up(client: BlockingClient, member_id: str, wait_s: float | None) -> MemberInfo:
    """Wait for a learner, then promote it.

    Idempotent. Raises NotFound, and as `wait_until`.
    """
    first_index: int | None = None
    headway = Headway()

    def look(bar: Meter) -> MemberInfo | str:
        nonlocal first_index
        member = _member_at_leader(client, member_id, headway)
        if member is None:
            return "no leader answers"
        if member.match_index is not None and member.lag is not None:
            first_index = member.match_index if first_index is None else first_index
            done = member.match_index - first_index
            bar.update(done, completed=done / (done + member.lag) if done + member.lag else 1.0)
        if not (member.voter or member.standby or member.caught_up):  # A standby is refused at once.
            return f"{member_id}: {_state_of(member)}"
        try:
            return client.promote_member(member_id)
        except Conflict as error:
            # It has fallen behind again since the status was read.
            if error.slug != "member-not-caught-up":
                raise
            return f"{member_id}: {error}"

    late = f"{member_id} is still a learner; repeat the command to continue: not caught up"
    promoted = wait_until(f"{member_id} catches up", "entries", look, wait_s, late, headway=headway)
    complain(f"{member_id} is a voter")
    return promoted


def wait_for_standby(client: BlockingClient, member_id: str, wait_s: float | None) -> None:
    """Wait until a standby has nearly all of the log. Raises NotFound, and as `wait_until`."""
    headway = Headway()

    def look(_: Meter) -> MemberStatus | str:
        member = _member_at_leader(client, member_id, headway)
        if member is None:
            return "no leader answers"
        return member if member.caught_up else f"{member_id}: {_state_of(member)}"

    late = f"repeat the command to continue: {member_id} has not caught up"
    wait_until(f"{member_id} catches up", "entries", look, wait_s, late, headway=headway)


def _member_at_leader(client: BlockingClient, member_id: str, headway: Headway) -> MemberStatus | None:
    """A member as the leader sees it, or None if no leader answers. Raises NotFound."""
    status = as_the_leader_sees_it(client)
    if status is None:
        return None
    member = status.member(member_id)
    if member is None:
        raise NotFound(f"there is no member {member_id!r}")
    headway.note_member(status.node, member)
    return member


def _state_of(member: MemberStatus) -> str:
    if member.connected and member.snapshot_progress is not None:
        return f"it is {member.snapshot_progress}"
    if not member.connected:
        return "not connected (is it running, with join = true and a certificate of its own?)"
    if member.snapshotting:
        return "it is receiving a snapshot"
    return "connected" if member.lag is None else f"{member.lag:,} entries behind"
