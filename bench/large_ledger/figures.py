"""Collects the figures of each system, and compares them with each other and with the aims."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from bench.report import AIMS_HEAD, aim_line

THIS, POSTGRES = "this", "PostgreSQL"

# The cases that have aims. The name of a case ends with its unit.
GROUPED_SUM = "grouped sum, s"
FILTER = "filter without an index, s"
LARGEST = "the ten largest, s"
HISTORY = "filter on history(), s"
AS_OF = "grouped sum AS OF the block with 90 % of the events, s"
INDEX = "building an index, s"
PREVIEW = "preview of a subject's erasure, s"
ERASURE_WRITES = "erasing one document, MB written"
EXPIRY_RATIO = "expiry with its last clearing, processor time / the load's"
PUTS_RATIO = "three nodes: p99 of puts during scans / usually"
LOAD_MEMORY = "load: memory of the node, MB"
NODE_MEMORY = "memory of the node, MB"
CLUSTER_MEMORY = "three nodes: memory of a node, MB"
WORKER_MEMORY = "grouped sum: memory of the worker, MB"

_SPEEDUPS_MIN = {
    GROUPED_SUM: (GROUPED_SUM, 5),
    FILTER: (GROUPED_SUM, 5),
    LARGEST: (GROUPED_SUM, 5),
    HISTORY: (GROUPED_SUM, 5 / 1.5),
    AS_OF: (GROUPED_SUM, 5 / 1.5),
    PREVIEW: (PREVIEW, 15),
    INDEX: (INDEX, 2),
}
"""How many times as fast a case must be as a case of release 0.3.0."""
_BOUNDS = {
    EXPIRY_RATIO: 3,
    PUTS_RATIO: 3,
    ERASURE_WRITES: 300,
    LOAD_MEMORY: 600,
    NODE_MEMORY: 600,
    CLUSTER_MEMORY: 600,
    WORKER_MEMORY: 200,
}


class Figure(NamedTuple):
    """A measured value, or one word that says why there is none."""

    value: float | str
    note: str = ""


@dataclass
class Figures:
    """Reports each figure at once. `other` names the other commit."""

    report: Callable[[str], None]
    other: str | None = None
    failures: list[str] = field(default_factory=list)
    _cases: dict[str, dict[str, Figure]] = field(default_factory=dict)

    def add(self, system: str, case: str, value: float | str, note: str = "") -> None:
        self._cases.setdefault(case, {})[system] = Figure(value, note)
        self.report(f"{system}: {case}: {_text(value)}" + (f" ({note})" if note else ""))

    def add_failure(self, system: str, case: str, word: str, detail: str) -> None:
        """The other commit may refuse a case or time out, but no system may give a wrong answer."""
        self.add(system, case, word, " ".join(detail.split())[-300:])
        if system != self.other or word == "wrong":
            self.failures.append(f"{system}: {case}")

    def table(self) -> Iterator[str]:
        systems = dict.fromkeys(system for figures in self._cases.values() for system in figures)
        peers = [each for each in systems if each != THIS]
        yield " | ".join(["| case", THIS, *(f"{each} | {THIS} / {each}" for each in peers)]) + " |"
        yield "|:--|--:|" + "--:|--:|" * len(peers)
        for case, figures in self._cases.items():
            cells = [case, _text(figures[THIS].value) if THIS in figures else ""]
            for peer in peers:
                ratio = _ratio(self._number(THIS, case), self._number(peer, case))
                cells.append(_text(figures[peer].value) if peer in figures else "")
                cells.append("" if ratio is None else _text(ratio))
            yield f"| {' | '.join(cells)} |"

    def aims(self) -> Iterator[str]:
        """A line for each aim whose figures were measured."""
        yield AIMS_HEAD
        for case, (base, lowest) in _SPEEDUPS_MIN.items():
            if speedup := _ratio(self._number(self.other, base), self._number(THIS, case)):
                measure = f"speed / {self.other}" + ("" if base == case else "'s grouped sum")
                yield aim_line(case, measure, _text(speedup), f"at least {lowest:.3g}", speedup >= lowest)
        for case, highest in _BOUNDS.items():
            if (value := self._number(THIS, case)) is not None:
                yield aim_line(case, "", _text(value), f"at most {highest}", value <= highest)

    def _number(self, system: str | None, case: str) -> float | None:
        figure = self._cases.get(case, {}).get(system or "")
        return None if figure is None or isinstance(figure.value, str) else figure.value


def _ratio(dividend: float | None, divisor: float | None) -> float | None:
    return dividend / divisor if dividend is not None and divisor else None


def _text(value: float | str) -> str:
    if isinstance(value, str):
        return value
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
