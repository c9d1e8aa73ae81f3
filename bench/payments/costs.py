"""Measures what an operation costs, and compares the costs of two sizes with the aims."""

import resource
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from statistics import median
from time import perf_counter
from typing import NamedTuple

from bench import processes
from bench.large_ledger.figures import THIS
from bench.large_ledger.nodes import Node
from bench.report import AIMS_HEAD, aim_line

PAYMENT = "a payment"
AFTER_RESTART = "the first sorted page after a kill"
AFTER_FAILOVER = "the first sorted page on a new leader"
POLL = "a poll of a status index"
REVISIONS = "the newest ten revisions of a document"
COUNT = "a count of 25,000 rows through an index"
REPEATED_AUDIT = "an audit of 1,000 new payments"
FSCK = "steled fsck"
FULL_BACKUP = "a full backup"
EARLY_BACKUP = "a backup after ten earlier ones"
LATE_BACKUP = "a backup after 1,000 earlier ones"
NEW_MEMBER = "a new member, until it votes"

HEAD = (
    "| code | size | operation | s | processor s | peak memory, MB | written, MB |\n"
    "|:--|--:|:--|--:|--:|--:|--:|"
)
_BLOCK_SIZE_BYTES = 512


class Cost(NamedTuple):
    """Of the nodes and commands together. The memory is that of the process that does the work."""

    elapsed_s: float
    processor_s: float
    memory_mb: float
    written_mb: float


class Case(NamedTuple):
    code: str
    size: int
    operation: str


@dataclass
class Costs:
    """Reports each cost at once."""

    report: Callable[[str], None]
    found: dict[Case, list[Cost]] = field(default_factory=dict)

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
        cost = Cost(elapsed_s, processor_s, memory_bytes() / 1e6, written_bytes / 1e6)
        self.found.setdefault(case, []).append(cost)
        cells = [f"{each:,.0f}" if each >= 100 else f"{each:.3g}" for each in cost]
        self.report(f"| {case.code} | {case.size:,} | {case.operation} | {' | '.join(cells)} |")

    def aims(self, small: int, large: int, other: str | None) -> Iterator[str]:
        """A line for each aim whose costs were measured. The code `other` has run at the `small` size."""
        yield AIMS_HEAD
        for operation in (AFTER_RESTART, AFTER_FAILOVER, POLL, REVISIONS, REPEATED_AUDIT):
            yield from self._aim(Case(THIS, large, operation), Case(THIS, small, operation), "elapsed_s", 1.5)
        yield from self._aim(Case(THIS, large, FSCK), Case(THIS, small, FSCK), "memory_mb", 1.2)
        for measure in ("elapsed_s", "memory_mb"):
            yield from self._aim(
                Case(THIS, large, LATE_BACKUP), Case(THIS, large, EARLY_BACKUP), measure, 1.5
            )
        yield from self._aim(Case(THIS, large, NEW_MEMBER), Case(THIS, large, FULL_BACKUP), "elapsed_s", 2)
        if other is not None:
            yield from self._aim(Case(THIS, small, COUNT), Case(other, small, COUNT), "processor_s", 0.1)
            yield from self._aim(Case(THIS, small, PAYMENT), Case(other, small, PAYMENT), "processor_s", 1)

    def _median(self, case: Case, measure: str) -> float:
        return median(float(getattr(each, measure)) for each in self.found[case])

    def _aim(self, case: Case, base: Case, measure: str, highest: float) -> Iterator[str]:
        if case in self.found and base in self.found and self._median(base, measure):
            ratio = self._median(case, measure) / self._median(base, measure)
            difference = next(theirs for ours, theirs in zip(case, base, strict=True) if ours != theirs)
            label = f"{measure} / {difference}"
            yield aim_line(case.operation, label, f"{ratio:.2f}", f"at most {highest:g}", ratio <= highest)


def _used(nodes: Sequence[Node]) -> tuple[float, float, int]:
    """The time, and the processor time and written bytes of the nodes and of all ended commands."""
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (
        perf_counter(),
        ended.ru_utime + ended.ru_stime + sum(each.processor_s() for each in nodes),
        ended.ru_oublock * _BLOCK_SIZE_BYTES + sum(processes.disk_written_bytes(each.pid) for each in nodes),
    )
