"""Fills the stores of both sizes, and runs the chosen steps on a copy of each."""

import tempfile
from pathlib import Path

import uvloop

from bench import limits
from bench.common.connection import BenchmarkError
from bench.common.nodes import UNLIMITED_MIB_S
from bench.common.options import chosen
from bench.common.report import Report
from bench.common.stores import Store
from bench.size.costs import HEAD, Costs
from bench.size.payments.fill import fill
from bench.size.payments.steps import STEPS, Trial


def run(payments: int, only: str, against: str | None, folder: Path, report: Report, note: Report) -> None:
    """`folder` keeps the stores, and `note` gets the progress of their fills. Raises BenchmarkError."""
    if payments % limits.PAYMENTS_MIN:
        raise BenchmarkError(f"--payments must be a multiple of {limits.PAYMENTS_MIN}")
    names = chosen("" if only in ("all", "usual") else only, ["load", *STEPS])
    steps, small, costs = [each for each in names if each in STEPS], payments // 10, Costs(report)
    report(HEAD)
    for commit, size in [*([(against, small)] if against else []), (None, small), (None, payments)]:
        kept = folder.resolve() / f"payments-{size}"
        kept.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(prefix="scratch-", dir=kept) as scratch:
            store = Store.of(commit, kept, Path(scratch))
            uvloop.run(fill(store, size, note))
            if steps:
                uvloop.run(_measure(store, size, steps, costs))


async def _measure(store: Store, payments: int, steps: list[str], costs: Costs) -> None:
    # A backup has no limit of its rate either.
    async with store.node(catch_up_rate_mib_s=UNLIMITED_MIB_S) as node:
        trial = Trial(node, payments, payments, costs)
        for step in steps:
            await node.settle()
            await STEPS[step](trial)
