"""The pause of writes while a ledger with a unique index moves between two clusters, under load."""

import asyncio
import itertools
import time
from collections.abc import Callable

from bench.connection import BenchmarkError
from bench.stele import Stele
from stele.client import BlockingClient, BulkLine, Client, Ledger, LedgerReadOnly, TrustPolicy
from stele.journal import MovedLedger, move_ledger

_NAME, _TABLE = "bench", "transfers"
_WRITERS = 4


async def run(source: Stele, documents: int, show: Callable[[str], None]) -> None:
    target = Stele(source.folder / "target")
    target.folder.mkdir()
    try:
        await target.start()
        urls = [f"{each.host}:{each.port}" for each in (await source.leader(), await target.leader())]
        async with Client(urls[0]) as old, Client(urls[1]) as new:
            await new.create_ledger(_NAME, deletion_protection=False)
            await new.delete_ledger(_NAME)
            ledger = old.ledger(_NAME)
            await ledger.create_index(_TABLE, "by_n", ["n"], unique=True)
            await ledger.bulk((BulkLine(key=f"k{n}", data={"n": n}) for n in range(documents)), table=_TABLE)
            async with asyncio.TaskGroup() as tasks:
                writers = [tasks.create_task(_write(ledger, number)) for number in range(_WRITERS)]
                began_s = time.monotonic()
                moved = await asyncio.to_thread(_move, *urls)
                took_s = time.monotonic() - began_s
            written = sum(each.result() for each in writers)
            (table,) = [each for each in (await new.ledger(_NAME).usage()).tables if each.table == _TABLE]
            if table.documents != documents + written:
                raise BenchmarkError(f"the target has {table.documents} of {documents + written} documents")
        show(f"{documents:,} documents and {written:,} puts moved in {took_s:.1f} s; pause {moved.pause_s} s")
    finally:
        target.stop()


def _move(source_url: str, target_url: str) -> MovedLedger:
    trust = TrustPolicy.on_first_use()
    with BlockingClient(source_url, trust=trust) as source, BlockingClient(target_url, trust=trust) as target:
        return move_ledger(source, target, _NAME)


async def _write(ledger: Ledger, writer: int) -> int:
    """Put documents until the ledger has moved. Returns their number."""
    for count in itertools.count():
        try:
            await ledger.put(_TABLE, f"w{writer}-{count}", {"n": f"{writer}-{count}"})
        except LedgerReadOnly:
            break
    return count
