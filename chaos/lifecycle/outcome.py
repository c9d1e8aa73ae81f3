"""The results of seeds."""

from __future__ import annotations

import traceback
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field


@dataclass
class Outcome:
    """The transcript of a seed, how often it took each step, and its first violation of each kind."""

    seed: int
    lines: list[str] = field(default_factory=list)
    steps: Counter[str] = field(default_factory=Counter)
    violations: dict[str, str] = field(default_factory=dict)

    @contextmanager
    def recording(self) -> Iterator[ExitStack]:
        """Context manager: holds the resources of the seed, and records an exception as a violation."""
        with ExitStack() as stack:
            try:
                yield stack
            except Exception as error:  # The model may no longer match the nodes, so the seed ends.
                self.violations[f"no step fails with {type(error).__name__}"] = str(error)
                self.lines.append(traceback.format_exc())


def summary(outcomes: Sequence[Outcome]) -> Iterator[str]:
    """The steps that were taken, and each kind of violation with its seeds and an example."""
    steps = sum((each.steps for each in outcomes), Counter[str]())
    yield "steps: " + ", ".join(f"{count} {name}" for name, count in steps.most_common())
    for kind in sorted({kind for each in outcomes for kind in each.violations}):
        failed = [each for each in outcomes if kind in each.violations]
        yield f"VIOLATED: {kind} (seeds {', '.join(str(each.seed) for each in failed)})"
        yield f"  {failed[0].violations[kind]}"
    yield f"{sum(not each.violations for each in outcomes)} of {len(outcomes)} seeds passed"
