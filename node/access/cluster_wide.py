"""Enable access control on all nodes once one node has the setting `access_control`.

That node notifies the others, and the leader records it in the ledger $access (registry.py). From then on,
every node requires credentials, even if its own settings do not ask for them.
"""

from __future__ import annotations

import asyncio

import structlog

from consensus.errors import ConsensusError
from consensus.replica import Replica
from node.access.registry import AccessRefused, Registry
from node.ledger.committer import CommitError
from node.notices import AccessRequired, encode_notice

_log = structlog.get_logger("node.access")

_NOTICE = encode_notice(AccessRequired())
_RETRY_S = 1.0


class ClusterWide:
    """A background task that tells all nodes to enforce access control, until $access records the setting."""

    def __init__(self, registry: Registry, replica: Replica) -> None:
        self._registry = registry
        self._replica = replica
        replica.on_notice(self._take)

    def _take(self, _: str, body: bytes) -> None:
        if body == _NOTICE:
            self._registry.require()

    async def run(self) -> None:
        while not self._registry.is_recorded:
            if self._registry.is_required:
                self._replica.notify(None, _NOTICE)
                if self._replica.is_leader:
                    await self._record()
            await asyncio.sleep(_RETRY_S)

    async def _record(self) -> None:
        try:
            await self._registry.record()
        except (ConsensusError, CommitError, AccessRefused) as error:
            _log.info("could not record access control; retrying", reason=str(error))
