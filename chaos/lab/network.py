"""The interface of a simulated network; `namespaces.py` and `proxies.py` implement it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Protocol

import msgspec

Link = tuple[str, str]
"""A directed link: sender and receiver, each the id of a node or CLIENTS."""

CLIENTS = "clients"


def between_zones(zones: Mapping[str, str]) -> list[Link]:
    """The links between nodes of different zones."""
    return [(source, target) for source in zones for target in zones if zones[source] != zones[target]]


class Shape(msgspec.Struct, frozen=True, kw_only=True):
    """How the frames of one direction of a link are disturbed; by default not at all."""

    delay_s: float = 0.0
    jitter_s: float = 0.0
    """Up to this much more delay, drawn for each frame, so that frames overtake each other."""
    duplicate_percent: int = 0
    hurry_percent: int = 0
    """Share of frames that are sent without delay and so overtake earlier ones."""
    lose_percent: int = 0
    bytes_per_s: float | None = None


class Told(msgspec.Struct, frozen=True, kw_only=True):
    """What was done to frames since the last change, as evidence."""

    carried: int = 0
    late_s: float = 0.0
    """The sum of all delays."""
    duplicated: int = 0
    overtaken: int = 0
    lost: int = 0

    def plus(self, other: Told) -> Told:
        return Told(
            carried=self.carried + other.carried,
            late_s=self.late_s + other.late_s,
            duplicated=self.duplicated + other.duplicated,
            overtaken=self.overtaken + other.overtaken,
            lost=self.lost + other.lost,
        )


class Network(Protocol):
    """The links between nodes and clients. Each call replaces all earlier faults of its kind.

    Messages between zones can have a latency even without faults.
    """

    async def start(self) -> None: ...

    async def stop(self) -> None:
        """Removes everything that was created. Safe to call twice."""
        ...

    async def add(self, node_id: str, zone: str) -> None:
        """Adds a node to a new or existing zone."""
        ...

    def address(self, node_id: str) -> str:
        """The address on which a node's servers listen."""
        ...

    def dial(self, source: str, target: str) -> str:
        """The address at which `source`, a node or CLIENTS, reaches the servers of `target`."""
        ...

    def command(self, node_id: str, command: list[str]) -> list[str]:
        """The command line that runs `command` in the node's network."""
        ...

    async def block(self, links: Iterable[Link]) -> None:
        """Drops everything on these links; unblocks all others."""
        ...

    async def lose(self, links: Iterable[Link], percent: int) -> None:
        """Drops this share of packets on these links, in addition to links that are blocked."""
        ...

    async def shape(self, links: Iterable[Link], shape: Shape) -> None:
        """Applies `shape` to these links between nodes, and none to all others."""
        ...

    async def told(self) -> Told:
        """What was done to the frames of shaped links since the last change, as evidence."""
        ...

    @property
    def reorders(self) -> bool:
        """Whether this network can duplicate and reorder frames."""
        ...

    async def dropped(self) -> int:
        """Packets dropped or delayed since the last change, as evidence that a fault took effect."""
        ...
