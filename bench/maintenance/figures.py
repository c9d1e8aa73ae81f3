"""The rows of the table."""

from dataclasses import dataclass, field

from bench.maintenance.writer import Writes

HEAD = (
    "| beside the writer | s | puts | failed | p50 ms | p99 ms | p99 / quiet | longest pause s "
    f"| node MB | worker MB | result |\n|:--|{'--:|' * 9}:--|"
)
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
        cells = [
            self.name,
            f"{writes.elapsed_s:.1f}",
            f"{len(writes.latencies_s):,}",
            f"{writes.refused:,}",
            f"{writes.percentile_ms(50):,.1f}",
            f"{writes.percentile_ms(99):,.1f}",
            f"{writes.percentile_ms(99) / quiet.writes.percentile_ms(99):.1f}",
            f"{writes.longest_pause_s:.2f}",
            f"{self.node_memory_bytes / 1e6:.0f}",
            f"{self.worker_memory_bytes / 1e6:.0f}",
            "; ".join(notes),
        ]
        return f"| {' | '.join(cells)} |"


def back_note(back_s: float, reference_s: float | None, reference: str) -> str:
    if reference_s is None:
        return f"back after {back_s:.1f} s; {reference} was not measured"
    return f"back after {back_s:.1f} s, {back_s / reference_s:.1f} times {reference}"
