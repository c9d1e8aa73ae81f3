"""Fills the stores of both sizes, and runs the chosen steps on a copy of each."""

import tempfile
from collections.abc import Callable
from pathlib import Path

import uvloop

from bench import limits
from bench.connection import BenchmarkError
from bench.large_ledger.cluster import UNLIMITED_MIB_S
from bench.large_ledger.run import code_of
from bench.large_ledger.stores import Store
from bench.payments.costs import HEAD, Costs
from bench.payments.fill import fill
from bench.payments.steps import STEPS, Trial
from chaos.lab import builds

Report = Callable[[str], None]


def chosen(only: str) -> list[str]:
    """The steps in a list such as "poll,count", in their order. Raises BenchmarkError."""
    names = set(STEPS if only in ("all", "usual") else only.split(","))
    if unknown := names - {"load", *STEPS}:
        raise BenchmarkError(f"there is no step {min(unknown)!r}; --only takes load, {', '.join(STEPS)}")
    return [each for each in STEPS if each in names]


def run(payments: int, only: str, against: str | None, folder: Path, report: Report, note: Report) -> None:
    """`folder` keeps the stores, and `note` gets the progress of their fills. Raises BenchmarkError."""
    if payments % limits.PAYMENTS_MIN:
        raise BenchmarkError(f"--payments must be a multiple of {limits.PAYMENTS_MIN}")
    steps, small, costs = chosen(only), payments // 10, Costs(report)
    report(HEAD)
    for commit, size in [*([(against, small)] if against else []), (None, small), (None, payments)]:
        kept = folder.resolve() / f"payments-{size}"
        kept.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(prefix="scratch-", dir=kept) as scratch:
            store = Store(*code_of(commit, kept, Path(scratch)), Path(scratch))
            builds.compile_packages(store.code.python_path)
            uvloop.run(fill(store, size, note))
            if steps:
                uvloop.run(_measure(store, size, steps, costs))
    report("\n".join(["", *costs.aims(small, payments, against)]))


async def _measure(store: Store, payments: int, steps: list[str], costs: Costs) -> None:
    # A backup has no limit of its rate either.
    async with store.node(catch_up_rate_mib_s=UNLIMITED_MIB_S) as node:
        trial = Trial(node, payments, payments, costs)
        for step in steps:
            await node.settle()
            await STEPS[step](trial)
