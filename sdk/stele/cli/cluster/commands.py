"""stele cluster …: status, checks, membership changes and leadership transfer.

All commands are idempotent: repeat an interrupted one to complete it.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import App, Parameter

from stele.cli.cluster.after_recovery import read_recovery, steps_left
from stele.cli.cluster.alarms import member_alarms
from stele.cli.cluster.checks import Check, Finding, judge, lacks_outside_evidence
from stele.cli.cluster.diagnostics import Diagnostics, gather_diagnostics
from stele.cli.options.connection import SESSION, Flag, Output, Session
from stele.cli.process.exits import Exit, InputError, UsageError, complain
from stele.cli.terminal.output import item_of
from stele.cli.terminal.waiting import (
    promote_when_caught_up,
    starting_members,
    wait_for_standby,
    wait_until_whole,
)
from stele.client import BlockingClient, ClusterStatus, NotFound, Unavailable
from stele.common.files import write_private
from stele.common.outputs import check_output

MEMBER_COLUMNS = ("id", "zone", "role", "voter", "healthy", "lag", "lag_s", "raft", "http")
ZONE_COLUMNS = ("zone", "voters", "can_lose", "why")
FINDING_COLUMNS = ("check", "result", "node", "code", "detail", "remedy")

cluster_app = App(name="cluster", help="Show the cluster, change its members, transfer its leadership.")

WaitS = Annotated[float | None, Parameter(name="--wait-s")]


@cluster_app.command(name="status")
def cluster_status(
    *,
    members_only: Flag = False,
    lose: str | None = None,
    wait: Flag = False,
    allow_lost_keys: Flag = False,
    voters: int = 0,
    wait_s: WaitS = None,
    session: Session = SESSION,
) -> int:
    """Show members, their progress, and which zones could fail now.

    This is the view of the leader. Without a leader, any node answers, with exit code 5. Warnings and the
    alarms of the members go to standard error, and do not change the exit code.

    Parameters
    ----------
    members_only
        List only the members.
    lose
        Ask about one zone: would the cluster survive its loss now? Exit code 4 means no, with the reason.
    wait
        Wait until the next node may be restarted: there is a leader, every voter is up, has caught up and
        cosigns, and no membership change is in progress. It does not wait for other alarms to end.
    allow_lost_keys
        With --wait, only warn of a voter whose cosigner key is lost or retired, as after a lost disk.
    voters
        With --wait, also wait until the cluster has this many voters, as after a recovery.
    wait_s
        Timeout for --wait, in seconds; then exit code 5.
        By default, it gives up after an hour without progress.
    """
    if voters and not wait:
        raise UsageError("--voters needs --wait")
    if wait and wait_s is not None:
        # No single call may take longer than the timeout.
        session = replace(session, timeout_s=min(session.timeout_s, max(wait_s, 1.0)))
    with session.open() as client:
        if wait:
            status = wait_until_whole(
                client, session, wait_s, allow_lost_keys=allow_lost_keys, voters_min=voters
            )
            led = Exit.OK
        else:
            status, led = _status_of(client)
    if lose is not None:
        return max(_print_loss(status, lose, session), led)
    _print_status(status, session, members_only=members_only)
    for warning in status.warnings:
        complain(f"warning: {warning.detail}")
    if led == Exit.OK:
        # The warnings name the members that are down.
        up = [each for each in status.members if each.connected is not False]
        for alarm in member_alarms(session, msgspec.structs.replace(status, members=up)):
            complain(f"warning: {alarm}")
    for each in starting_members(session, status):
        complain(each)
    return led


def _status_of(client: BlockingClient) -> tuple[ClusterStatus, Exit]:
    """Return (status, exit code): the leader's status, or any node's and UNAVAILABLE if no leader answers."""
    status = client.cluster()
    if status.leader is not None:
        try:
            return client.cluster(consistency="strong"), Exit.OK
        except Unavailable as error:
            complain(" ".join(str(error).split()))
            status = client.cluster()
    complain(f"no leader answers; this is the view of node {status.node}")
    return status, Exit.UNAVAILABLE


def _print_status(status: ClusterStatus, output: Output, *, members_only: bool) -> None:
    printer = output.printer()
    members = [item_of(member) for member in status.members]
    if output.format == "json" and not members_only:
        printer.item(status)
        return
    if output.format == "table" and not members_only:
        apart = {"members", "zones", "warnings", "missing"}
        printer.item({name: value for name, value in item_of(status).items() if name not in apart})
    has_standby = any(member.standby for member in status.members)
    printer.items(members, [each for each in MEMBER_COLUMNS if each != "lag_s" or has_standby])
    if output.format == "table" and not members_only:
        zones = ({"zone": zone} | item_of(found) for zone, found in sorted(status.zones.items()))
        printer.items(zones, ZONE_COLUMNS)


def _print_loss(status: ClusterStatus, zone: str, output: Output) -> Exit:
    found = status.zones.get(zone)
    if found is None:
        raise UsageError(f"there is no zone {zone!r}; there are {', '.join(sorted(status.zones))}")
    output.printer().item({"zone": zone} | item_of(found))
    return Exit.OK if found.can_lose else Exit.REFUSED


@cluster_app.command(name="check")
def check_cluster(
    *,
    save: Path | None = None,
    skip: Annotated[tuple[Check, ...], Parameter(negative="")] = (),
    session: Session = SESSION,
) -> int:
    """Check whether the cluster is fit for production, and name the remedy for each finding.

    The exit code is 4 if a check failed, and otherwise 5 if a check could not run. It needs the role auditor
    or operator on the cluster. After a recovery, standard error lists the steps that are left.

    Parameters
    ----------
    save
        Also write diagnostics to this JSON file. It has no secrets or contents.
    skip
        A check to leave out. May be repeated.
    """
    with session.open() as client:
        status, led = _status_of(client)
        recovery = read_recovery(client) if led == Exit.OK else None
    if led != Exit.OK:
        status = msgspec.structs.replace(status, missing=None)  # The view may be that of a deposed leader.
    found = asyncio.run(gather_diagnostics(session, status))
    findings = judge(found, skip)
    session.printer().items(findings, FINDING_COLUMNS)
    if lacks_outside_evidence(found):
        complain(
            "note: no node knows of a witness, timestamps or recently saved checkpoints, so a rewritten "
            "history could go unnoticed; run stele checkpoint save every hour (docs/operate/install.md)"
        )
    for step in steps_left(recovery, found):
        complain(f"to do after the recovery: {step}")
    if save is not None:
        _save_diagnostics(save, found, findings)
    results = {each.result for each in findings}
    if "failed" in results:
        complain("the cluster is not fit for production")
        return Exit.REFUSED
    if "unchecked" in results:
        complain("some checks could not run, so the cluster may not be fit for production")
        return Exit.UNAVAILABLE
    return Exit.OK


def _save_diagnostics(path: Path, found: Diagnostics, findings: list[Finding]) -> None:
    saved = {
        "at": found.at,
        # The details of alarms and errors can quote settings, such as a URL with a password.
        "findings": [msgspec.structs.replace(each, detail="") for each in findings],
        "status": found.status,
        "nodes": {node: report.shareable() for node, report in found.nodes.items()},
    }
    check_output(path, "a diagnostics file")
    try:
        write_private(path, msgspec.json.format(msgspec.json.encode(saved)) + b"\n")
    except OSError as error:
        raise InputError(f"cannot write {path}: {error.strerror}") from error


@cluster_app.command(name="add")
def add_member(
    node: str,
    /,
    *,
    zone: str,
    raft: str,
    http: str,
    promote: Flag = False,
    standby: Flag = False,
    wait_s: WaitS = None,
    session: Session = SESSION,
) -> None:
    """Add a node as a learner: it receives the log, but does not vote yet.

    Start the node with join = true.

    Parameters
    ----------
    node
        Its id.
    zone
        Its availability zone.
    raft
        host:port of its replication, as reached by the other members.
    http
        host:port of its HTTP API, as reached by the other members and clients.
    promote
        Wait until it has caught up, then make it a voter.
    standby
        Never make it a voter: it keeps a copy in another region, for steled recover. A learner that is added
        again with this flag becomes a standby.
    wait_s
        Timeout for --promote, in seconds. By default, it gives up after an hour without progress.
    """
    if standby and promote:
        raise UsageError("a standby never votes: give either --standby or --promote")
    with session.open() as client:
        member = client.add_member(node, zone=zone, raft=raft, http=http, standby=standby)
        if promote:
            member = promote_when_caught_up(client, node, wait_s)
    session.printer().item(member)


@cluster_app.command(name="promote")
def promote_member(
    node: str,
    /,
    *,
    wait: Flag = False,
    wait_s: WaitS = None,
    session: Session = SESSION,
) -> None:
    """Promote a learner to voter. Refused, with exit code 4, until it has caught up.

    Parameters
    ----------
    node
        Its id.
    wait
        Wait until it has caught up.
    wait_s
        Timeout for --wait, in seconds. By default, it gives up after an hour without progress.
    """
    with session.open() as client:
        member = promote_when_caught_up(client, node, wait_s) if wait else client.promote_member(node)
    session.printer().item(member)


@cluster_app.command(name="remove")
def remove_member(node: str, /, *, session: Session = SESSION) -> None:
    """Remove a member permanently. Its id can never be used again.

    Refused, with exit code 4, when too few of the remaining voters are reachable.

    Parameters
    ----------
    node
        Its id.
    """
    with session.open() as client:
        _remove(client, node)
    session.printer().item({"id": node, "removed": True})


def _remove(client: BlockingClient, node: str) -> None:
    """Remove a member. Raises NotFound only if it was not a member before the first attempt."""
    if client.cluster(consistency="strong").member(node) is None:
        client.remove_member(node)  # The error says whether it was removed earlier or never a member.
        return
    try:
        client.remove_member(node)
    except NotFound as error:
        if error.slug != "member-removed":
            raise


@cluster_app.command(name="replace")
def replace_member(
    old: str,
    new: str,
    /,
    *,
    raft: str,
    http: str,
    zone: str | None = None,
    wait_s: WaitS = None,
    session: Session = SESSION,
) -> None:
    """Replace a member, running or not, with a new node.

    Start the new node with join = true. It is added, catches up and becomes a voter before the old one is
    removed. A standby is replaced by a standby.

    Parameters
    ----------
    old
        Id of the member to remove.
    new
        Id of the new node. It must not have been used before.
    raft
        host:port of the new node's replication, as reached by the other members.
    http
        host:port of the new node's HTTP API, as reached by the other members and clients.
    zone
        Availability zone of the new node; by default that of the old one.
    wait_s
        Timeout for catching up, in seconds. By default, it gives up after an hour without progress.
    """
    if old == new:
        raise UsageError("ids are never used again: the new node needs an id of its own")
    with session.open() as client:
        status = client.cluster(consistency="strong")
        leaving, coming = status.member(old), status.member(new)
        known = leaving or coming
        if known is None:
            raise NotFound(f"there is no member {old!r}")
        member = client.add_member(new, zone=zone or known.zone, raft=raft, http=http, standby=known.standby)
        if known.standby:
            wait_for_standby(client, new, wait_s)
        else:
            member = promote_when_caught_up(client, new, wait_s)
        if leaving is not None:
            _remove(client, old)
            complain(f"{old} is removed")
    session.printer().item(member)


@cluster_app.command(name="transfer")
def transfer_leadership(node: str | None = None, /, *, session: Session = SESSION) -> None:
    """Transfer leadership to another node, for example before stopping the leader.

    Parameters
    ----------
    node
        Its id; by default the node with the most complete log.
    """
    with session.open() as client:
        leader = client.transfer_leadership(node)
    session.printer().item({"leader": leader})
