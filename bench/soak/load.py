"""The writer, the verifying reader and the sampler that run throughout a soak."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from functools import partial
from itertools import count
from pathlib import Path
from time import monotonic_ns

from bench import limits
from bench.connection import BenchmarkError
from bench.large_ledger.nodes import Node
from bench.maintenance.cluster import LEDGER, WRITTEN
from bench.maintenance.writer import Writes, write_steadily
from bench.soak.record import Record, Usage
from bench.soak.steps import Soak
from chaos.checkers import leaks
from chaos.filling import document
from chaos.history import HistoryFile, Operation, Write
from stele.client import Client, SteleError, TrustPolicy

INTERRUPTED = "the put was open when all nodes were lost"


@asynccontextmanager
async def running(soak: Soak, history_file: Path) -> AsyncIterator[None]:
    """Keep the cluster under load meanwhile, and append each put to the file."""
    record, stopped, numbers, acknowledged = soak.record, asyncio.Event(), count(), list[int]()
    connect = partial(
        Client, [each.http.url for each in soak.cluster.nodes], timeout_s=limits.ANSWER_TIMEOUT_S
    )

    async def put() -> None:
        number = next(numbers)
        key, data = document(number)
        ended = partial(
            Operation,
            client=0,
            kind="put",
            ledger=LEDGER,
            writes=(Write(WRITTEN, key, data),),
            invoked_ns=monotonic_ns(),
        )
        try:
            written = await writer.ledger(LEDGER).put(WRITTEN, key, data)
        except (SteleError, OSError) as error:
            history.add(ended(completed_ns=monotonic_ns(), outcome="unknown", error=repr(error)))
        except asyncio.CancelledError:
            history.add(ended(completed_ns=monotonic_ns(), outcome="unknown", error=INTERRUPTED))
            raise
        else:
            history.add(ended(completed_ns=monotonic_ns(), outcome="ok", seq=written.seq))
            acknowledged.append(number)

    async def read() -> None:
        chance, ledger = random.Random(1), reader.ledger(LEDGER)
        while not stopped.is_set():
            await asyncio.sleep(limits.SOAK_READ_PERIOD_S)
            if acknowledged:
                key, data = document(chance.choice(acknowledged))
                with record.attempt("a verified read"):
                    if (await ledger.get(WRITTEN, key, verify=True)).data != data:
                        raise BenchmarkError(f"{key} differs from what was written")
                    record.verified_reads += 1

    async def sample() -> None:
        while not stopped.is_set():
            for node in list(soak.cluster.nodes):
                with suppress(BenchmarkError, OSError):  # The node has stopped, or has just deleted a file.
                    await asyncio.to_thread(_sample, node, record)
            await asyncio.sleep(limits.SOAK_SAMPLE_PERIOD_S)

    trust = TrustPolicy.parse(soak.policy.read_text())
    with closing(HistoryFile(history_file)) as history:
        async with (
            connect(batch_writes=False) as writer,
            connect(trust=trust) as reader,
            asyncio.TaskGroup() as tasks,
        ):
            record.began_ns = monotonic_ns()
            works = write_steadily(put, soak.plan.rate_per_s, stopped, Writes()), read(), sample()
            begun = [*map(tasks.create_task, works)]
            try:
                yield
            finally:
                record.elapsed_s = record.now_s()
                stopped.set()
                if record.lost_s is not None:  # No node will respond.
                    for each in begun:
                        each.cancel()


def _sample(node: Node, record: Record) -> None:
    if process := leaks.sample(node.id, node.pid):
        held = leaks.at_rest(process.pid, tasks=0)
        # Snapshots and backups link the store's files, so each inode counts once.
        sizes = {each.st_ino: each.st_blocks * 512 for each in map(Path.stat, node.data.rglob("*"))}
        record.usage.append(Usage(record.now_s(), process, sum(held), held.table_files, sum(sizes.values())))
