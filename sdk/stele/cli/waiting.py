"""Wait for conditions of the cluster, with progress on standard error."""

from __future__ import annotations

import sys
from collections.abc import Callable
from time import monotonic, sleep
from typing import TypeVar

from stele.cli.connection import Connection
from stele.cli.exits import complain
from stele.cli.progress import progress_bar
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
POLL_S = 0.2
REPORT_S = 10.0
"""Interval of progress lines if standard error is not a terminal."""
STARTING_TIMEOUT_S = 2.0
"""The timeout of a request to a member that may be starting."""
_KEY_IS_LOST = "does not cosign, because"
"""Text that identifies the leader's warning about a voter that cannot cosign until its key is repaired."""


def wait_until(
    title: str, unit: str, look: Callable[[Meter], T | str], wait_s: float, late: str, *, total: float = 1.0
) -> T:
    """Call `look` until it returns a result.

    Until then it returns a text that says what is missing. `look` also moves the progress bar. Raises
    Unavailable after `wait_s`, with a message that begins with `late`.
    """
    deadline_s, report_s = monotonic() + wait_s, 0.0
    with progress_bar(title, unit, total=total) as bar:
        while True:
            missing = look(bar)
            if not isinstance(missing, str):
                return missing
            if monotonic() > deadline_s:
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
    client: BlockingClient, connection: Connection, wait_s: float, *, allow_lost_keys: bool = False
) -> ClusterStatus:
    """Wait until the leader reports full redundancy.

    Every voter is then up, has nearly all of the log, and cosigns. Raises Unavailable after `wait_s`.
    """

    def look(bar: Meter) -> ClusterStatus | str:
        status = as_the_leader_sees_it(client)
        if status is None:
            return "no leader answers"
        healthy = sum(each.voter and each.healthy is True for each in status.members)
        bar.update(healthy, completed=healthy / max(1, sum(each.voter for each in status.members)))
        if status.missing is None:
            return f"{status.node} does not report what is missing; it may run an older version"
        if status.missing and all(_KEY_IS_LOST in each for each in status.missing):
            if not allow_lost_keys:
                return "; ".join([*status.missing, "to do that after the wait, give --allow-lost-keys"])
            complain(f"warning: {'; '.join(status.missing)}. Do that before you stop another node")
            return status
        return "; ".join([*status.missing, *starting_members(connection, status)]) or status

    return wait_until("waiting for the cluster", "voters", look, wait_s, "the cluster is not fully redundant")


def promote_when_caught_up(client: BlockingClient, member_id: str, wait_s: float) -> MemberInfo:
    """Wait for a learner, then promote it.

    Idempotent. Raises Unavailable after `wait_s`, and NotFound.
    """
    first: list[int] = []

    def look(bar: Meter) -> MemberInfo | str:
        member = _member_at_leader(client, member_id)
        if member is None:
            return "no leader answers"
        if member.match_index is not None and member.lag is not None:
            first.append(member.match_index)
            done = member.match_index - first[0]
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
    promoted = wait_until(f"{member_id} catches up", "entries", look, wait_s, late)
    complain(f"{member_id} is a voter")
    return promoted


def wait_for_standby(client: BlockingClient, member_id: str, wait_s: float) -> None:
    """Wait until a standby has nearly all of the log. Raises Unavailable after `wait_s`, and NotFound."""

    def look(_: Meter) -> MemberStatus | str:
        member = _member_at_leader(client, member_id)
        if member is None:
            return "no leader answers"
        return member if member.caught_up else f"{member_id}: {_state_of(member)}"

    late = f"repeat the command to continue: {member_id} has not caught up"
    wait_until(f"{member_id} catches up", "entries", look, wait_s, late)


def _member_at_leader(client: BlockingClient, member_id: str) -> MemberStatus | None:
    """A member as the leader sees it, or None if no leader answers. Raises NotFound."""
    status = as_the_leader_sees_it(client)
    if status is None:
        return None
    member = status.member(member_id)
    if member is None:
        raise NotFound(f"there is no member {member_id!r}")
    return member


def _state_of(member: MemberStatus) -> str:
    if member.connected and member.snapshot_progress is not None:
        return f"it is {member.snapshot_progress}"
    if not member.connected:
        return "not connected (is it running, with join = true and a certificate of its own?)"
    if member.snapshotting:
        return "it is receiving a snapshot"
    return "connected" if member.lag is None else f"{member.lag:,} entries behind"
