"""The command `scans`."""

import tempfile
from pathlib import Path
from typing import NamedTuple

import msgspec
import uvloop

from bench import limits
from bench.common import options, postgres
from bench.common.connection import BenchmarkError
from bench.common.options import Data, Documents, Seconds, data_folder
from bench.common.report import Report, show
from bench.common.stores import Store
from bench.scans import expiry, jsonb, queries, upkeep
from bench.scans.events import Answers, answers_of
from bench.scans.figures import POSTGRES, Figures
from bench.scans.loading import Load, load_events

STEPS = ("load", *queries.QUERIES, *upkeep.STEPS, "expiry")
_OPTIONAL = ("backup", "restart", "verify", "changes", "fsck", "audit")
_GROUPS = {
    "queries": tuple(queries.QUERIES),
    "usual": tuple(each for each in STEPS if each not in _OPTIONAL),
    "all": STEPS,
}


class Plan(NamedTuple):
    """`against` is a commit."""

    events: int
    steps: frozenset[str]
    against: str | None
    expiry_s: float


def scans(
    *,
    events: Documents = limits.DOCUMENTS,
    only: str = "usual",
    against: str | None = None,
    expiry_s: Seconds = limits.SCANS_EXPIRY_S,
    data: Data = None,
) -> None:
    """Measure scans, erasure, expiry and audits on a large log of events, beside PostgreSQL if installed.

    The steps are load; the queries sum, filter, like, largest, range, newest, history, as-of and dialect;
    erase, index, preview, check, backup, restart, verify, changes, fsck, audit and expiry.
    With --data, the loaded stores are kept for later runs.

    Parameters
    ----------
    events: number of events
    only: steps, separated by commas; also queries, all, or usual: all but those from backup to audit
    against: also measure the code of this commit, on a store that it has loaded
    expiry_s: for how many seconds events expire
    """
    plan = Plan(events, chosen(only), against, expiry_s)
    with data_folder(data) as folder:
        run(plan, folder, show)


def chosen(only: str) -> frozenset[str]:
    """The steps in a list such as "queries,index". Raises BenchmarkError for an unknown one."""
    names = options.chosen(only, [*STEPS, *_GROUPS])
    return frozenset(step for name in names for step in _GROUPS.get(name, (name,)))


def run(plan: Plan, folder: Path, report: Report) -> None:
    """`folder` keeps the stores. Raises BenchmarkError at the end if a case has failed."""
    kept, figures = folder / str(plan.events), Figures(report, plan.against)
    kept.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="scratch-", dir=kept) as name:
        scratch = Path(name)
        stores = [Store.of(each, kept, scratch) for each in dict.fromkeys((None, plan.against))]
        answers = _answers(plan.events, kept / "answers.json", scratch)
        for store in stores:
            uvloop.run(_measure_stele(store, plan, answers, figures))
        _measure_postgres(kept / "postgres", scratch, plan, answers, figures)
    report("\n".join(["", f"{plan.events:,} events", *figures.table()]))
    if figures.failures:
        raise BenchmarkError(f"these cases have failed: {'; '.join(figures.failures)}")


def _answers(count: int, file: Path, scratch: Path) -> Answers:
    if not file.exists():
        (scratch / file.name).write_bytes(msgspec.json.encode(answers_of(count)))
        (scratch / file.name).rename(file)
    return msgspec.json.decode(file.read_bytes(), type=Answers)


async def _measure_stele(store: Store, plan: Plan, answers: Answers, figures: Figures) -> None:
    if not store.folder.exists():
        figures.report(f"{store.code.name}: loading {store.folder}")
        await load_events(store, plan.events)
    load = Load.of(store.folder)
    if "load" in plan.steps:
        load.report(store.code.name, figures)
    if not plan.steps.isdisjoint([*queries.QUERIES, *upkeep.STEPS]):
        async with store.node() as node:
            await node.settle()  # A start can begin compactions.
            for step, query in queries.QUERIES.items():
                if step in plan.steps:
                    await queries.measure(node, query, answers, load.old_seq, figures)
            for step, measure in upkeep.STEPS.items():
                if step in plan.steps:
                    await measure(node, answers, figures)
            figures.add(store.code.name, "memory of the node, MB", node.memory_bytes() / 1e6)
    if "expiry" in plan.steps:
        async with store.node() as node:
            await expiry.measure(node, load, plan.expiry_s, figures)


def _measure_postgres(store: Path, scratch: Path, plan: Plan, answers: Answers, figures: Figures) -> None:
    if plan.steps.isdisjoint(["load", *jsonb.STEPS]):
        return
    if postgres.programs() is None:
        figures.report(f"{POSTGRES} is not installed, and is left out")
        return
    if not store.exists():
        figures.report(f"{POSTGRES}: loading {store}")
        uvloop.run(jsonb.load(plan.events, store, scratch))
    if "load" in plan.steps:
        Load.of(store).report(POSTGRES, figures)
    if not plan.steps.isdisjoint(jsonb.STEPS):
        uvloop.run(jsonb.measure(store, plan.steps, answers, figures))
