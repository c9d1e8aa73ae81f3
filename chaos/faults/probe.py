"""A write that a fault makes itself, because the clients may have stopped."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence

from chaos import limits
from chaos.lab.cluster import Answer, Cluster
from chaos.lab.node import Node

_LEDGER = "/v1/ledgers/probes"
_TABLE = f"{_LEDGER}/tables/probes"


async def write_probe(cluster: Cluster, nodes: Sequence[Node]) -> str:
    """Writes a new document through `nodes`, and returns its path. Raises TimeoutError."""
    document = f"{_TABLE}/documents/{time.monotonic_ns()}"
    for path, body in ((_LEDGER, None), (_TABLE, None), (document, {"probe": True})):
        await _insist(cluster, nodes, "PUT", path, body)
    return document


async def has_probe(cluster: Cluster, document: str) -> bool:
    """Whether a strong read finds the document. Raises TimeoutError."""
    answer = await _insist(cluster, list(cluster.nodes.values()), "GET", document)
    return answer.status == 200


async def _insist(
    cluster: Cluster, nodes: Sequence[Node], method: str, path: str, body: Mapping[str, object] | None = None
) -> Answer:
    definite = (200, 404) if method == "GET" else (200, 201)
    last = None
    deadline_s = time.monotonic() + limits.CONVERGE_TIMEOUT_S
    while time.monotonic() < deadline_s:
        for node in nodes:
            answer = await cluster.request(method, node, path, body)
            if answer is not None and answer.status in definite:
                return answer
            last = answer or last
        await asyncio.sleep(limits.POLL_S)
    raise TimeoutError(f"{method} {path} failed for {limits.CONVERGE_TIMEOUT_S:.0f} s; last response: {last}")
