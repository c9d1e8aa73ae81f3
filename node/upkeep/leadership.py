"""Decline leadership while this node has a fault.

For example, clients could not verify the writes of a leader that lacks the log key. The node also notifies
the others that it declines leadership, so that none transfers it to this node.

A leader with a slow disk hands over to a faster voter, but does not decline: it is better than no leader.

A node with an open contradiction declines too, but campaigns after three election timeouts without a leader.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable

import structlog

from consensus.errors import ConsensusError
from consensus.replica import Replica

_log = structlog.get_logger("node.leadership")

CHECK_PERIOD_S = 1.0

SLOW_DISK_PAUSE_S = 300.0
"""The minimum time between leadership transfers because of a slow disk.

Leading adds I/O, so the next leader's disk may become slow too.
"""

SLOW_DISK_RETRY_S = 10.0
"""Wait before retrying a failed leadership transfer for a slow disk, since each attempt stalls writes."""


class Leadership:
    """Background task that refuses or gives up the leadership while this node has a fault.

    Each of `faults` returns why this node should not lead, or None. `is_in_doubt` returns whether this node's
    journal may be wrong. Such a node becomes leader only if no other node does. Doubt alone does not make a
    leader step down, because the other nodes may be the wrong ones.
    """

    def __init__(
        self,
        replica: Replica,
        *faults: Callable[[], str | None],
        is_in_doubt: Callable[[], bool] = lambda: False,
    ) -> None:
        self._is_in_doubt = is_in_doubt
        self._replica = replica
        self._faults = faults
        self._keep_until_s = -math.inf

    async def run(self) -> None:
        declined = False
        while True:
            fault = next(filter(None, (find() for find in self._faults)), None)
            declines = fault is not None
            if declines != declined:
                if declines:
                    _log.warning("declining leadership", reason=fault)
                else:
                    _log.info("accepting leadership again")
            self._replica.decline_leadership(declines)
            self._replica.lead_as_last_resort(self._is_in_doubt())
            declined = declines
            if declines and self._replica.is_leader:
                await self._hand_over()
            else:
                await self.leave_slow_disk(asyncio.get_running_loop().time())
            await asyncio.sleep(CHECK_PERIOD_S)

    async def leave_slow_disk(self, now_s: float) -> None:
        """Transfer the leadership to a voter with a much faster disk, if there is one."""
        faster_ids = self._replica.faster_voter_ids
        if not faster_ids or now_s < self._keep_until_s:
            return
        _log.warning("this leader's disk is slow", faster=faster_ids)
        self._keep_until_s = now_s + SLOW_DISK_RETRY_S
        for target_id in faster_ids:
            # On a slow disk, a transfer may time out although it has worked.
            if await self._hand_over(target_id) or not self._replica.is_leader:
                self._keep_until_s = now_s + SLOW_DISK_PAUSE_S
                return

    async def _hand_over(self, target_id: str | None = None) -> bool:
        try:
            _log.warning("leadership transferred", to=await self._replica.transfer_leadership(target_id))
        except ConsensusError as error:
            _log.debug("could not transfer leadership", reason=str(error))
            return False
        return True
