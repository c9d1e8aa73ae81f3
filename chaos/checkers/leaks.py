"""Resource leaks: threads and memory that keep growing; tasks and descriptors left open on an idle node."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import NamedTuple

from chaos.checkers.anomaly import Anomaly
from storage.database.directory import STORE
from storage.limits import OPEN_FILES_MAX

SAMPLES_MIN = 40
"""Minimum for a verdict: a process with fewer samples had just started or was killed."""
THREADS_GROWTH_MAX = 20
MEMORY_WARM_UP_SAMPLES = 180
"""Until then the caches of a new process fill up (a few hundred MiB); only later growth is a leak."""
MEMORY_GROWTH_BYTES_MAX = 400 << 20
MEMORY_BYTES_MAX = 1 << 30
"""For any process, however short-lived: all caches and buffers full (docs/reference/limits.md)."""

_PAGE_SIZE_BYTES = os.sysconf("SC_PAGE_SIZE")


class Sample(NamedTuple):
    """The resources of one process at one moment."""

    node: str
    pid: int
    threads: int
    memory_bytes: int


class AtRest(NamedTuple):
    """The resources of an idle node."""

    tasks: int
    sockets: int
    table_files: int
    deleted_files: int
    other_descriptors: int

    def by_name(self) -> dict[str, int]:
        return {name.replace("_", " "): count for name, count in self._asdict().items()}


REST_GROWTH_MAX = AtRest(
    tasks=8, sockets=12, table_files=OPEN_FILES_MAX, deleted_files=0, other_descriptors=24
)
"""Allowed growth over the node that used most before the load. A leader has a few more tasks and sockets, and
query workers have pipes. RocksDB keeps each table file open up to its limit, so those follow the size of the
store. Under load, sockets follow the number of clients and cannot be judged."""


def at_rest(pid: int, tasks: int) -> AtRest:
    """Counts the descriptors of a process by kind. Raises OSError if it is gone.

    Each table file of the store counts once. Duplicates and the files of copies count as others.
    """
    targets = []
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # The descriptor has just been closed.
            targets.append(link.readlink())
    sockets = sum(each.name.startswith("socket:") for each in targets)
    tables = len({each for each in targets if each.match(f"{STORE}/*.sst")})
    deleted = sum(each.name.endswith(" (deleted)") for each in targets)
    return AtRest(tasks, sockets, tables, deleted, len(targets) - sockets - tables - deleted)


def sample(node: str, pid: int) -> Sample | None:
    """Reads /proc; None when the process is gone."""
    place = Path(f"/proc/{pid}")
    try:
        pages = int((place / "statm").read_text().split()[1])
        threads = len(os.listdir(place / "task"))
    except OSError:
        return None
    return Sample(node, pid, threads, pages * _PAGE_SIZE_BYTES)


def check(samples: Iterable[Sample]) -> list[Anomaly]:
    """Compares the last quarter of each process's life with the second one."""
    found: list[Anomaly] = []
    lives: dict[tuple[str, int], list[Sample]] = defaultdict(list)
    for each in samples:
        lives[each.node, each.pid].append(each)
    for (node, pid), life in lives.items():
        memory_bytes = [each.memory_bytes for each in life]
        for what, values, growth_max in (
            ("threads", [each.threads for each in life], THREADS_GROWTH_MAX),
            ("bytes of memory", memory_bytes[MEMORY_WARM_UP_SAMPLES:], MEMORY_GROWTH_BYTES_MAX),
        ):
            if len(values) < SAMPLES_MIN:
                continue
            before, after = quarters(values)
            if after - before > growth_max:
                grown = f"{node} (pid {pid}): from {before:,.0f} to {after:,.0f} {what}"
                found.append(Anomaly("nothing leaks", grown))
        if max(memory_bytes) > MEMORY_BYTES_MAX:
            held = f"{node} (pid {pid}): {max(memory_bytes):,} bytes of memory"
            found.append(Anomaly("nothing leaks", held))
    return found


def check_rest(before: Mapping[str, AtRest], after: Mapping[str, AtRest]) -> list[Anomaly]:
    """Compares idle nodes before the load with idle nodes after it."""
    found = [
        Anomaly("nothing leaks", f"{node} no longer reports its resources") for node in before.keys() - after
    ]
    for what, growth_max in REST_GROWTH_MAX.by_name().items():
        held = {node: each.by_name()[what] for node, each in before.items()}
        limit = max(held.values(), default=0) + growth_max
        found += [
            Anomaly(
                "nothing leaks",
                f"{node}: from {held.get(node, 0)} to {each.by_name()[what]} {what} while idle",
            )
            for node, each in after.items()
            if each.by_name()[what] > limit
        ]
    return found


def quarters(values: Sequence[float]) -> tuple[float, float]:
    """The medians of the second and the last quarter."""
    quarter = len(values) // 4
    return median(values[quarter : 2 * quarter]), median(values[-quarter:])
