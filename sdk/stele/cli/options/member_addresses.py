"""Addresses of members for a client outside their network, as with a forwarded port."""

from __future__ import annotations

import asyncio

from msgspec.structs import replace

from stele.cli.options.connection import Connection
from stele.client import ClusterStatus, MemberStatus, SteleError

_TIMEOUT_S = 2.0
_PROBES = 4
"""How many probes must reach the same node before an endpoint counts as that node's address.

A load balancer would spread them over several nodes.
"""


async def with_reachable_addresses(connection: Connection, status: ClusterStatus) -> ClusterStatus:
    """Return `status` with each unreachable member address replaced by the user's endpoint for that node."""
    advertised = {member.http.rstrip("/") for member in status.members}
    async with connection.open_async() as client:
        given = [url for url in client.endpoints if url not in advertised]
    nodes = await asyncio.gather(*(_only_node_at(connection, url) for url in given))
    url_of_node = dict(zip(nodes, given, strict=True))

    async def reachable(member: MemberStatus) -> MemberStatus:
        if member.id in url_of_node and await _node_at(connection, member.http) != member.id:
            return replace(member, http=url_of_node[member.id])
        return member

    return replace(status, members=await asyncio.gather(*map(reachable, status.members)))


async def _only_node_at(connection: Connection, url: str) -> str | None:
    nodes = set(await asyncio.gather(*(_node_at(connection, url) for _ in range(_PROBES))))
    return nodes.pop() if len(nodes) == 1 else None


async def _node_at(connection: Connection, url: str) -> str | None:
    try:
        async with connection.open_one(url, timeout_s=min(_TIMEOUT_S, connection.timeout_s)) as client:
            return (await client.cluster()).node
    except SteleError:
        return None
