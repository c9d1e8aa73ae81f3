"""Measures the pause of writes while a ledger with a unique index moves between two clusters."""

import asyncio
import itertools
from collections.abc import AsyncIterator
from time import perf_counter

from bench.common.cluster import Cluster, started
from bench.common.connection import expect
from bench.common.documents import TABLE
from bench.common.nodes import documents_in
from bench.integrations.rates import BULK, Plan, Rates
from stele.client import BlockingClient, BulkLine, Ledger, LedgerReadOnly, TrustPolicy
from stele.journal import MovedLedger, move_ledger

_NAME = "moved"
_WRITERS = 4


async def measure(source: Cluster, plan: Plan) -> AsyncIterator[Rates]:
    await source.client.create_ledger(_NAME)
    ledger = source.client.ledger(_NAME)
    await ledger.create_table(TABLE)
    await ledger.create_index(TABLE, "by_n", ["n"], unique=True)
    began_s = perf_counter()
    await ledger.bulk((BulkLine(key=f"k{n}", data={"n": n}) for n in range(plan.rows)), table=TABLE)
    bulk_s = perf_counter() - began_s
    async with started(source.nodes[0].code, source.folder / "target") as target:
        urls = [(await each.leader()).url for each in (source, target)]
        async with asyncio.TaskGroup() as tasks:
            writers = [tasks.create_task(_write(ledger, number)) for number in range(_WRITERS)]
            began_s = perf_counter()
            moved = await asyncio.to_thread(_move, *urls)
            move_s = perf_counter() - began_s
        documents = plan.rows + sum(each.result() for each in writers)
        expect(await documents_in(target.client.ledger(_NAME), TABLE), documents)
    feature = f"a move beside {_WRITERS} writers, which pause for {moved.pause_s} s"
    yield Rates(feature, BULK, documents / move_s, plan.rows / bulk_s)


def _move(source_url: str, target_url: str) -> MovedLedger:
    trust = TrustPolicy.on_first_use()
    with BlockingClient(source_url, trust=trust) as source, BlockingClient(target_url, trust=trust) as target:
        return move_ledger(source, target, _NAME)


async def _write(ledger: Ledger, writer: int) -> int:
    """Put documents until the ledger has moved. Returns their number."""
    for count in itertools.count():
        try:
            await ledger.put(TABLE, f"w{writer}-{count}", {"n": f"{writer}-{count}"})
        except LedgerReadOnly:
            break
    return count
