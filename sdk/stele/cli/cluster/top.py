"""stele top: live metrics of the cluster."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from dataclasses import dataclass, field
from typing import Annotated

from cyclopts import Parameter
from cyclopts.validators import Number
from rich.box import SIMPLE_HEAD
from rich.console import Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from stele.cli.cluster.metric_samples import parse_samples
from stele.cli.options.connection import CONNECTION, Connection
from stele.cli.options.member_addresses import with_reachable_addresses
from stele.cli.terminal.keyboard import on_key
from stele.client import Client, ClusterStatus, Forbidden, SteleError
from stele.wire.cluster import MemberStatus

_WRITES = frozenset(("PUT", "POST", "DELETE"))
_LEADER_TIMEOUT_S = 3.0


@dataclass
class _Reading:
    """One node's metrics. `buckets` counts requests by their maximum duration in seconds."""

    at_s: float
    disk_free_bytes: float = 0.0
    clock_offset_s: float = 0.0
    requests: Counter[str] = field(default_factory=Counter)
    buckets: Counter[float] = field(default_factory=Counter)

    @classmethod
    def parse(cls, text: str, at_s: float) -> _Reading:
        """Parse metrics in the text format of Prometheus."""
        found = cls(at_s)
        for name, labels, value in parse_samples(text):
            if name == "stele_disk_free_bytes":
                found.disk_free_bytes = value
            elif name == "stele_clock_offset_seconds":
                found.clock_offset_s = value
            elif name.startswith("stele_http_request_seconds_") and labels["route"].startswith(
                "/v1/ledgers/"
            ):
                kind = "writes" if labels["method"] in _WRITES else "reads"
                if name.endswith("_count"):
                    found.requests[kind] += int(value)
                elif name.endswith("_bucket"):
                    found.buckets[float(labels["le"])] += int(value)
        return found

    def rate(self, before: _Reading | None, kind: str) -> str:
        if before is None or self.at_s <= before.at_s:
            return "-"
        return f"{max(0, self.requests[kind] - before.requests[kind]) / (self.at_s - before.at_s):,.0f}"

    def slowest_s(self, before: _Reading | None) -> str:
        """Upper bound of the 99th percentile of request durations.

        It covers the time since the previous reading.
        """
        if before is None:
            return "-"
        counts = {le: self.buckets[le] - before.buckets[le] for le in sorted(self.buckets)}
        total = max(counts.values(), default=0)
        for le, count in counts.items():
            if total > 0 and count >= 0.99 * total:
                return f"{le * 1000:,.0f} ms"
        return "-"


def top(
    *,
    interval_s: Annotated[float, Parameter(validator=Number(gte=0.2))] = 2.0,
    rounds: Annotated[int | None, Parameter(validator=Number(gte=1))] = None,
    connection: Connection = CONNECTION,
) -> None:
    """Show nodes by zone, their throughput and their alarms, until q or Ctrl-C.

    With access control, it needs the role auditor on the cluster.

    Parameters
    ----------
    interval_s
        Seconds between updates.
    rounds
        End after this many updates; by default never.
    """
    asyncio.run(_show_until_quit(connection, interval_s, rounds))


async def _show_until_quit(connection: Connection, interval_s: float, rounds: int | None) -> None:
    showing = asyncio.create_task(_show(connection, interval_s, rounds))
    with on_key(b"qQ", showing.cancel):
        await asyncio.wait([showing])
    if not showing.cancelled():
        showing.result()


async def _show(connection: Connection, interval_s: float, rounds: int | None) -> None:
    before: dict[str, _Reading] = {}
    done = 0
    async with connection.open_async() as client:
        with Live(auto_refresh=False) as live:
            while rounds is None or done < rounds:
                if done:
                    await asyncio.sleep(interval_s)
                status = await with_reachable_addresses(connection, await _status(client))
                looks = await asyncio.gather(*(_look(connection, member) for member in status.members))
                live.update(_table(status, dict(looks), before), refresh=True)
                before = {node_id: reading for node_id, (reading, _) in looks if reading is not None}
                done += 1


async def _status(client: Client) -> ClusterStatus:
    """The leader's view of the cluster, or that of any node while there is no leader."""
    try:
        async with asyncio.timeout(_LEADER_TIMEOUT_S):
            return await client.cluster(consistency="strong")
    except (TimeoutError, SteleError):
        return await client.cluster()


async def _look(connection: Connection, member: MemberStatus) -> tuple[str, tuple[_Reading | None, str]]:
    """Poll a node. Return (member id, (its metrics or None, its alarms or the error message))."""
    reading = None
    try:
        async with connection.open_one(member.http, timeout_s=2.0) as client:
            reading = _Reading.parse(await client.metrics(), time.monotonic())
            return member.id, (reading, "; ".join(await client.alarms()))
    except Forbidden:
        raise
    except SteleError as error:
        return member.id, (reading, str(error))


def _table(
    status: ClusterStatus, looks: dict[str, tuple[_Reading | None, str]], before: dict[str, _Reading]
) -> Group:
    """A row for each node. Alarms follow below, because a column would be too narrow."""
    notes: list[Text] = []
    table = Table(
        title=f"{status.cluster}: leader {status.leader or 'none'}", expand=True, box=SIMPLE_HEAD, padding=0
    )
    for name in ("zone", "node", "role", "lag", "writes/s", "reads/s", "p99", "disk free", "clock"):
        table.add_column(name, overflow="fold")
    for member in sorted(status.members, key=lambda each: (each.zone, each.id)):
        reading, said = looks[member.id]
        if said:
            notes.append(Text(f"{member.id}: {said}", style="red" if reading is None else "yellow"))
        if reading is None:
            table.add_row(member.zone, member.id, "unreachable", *["-"] * 6, style="red")
            continue
        earlier = before.get(member.id)
        entries = "-" if member.lag is None else str(member.lag)
        table.add_row(
            member.zone,
            member.id,
            member.role,
            entries if member.lag_s is None else f"{member.lag_s:,.1f} s",
            reading.rate(earlier, "writes"),
            reading.rate(earlier, "reads"),
            reading.slowest_s(earlier),
            f"{reading.disk_free_bytes / 2**30:,.1f} GiB",
            f"{reading.clock_offset_s:+.3f} s",
            style="yellow" if said else "",
        )
    return Group(table, *notes)
