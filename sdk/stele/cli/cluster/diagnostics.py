"""Gathers what the members report about themselves, for stele cluster check."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TypeVar

from stele.cli.cluster.metric_samples import Sample, parse_samples
from stele.cli.options.connection import Connection
from stele.cli.options.member_addresses import with_reachable_addresses
from stele.client import Client, ClusterStatus, MemberStatus, SteleError, Unavailable
from stele.wire.access import Whoami
from stele.wire.cluster import Readiness

_TIMEOUT_S = 10.0
T = TypeVar("T")


@dataclass(frozen=True)
class NodeReport:
    """A node's responses to the diagnostic requests. A field holds the error if its request failed."""

    version: str | SteleError
    whoami: Whoami | SteleError
    readiness: Readiness | SteleError
    metrics: list[Sample] | SteleError

    def shareable(self) -> dict[str, object]:
        """The report without texts of alarms and errors, which can quote settings."""
        alarms = self.readiness if isinstance(self.readiness, SteleError) else self.readiness.alarm_codes
        parts = {"version": self.version, "alarm_codes": alarms, "metrics": self.metrics}
        return {
            name: {"error": part.slug or type(part).__name__} if isinstance(part, SteleError) else part
            for name, part in parts.items()
        }


@dataclass(frozen=True)
class Diagnostics:
    at: datetime
    status: ClusterStatus
    nodes: dict[str, NodeReport]


async def gather_diagnostics(connection: Connection, status: ClusterStatus) -> Diagnostics:
    """Ask all members at once. Failed requests are part of the result."""
    members = (await with_reachable_addresses(connection, status)).members
    reports = await asyncio.gather(*(_report(connection, each) for each in members))
    nodes = {member.id: report for member, report in zip(members, reports, strict=True)}
    return Diagnostics(datetime.now(UTC), status, nodes)


async def _report(connection: Connection, member: MemberStatus) -> NodeReport:
    async with connection.open_one(member.http, timeout_s=min(_TIMEOUT_S, connection.timeout_s)) as client:
        if error := await _or_error(_confirm_node(client, member)):
            return NodeReport(error, error, error, error)
        version, whoami, readiness, metrics = await asyncio.gather(
            _or_error(client.server_version()),
            _or_error(client.whoami()),
            _or_error(client.readiness()),
            _or_error(client.metrics()),
        )
    if isinstance(metrics, SteleError):
        # /readyz hides its alarms from a caller who may not read metrics.
        return NodeReport(version, whoami, metrics if readiness == Readiness() else readiness, metrics)
    return NodeReport(version, whoami, readiness, parse_samples(metrics))


async def _confirm_node(client: Client, member: MemberStatus) -> None:
    node = (await client.cluster()).node
    if node != member.id:
        raise Unavailable(f"{member.http} leads to {node}, not to {member.id}")


async def _or_error(call: Awaitable[T]) -> T | SteleError:
    try:
        return await call
    except SteleError as error:
        return error
