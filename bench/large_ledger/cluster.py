"""Measures three nodes: puts during long scans, and the replacement of a node under load."""

import asyncio
from collections.abc import Collection, Sequence
from contextlib import ExitStack
from time import perf_counter

from bench import limits
from bench.connection import Measurement, measure, request
from bench.documents import DOCUMENT_BYTES, key
from bench.large_ledger import queries
from bench.large_ledger.events import LEDGER, Answers
from bench.large_ledger.figures import CLUSTER_MEMORY, PUTS_RATIO, Figures
from bench.large_ledger.nodes import Node
from bench.large_ledger.stores import Store
from bench.large_ledger.timing import WrongAnswer, attempt

STEPS = ("puts", "replace")

_WRITTEN_TABLE = "transfers"
UNLIMITED_MIB_S = 10_000
_REPLACE = "three nodes: replacing a node under load, s"


async def run(store: Store, steps: Collection[str], answers: Answers, figures: Figures) -> None:
    """Add two members to a copy of the store. All nodes and the generator share the machine.

    The first node sends its snapshots at full speed. Then a node with the default settings takes the lead.
    """
    async with store.node(catch_up_rate_mib_s=UNLIMITED_MIB_S) as first:
        with ExitStack() as stack:
            leader, third, new = (
                stack.enter_context(Node(first.code, first.folder / name, first.log_key_file, name))
                for name in ("n1", "n2", "n3")
            )
            began_s = perf_counter()
            await asyncio.gather(*(start_joining(each, first) for each in (leader, third)))
            for each in (leader, third):
                await first.stele("cluster", "add", each.id, *addresses(each), "--promote")
            figures.add(first.code.name, "three nodes: adding two at full speed, s", perf_counter() - began_s)
            async with first.client() as client:
                await client.ledger(LEDGER).create_table(_WRITTEN_TABLE)
                await client.transfer_leadership(leader.id)
            nodes = [first, leader, third]
            await asyncio.gather(*(each.settle() for each in nodes))
            path = f"/v1/ledgers/{LEDGER}/tables/{_WRITTEN_TABLE}/documents"
            puts = [request("PUT", f"{path}/{key(number)}", DOCUMENT_BYTES) for number in range(limits.KEYS)]
            if "puts" in steps:
                await _puts_during_scans(leader, puts, answers, figures)
            if "replace" in steps:
                nodes.append(new)
                await _replace(leader, first, new, puts, answers, figures)
            note = ", ".join(f"{each.id} {each.memory_bytes() / 1e6:.0f}" for each in nodes)
            figures.add(
                first.code.name, CLUSTER_MEMORY, max(each.memory_bytes() for each in nodes) / 1e6, note
            )


async def start_joining(node: Node, member: Node) -> None:
    await node.start(join=True, peers=[member.peer, node.peer])


def addresses(node: Node) -> tuple[str, ...]:
    raft, http = (f"{each.host}:{each.port}" for each in (node.raft, node.http))
    return "--zone", f"zone-{node.id}", "--raft", raft, "--http", http


async def _puts_during_scans(leader: Node, puts: Sequence[bytes], answers: Answers, figures: Figures) -> None:
    system, seconds = leader.code.name, limits.LARGE_LEDGER_PUTS_S

    async def scan() -> None:
        async with leader.client() as client:
            end_s = perf_counter() + seconds
            while perf_counter() < end_s:
                await queries.run(client.ledger(LEDGER), queries.QUERIES["sum"], answers, system)

    with attempt(figures, system, PUTS_RATIO):
        await measure(leader.http, puts, connections=1, seconds=limits.LARGE_LEDGER_SLICE_S)  # Warm up.
        usual = await measure(leader.http, puts, connections=1, seconds=seconds)
        _add_puts(figures, system, "usually", usual)
        scanning = asyncio.create_task(scan())
        during = await _puts_until_done(scanning, leader, puts, connections=1)
        _add_puts(figures, system, "during scans", during)
        scanning.result()
        figures.add(system, PUTS_RATIO, during.percentile_ms(99) / usual.percentile_ms(99))


async def _replace(
    leader: Node, old: Node, new: Node, puts: Sequence[bytes], answers: Answers, figures: Figures
) -> None:
    system = leader.code.name
    await start_joining(new, leader)
    with attempt(figures, system, _REPLACE):
        replacing = asyncio.create_task(leader.stele("cluster", "replace", old.id, new.id, *addresses(new)))
        during = await _puts_until_done(replacing, leader, puts, limits.LARGE_LEDGER_REPLACE_CONNECTIONS)
        replacing.result()
        _add_puts(figures, system, "during the replacement", during)
        async with new.client() as client:
            ledger = client.ledger(LEDGER)
            await queries.run(ledger, queries.QUERIES["newest"], answers, system, consistency="snapshot")
        source = "a snapshot" if new.snapshots() else "the log"
        figures.add(system, _REPLACE, during.elapsed_s, f"from {source}; no put failed")


async def _puts_until_done(
    work: asyncio.Task[object], leader: Node, puts: Sequence[bytes], connections: int
) -> Measurement:
    result = Measurement()
    try:
        while not work.done():
            done = len(result.latencies_s) % len(puts)
            further = [*puts[done:], *puts[:done]]
            seconds = limits.LARGE_LEDGER_SLICE_S
            result.add(await measure(leader.http, further, connections=connections, seconds=seconds))
    finally:
        work.cancel()
    return result


def _add_puts(figures: Figures, system: str, when: str, puts: Measurement) -> None:
    """Raises WrongAnswer if a put has failed. The generator does not retry."""
    note = f"{puts.answered_per_s:,.0f} a second, the slowest {puts.percentile_ms(100):.0f} ms"
    figures.add(system, f"three nodes: p99 of puts {when}, ms", puts.percentile_ms(99), note)
    if puts.refused:
        raise WrongAnswer(f"{puts.refused} puts failed {when}: {puts.first_refusal[-200:]}")
