"""Lets voters take turns at rewriting files after erasures, so that a majority stays fast.

This is Raymond's algorithm for k-mutual exclusion, which needs no leader; k is (voters - 1) // 2. A node asks
all other voters for permission, and begins once fewer than k permissions are missing. A voter gives
permission unless it is rewriting, or has asked earlier. Turns only serve speed, so a node does not wait for
voters that are silent or of an older version.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import structlog

from consensus.replica import Replica
from node.notices import PermitAnswered, PermitAsked, decode_notice, encode_notice, is_about_permits

ASK_INTERVAL_S = 0.5
"""How often a node asks the voters again for its turn to purge erased data, since messages may be lost."""

SILENCE_S_MAX = 5.0

WAIT_S_MAX = 3_600.0
"""The longest wait for a turn to purge erased data, so that a hung node cannot block the others forever."""

_log = structlog.get_logger("node.erasing")


class ErasurePermits:
    """Takes turns with the other voters at rewriting database files to purge erased data.

    Belongs to one event loop.
    """

    def __init__(self, node_id: str, replica: Replica) -> None:
        self._node_id = node_id
        self._replica = replica
        self._clock = asyncio.get_running_loop().time
        self._highest_ticket = 0
        self._ticket: int | None = None
        """This node's number in the queue to purge erased data; None while idle. Lower numbers go first."""
        self._is_rewriting = False
        self._asked_s = 0.0
        self._agreed: set[str] = set()
        self._refused_s: dict[str, float] = {}
        """When each voter last refused this node a turn to purge erased data."""
        self._deferred: dict[str, int] = {}
        """Peers that wait for this node's permission to purge erased data: {voter id: number in queue}."""
        self._answered = asyncio.Event()

    def awaited_ids(self) -> list[str]:
        """The voters whose permission this node awaits before purging erased data from its disk.

        Voters take turns at purging, so that a majority stays fast.
        """
        voter_ids, since_s = self._replica.membership.voter_ids, self._clock() - SILENCE_S_MAX
        if self._ticket is None or self._is_rewriting or self._node_id not in voter_ids:
            return []
        asked = voter_ids.intersection(self._replica.peers_with(revision=1)) - self._agreed
        ahead = [each for each in asked if self._refused_s.get(each, self._asked_s) > since_s]
        return sorted(ahead) if len(ahead) >= (len(voter_ids) - 1) // 2 else []

    @asynccontextmanager
    async def permit(self) -> AsyncIterator[None]:
        """Wait until the other voters let this node purge erased data; keep that turn within the context."""
        self._ticket = self._highest_ticket = self._highest_ticket + 1
        self._asked_s, self._agreed, self._refused_s = self._clock(), set(), {}
        try:
            await self._wait(self._ticket)
            self._is_rewriting = True
            yield
        finally:
            self._ticket, self._is_rewriting = None, False
            while self._deferred:
                self._answer(*self._deferred.popitem())

    async def _wait(self, ticket: int) -> None:
        while awaited_ids := self.awaited_ids():
            if self._clock() >= self._asked_s + WAIT_S_MAX:
                _log.warning("clearing erased contents out of turn", still_clearing=awaited_ids)
                return
            self._answered.clear()
            for peer_id in awaited_ids:
                self._replica.notify(peer_id, encode_notice(PermitAsked(ticket)))
            with suppress(TimeoutError):
                async with asyncio.timeout(ASK_INTERVAL_S):
                    await self._answered.wait()

    def take(self, peer_id: str, body: bytes) -> None:
        """Handle a peer's request or response about a turn to purge erased data. Ignores other messages."""
        notice = decode_notice(peer_id, body) if is_about_permits(body) else None
        if isinstance(notice, PermitAsked):
            self._highest_ticket = max(self._highest_ticket, notice.ticket)
            self._answer(peer_id, notice.ticket)
        elif isinstance(notice, PermitAnswered) and notice.ticket == self._ticket:
            if notice.agrees:
                self._agreed.add(peer_id)
                self._answered.set()
            else:
                self._refused_s[peer_id] = self._clock()

    def _answer(self, peer_id: str, ticket: int) -> None:
        is_earlier = self._ticket is not None and (self._ticket, self._node_id) < (ticket, peer_id)
        agrees = not self._is_rewriting and not is_earlier
        if agrees:
            # A voter that has restarted may overtake this node, although it had agreed before.
            self._agreed.discard(peer_id)
            self._refused_s[peer_id] = self._clock()
        else:
            self._deferred[peer_id] = ticket
        self._replica.notify(peer_id, encode_notice(PermitAnswered(ticket, agrees)))
