"""Faults of wall clocks. The monotonic clocks stay right."""

from __future__ import annotations

import time
from email.utils import parsedate_to_datetime

import aiohttp

from chaos.faults.fault import took_effect
from chaos.lab.clock import Clock
from chaos.lab.cluster import Cluster
from chaos.lab.node import Node
from node.fatal import RETRY_EXIT_CODE

_ANSWER_TIMEOUT_S = 5.0
_YEAR_S = 365 * 86_400
OFFSETS_S = (-10 * _YEAR_S, -3600, -60, 60, 3600, 10 * _YEAR_S)


class ClockSkew:
    """The wall clock of a node jumps by `offset_s` while it leads, and back when it is healed.

    A node may stop itself because its clock is wrong (docs/runbooks/README.md, status 1). As a supervisor
    does, heal starts it again.
    """

    kind = "clock skew"

    def __init__(self, cluster: Cluster, node: Node, clock: Clock, offset_s: int) -> None:
        self.targets = (node.id,)
        self._cluster = cluster
        self._node = node
        self._clock = clock
        self._offset_s = offset_s
        self._evidence = ""

    async def inject(self) -> None:
        # With a clock that is off by years, its certificates are not valid and it does not start.
        await took_effect(self._node.serves)
        # If the transfer fails, the clock is skewed anyway.
        await self._cluster.ask("POST", self._node, "/v1/cluster/transfer", {"target": self._node.id})
        self._clock.set(self._offset_s)
        await took_effect(self._noticed)

    async def _noticed(self) -> bool:
        if self._node.exit_code == RETRY_EXIT_CODE:
            self._evidence = "it stopped itself"
            return True
        found_s = await self._skew_s()
        # A slow answer seems to come from a clock that is behind.
        if found_s is None or abs(found_s - self._offset_s) > abs(self._offset_s) / 2:
            return False
        self._evidence = f"its answers were dated {found_s:+.0f} s"
        return True

    async def heal(self) -> str:
        self._clock.set(0)
        if self._node.exit_code == RETRY_EXIT_CODE:
            await self._node.start()
        return self._evidence

    async def _skew_s(self) -> float | None:
        """How far the Date of an answer is from our own clock."""
        url = f"{self._node.http}/livez"
        try:
            async with aiohttp.request(
                "GET", url, timeout=aiohttp.ClientTimeout(total=_ANSWER_TIMEOUT_S)
            ) as answer:
                return parsedate_to_datetime(answer.headers["Date"]).timestamp() - time.time()
        except (aiohttp.ClientError, TimeoutError, KeyError, ValueError):
            return None
