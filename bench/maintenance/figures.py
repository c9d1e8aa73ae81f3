"""The rows of the table."""

from dataclasses import dataclass, field

from bench.common.report import head, row
from bench.common.writer import Writes

_FIGURES = (
    "s",
    "puts",
    "failed",
    "p50 ms",
    "p99 ms",
    "÷ quiet",
    "longest pause, s",
    "node, MB",
    "worker, MB",
)
HEAD = head("beside the writer", "result", *_FIGURES, texts=2)
_FAILURE_CHARACTERS_MAX = 500


@dataclass
class Row:
    """What a phase has measured so far. Memory is the peak of the largest process."""

    name: str
    writes: Writes = field(default_factory=Writes)
    node_memory_bytes: int = 0
    worker_memory_bytes: int = 0
    notes: list[str] = field(default_factory=list)
    failure: str = ""

    def line(self, quiet: "Row") -> str:
        writes, notes = self.writes, list(self.notes)
        if self.failure:
            notes.append(f"FAILED: {' '.join(self.failure.split())[:_FAILURE_CHARACTERS_MAX]}")
        return row(
            self.name,
            "; ".join(notes),
            writes.elapsed_s,
            len(writes.latencies_s),
            writes.refused,
            writes.percentile_ms(50),
            writes.percentile_ms(99),
            writes.percentile_ms(99) / quiet.writes.percentile_ms(99),
            writes.longest_pause_s,
            self.node_memory_bytes / 1e6,
            self.worker_memory_bytes / 1e6,
        )


def back_note(back_s: float, reference_s: float | None, reference: str) -> str:
    if reference_s is None:
        return f"back after {back_s:.1f} s; {reference} was not measured"
    return f"back after {back_s:.1f} s, {back_s / reference_s:.1f} times {reference}"
