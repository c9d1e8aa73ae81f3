"""Measures single puts during `stele backup create`, and what an incremental backup copies."""

import asyncio
import sys
from collections.abc import Callable
from pathlib import Path

from bench import limits, queries, throughput
from bench.connection import BenchmarkError, Measurement, measure
from bench.stele import Stele


async def run(peer: Stele, documents: int, report: Callable[[str], None]) -> None:
    """One connection puts, alone and during backups in turns. All share the machine and its disk."""
    leader, puts = await peer.leader(), peer.puts()
    await queries.load(leader, documents)
    await throughput.rest([peer])
    alone, during, said = Measurement(), Measurement(), ""
    for number in range(limits.BACKUP_ROUNDS):
        alone.add(await measure(leader, puts, connections=1, seconds=2 * limits.SECONDS_A_MEASUREMENT))
        backup = asyncio.create_task(_back_up(peer, number))
        while not backup.done():
            during.add(await measure(leader, puts, connections=1, seconds=limits.BACKUP_SAMPLE_S))
        said = await backup
    report(f"{documents:,} documents\n\n{queries.HEAD}")
    report(queries.line("puts, alone", alone))
    report(queries.line("puts during backups", during))
    report(f"\nA backup took {during.elapsed_s / limits.BACKUP_ROUNDS:.1f} s. The last one:\n{said}")
    await measure(leader, puts, connections=1, seconds=limits.SECONDS_A_MEASUREMENT)
    said = await _back_up(peer, limits.BACKUP_ROUNDS - 1)
    report(f"The next one in the same place, after more puts:\n{said}")


async def _back_up(peer: Stele, number: int) -> str:
    """Back up a follower to the folder with this number; returns the command's output."""
    leader, (follower, _) = await peer.leader(), await peer.follower()
    process = await asyncio.create_subprocess_exec(
        Path(sys.executable).with_name("stele"),
        *("backup", "create", peer.folder / f"backup-{number}", "--node", follower),
        *("--endpoints", f"http://{leader.host}:{leader.port}"),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        async with asyncio.timeout(limits.BACKUP_TIMEOUT_S):
            output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
    if process.returncode:
        raise BenchmarkError(f"stele backup create failed: {output.decode()}")
    return output.decode()
