"""Ledgers that take the steps of a move while clients write to them.

Expected: the shared journal ends at the size with which the move was committed, after every acknowledged
write. Only erasures and seals follow, and an erasure that is repeated at the source lasts.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from chaos.checkers.anomaly import Anomaly
from chaos.trials.trial import GaveUp, Nodes, again_and_again, nodes_at, until

_LEDGERS_MAX = 20
_WRITERS = 3
_WRITE_PAUSE_S = 0.02
_STEP_S = 1.0


class Moves:
    """One ledger after another is paused, resumed, paused again and given up."""

    name = "moves"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._ledger = "trial-moves-0"
        self._acknowledged_seqs: Counter[str] = Counter()
        self._committed_sizes: dict[str, int] = {}
        self._erasure_statuses: dict[str, int] = {}
        self.judged = 0

    async def work(self, stopped: asyncio.Event) -> None:
        async with nodes_at(self._endpoints, self._rng) as nodes, asyncio.TaskGroup() as tasks:
            tasks.create_task(until(stopped, self._move_all(nodes)))
            for _ in range(_WRITERS):
                tasks.create_task(
                    again_and_again(stopped, partial(self._write, nodes), _WRITE_PAUSE_S, self._rng)
                )

    async def _write(self, nodes: Nodes) -> None:
        name = self._ledger
        written = await nodes.done("PUT", f"{name}/tables/t/documents/k", {})
        self._acknowledged_seqs[name] = max(self._acknowledged_seqs[name], written["seq"])

    async def _move_all(self, nodes: Nodes) -> None:
        for number in range(_LEDGERS_MAX):
            name = self._ledger = f"trial-moves-{number}"
            await nodes.create(name, "t")
            await nodes.insist("PUT", f"{name}/tables/t/documents/erased", {})
            for state in ("live", "paused", "live", "paused", "committed", "moved"):
                size = (await nodes.insist("GET", name))["size"]
                if state == "committed":
                    await nodes.insist("GET", f"{name}/blocks/{size - 1}?proof=true")  # Waits for a seal.
                    size = (await nodes.insist("GET", name))["size"]
                await nodes.insist("PUT", f"{name}/move", {"state": state, "target": "other", "size": size})
                if state == "committed":
                    self._committed_sizes[name] = size
                await asyncio.sleep(self._rng.uniform(0, _STEP_S))
            with suppress(GaveUp):
                erasure = {"table": "t", "key": "erased", "versions": "all", "reason": "trial"}
                answer = await nodes.ask("POST", f"{name}/erasures", erasure, {"Stele-Repeat": "true"})
                self._erasure_statuses[name] = answer.status

    async def judge(self) -> list[Anomaly]:
        found = []
        async with nodes_at(self._endpoints, self._rng) as nodes:
            for name, size in self._committed_sizes.items():
                self.judged += 1
                info, seq = (await nodes.patiently(name)).body, self._acknowledged_seqs[name]
                later = [await nodes.patiently(f"{name}/blocks/{each}") for each in range(size, info["size"])]
                has_written = any(each.body["revisions"] for each in later)
                if has_written or seq >= size or info.get("departure", {}).get("size") != size:
                    what = f"it has moved with {size} blocks, has acknowledged block {seq}, and is now {info}"
                    found.append(Anomaly("a moved ledger takes writes", what))
            for name, status in self._erasure_statuses.items():
                seq = (await nodes.patiently(name)).body["size"] - 1
                read = await nodes.patiently(f"{name}/tables/t/documents/erased?as_of_seq={seq}")
                if read.status != 410:
                    what = f"{name} has answered an erasure with {status}, and a read with {read.status}"
                    found.append(Anomaly("what was erased is gone", what))
        return found
