"""Measures sustained gets, puts and bulk loads on peers that already hold many documents."""

import asyncio
import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import count, takewhile
from time import monotonic
from typing import Literal, NamedTuple

from bench import footprint, limits, throughput
from bench.connection import BenchmarkError, Measurement, keep_busy
from bench.peer import Peer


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

    @property
    def per_s(self) -> float:
        return sum(self.rates_per_s) / len(self.rates_per_s)


def cases_of(seconds: float) -> list[Case]:
    """The bulk load comes last, because it leaves the peers with different numbers of documents."""
    single_s = seconds * limits.SUSTAINED_SINGLE_SHARE
    return [
        Case("linearizable get", 1, single_s),
        Case("linearizable get", limits.SUSTAINED_CONNECTIONS, seconds),
        Case("put", 1, single_s),
        Case("put", limits.SUSTAINED_CONNECTIONS, seconds),
        Case("documents in bulk", limits.SUSTAINED_STREAMS, seconds),
    ]


async def run(
    peers: Sequence[Peer], documents: int, seconds: float, rounds: int, report: Callable[[str], None]
) -> None:
    """Fill the peers, and report each row as soon as it is measured."""
    began_s = monotonic()
    for peer in peers:
        await load(peer, iter([range(1)]))
        await peer.check_document(0)
    await asyncio.gather(*(_fill(peer, documents, report) for peer in peers))
    cases = cases_of(seconds)
    turns_left = len(cases) * rounds * len(peers)
    spare_s = limits.SUSTAINED_SPARE_S - (monotonic() - began_s)
    new_keys = {peer: count(documents, limits.SUSTAINED_BATCH_DOCUMENTS) for peer in peers}
    notes: list[str] = []
    report("\n" + _head([peer.name for peer in peers]))
    footprints: list[str] = []
    for case in cases:
        if case is cases[-1]:
            footprints = await footprint.table(peers, rounds, lambda peer: _write_new(peer, new_keys[peer]))
        results = {peer: Result() for peer in peers}
        for peer in throughput.in_turns(peers, rounds):
            turn_began_s = monotonic()
            # Most pauses are short, so a pause may take about twice its share of the spare time.
            await throughput.came_to_rest(peers, max(limits.REST_S, 2 * spare_s / (turns_left + 1)))
            result = results[peer]
            others = [each for each in peers if each is not peer]
            others_s = sum(map(throughput.peer_cpu_s, others))
            await _turn(peer, case, documents, new_keys[peer], result)
            result.others_cpu_s += sum(map(throughput.peer_cpu_s, others)) - others_s
            spare_s -= monotonic() - turn_began_s - case.seconds
            turns_left -= 1
        report(line(case, list(results.values())))
        for peer, result in results.items():
            notes += _notes(f"{peer.name}, {case.name} ({case.connections})", result)
    report(
        "\n".join(["", *footprints, "", *notes, f"The run took {(monotonic() - began_s) / 60:.1f} minutes."])
    )


async def _fill(peer: Peer, documents: int, report: Callable[[str], None]) -> None:
    """Write all documents but the first, with which `run` has checked the peer."""
    size = limits.SUSTAINED_BATCH_DOCUMENTS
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
        size, deadline_s = limits.SUSTAINED_BATCH_DOCUMENTS, monotonic() + case.seconds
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

    await asyncio.gather(*(stream() for _ in range(limits.SUSTAINED_STREAMS)))
    result.elapsed_s = monotonic() - began_s
    return result


async def _write(peer: Peer, batch: range, into: Measurement) -> None:
    began_s = monotonic()
    while True:
        try:
            async with asyncio.timeout(limits.SUSTAINED_BATCH_TIMEOUT_S):
                await peer.write_batch(batch)
            into.latencies_s.append(monotonic() - began_s)
            return
        except (BenchmarkError, OSError) as error:
            if monotonic() - began_s >= limits.SUSTAINED_BATCH_TIMEOUT_S:
                raise BenchmarkError(f"{peer.name} keeps refusing a batch: {error!r}") from error
            into.refuse(repr(error))
            await asyncio.sleep(limits.BULK_RESUME_PAUSE_S)


def _head(names: Sequence[str]) -> str:
    columns = [
        "connections",
        *(f"{name}, per second (rounds)" for name in names),
        *(f"ratio to {name}" for name in names[1:]),
        *(f"{name}, p99 ms" for name in names),
        "refused",
    ]
    return f"| case | {' | '.join(columns)} |\n|:--|{'--:|' * len(columns)}"


def line(case: Case, results: Sequence[Result]) -> str:
    """A row of the table. Ratios compare the first peer with each other peer."""
    cells = [
        case.name,
        str(case.connections),
        *(
            f"{each.per_s:,.0f} ({min(each.rates_per_s):,.0f} to {max(each.rates_per_s):,.0f})"
            for each in results
        ),
        *(f"{results[0].per_s / each.per_s:.2f}" if each.per_s else "" for each in results[1:]),
        *(f"{each.total.percentile_ms(99):,.1f}" for each in results),
        " / ".join(f"{each.total.refused:,}" for each in results),
    ]
    return f"| {' | '.join(cells)} |"


def _notes(name: str, result: Result) -> Iterator[str]:
    if result.total.refused:
        yield f"{name}: the first refusal was {result.total.first_refusal!r}"
    cores = result.others_cpu_s / result.total.elapsed_s
    if cores > limits.SUSTAINED_OTHERS_CORES_MAX:
        yield f"{name}: the waiting peer used {cores:.2f} cores meanwhile"
