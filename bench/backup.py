"""Measures single puts during `stele backup create`, what an increment copies, and encryption."""

import asyncio
import json
import random
import shutil
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pyrage

from bench import limits, throughput
from bench.connection import Address, BenchmarkError, Measurement, ask, measure, request
from bench.documents import DOCUMENT_BYTES, key
from bench.report import LATENCY_HEAD, latency_line
from bench.stele import LEDGER, Stele


async def run(peer: Stele, documents: int, file_mib: int, report: Callable[[str], None]) -> None:
    """One connection puts, alone and during backups in turns. All share the machine and its disk."""
    leader, puts = await peer.leader(), peer.puts()
    await _load(leader, documents)
    await throughput.rest([peer])
    alone, during, said = Measurement(), Measurement(), ""
    for number in range(limits.BACKUP_ROUNDS):
        alone.add(await measure(leader, puts, connections=1, seconds=2 * limits.SECONDS_A_MEASUREMENT))
        backup = asyncio.create_task(_back_up(peer, number))
        while not backup.done():
            during.add(await measure(leader, puts, connections=1, seconds=limits.BACKUP_SAMPLE_S))
        said = await backup
    report(f"{documents:,} documents\n\n{LATENCY_HEAD}")
    report(latency_line("puts, alone", alone))
    report(latency_line("puts during backups", during))
    report(f"\nA backup took {during.elapsed_s / limits.BACKUP_ROUNDS:.1f} s. The last one:\n{said}")
    await measure(leader, puts, connections=1, seconds=limits.SECONDS_A_MEASUREMENT)
    said = await _back_up(peer, limits.BACKUP_ROUNDS - 1)
    report(f"The next one in the same place, after more puts:\n{said}")
    await _add_file(peer, file_mib)
    await _compare_encryption(peer, report)


async def _load(leader: Address, documents: int) -> None:
    """Create the table `numbered` with an index, and fill it."""
    table = f"{LEDGER}/tables/numbered"
    await _ask(leader, request("PUT", table, b"{}"))
    await _ask(leader, request("POST", f"{table}/indexes", b'{"name":"by_n","fields":["n"]}'))
    for first in range(0, documents, limits.QUERY_LOAD_DOCUMENTS):
        lines = b"".join(
            b'{"key":"%b","data":{"n":%d,%b}\n' % (key(number).encode(), number, DOCUMENT_BYTES[1:])
            for number in range(first, min(documents, first + limits.QUERY_LOAD_DOCUMENTS))
        )
        await _ask(leader, request("POST", f"{LEDGER}/bulk?table=numbered", lines, "application/x-ndjson"))


async def _ask(leader: Address, asked: bytes) -> None:
    status, body = await ask(leader, asked)
    if status not in (200, 201):
        raise BenchmarkError(f"{asked[:100]!r}: {status} {body[:300]!r}")


async def _add_file(peer: Stele, size_mib: int) -> None:
    file, some = peer.folder / "file.bin", random.Random(1)
    with file.open("wb") as out:
        out.writelines(some.randbytes(1 << 20) for _ in range(size_mib))
    await _stele(peer, "attachment", "put", "bench", "transfers", "with-a-file", file, "--data", "{}")
    await throughput.rest([peer])


async def _compare_encryption(peer: Stele, report: Callable[[str], None]) -> None:
    """Full backups of an idle cluster, plain and encrypted in turns. Times are of the whole command."""
    recipient = str(pyrage.x25519.Identity.generate().to_public())
    options = {"plain": ["--plain"], "encrypted": ["--recipient", recipient]}
    rates: dict[str, list[float]] = {name: [] for name in options}
    place, (follower, _), size_mb = peer.folder / "backup-full", await peer.follower(), 0.0
    for _ in range(1 + limits.BACKUP_SPEED_ROUNDS):
        for name, own in options.items():
            began_s = time.perf_counter()
            said = await _stele(peer, "backup", "create", place, "--node", follower, "-o", "json", *own)
            size_mb = json.loads(said)["copied_size_bytes"] / 1e6
            rates[name].append(size_mb / (time.perf_counter() - began_s))
            shutil.rmtree(place)
    report(f"Full backups of {size_mb:,.0f} MB\n\n| | median MB/s | least | most |\n|:--|--:|--:|--:|")
    medians = {}
    for name, (_, *warm) in rates.items():  # The first round flushes memtables and fills the page cache.
        medians[name] = statistics.median(warm)
        report(f"| {name} | {medians[name]:,.0f} | {min(warm):,.0f} | {max(warm):,.0f} |")
    report(f"\nEncryption keeps {medians['encrypted'] / medians['plain']:.2f} of the speed.")


async def _back_up(peer: Stele, number: int) -> str:
    """Back up a follower to the folder with this number; returns the command's output."""
    follower, _ = await peer.follower()
    return await _stele(peer, "backup", "create", peer.folder / f"backup-{number}", "--node", follower)


async def _stele(peer: Stele, *arguments: str | Path) -> str:
    """Run a command; returns its output."""
    leader = await peer.leader()
    process = await asyncio.create_subprocess_exec(
        Path(sys.executable).with_name("stele"),
        *arguments,
        *("--endpoints", f"http://{leader.host}:{leader.port}"),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(limits.BACKUP_TIMEOUT_S):
            output, errors = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
    if process.returncode:
        raise BenchmarkError(f"stele {arguments[0]} {arguments[1]} failed: {errors.decode()}")
    return output.decode()
