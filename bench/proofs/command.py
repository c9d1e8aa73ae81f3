"""The command `proofs`."""

import random
from collections import defaultdict
from collections.abc import AsyncIterator
from pathlib import Path
from statistics import median
from time import perf_counter
from typing import NamedTuple

import uvloop

from bench import limits
from bench.common.cluster import started
from bench.common.code import code_of
from bench.common.connection import Address, BenchmarkError
from bench.common.documents import LEDGER
from bench.common.options import Data, Documents, Repeats, data_folder
from bench.common.report import Report, head, row, show
from bench.common.rounds import rest
from bench.proofs.meter import metered
from bench.proofs.workload import FIELDS, GET, INDEX, TABLE, Books
from stele.client import Client, Ledger, TrustPolicy


class Cost(NamedTuple):
    """The median time of a case, and its largest response with HTTP headers."""

    p50_ms: float
    size_bytes: int


def proofs(
    *,
    documents: Documents = limits.PROOFS_DOCUMENTS,
    samples: Repeats = limits.PROOFS_SAMPLES,
    data: Data = None,
) -> None:
    """Measure proved sums and pages beside a verified get, on a tenth of the postings and on all.

    Parameters
    ----------
    documents: number of postings
    samples: number of random ranges of each kind
    """
    with data_folder(data) as folder:
        uvloop.run(run(folder, documents, samples, show))


async def run(folder: Path, documents: int, samples: int, report: Report) -> None:
    """Raises BenchmarkError if an answer is wrong."""
    books = Books()
    async with started(code_of(None, folder), folder / "proofs") as cluster:
        ledger = cluster.ledger
        trust = TrustPolicy((await ledger.info()).verifier_key)
        await ledger.create_table(TABLE, FIELDS, write_once=True)
        await ledger.query(INDEX)
        report(head("case", "postings", "median, ms", f"÷ {GET}", "largest response, kB"))
        for size in (documents // 10, documents):
            await ledger.bulk(books.grow(size), table=TABLE)
            books.close()
            await rest([cluster])
            costs = await _costs(await cluster.leader(), trust, books, samples)
            for case, (p50_ms, size_bytes) in costs.items():
                report(row(case, size, p50_ms, p50_ms / costs[GET].p50_ms, size_bytes / 1e3))


async def _costs(leader: Address, trust: TrustPolicy, books: Books, samples: int) -> dict[str, Cost]:
    """Sizes come from a first pass through a proxy, times from a second one with other ranges."""
    chance = random.Random(1)
    sizes_bytes, times_s = defaultdict[str, int](int), defaultdict[str, list[float]](list)
    async with metered(leader) as meter, Client(meter.url, trust=trust, only_these=True) as client:
        ledger = client.ledger(LEDGER)
        async for _ in _ask(ledger, books, chance, 1):  # A new client also fetches the table's definition.
            meter.take_bytes()
        async for case, _ in _ask(ledger, books, chance, samples):
            sizes_bytes[case] = max(sizes_bytes[case], meter.take_bytes())
    async with Client(leader.url, trust=trust) as client:
        async for case, elapsed_s in _ask(client.ledger(LEDGER), books, chance, samples):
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
