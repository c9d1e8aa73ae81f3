"""Measures one large file going in and out and being erased, and single puts meanwhile."""

import asyncio
import filecmp
import random
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from bench import limits, processes, throughput
from bench.connection import BenchmarkError, Measurement, measure
from bench.stele import Stele

_DOCUMENT = ("bench", "transfers", "with-a-file")
_SAMPLE_S = 0.25
_TIMEOUT_S = 900.0


async def run(peer: Stele, size_mib: int, report: Callable[[str], None]) -> None:
    """The command `stele` moves a file that cannot be compressed, while one connection puts."""
    source, copy, some = peer.folder / "file.bin", peer.folder / "copy.bin", random.Random(1)
    with source.open("wb") as file:
        file.writelines(some.randbytes(1 << 20) for _ in range(size_mib))
    await throughput.rest([peer])
    alone = await measure(
        await peer.leader(), peer.puts(), connections=1, seconds=limits.SECONDS_A_MEASUREMENT
    )
    report(f"A file of {size_mib:,} MiB\n")
    report("| step | s | client MB | node MB | a node's disk MB | puts: p50 ms | p99 ms | refused |")
    report("|:--|" + "--:|" * 7)
    report(_line(peer, "before", alone, 0))
    steps: dict[str, tuple[str | Path, ...]] = {
        "upload": ("attachment", "put", *_DOCUMENT, source, "--data", "{}"),
        "download": ("attachment", "get", *_DOCUMENT, source.name, "--output", copy),
        "erasure": ("erasure", "create", *_DOCUMENT, "--all", "--reason", "a benchmark", "--wait-s", "800"),
    }
    pids = list(peer.pids())
    for name, arguments in steps.items():
        report(_line(peer, name, *await _during(peer, *arguments)))
    if list(peer.pids()) != pids:
        raise BenchmarkError("a node was started again during the run")
    if not filecmp.cmp(source, copy, shallow=False):
        raise BenchmarkError("the download differs from the file")
    report("\nMemory is the peak: of the command, and of any node since its start.")


async def _during(peer: Stele, *arguments: str | Path) -> tuple[Measurement, int]:
    """Run a command; returns the puts meanwhile, and its peak memory in bytes."""
    leader, puts, during, peak_bytes = await peer.leader(), peer.puts(), Measurement(), 0
    command = [Path(sys.executable).with_name("stele"), *arguments]
    command += ["--endpoints", f"http://{leader.host}:{leader.port}"]
    log = peer.folder / "command.log"
    process = processes.start([str(each) for each in command], log)
    deadline_s = time.monotonic() + _TIMEOUT_S
    try:
        while process.poll() is None and time.monotonic() < deadline_s:
            with suppress(KeyError):  # A process that has just ended has no memory.
                peak_bytes = processes.memory_bytes(process.pid)[1]
            during.add(await measure(leader, puts, connections=1, seconds=_SAMPLE_S))
    finally:
        await asyncio.to_thread(processes.stop, [process])
    if process.returncode:
        raise BenchmarkError(f"stele {arguments[0]} {arguments[1]} failed: {log.read_text()[-2000:]}")
    return during, peak_bytes


def _line(peer: Stele, step: str, puts: Measurement, client_bytes: int) -> str:
    node_bytes = max(processes.memory_bytes(pid)[1] for pid in peer.pids())
    disk_bytes = max(map(_size_bytes, (peer.folder / "data").glob("n[0-9]")))
    sizes = " | ".join(f"{each / 1e6:,.0f}" for each in (client_bytes, node_bytes, disk_bytes))
    times = f"{puts.percentile_ms(50):.1f} | {puts.percentile_ms(99):.1f}"
    return f"| {step} | {puts.elapsed_s:.0f} | {sizes} | {times} | {puts.refused} |"


def _size_bytes(folder: Path) -> int:
    total = 0
    for path in folder.rglob("*"):
        with suppress(FileNotFoundError):  # RocksDB removes files at any time.
            total += path.stat().st_size
    return total
