"""Prints results: the environment, and a table that can be pasted into a document."""

import json
import os
import platform
from collections.abc import Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path

from bench import limits
from bench.connection import BenchmarkError, Measurement
from bench.peer import Peer
from bench.throughput import Row

HEAD = (
    "| case | connections | peer | per second | p50 ms | p99 ms | refused | generator cores | peer cores |\n"
    "|---|--:|---|--:|--:|--:|--:|--:|--:|"
)
LATENCY_HEAD = "| what | a second | p50 ms | p99 ms |\n|:--|--:|--:|--:|"
AIMS_HEAD = "| case | measure | measured | aim | met |\n|:--|:--|--:|--:|:--|"


def machine(folder: Path) -> list[str]:
    """Processor, cores, memory, system, Python, file system, and current load of the machine."""
    processor = next(
        (
            line.split(":", 1)[1].strip()
            for line in lines_of("/proc/cpuinfo")
            if line.startswith("model name")
        ),
        platform.processor() or "unknown processor",
    )
    memory_gb = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 1e9
    return [
        f"Machine: {processor}, {len(os.sched_getaffinity(0))} cores, {memory_gb:.0f} GB memory",  # type: ignore[attr-defined, unused-ignore]
        f"System: {platform.system()} {platform.release()}, Python {platform.python_version()} "
        f"({python_library()}), data on {file_system(folder)}",
        f"Time: {datetime.now(UTC):%Y-%m-%d %H:%M} UTC, load average before {os.getloadavg()[0]:.1f}",
    ]


def python_library() -> str:
    """How Python is linked; a shared one makes nodes a tenth slower (docs/concepts/performance.md)."""
    mapped = lines_of("/proc/self/maps")
    if not mapped:
        return "of unknown build"
    return "shared library" if any("libpython" in each for each in mapped) else "library in the program"


def peers(of: Sequence[Peer]) -> list[str]:
    return [f"{peer.name} {peer.version}: {peer.command}" for peer in of]


def line(row: Row) -> str:
    p50, p99 = (f"{value:.2f}" if value is not None else "" for value in (row.p50_ms, row.p99_ms))
    cores = f"{row.generator_cores:.2f} | {row.peer_cores:.2f}"
    return (
        f"| {row.case} | {row.connections} | {row.peer} | {row.per_s:,.0f} | {p50} | {p99} "
        f"| {row.refused} | {cores} |"
    )


def latency_line(name: str, result: Measurement) -> str:
    """A row of a table with the columns of LATENCY_HEAD. Raises BenchmarkError if a request was refused."""
    if result.refused:
        raise BenchmarkError(result.first_refusal)
    columns = (
        f"{result.answered_per_s:,.0f} | {result.percentile_ms(50):.2f} | {result.percentile_ms(99):.2f}"
    )
    return f"| {name} | {columns} |"


def aim_line(case: str, measure: str, measured: str, aim: str, is_met: bool) -> str:
    return f"| {case} | {measure} | {measured} | {aim} | {'yes' if is_met else 'NO'} |"


def memory_aim(case: str, memory_bytes: int) -> str:
    bound = limits.BANK_NODE_MEMORY_BYTES_MAX
    measured, aim = f"{memory_bytes / 1e6:.0f}", f"under {bound / 1e6:.0f}"
    return aim_line(case, "highest memory of a node, MB", measured, aim, memory_bytes < bound)


def save(rows: Sequence[Row], notes: Sequence[str], path: Path) -> None:
    """Write the results as JSON."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(
        json.dumps({"notes": list(notes), "rows": [asdict(row) for row in rows]}, indent=1) + "\n"
    )


def file_system(folder: Path) -> str:
    """The type of a folder's file system (proc(5), mounts). On tmpfs a sync costs nothing."""
    mounts = [entry.split() for entry in lines_of("/proc/mounts")]
    inside = [entry for entry in mounts if folder.resolve().is_relative_to(entry[1])]
    return max(inside, key=lambda entry: len(entry[1]))[2] if inside else "unknown"


def lines_of(path: str) -> list[str]:
    try:
        return Path(path).read_text().splitlines()
    except OSError:
        return []
