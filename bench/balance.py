"""Measures proved sums at two sizes of a table, beside a verified get."""

import random
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from statistics import median
from time import perf_counter
from typing import NamedTuple

from bench import processes, throughput
from bench.balance_load import FIELDS, GET, HUGE_UNVERIFIED, INDEX, SMALL_UNVERIFIED, SUM, TABLE, Books
from bench.connection import BenchmarkError
from bench.meter import metered
from bench.report import AIMS_HEAD, aim_line, memory_aim
from bench.stele import Stele
from stele.client import Client, Ledger, TrustPolicy

HEAD = "| case | postings | p50 ms | p50 / verified get | largest response, bytes |\n|:--|--:|--:|--:|--:|"

SIZE_BYTES_MAX = 20_000
GET_RATIO_MAX = 3.0
GROWTH_RATIO_MAX = 2.0

_LEDGER = "balance"


class Cost(NamedTuple):
    """The median time of a case, and its largest response with HTTP headers."""

    p50_ms: float
    size_bytes: int


async def run(stele: Stele, documents: int, samples: int, report: Callable[[str], None]) -> None:
    """Measure at a tenth of the postings, and at all. Raises BenchmarkError if an answer is wrong."""
    books, measured = Books(), []
    async with Client((await stele.leader()).url) as client:
        trust = TrustPolicy((await client.create_ledger(_LEDGER)).verifier_key)
        ledger = client.ledger(_LEDGER)
        await ledger.create_table(TABLE, FIELDS, write_once=True)
        await ledger.query(INDEX)
        for size in (documents // 10, documents):
            began_s = perf_counter()
            loaded = await ledger.bulk(books.grow(size), table=TABLE)
            if loaded.refused:
                raise BenchmarkError(f"a posting was refused: {loaded.refusals[0]}")
            per_s = loaded.accepted / (perf_counter() - began_s)
            report(f"Loaded {loaded.accepted:,} postings, {per_s:,.0f} per second\n\n{HEAD}")
            books.close()
            await throughput.rest([stele])
            measured.append(costs := await _costs(stele, trust, books, samples))
            for case, (p50_ms, size_bytes) in costs.items():
                ratio = p50_ms / costs[GET].p50_ms
                report(f"| {case} | {size:,} | {p50_ms:.2f} | {ratio:.2f} | {size_bytes:,} |")
            peaks = [processes.memory_bytes(pid)[1] for pid in stele.pids()]
            report(f"\nHighest memory of each node: {', '.join(f'{each / 1e6:.0f}' for each in peaks)} MB\n")
    report("\n".join([AIMS_HEAD, *aims(*measured), memory_aim("all", max(peaks))]))


async def _costs(stele: Stele, trust: TrustPolicy, books: Books, samples: int) -> dict[str, Cost]:
    """Sizes come from a first pass through a proxy, times from a second one with other ranges."""
    leader, chance = await stele.leader(), random.Random(1)
    sizes_bytes, times_s = defaultdict[str, int](int), defaultdict[str, list[float]](list)
    async with metered(leader) as meter, Client(meter.url, trust=trust, only_these=True) as client:
        ledger = client.ledger(_LEDGER)
        async for _ in _ask(ledger, books, chance, 1):  # A new client also fetches the table's definition.
            meter.take_bytes()
        async for case, _ in _ask(ledger, books, chance, samples):
            sizes_bytes[case] = max(sizes_bytes[case], meter.take_bytes())
    async with Client(leader.url, trust=trust) as client:
        async for case, elapsed_s in _ask(client.ledger(_LEDGER), books, chance, samples):
            times_s[case].append(elapsed_s)
    return {case: Cost(1000 * median(times_s[case]), sizes_bytes[case]) for case in sorted(times_s)}


async def _ask(
    ledger: Ledger, books: Books, chance: random.Random, samples: int
) -> AsyncIterator[tuple[str, float]]:
    """The cases in a random order, so that all meet the same load of the machine; with their seconds."""
    for _ in range(samples):
        questions = list(books.questions(chance).items())
        chance.shuffle(questions)
        for case, (ask, expected) in questions:
            began_s = perf_counter()
            found = await ask(ledger)
            elapsed_s = perf_counter() - began_s
            if found != expected:
                raise BenchmarkError(f"{case}: the answer is {found!r:.300}, not {expected!r:.300}")
            yield case, elapsed_s


def aims(small: Mapping[str, Cost], large: Mapping[str, Cost]) -> Iterator[str]:
    """A line for each aim, with the sum that is furthest from it."""
    sums = {case: cost for case, cost in large.items() if case.startswith(SUM)}
    size_bytes, case = max((cost.size_bytes, case) for case, cost in sums.items())
    yield aim_line(case, "bytes", f"{size_bytes:,}", f"under {SIZE_BYTES_MAX:,}", size_bytes < SIZE_BYTES_MAX)
    ratio, case = max((cost.p50_ms / large[GET].p50_ms, case) for case, cost in sums.items())
    yield aim_line(case, f"p50 / {GET}", f"{ratio:.2f}", f"at most {GET_RATIO_MAX:g}", ratio <= GET_RATIO_MAX)
    ratio, case = max((cost.p50_ms / small[case].p50_ms, case) for case, cost in sums.items())
    aim = f"under {GROWTH_RATIO_MAX:g}"
    yield aim_line(case, "p50 / on a tenth of the postings", f"{ratio:.2f}", aim, ratio < GROWTH_RATIO_MAX)
    ratio = large[HUGE_UNVERIFIED].p50_ms / large[SMALL_UNVERIFIED].p50_ms
    yield aim_line(HUGE_UNVERIFIED, "p50 / of ten postings", f"{ratio:.2f}", aim, ratio < GROWTH_RATIO_MAX)
