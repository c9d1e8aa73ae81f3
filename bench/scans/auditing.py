"""Measures the time and the memory of an auditor's commands."""

from collections.abc import Iterator
from contextlib import contextmanager
from time import perf_counter

from bench.common.nodes import Node
from bench.scans.events import LEDGER, Answers
from bench.scans.figures import Figures
from bench.scans.timing import attempt, timed

_NEW_BLOCKS = 1_000


@contextmanager
def _measured(figures: Figures, node: Node, case: str) -> Iterator[None]:
    with timed(figures, node, f"{case}, s"):
        yield
        figures.add(node.code.name, f"{case}: memory, MB", node.command_memory_bytes / 1e6)


async def verify(node: Node, answers: Answers, figures: Figures) -> None:
    with _measured(figures, node, "stele verify"):
        await node.stele("verify", LEDGER)


async def audit(node: Node, answers: Answers, figures: Figures) -> None:
    command = ("audit", LEDGER, "--copy", node.folder / "copy")
    with _measured(figures, node, "first audit"):
        await node.stele(*command)
    async with node.client() as client:
        ledger = client.ledger(LEDGER)
        await ledger.create_table("later")
        for number in range(_NEW_BLOCKS):
            await ledger.put("later", str(number), {"number": number})
    await node.settle()
    with _measured(figures, node, f"audit of {_NEW_BLOCKS:,} new blocks"):
        await node.stele(*command)


async def changes(node: Node, answers: Answers, figures: Figures) -> None:
    with _measured(figures, node, "stele changes --by"):
        await node.stele("changes", LEDGER, "--by", "nobody", "--since", "3650d")


async def fsck(node: Node, answers: Answers, figures: Figures) -> None:
    node.stop()
    with attempt(figures, node.code.name, "steled fsck, s"):
        began_s = perf_counter()
        await node.steled("fsck", node.data)
        figures.add(node.code.name, "steled fsck, s", perf_counter() - began_s)
        figures.add(node.code.name, "steled fsck: memory, MB", node.command_memory_bytes / 1e6)
    await node.start()
