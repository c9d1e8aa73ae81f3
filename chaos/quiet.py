"""Count the tasks and descriptors of idle nodes, before the load and after the run."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Collection

import aiohttp

from chaos import limits
from chaos.checkers import leaks
from chaos.checkers.leaks import AtRest
from chaos.lab.access import HEADERS
from chaos.lab.node import Node

_TASKS = re.compile(rb"^stele_asyncio_tasks ([0-9.e+]+)$", re.MULTILINE)


async def held_at_rest(nodes: Collection[Node]) -> dict[str, AtRest]:
    """By node id. Nodes that do not answer are left out."""
    timeout = aiohttp.ClientTimeout(total=limits.ADMINISTRATION_TIMEOUT_S)
    held: dict[str, AtRest] = {}
    for node in nodes:
        try:
            url = f"{node.http}/metrics"
            async with aiohttp.request("GET", url, timeout=timeout, headers=HEADERS) as answer:
                found = _TASKS.search(await answer.read())
            if found is not None and (pid := node.pid) is not None:
                held[node.id] = leaks.at_rest(pid, tasks=int(float(found[1])))
        except (aiohttp.ClientError, TimeoutError, OSError):
            continue
    return held


async def held_in_the_end(nodes: Collection[Node], before: dict[str, AtRest]) -> dict[str, AtRest]:
    """Like `held_at_rest`, but waits until no node holds more than it may, compared with `before`.

    Waits at most QUIET_TIMEOUT_S, in which nodes finish pending work and close idle connections.
    """
    deadline_s = time.monotonic() + limits.QUIET_TIMEOUT_S
    while True:
        after = await held_at_rest(nodes)
        whole = len(after) == len(nodes) and not leaks.check_rest(before, after)
        if whole or time.monotonic() > deadline_s:
            return after
        await asyncio.sleep(limits.POLL_S)
