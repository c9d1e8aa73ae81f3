"""Collects the figures of each system, and compares them with each other."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from bench.common.code import THIS
from bench.common.report import Report, comparison_head, ratio, row, text_of

POSTGRES = "PostgreSQL"

# Cases that several modules measure. The name of a case ends with its unit.
INDEX = "building an index, s"
CHECK = "adding a check, s"


class Figure(NamedTuple):
    """A measured value, or one word that says why there is none."""

    value: float | str
    note: str = ""


@dataclass
class Figures:
    """Reports each figure at once. `other` names the other commit."""

    report: Report
    other: str | None = None
    failures: list[str] = field(default_factory=list)
    _cases: dict[str, dict[str, Figure]] = field(default_factory=dict)

    def add(self, system: str, case: str, value: float | str, note: str = "") -> None:
        self._cases.setdefault(case, {})[system] = Figure(value, note)
        self.report(f"{system}: {case}: {text_of(value)}" + (f" ({note})" if note else ""))

    def add_failure(self, system: str, case: str, word: str, detail: str) -> None:
        """The other commit may refuse a case or time out, but no system may give a wrong answer."""
        self.add(system, case, word, " ".join(detail.split())[-300:])
        if system != self.other or word == "wrong":
            self.failures.append(f"{system}: {case}")

    def table(self) -> Iterator[str]:
        systems = dict.fromkeys(system for figures in self._cases.values() for system in figures)
        peers = [each for each in systems if each != THIS]
        yield comparison_head("case", [THIS, *peers])
        for case, figures in self._cases.items():
            values = [figures[each].value if each in figures else None for each in (THIS, *peers)]
            own, *others = (None if isinstance(each, str) else each for each in values)
            yield row(case, *values, *(ratio(own, each) for each in others))
