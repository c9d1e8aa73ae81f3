"""Measures `stele sink delta` beside `stele bulk`, and puts while a sink's destination is down."""

import asyncio
import base64
import json
import os
import socket
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path

from bench import declared, limits, processes, throughput
from bench.connection import BenchmarkError, measure
from bench.documents import key
from bench.stele import LEDGER, Stele
from stele.client import Client

HEAD = "| documents | stele bulk, s | sink, s | ratio of speeds | sink's memory, MB |\n|:--|--:|--:|--:|--:|"


async def run(stele: Stele, documents: int, seconds: float, report: Callable[[str], None]) -> None:
    leader = await stele.leader()
    url = f"http://{leader.host}:{leader.port}"
    os.environ.update(STELE_ENDPOINTS=url, STELE_STATE_DIR=str(stele.folder / "state"))
    async with Client(url) as client:
        await client.create_ledger("copied")
        table = await client.ledger("copied").create_table("transfers", declared.FIELDS)
    source, lake = stele.folder / "transfers.ndjson", stele.folder / "lake"
    log = stele.folder / "commands.log"
    spread = range(0, documents, max(1, documents // limits.SINK_UPDATES))
    report(HEAD)
    for case, numbers, added_cents in (("new", range(documents), 0), ("updated, in all files", spread, 1)):
        _write_documents(source, numbers, added_cents)
        bulk_s, _ = processes.run_stele(("bulk", "copied", "transfers", source), log)
        await throughput.rest([stele])
        sink_s, memory_bytes = processes.run_stele(("sink", "delta", "copied", lake, "--once"), log)
        times = f"{bulk_s:.1f} | {sink_s:.1f} | {bulk_s / sink_s:.2f}"
        report(f"| {len(numbers):,} {case} | {times} | {memory_bytes / 1e6:.0f} |")
        if memory_bytes > limits.SINK_MEMORY_BYTES_MAX:
            raise BenchmarkError("the sink took more memory than it may")
    expected = documents, Decimal(sum(range(documents)) + len(spread)).scaleb(-2)
    found = _count_and_sum(lake / f"transfers-{table.created_seq}" / "current")
    if found != expected:
        raise BenchmarkError(f"DuckDB finds {found}, not {expected}")
    report(f"\nDuckDB finds {expected[0]:,} documents and the exact sum, {expected[1]:,}")
    report(f"Puts while a destination is down, to those without a sink: {await _outage(stele, seconds):.2f}")


def _write_documents(path: Path, numbers: range, added_cents: int) -> None:
    with path.open("w") as file:
        for number in numbers:
            amount = str(Decimal(number + added_cents).scaleb(-2))
            data = declared.DOCUMENTS["in the stored form"] | {"amount": amount}
            file.write(json.dumps({"key": key(number), "data": data}) + "\n")


def _count_and_sum(table: Path) -> object:
    # Imported late: a child's highest memory begins at that of its parent.
    import duckdb
    from deltalake import DeltaTable

    files = DeltaTable(table).file_uris()
    return duckdb.execute("SELECT count(*), sum(amount) FROM read_parquet(?)", [files]).fetchone()


async def _outage(stele: Stele, seconds: float) -> float:
    """Puts with a sink whose webhook refuses connections, and without one, take turns."""
    os.environ["STELE_WEBHOOK_SECRET"] = "whsec_" + base64.b64encode(os.urandom(32)).decode()
    rates = {True: 0.0, False: 0.0}
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url, ledger = f"http://127.0.0.1:{closed.getsockname()[1]}", LEDGER.rpartition("/")[2]
        position = stele.folder / "position"
        command = processes.stele_command(("sink", "webhook", ledger, url, "--position-file", position))
        for has_sink in (True, False, False, True) * (limits.SINK_ROUNDS // 2):
            sinks = [processes.start(command, stele.folder / "commands.log")] if has_sink else []
            try:
                await asyncio.sleep(limits.SINK_START_S)
                await throughput.rest([stele])
                leader = await stele.leader()
                puts = await measure(
                    leader, stele.puts(), connections=limits.SINK_CONNECTIONS, seconds=seconds
                )
                if puts.refused or any(each.poll() is not None for each in sinks):
                    raise BenchmarkError(puts.first_refusal or "the sink has ended")
                rates[has_sink] += puts.answered_per_s
            finally:
                processes.stop(sinks)
    return rates[True] / rates[False]
