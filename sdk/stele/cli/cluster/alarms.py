"""Alarms of all members. Each node knows only its own."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from itertools import chain

from stele.cli.options.connection import Connection
from stele.cli.options.member_addresses import with_reachable_addresses
from stele.client import ClusterStatus, MemberStatus, SteleError

_TIMEOUT_S = 5.0


def member_alarms(connection: Connection, status: ClusterStatus) -> list[str]:
    """The alarms of each member, or why they are unknown."""
    with ThreadPoolExecutor(1) as thread:  # The caller's thread may have an event loop.
        return thread.submit(asyncio.run, _member_alarms(connection, status)).result()


async def _member_alarms(connection: Connection, status: ClusterStatus) -> list[str]:
    async def of(member: MemberStatus) -> list[str]:
        try:
            async with connection.open_one(member.http, timeout_s=_TIMEOUT_S) as client:
                alarms = await client.alarms()
                if not alarms:
                    await client.metrics()  # Raises Forbidden, where `alarms` would show none.
                return [f"{member.id}: {each}" for each in alarms]
        except SteleError as error:
            return [f"{member.id}: its alarms are unknown: {error}"]

    status = await with_reachable_addresses(connection, status)
    return list(chain.from_iterable(await asyncio.gather(*map(of, status.members))))
