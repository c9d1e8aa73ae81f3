"""Measures sustained gets, puts and bulk loads on peers that already hold many documents."""

import asyncio
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import count, takewhile
from time import monotonic
from typing import Literal, NamedTuple

from bench import limits
from bench.common.connection import BenchmarkError, Measurement, keep_busy
from bench.common.report import Report, comparison, comparison_head
from bench.common.rounds import came_to_rest, in_turns
from bench.peers import footprint
from bench.peers.peer import Peer


class Plan(NamedTuple):
    documents: int
    seconds: float
    rounds: int


class Case(NamedTuple):
    name: Literal["linearizable get", "put", "documents in bulk"]
    connections: int
    seconds: float


@dataclass
class Result:
    """The rounds of one peer in one case."""

    total: Measurement = field(default_factory=Measurement)
    rates_per_s: list[float] = field(default_factory=list)
    others_cpu_s: float = 0.0


def cases_of(seconds: float) -> list[Case]:
    """The bulk load comes last, because it leaves the peers with different numbers of documents."""
    single_s = seconds * limits.PEERS_SINGLE_SHARE
    return [
        Case("linearizable get", 1, single_s),
        Case("linearizable get", limits.CONNECTIONS, seconds),
        Case("put", 1, single_s),
        Case("put", limits.CONNECTIONS, seconds),
        Case("documents in bulk", limits.PEERS_STREAMS, seconds),
    ]


async def run(peers: Sequence[Peer], plan: Plan, report: Report) -> None:
    """Fill the peers, and report each row as soon as it is measured."""
    for peer in peers:
        await load(peer, iter([range(1)]))
        await peer.check_document(0)
    await asyncio.gather(*(_fill(peer, plan.documents, report) for peer in peers))
    cases, names = cases_of(plan.seconds), [peer.name for peer in peers]
    new_keys = {peer: count(plan.documents, limits.PEERS_BATCH_DOCUMENTS) for peer in peers}
    footprints, notes = list[str](), list[str]()
    report(comparison_head("a second", names, *(f"{each}, p99 ms" for each in names)))
    for case in cases:
        if case is cases[-1]:
            footprints = await footprint.table(peers, plan.rounds, lambda at: _write_new(at, new_keys[at]))
        results = {peer: Result() for peer in peers}
        for peer in in_turns(peers, plan.rounds):
            await came_to_rest(peers, limits.SETTLING_S_MAX)
            result, others = results[peer], [each for each in peers if each is not peer]
            others_s = sum(each.processor_s() for each in others)
            await _turn(peer, case, plan.documents, new_keys[peer], result)
            result.others_cpu_s += sum(each.processor_s() for each in others) - others_s
        title, rates = f"{case.name}, connections: {case.connections}", [*results.values()]
        p99s_ms = (each.total.percentile_ms(99) for each in rates)
        report(comparison(title, [each.rates_per_s for each in rates], *p99s_ms))
        for peer, result in results.items():
            notes += _notes(f"{peer.name}, {title}", result)
    report("\n".join([*footprints, "", *notes]))


async def _fill(peer: Peer, documents: int, report: Report) -> None:
    """Write all documents but the first, with which `run` has checked the peer."""
    size = limits.PEERS_BATCH_DOCUMENTS
    batches = (range(first, min(first + size, documents)) for first in range(1, documents, size))
    loaded = await load(peer, batches)
    await peer.check_document(documents - 1)
    report(f"{peer.name}: {documents:,} documents after {loaded.elapsed_s:.0f} s, {loaded.refused} refusals")


async def _write_new(peer: Peer, new_keys: Iterator[int]) -> int:
    number = next(new_keys)
    await load(peer, iter([range(number, number + 1)]))
    return number


async def _turn(peer: Peer, case: Case, documents: int, new_keys: Iterator[int], into: Result) -> None:
    if case.name == "documents in bulk":
        size, deadline_s = limits.PEERS_BATCH_DOCUMENTS, monotonic() + case.seconds
        firsts = takewhile(lambda _: monotonic() < deadline_s, new_keys)
        part = await load(peer, (range(first, first + size) for first in firsts))
        into.rates_per_s.append(size * part.answered_per_s)
    else:
        # All peers get the same keys, but no round repeats the keys that an earlier round has cached.
        keys = random.Random(f"{case} {len(into.rates_per_s)}")
        request_of = peer.put if case.name == "put" else peer.get
        part = await call(peer, (request_of(keys.randrange(documents)) for _ in count()), case)
        into.rates_per_s.append(part.answered_per_s)
    into.total.add(part)


async def call(peer: Peer, requests: Iterator[bytes], case: Case) -> Measurement:
    """Send requests for one round. A broken connection or a missing leader counts as a refusal."""
    result, began_s = Measurement(), monotonic()
    while (left_s := began_s + case.seconds - monotonic()) > 0:
        try:
            leader = await peer.leader()
            await keep_busy(leader, requests, result, connections=case.connections, seconds=left_s)
            break
        except (BenchmarkError, OSError) as error:
            result.refuse(repr(error))
            await asyncio.sleep(limits.BULK_RESUME_PAUSE_S)
    result.elapsed_s = monotonic() - began_s
    return result


async def load(peer: Peer, batches: Iterator[range]) -> Measurement:
    """Write all batches over parallel streams. The latency of a batch includes its retries."""
    result, began_s = Measurement(), monotonic()

    async def stream() -> None:
        for batch in batches:
            await _write(peer, batch, result)

    await asyncio.gather(*(stream() for _ in range(limits.PEERS_STREAMS)))
    result.elapsed_s = monotonic() - began_s
    return result


async def _write(peer: Peer, batch: range, into: Measurement) -> None:
    began_s = monotonic()
    while True:
        try:
            async with asyncio.timeout(limits.PEERS_BATCH_TIMEOUT_S):
                await peer.write_batch(batch)
            into.latencies_s.append(monotonic() - began_s)
            return
        except (BenchmarkError, OSError) as error:
            if monotonic() - began_s >= limits.PEERS_BATCH_TIMEOUT_S:
                raise BenchmarkError(f"{peer.name} keeps refusing a batch: {error!r}") from error
            into.refuse(repr(error))
            await asyncio.sleep(limits.BULK_RESUME_PAUSE_S)


def _notes(name: str, result: Result) -> Iterator[str]:
    if result.total.refused:
        yield f"{name}: {result.total.refused:,} refusals, first {result.total.first_refusal!r}"
    cores = result.others_cpu_s / result.total.elapsed_s
    if cores > limits.PEERS_OTHERS_CORES_MAX:
        yield f"{name}: the waiting peer used {cores:.2f} cores meanwhile"
