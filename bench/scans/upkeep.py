"""Measures the work of an operator on one node: erasure, indexes, checks, backup, restart and verify."""

import json
import shutil
import signal
import statistics
from collections.abc import Awaitable, Callable
from itertools import islice
from time import perf_counter

from bench import limits
from bench.common import processes
from bench.common.connection import expect
from bench.common.nodes import Node
from bench.scans import auditing
from bench.scans.events import ACTOR, LEDGER, TABLE, Answers, events
from bench.scans.figures import CHECK, INDEX, Figures
from bench.scans.queries import QUERIES, run
from bench.scans.timing import attempt, timed

_ERASURE_WRITES = "erasing one document, MB written"
_WAIT = ("--wait", "--wait-s", limits.WAIT_S)


async def _erase(node: Node, answers: Answers, figures: Figures) -> None:
    """Erase documents one by one, each when the node has settled. The later steps do not read them."""
    count = sum(int(documents) for _, documents, _ in answers.by_action)
    keys = (each.key for each in events(count) if each.actor != ACTOR)
    written_mb, times_s, system = [], [], node.code.name
    with attempt(figures, system, _ERASURE_WRITES):
        await node.settle()
        for key in islice(keys, limits.SCANS_ERASURES):
            began_s, before_bytes = perf_counter(), processes.disk_written_bytes(node.pid)
            await node.stele("erasure", "create", LEDGER, TABLE, key, "--all", "--reason", "bench", *_WAIT)
            times_s.append(perf_counter() - began_s)
            await node.settle()
            written_mb.append((processes.disk_written_bytes(node.pid) - before_bytes) / 1e6)
        for case, values in ((_ERASURE_WRITES, written_mb), ("erasing one document, s", times_s)):
            note = "median of " + ", ".join(f"{each:.1f}" for each in values)
            figures.add(system, case, statistics.median(values), note)


async def _build_index(node: Node, answers: Answers, figures: Figures) -> None:
    with timed(figures, node, INDEX):
        await node.stele("index", "create", LEDGER, TABLE, "actor", *_WAIT)
        async with node.client() as client:
            await run(client.ledger(LEDGER), QUERIES["filter"], answers, node.code.name)


async def _preview(node: Node, answers: Answers, figures: Figures) -> None:
    selection = ("--where", f"actor = '{ACTOR}'", "--reason", "bench")
    with timed(figures, node, "preview of a subject's erasure, s"):
        listed = await node.stele("erasure", "subject", LEDGER, *selection, "--preview", "--output", "json")
        expect([[str(len(json.loads(listed)))]], answers.of_actor)


async def _add_check(node: Node, answers: Answers, figures: Figures) -> None:
    with timed(figures, node, CHECK):
        await node.stele("query", LEDGER, f"ALTER TABLE {TABLE} ADD CONSTRAINT positive CHECK (amount >= 0)")


async def _back_up(node: Node, answers: Answers, figures: Figures) -> None:
    place = node.folder / "backup"
    place.mkdir()
    with timed(figures, node, "backup, s"):
        await node.stele("backup", "create", place)
    shutil.rmtree(place)


async def _restart(node: Node, answers: Answers, figures: Figures) -> None:
    node.stop(signal.SIGKILL)
    began_s = perf_counter()
    await node.start()
    figures.add(node.code.name, "start after a kill, s", perf_counter() - began_s)


STEPS: dict[str, Callable[[Node, Answers, Figures], Awaitable[None]]] = {
    "erase": _erase,
    "index": _build_index,
    "preview": _preview,
    "check": _add_check,
    "backup": _back_up,
    "restart": _restart,
    "verify": auditing.verify,
    "changes": auditing.changes,
    "fsck": auditing.fsck,
    "audit": auditing.audit,
}
"""In their order. The erasure comes first, so that it always meets the store as it was loaded."""
