"""The writer, the verifying reader and the sampler that run throughout a soak."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, nullcontext, suppress
from decimal import Decimal
from functools import partial
from itertools import count, cycle
from pathlib import Path
from time import monotonic_ns, time

from bench import limits
from bench.common.connection import BenchmarkError
from bench.common.documents import LEDGER
from bench.common.nodes import Node
from bench.common.payments import TABLE, Payment
from bench.common.writer import Writes, write_steadily
from bench.soak.judge import INTERRUPTED
from bench.soak.payments import Sums, add, proved_sums, stored
from bench.soak.record import Record, Usage
from bench.soak.steps import Soak
from chaos.checkers import leaks, receipts
from chaos.history import HistoryFile, Operation, Write
from chaos.lab.archive import chains_in
from stele.client import Client, SteleError, TrustPolicy


@asynccontextmanager
async def running(soak: Soak, history_file: Path) -> AsyncIterator[None]:
    """Keep the cluster under load meanwhile, and append each put to the file."""
    record, stopped, numbers, acknowledged = soak.record, asyncio.Event(), count(), list[int]()
    sent_sums: Sums = {}
    acknowledged_sums: Sums = {}
    endpoints = [each.http.url for each in soak.cluster.nodes]
    connect = partial(Client, endpoints, tls=soak.spared.http.tls, timeout_s=limits.ANSWER_TIMEOUT_S)

    async def put() -> None:
        payment = Payment.of(next(numbers))
        key, data = payment.key, stored(payment)
        add(sent_sums, data)
        ended = partial(
            Operation,
            client=0,
            kind="put",
            ledger=LEDGER,
            writes=(Write(TABLE, key, data),),
            invoked_ns=monotonic_ns(),
        )
        verify = soak.is_upgraded and payment.number % limits.SOAK_VERIFIED_ONE_IN == 0
        ledger = (verifying_writer if verify else writer).ledger(LEDGER)
        try:
            written = await ledger.put(
                TABLE, key, payment.document(), idempotency_key=payment.idempotency_key, verify=verify
            )
        except (SteleError, OSError) as error:
            history.add(ended(completed_ns=monotonic_ns(), outcome="unknown", error=repr(error)))
        except asyncio.CancelledError:
            history.add(ended(completed_ns=monotonic_ns(), outcome="unknown", error=INTERRUPTED))
            raise
        else:
            history.add(ended(completed_ns=monotonic_ns(), outcome="ok", seq=written.seq))
            acknowledged.append(payment.number)
            add(acknowledged_sums, data)
            if verify:
                record.verified_writes += 1
                record.failures += receipts.check(written.receipt(), trust, key, written.seq, data)

    async def verify_document(payment: Payment) -> None:
        # The previous release refuses the gets of this release's client once that remembers a checkpoint.
        async with nullcontext(reader) if soak.is_upgraded else connect_reader() as client:
            found = await client.ledger(LEDGER).get(TABLE, payment.key, verify=True)
        if found.data != stored(payment):
            raise BenchmarkError(f"{payment.key} differs from what was written")
        record.verified_reads += 1

    async def verify_sum(payment: Payment) -> None:
        account = str(payment.document()["account"])
        least = acknowledged_sums[account]
        proved = (await proved_sums(reader.ledger(LEDGER), account)).get(account, (0, Decimal()))
        most = sent_sums[account]  # No amount is negative.
        if not (least[0] <= proved[0] <= most[0] and least[1] <= proved[1] <= most[1]):
            raise BenchmarkError(f"{account} has {proved}, which is not between {least} and {most}")
        record.proved_sums += 1

    async def read() -> None:
        chance, reads = random.Random(1), cycle((verify_document, verify_sum))
        while not stopped.is_set():
            await asyncio.sleep(limits.SOAK_READ_PERIOD_S)
            if acknowledged:
                with record.attempt("a verified read"):
                    await next(reads)(Payment.of(chance.choice(acknowledged)))
                    record.verified_s = record.now_s()

    async def sample() -> None:
        while not stopped.is_set():
            for node in list(soak.cluster.nodes):
                with suppress(BenchmarkError, OSError):  # The node has stopped, or has just deleted a file.
                    await asyncio.to_thread(_sample, node, record)
            await asyncio.sleep(limits.SOAK_SAMPLE_PERIOD_S)

    async def watch_archive() -> None:
        while not stopped.is_set():
            with record.attempt("a look at the archive"):
                await asyncio.to_thread(_sample_archive, soak.archive, record)
            await asyncio.sleep(limits.SOAK_SAMPLE_PERIOD_S)

    trust = TrustPolicy.parse(soak.policy.read_text())
    token = partial(soak.token, ledger=LEDGER, table=TABLE)
    connect_reader = partial(connect, token=await token("reader"), trust=trust, typed=False)
    with closing(HistoryFile(history_file)) as history:
        async with (
            connect(token=await token("writer"), batch_writes=False) as writer,
            connect(token=await token("writer", "reader"), trust=trust) as verifying_writer,
            connect_reader() as reader,
            asyncio.TaskGroup() as tasks,
        ):
            record.began_ns = monotonic_ns()
            writing = write_steadily(put, soak.plan.rate_per_s, stopped, Writes())
            begun = [*map(tasks.create_task, (writing, read(), sample(), watch_archive()))]
            try:
                yield
            finally:
                record.elapsed_s = record.now_s()
                stopped.set()
                if record.lost_s is not None:  # No node will respond.
                    for each in begun:
                        each.cancel()


def _sample_archive(archive: Path, record: Record) -> None:
    """Raises BenchmarkError after a gap."""
    now_s, chains = time(), chains_in(archive)
    if len(chains) > 1:
        raise BenchmarkError("the archive has a gap")
    if chains and chains[0].bases:
        record.archive_lag_s = max(record.archive_lag_s, now_s - chains[0].until_us / 1e6)


def _sample(node: Node, record: Record) -> None:
    if process := leaks.sample(node.id, node.pid):
        held = leaks.at_rest(process.pid, tasks=0)
        # Snapshots and backups link the store's files, so each inode counts once.
        sizes = {each.st_ino: each.st_blocks * 512 for each in map(Path.stat, node.data.rglob("*"))}
        record.usage.append(Usage(record.now_s(), process, sum(held), held.table_files, sum(sizes.values())))
