"""Notices a leader that replicates, but does not answer at its HTTP address."""

from __future__ import annotations

import asyncio

import structlog

from consensus.replica import Replica
from node.api.edge.forward import Forwarder

_log = structlog.get_logger("node.leadership")

CHECK_PERIOD_S = 2.0
FAILED_PROBES_MIN = 3
"""Failed probes before the alarm. They take longer than the election that replaces a dead leader."""


class LeaderReach:
    """Probes the leader while this node's last request to it is unanswered."""

    def __init__(self, replica: Replica, forwarder: Forwarder) -> None:
        self._replica = replica
        self._forwarder = forwarder
        self._leader_id: str | None = None
        self._failed_probes = 0

    async def run(self) -> None:
        """Check periodically that the leader responds over HTTP. Runs as a background task."""
        while True:
            await asyncio.sleep(CHECK_PERIOD_S)
            await self.check()

    async def check(self) -> None:
        leader_id, forwarder = self._replica.leader_id, self._forwarder
        if leader_id != self._leader_id:
            self._leader_id, self._failed_probes = leader_id, 0
        if leader_id is None or leader_id not in forwarder.unanswered or await forwarder.is_alive(leader_id):
            self._failed_probes = 0
            return
        self._failed_probes += 1
        if self._failed_probes == FAILED_PROBES_MIN and (alarm := self.alarm()) is not None:
            _log.warning("cannot reach the leader", reason=alarm)

    def alarm(self) -> str | None:
        leader_id = self._replica.leader_id
        if leader_id is None or leader_id != self._leader_id or self._failed_probes < FAILED_PROBES_MIN:
            return None
        return (
            f"the leader, {leader_id}, does not answer at {self._forwarder.url_of_node(leader_id)}, so this "
            "node cannot forward writes and strong reads: check the network and the certificates; if no "
            f"node reaches that address, stop {leader_id}, so that another node leads"
        )
