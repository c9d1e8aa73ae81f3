"""Measures queries over a large table: by index, by key, as of the past, and full scans during writes."""

import asyncio
import json
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from time import perf_counter

from bench import limits
from bench.connection import Address, BenchmarkError, Measurement, ask, measure, request
from bench.documents import DOCUMENT_BYTES, key
from bench.stele import LEDGER, Stele

TABLE = f"{LEDGER}/tables/numbered"
HEAD = "| what | a second | p50 ms | p99 ms |\n|:--|--:|--:|--:|"
QUERIES = {
    "by an index": "SELECT * FROM numbered WHERE n = ?",
    "by a document's key": "SELECT * FROM numbered BY id WHERE id = ?",
    "the last ten by an index": "SELECT * FROM numbered ORDER BY n DESC LIMIT 10",
}
SUM = "SELECT SUM(n) AS total FROM numbered {} WHERE n BETWEEN ? AND ?"
SUMMED_DOCUMENTS = 1_000
SCAN = "SELECT COUNT(*) AS rows FROM numbered WHERE n + 1 > 0"
UNINDEXED = "SELECT * FROM numbered WHERE status = 'none'"


async def run(peer: Stele, documents: int, seconds: float, report: Callable[[str], None]) -> None:
    """One connection runs queries, another one puts. The nodes and the generator share the machine."""
    leader = await peer.leader()
    await load(leader, documents)
    report(f"{documents:,} documents\n\n{HEAD}")
    await _ask(leader, _query("SELECT 1"))  # The first query starts a worker process.
    for name, statement in QUERIES.items():
        values: Sequence[int | str] = range(0, documents, max(1, documents // limits.KEYS))
        if "id" in statement:
            values = [key(int(each)) for each in values]
        requests = [_query(statement, *([each] if "?" in statement else [])) for each in values]
        report(line(name, await measure(leader, requests, connections=1, seconds=seconds)))
    first_s = await _past(leader, documents, seconds, report)
    puts = peer.puts()
    report(line("puts, alone", await measure(leader, puts, connections=1, seconds=seconds)))
    is_over = asyncio.Event()
    scanning = asyncio.create_task(_scan(leader, is_over))
    report(line("puts during scans", await measure(leader, puts, connections=1, seconds=seconds)))
    is_over.set()
    report(f"\nA scan took {await scanning:.1f} s.")
    report(f"The first sum as of a time took {first_s:.2f} s.")
    status, body = await ask(leader, _query(UNINDEXED))
    report(f"Without an index: {status} {json.loads(body).get('detail', 'no refusal')}")


async def load(leader: Address, documents: int) -> None:
    """Create the table `numbered` with an index, and fill it."""
    for method, path, body in (
        ("PUT", TABLE, b"{}"),
        ("POST", f"{TABLE}/indexes", b'{"name":"by_n","fields":["n"]}'),
    ):
        await _ask(leader, request(method, path, body))
    await _write(leader, range(documents))


async def _past(leader: Address, documents: int, seconds: float, report: Callable[[str], None]) -> float:
    """Measure a sum now, and as of a time before a hundredth of the documents got other values.

    The table also grows by a third. Returns the duration of the first sum as of the time, in seconds.
    """
    bounds = 0, SUMMED_DOCUMENTS - 1
    present = _query(SUM.format(""), *bounds)
    expected = json.loads(await _ask(leader, present))["rows"]
    past = _query(SUM.format("AS OF TIME ?"), datetime.now(UTC).isoformat(), *bounds)
    await _write(leader, range(0, documents, 100), offset=documents)
    await _write(leader, range(documents, documents + documents // 3))
    began_s = perf_counter()
    found = json.loads(await _ask(leader, past))["rows"]
    first_s = perf_counter() - began_s
    if found != expected:
        raise BenchmarkError(f"the sum was {expected}, and as of that time it is {found}")
    report(line("a sum by an index", await measure(leader, [present], connections=1, seconds=seconds)))
    report(line("the same as of a time", await measure(leader, [past], connections=1, seconds=seconds)))
    return first_s


async def _write(leader: Address, numbers: range, offset: int = 0) -> None:
    """Put the documents with these numbers. The field `n` is the number plus `offset`."""
    for first in range(0, len(numbers), limits.QUERY_LOAD_DOCUMENTS):
        lines = b"".join(
            b'{"key":"%b","data":{"n":%d,%b}\n' % (key(number).encode(), number + offset, DOCUMENT_BYTES[1:])
            for number in numbers[first : first + limits.QUERY_LOAD_DOCUMENTS]
        )
        await _ask(leader, request("POST", f"{LEDGER}/bulk?table=numbered", lines, "application/x-ndjson"))


async def _scan(leader: Address, is_over: asyncio.Event) -> float:
    """Read all documents repeatedly; returns the mean duration in seconds."""
    began_s, scans = perf_counter(), 0
    while not is_over.is_set():
        await _ask(leader, _query(SCAN))
        scans += 1
    return (perf_counter() - began_s) / scans


async def _ask(leader: Address, asked: bytes) -> bytes:
    status, body = await ask(leader, asked)
    if status not in (200, 201):
        raise BenchmarkError(f"{asked[:100]!r}: {status} {body[:300]!r}")
    return body


def _query(statement: str, *parameters: int | str) -> bytes:
    body = json.dumps({"statement": statement, "parameters": parameters}).encode()
    return request("POST", f"{LEDGER}/query", body)


def line(name: str, result: Measurement) -> str:
    """A row of a table with the columns of HEAD. Raises BenchmarkError if a request was refused."""
    if result.refused:
        raise BenchmarkError(result.first_refusal)
    columns = (
        f"{result.answered_per_s:,.0f} | {result.percentile_ms(50):.2f} | {result.percentile_ms(99):.2f}"
    )
    return f"| {name} | {columns} |"
