"""Measures what an application's puts cost three nodes, and their idle time and start after a kill.

The puts use the Python client with its idempotency keys, TLS, a writer's token, and a declared table with
an index. All builds get the client of this checkout.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from itertools import count
from pathlib import Path
from statistics import mean
from time import monotonic

from bench import limits, throughput
from bench.bank_load import drive
from bench.connection import BenchmarkError
from bench.declared import DOCUMENTS, FIELDS
from bench.documents import key
from bench.large_ledger.nodes import Code
from bench.security import Secured
from stele.client import BulkLine, Ledger

_LEDGER, _TABLE, _PRINCIPAL = "application", "transfers", "application"


def _document(chance: random.Random) -> dict[str, object]:
    """A transfer from a random account, so that an overwrite moves its entry in the index."""
    return DOCUMENTS["in the stored form"] | {
        "amount": Decimal(chance.randrange(1_000_000)).scaleb(-2),
        "from": f"DE{chance.randrange(limits.APPLICATION_ACCOUNTS):020d}",
    }


class Application:
    """The writer of one cluster. All clusters get the same sequence of puts."""

    def __init__(self, cluster: Secured, ledger: Ledger, documents: int, seconds: float) -> None:
        self.cluster, self._ledger, self._seconds = cluster, ledger, seconds
        self._chance = random.Random(1)
        self._stored = (self._chance.randrange(documents) for _ in count())
        self._new = count(documents)

    async def overwrite_us(self) -> float:
        return await self._write_us(self._stored)

    async def insert_us(self) -> float:
        return await self._write_us(self._new)

    async def idle_ms_per_s(self) -> float:
        before_s, began_s = throughput.peer_cpu_s(self.cluster), monotonic()
        await asyncio.sleep(self._seconds)
        return 1e3 * (throughput.peer_cpu_s(self.cluster) - before_s) / (monotonic() - began_s)

    async def start_ms(self) -> float:
        """The puts end with the kill, so that they do not compete with the start for processors."""
        follower = await self.cluster.follower()
        await self._write(self._stored)
        return 1e3 * await self.cluster.kill_and_start(follower)

    async def _write_us(self, numbers: Iterator[int]) -> float:
        """Includes the seals and compactions that follow the last put."""
        before_s = throughput.peer_cpu_s(self.cluster)
        writes = await self._write(numbers)
        await throughput.rest([self.cluster])
        return 1e6 * (throughput.peer_cpu_s(self.cluster) - before_s) / writes

    async def _write(self, numbers: Iterator[int]) -> int:
        async def put(_: int) -> int:
            await self._ledger.put(_TABLE, key(next(numbers)), _document(self._chance))
            return 1

        # The puts of the warm-up count too.
        seconds = self._seconds / (1 + limits.BANK_WARM_UP_SHARE)
        return (await drive(put, limits.APPLICATION_CALLERS, seconds)).postings


MEASURES: dict[str, Callable[[Application], Awaitable[float]]] = {
    "overwrite, processor µs": Application.overwrite_us,
    "new document, processor µs": Application.insert_us,
    "idle, processor ms a second": Application.idle_ms_per_s,
    "start after a kill, ms": Application.start_ms,
}


async def run(
    codes: Sequence[Code],
    folder: Path,
    documents: int,
    seconds: float,
    rounds: int,
    report: Callable[[str], None],
) -> None:
    """Fill a cluster for each build, and report each row as soon as the builds have taken their turns."""
    async with AsyncExitStack() as stack:
        applications = []
        for number, code in enumerate(codes):
            cluster, began_s = Secured(folder / f"cluster-{number}", code.python_path), monotonic()
            stack.callback(cluster.stop)
            await cluster.start()
            client = await stack.enter_async_context(cluster.client(await _prepare(cluster, documents)))
            report(f"{code.name}: {documents:,} documents after {monotonic() - began_s:.0f} s")
            applications.append(Application(cluster, client.ledger(_LEDGER), documents, seconds))
            await applications[-1].overwrite_us()  # Warms the caches.
        report(f"\n{head(codes)}")
        for name, measure in MEASURES.items():
            results: dict[Application, list[float]] = {each: [] for each in applications}
            for application in throughput.in_turns(applications, rounds):
                await throughput.rest([each.cluster for each in applications])
                results[application].append(await measure(application))
            report(line(name, list(results.values())))


async def _prepare(cluster: Secured, documents: int) -> str:
    """Create and fill the table, and return the token of its writer."""
    async with cluster.client(cluster.admin_token()) as admin:
        await admin.create_ledger(_LEDGER)
        ledger, chance = admin.ledger(_LEDGER), random.Random(0)
        await ledger.create_table(_TABLE, FIELDS)
        await ledger.query(f'CREATE INDEX ON {_TABLE} ("from")')
        lines = (BulkLine(key=key(number), data=_document(chance)) for number in range(documents))
        loaded = await ledger.bulk(lines, table=_TABLE)
        if loaded.refused:
            raise BenchmarkError(f"{loaded.refused} documents were refused: {loaded.refusals[0]}")
        await admin.add_grant(_PRINCIPAL, "writer", ledger=_LEDGER)
        return await admin.create_token(_PRINCIPAL, datetime.now(UTC) + timedelta(days=1))


def head(codes: Sequence[Code]) -> str:
    columns = [f"{each.name} (rounds)" for each in codes] + ["ratio"] * len(codes[1:])
    return f"| three nodes | {' | '.join(columns)} |\n|:--|{'--:|' * len(columns)}"


def line(name: str, results: Sequence[Sequence[float]], *, ratio_digits: int = 2) -> str:
    """A row of the table, from each build's rounds. Ratios divide the first build's mean by the others'."""
    cells = [f"{mean(each):,.0f} ({min(each):,.0f} to {max(each):,.0f})" for each in results]
    cells += [
        f"{mean(results[0]) / mean(each):.{ratio_digits}f}" if any(each) else "" for each in results[1:]
    ]
    return f"| {name} | {' | '.join(cells)} |"
