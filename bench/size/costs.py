"""Measures what an operation costs."""

import resource
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from time import perf_counter
from typing import NamedTuple

from bench.common import processes
from bench.common.nodes import Node
from bench.common.report import Report, head, row

HEAD = head("code", "operation", "size", "s", "processor s", "peak memory, MB", "written, MB", texts=2)
"""Costs are those of nodes and commands together. The memory is that of the process that does the work."""

_BLOCK_SIZE_BYTES = 512


class Case(NamedTuple):
    code: str
    size: int
    operation: str


@dataclass
class Costs:
    """Reports each cost at once."""

    report: Report

    @contextmanager
    def measured(
        self, case: Case, nodes: Sequence[Node], memory_bytes: Callable[[], int], repeats: int = 1
    ) -> Iterator[None]:
        """Measure the context, in which no node may start or stop."""
        running = [each for each in nodes if each.is_running]
        for each in running:
            each.reset_memory()
        before = _used(running)
        yield
        elapsed_s, processor_s, written_bytes = (
            (end - begin) / repeats for begin, end in zip(before, _used(running), strict=True)
        )
        cost = elapsed_s, processor_s, memory_bytes() / 1e6, written_bytes / 1e6
        self.report(row(case.code, case.operation, case.size, *cost))


def _used(nodes: Sequence[Node]) -> tuple[float, float, int]:
    """The time, and the processor time and written bytes of the nodes and of all ended commands."""
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (
        perf_counter(),
        ended.ru_utime + ended.ru_stime + sum(each.processor_s() for each in nodes),
        ended.ru_oublock * _BLOCK_SIZE_BYTES + sum(processes.disk_written_bytes(each.pid) for each in nodes),
    )
