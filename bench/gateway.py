"""Measures `stele gateway postgres`: SELECT by key beside HTTP, COPY in both directions, and its memory."""

import asyncio
import json
import re
from collections.abc import Callable
from itertools import count
from pathlib import Path
from time import monotonic, perf_counter

from bench import gateway_copy, limits, processes
from bench.connection import Address, BenchmarkError, Measurement, ask, measure, request
from bench.report import AIMS_HEAD, LATENCY_HEAD, aim_line, latency_line
from bench.stele import LEDGER, Stele

_ALL = "SELECT id, account, booked, amount FROM postings"

Report = Callable[[str], None]


async def run(stele: Stele, rows: int, seconds: float, report: Report) -> None:
    """Raises BenchmarkError if the gateway does not start, or if rows are missing."""
    import psycopg

    leader, log = await stele.leader(), stele.folder / "gateway.log"
    arguments = ["gateway", "postgres", "--listen", "127.0.0.1:0", "--endpoints", leader.url]
    gateway = processes.start(processes.stele_command(arguments), log)
    try:
        dsn = f"postgresql://bench@{await _address(log)}/bench"
        with psycopg.connect(dsn, autocommit=True) as connection:
            aims = await gateway_copy.run(stele, connection, rows, report)
        aims += await _by_key(leader, dsn, min(rows, limits.KEYS), seconds, report)
        used, bound = processes.memory_bytes(gateway.pid)[1] / 1e6, limits.GATEWAY_MEMORY_BYTES_MAX / 1e6
    except psycopg.Error as error:
        raise BenchmarkError(f"the gateway refused: {error}") from error
    finally:
        processes.stop([gateway])
    aims.append(aim_line("gateway", "highest memory, MB", f"{used:.0f}", f"under {bound:.0f}", used < bound))
    report("\n".join(["", AIMS_HEAD, *aims]))


async def _address(log: Path) -> str:
    deadline_s = monotonic() + limits.START_TIMEOUT_S
    while not (found := re.search(r"listening on (\S+)\n", said := await asyncio.to_thread(log.read_text))):
        if monotonic() > deadline_s:
            raise BenchmarkError(f"the gateway did not start: {said[-1000:]}")
        await asyncio.sleep(0.05)
    return found[1]


async def _by_key(leader: Address, dsn: str, keys: int, seconds: float, report: Report) -> list[str]:
    """Report the rates, and return the lines of their aims."""
    bodies = (json.dumps({"statement": f"{_ALL} WHERE id = ?", "parameters": [key]}) for key in range(keys))
    requests = [request("POST", f"{LEDGER}/query", body.encode()) for body in bodies]
    await ask(leader, requests[0])  # The first query starts a worker process.
    report(LATENCY_HEAD)
    aims = []
    for connections in limits.GATEWAY_CONNECTIONS:
        case = f"SELECT by key, {connections} at once"
        http = await measure(leader, requests, connections=connections, seconds=seconds)
        report(latency_line(f"{case}, HTTP", http))
        through = await _through_gateway(dsn, keys, connections, seconds)
        report(latency_line(f"{case}, gateway", through))
        ratio, lowest = through.answered_per_s / http.answered_per_s, limits.GATEWAY_RATIO_MIN
        aims.append(aim_line(case, "rate / HTTP", f"{ratio:.2f}", f"at least {lowest}", ratio >= lowest))
    return aims


async def _through_gateway(dsn: str, keys: int, connections: int, seconds: float) -> Measurement:
    import asyncpg

    result, turn = Measurement(), count()

    async def select(statement: asyncpg.prepared_stmt.PreparedStatement) -> None:
        while (sent_s := perf_counter()) < began_s + seconds:
            key = next(turn) % keys
            if [row[0] for row in await statement.fetch(key)] != [key]:
                raise BenchmarkError(f"the gateway did not return the row {key}")
            result.latencies_s.append(perf_counter() - sent_s)

    opened = [await asyncpg.connect(dsn) for _ in range(connections)]
    try:
        statements = [await each.prepare(f"{_ALL} WHERE id = $1") for each in opened]
        began_s = perf_counter()
        await asyncio.gather(*map(select, statements))
        result.elapsed_s = perf_counter() - began_s
    finally:
        for each in opened:
            each.terminate()
    return result
