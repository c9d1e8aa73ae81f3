"""Measures the bank with and without a provable index, and on the nodes of another commit.

Each variant has its own cluster. They take short turns, so that all meet the same load of the machine.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack
from itertools import cycle, islice, permutations
from statistics import fmean

from bench import bank_stele, processes
from bench.bank_load import Case
from bench.report import AIMS_HEAD, aim_line, memory_aim
from bench.stele import Stele
from chaos.lab import builds

CASES = "stele (update|write_many|transact uniform)"
"""The default for `--only`."""

PLAIN, PROVABLE, OTHER = "no index", "provable index", "other commit"
RATE_AIMS = ((PROVABLE, PLAIN, 0.75), (PLAIN, OTHER, 0.97))
"""A variant, the one to compare it with, and the lowest ratio of their rates."""

HEAD = "| case | variant | per second | in each round |\n|:--|:--|--:|:--|"


async def run(
    stele: Stele,
    cases: Sequence[Case],
    seconds: float,
    rounds: int,
    commit: str | None,
    report: Callable[[str], None],
) -> None:
    """`seconds` is the length of a turn. Raises BenchmarkError if the books of a variant are wrong."""
    clusters, lines = {PLAIN: stele}, list[str]()
    python_paths: dict[str, str | None] = {PROVABLE: None}
    if commit is not None:
        python_paths[OTHER] = builds.python_path(builds.of_commit(commit, stele.folder / "build"))
        report(f"The other commit is {commit}; the client is the same for all.\n")
    with ExitStack() as running:
        for variant, python_path in python_paths.items():
            folder = stele.folder / variant.replace(" ", "-")
            folder.mkdir()
            clusters[variant] = Stele(folder, python_path=python_path)
            running.callback(clusters[variant].stop)
            await clusters[variant].start()
        report(HEAD)
        for case in cases:
            rates = await _rates(clusters, case, seconds, rounds)
            for variant, per_s in rates.items():
                listed = " ".join(f"{each:.0f}" for each in per_s)
                report(f"| {case.name} | {variant} | {fmean(per_s):,.0f} | {listed} |")
            lines += aims(case, rates)
        for variant, cluster in clusters.items():
            lines.append(memory_aim(variant, max(processes.memory_bytes(pid)[1] for pid in cluster.pids())))
    report("\n".join(["", AIMS_HEAD, *lines]))


async def _rates(
    clusters: Mapping[str, Stele], case: Case, seconds: float, rounds: int
) -> dict[str, list[float]]:
    rates: dict[str, list[float]] = {variant: [] for variant in clusters}
    async with AsyncExitStack() as banks:
        turns = {
            variant: await banks.enter_async_context(
                bank_stele.opened(cluster, case, provable=variant == PROVABLE)
            )
            for variant, cluster in clusters.items()
        }
        for order in islice(cycle(permutations(clusters)), rounds):
            for variant in order:
                rates[variant].append((await turns[variant](seconds)).per_s)
    return rates


def aims(case: Case, rates: Mapping[str, Sequence[float]]) -> Iterator[str]:
    """A line for each aim whose variants were measured."""
    for variant, other, lowest in RATE_AIMS:
        if other in rates:
            ratio, measure = fmean(rates[variant]) / fmean(rates[other]), f"{variant} / {other}"
            yield aim_line(case.name, measure, f"{ratio:.2f}", f"at least {lowest:g}", ratio >= lowest)
