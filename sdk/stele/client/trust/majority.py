"""Get receipts cosigned by a majority of voters, even if the client's policy requires no cosigners.

The people who verify a receipt usually require a majority.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextvars import ContextVar

from stele.client.errors import SteleError, Unavailable
from stele.client.transport.http import Request, Transport, routed_to
from stele.common.observer import log_warning
from stele.verify.errors import VerificationError
from stele.verify.note import VerifierKey
from stele.wire.cluster import ClusterKeys, ClusterStatus
from stele.wire.majority import majority_of

MAJORITY_TIMEOUT_S = 6.0
"""Timeout for fetching the voting nodes' keys. It slightly exceeds a node's own wait for cosignatures."""

AWAITED_MAJORITY: ContextVar[Mapping[str, str] | None] = ContextVar("awaited majority", default=None)
"""Query parameters that ask for a majority's cosignatures. Set while the current task builds a receipt."""


class MajorityMissing(Exception):
    """No majority of voting nodes cosigned a receipt. Not a SteleError, so that no read retries it."""


async def with_majority(transport: Transport, ledger: str, make: Callable[[], Awaitable[bytes]]) -> bytes:
    """Make a receipt cosigned by a majority of voting nodes. If that fails, drop the requirement and warn."""
    try:
        return await _cosigned(transport, ledger, make)
    except MajorityMissing as error:
        reason = str(error)
    receipt = await make()
    log_warning(
        f"the receipt may lack the cosignatures of a majority of the replicas ({reason}). A policy that "
        "demands them then refuses it: get it again later, with that policy"
    )
    return receipt


async def _cosigned(transport: Transport, ledger: str, make: Callable[[], Awaitable[bytes]]) -> bytes:
    try:
        async with asyncio.timeout(MAJORITY_TIMEOUT_S):
            token = AWAITED_MAJORITY.set(await _majority_query(transport, ledger))
    except (SteleError, VerificationError, TimeoutError) as error:
        raise MajorityMissing(f"cannot read the voters' keys: {str(error) or 'timed out'}") from error
    try:
        return await make()
    except Unavailable as error:
        if transport.timeout_s > MAJORITY_TIMEOUT_S:
            raise
        raise MajorityMissing(str(error)) from error  # The deadline has ended the node's wait.
    finally:
        AWAITED_MAJORITY.reset(token)


async def _majority_query(transport: Transport, ledger: str) -> dict[str, str]:
    """Query parameters that make a node wait for cosignatures from a majority of the voting nodes."""
    headers = routed_to(ledger)
    status = (await transport.call(Request("GET", "/v1/cluster", headers=headers))).decode(ClusterStatus)
    keys = (await transport.call(Request("GET", "/v1/cluster/keys", headers=headers))).decode(ClusterKeys)
    voters = {each.id for each in status.members if each.voter}
    active = {
        each.node: [*map(VerifierKey.parse, each.verifier_keys)]
        for each in keys.replicas
        if each.state == "active" and each.node in voters
    }
    count, cosigners = majority_of(voters, active)
    return {"cosignatures": str(count)} | ({"cosigners": cosigners} if cosigners else {})
