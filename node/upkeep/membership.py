"""Logs and counts membership changes, and waits for their commit."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Protocol

import msgspec
import structlog

from consensus.membership import Member, Membership
from consensus.wire.probe import Presence, probe
from node.config import Config, Peer

MEMBERSHIP_SETTLE_TIMEOUT_S = 3.0
"""How long a membership change waits for the previous one."""

_log = structlog.get_logger("node")


def with_addresses(membership: Membership, peers: Iterable[Peer]) -> Membership:
    """Replace members' addresses by those in the settings (`peers`).

    The log has the addresses at which members were added. The settings have newer ones for those that have
    moved.
    """
    known = {peer.id: peer for peer in peers}
    members = []
    for each in membership.members:
        peer = known.get(each.id)
        if peer is not None:
            each = msgspec.structs.replace(each, host=peer.raft_host, port=peer.raft_port, http=peer.http_url)
        members.append(each)
    return Membership(tuple(members), membership.retired, membership.recovered_at)


def probe_members(config: Config, members: Sequence[Member], recovered_at: int) -> dict[str, Presence]:
    """Probe each member's replication address; return the results by member id. May block for seconds."""
    ask = partial(
        probe,
        cluster=config.cluster,
        node_id=config.node_id,
        recovered_at=recovered_at,
        secured=not config.replicates_in_plain,
    )
    with ThreadPoolExecutor(max(1, len(members))) as pool:
        return dict(zip((each.id for each in members), pool.map(ask, members), strict=True))


class ZoneCheck:
    """Warns if the cluster has recorded another zone for this node than its settings name.

    The settings have no effect then, because the zones of all members must be the same on every node.
    """

    def __init__(self, node_id: str, zone: str | None) -> None:
        self._node_id = node_id
        self._zone = zone
        self._reported: str | None = None

    def check(self, membership: Membership) -> None:
        """Warn if this node's recorded zone differs from its `zone` setting, once per recorded zone."""
        member = membership.get(self._node_id)
        if member is None or self._zone in (None, member.zone) or member.zone == self._reported:
            return
        self._reported = member.zone
        _log.warning(
            "zone: the cluster has recorded another zone for this node, and uses that; correct the setting, "
            "or replace the node by one with a new id (stele cluster replace)",
            setting=self._zone,
            recorded=member.zone,
        )


class ChangeInProgress(Exception):
    """A membership change was not committed in time."""

    def __init__(self) -> None:
        super().__init__("another membership change is not committed yet")


class MembershipReplica(Protocol):
    """The methods of a replica that are used here (consensus.replica.Replica)."""

    @property
    def membership(self) -> Membership: ...

    @property
    def membership_committed(self) -> bool: ...

    def on_membership(self, callback: Callable[[Membership], None]) -> None: ...


class MembershipWatch:
    """Watches the membership. `on_change` is called for each new one."""

    def __init__(self, replica: MembershipReplica, on_change: Callable[[], None]) -> None:
        self._replica = replica
        self._on_change = on_change
        self._known = Membership()
        self._told = asyncio.Event()

    def start(self) -> None:
        """Start watching. The replica must have started."""
        self._known = self._replica.membership
        self._replica.on_membership(self._changed)

    def _changed(self, membership: Membership) -> None:
        """Handle a new membership, or the commit of the present one."""
        self._told.set()
        if membership != self._known:
            self._known = membership
            self._on_change()
        _log.info(
            "membership",
            voters=[each.id for each in membership.voters],
            learners=[each.id for each in membership.learners],
            committed=self._replica.membership_committed,
        )

    async def settled(self) -> Membership:
        """Wait until the membership is committed, and return it.

        Until then it may still be reverted. The leader also makes changes of its own, for example when it
        learns the identity of a member's disk, so a short wait spares callers a refusal. Raises
        ChangeInProgress.
        """
        try:
            async with asyncio.timeout(MEMBERSHIP_SETTLE_TIMEOUT_S):
                while not self._replica.membership_committed:
                    self._told.clear()
                    await self._told.wait()
        except TimeoutError as error:
            raise ChangeInProgress from error
        return self._replica.membership
