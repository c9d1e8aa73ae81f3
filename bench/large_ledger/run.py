"""Chooses the steps, loads the stores that are missing, and measures one system after another."""

import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import msgspec
import uvloop

from bench import postgres
from bench.connection import BenchmarkError
from bench.large_ledger import cluster, events, expiry, jsonb, queries, upkeep
from bench.large_ledger.events import Answers
from bench.large_ledger.figures import NODE_MEMORY, POSTGRES, THIS, Figures
from bench.large_ledger.nodes import Code
from bench.large_ledger.stores import Load, Store
from chaos.lab import builds

STEPS = ("load", *queries.QUERIES, *upkeep.STEPS, "expiry", *cluster.STEPS)
_OPTIONAL = ("backup", "restart", "verify", "changes", "fsck", "audit")
_GROUPS = {
    "queries": tuple(queries.QUERIES),
    "usual": tuple(each for each in STEPS if each not in _OPTIONAL),
    "all": STEPS,
}
_ROOT = Path(__file__).resolve().parents[2]


class Plan(NamedTuple):
    """`against` is a commit."""

    events: int
    steps: frozenset[str]
    against: str | None
    expiry_s: float


def chosen(only: str) -> frozenset[str]:
    """The steps in a list such as "queries,index". Raises BenchmarkError for an unknown one."""
    steps = {step for name in only.split(",") for step in _GROUPS.get(name, (name,))}
    if unknown := steps - set(STEPS):
        raise BenchmarkError(
            f"there is no step {min(unknown)!r}; --only takes {', '.join([*STEPS, *_GROUPS])}"
        )
    return frozenset(steps)


def run(plan: Plan, folder: Path, report: Callable[[str], None]) -> None:
    """`folder` keeps the stores. Raises BenchmarkError at the end if a case has failed."""
    kept, figures = folder.resolve() / str(plan.events), Figures(report, plan.against)
    kept.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="scratch-", dir=kept) as name:
        scratch = Path(name)
        stores = [Store(*code_of(None, kept, scratch), scratch)]
        if plan.against is not None:
            stores.append(Store(*code_of(plan.against, kept, scratch), scratch))
        answers = _answers(plan.events, kept / "answers.json", scratch)
        for store in stores:
            uvloop.run(_measure_stele(store, plan, answers, figures))
        _measure_postgres(kept / "postgres", scratch, plan, answers, figures)
    report("\n".join(["", f"{plan.events:,} events", "", *figures.table(), "", *figures.aims()]))
    if figures.failures:
        raise BenchmarkError(f"these cases have failed: {'; '.join(figures.failures)}")


def code_of(commit: str | None, kept: Path, scratch: Path) -> tuple[Code, Path]:
    """The code of a commit or of this checkout, and the folder in `kept` for its stores."""
    if commit is None:
        return Code(THIS, builds.python_path(builds.checkout(_ROOT))), kept / THIS
    build = builds.of_commit(commit, scratch / "build")
    return Code(commit, builds.python_path(build)), kept / _commit_id(commit)


def _commit_id(commit: str) -> str:
    """A name such as HEAD may mean another commit in the next run."""
    command = ["git", "-C", str(_ROOT), "rev-parse", "--verify", "--end-of-options", f"{commit}^{{commit}}"]
    found = subprocess.run(command, capture_output=True, text=True, check=False)
    if found.returncode:
        raise BenchmarkError(f"{commit} is not a commit")
    return found.stdout[:12]


def _answers(count: int, file: Path, scratch: Path) -> Answers:
    if not file.exists():
        (scratch / file.name).write_bytes(msgspec.json.encode(events.answers(count)))
        (scratch / file.name).rename(file)
    return msgspec.json.decode(file.read_bytes(), type=Answers)


async def _measure_stele(store: Store, plan: Plan, answers: Answers, figures: Figures) -> None:
    if not store.folder.exists():
        figures.report(f"{store.code.name}: loading {store.folder}")
        await store.load(plan.events)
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
            figures.add(store.code.name, NODE_MEMORY, node.memory_bytes() / 1e6)
    if "expiry" in plan.steps:
        async with store.node() as node:
            await expiry.measure(node, load, plan.expiry_s, figures)
    if not plan.steps.isdisjoint(cluster.STEPS):
        await cluster.run(store, plan.steps, answers, figures)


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
