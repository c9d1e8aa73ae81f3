"""The command `soak`: fills a cluster, takes it through the schedule, and checks what it leaves."""

import asyncio
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import AsyncExitStack
from functools import partial
from math import inf
from pathlib import Path
from typing import Annotated

import uvloop
from cyclopts import Parameter, validators

from bench import limits
from bench.common.cluster import new_nodes, of_nodes
from bench.common.code import code_of
from bench.common.connection import BenchmarkError
from bench.common.documents import LEDGER
from bench.common.options import Documents, Positive, Rate
from bench.common.payments import DEFINITIONS, TABLE
from bench.common.report import Report, machine, show
from bench.common.stores import sync
from bench.maintenance.filling import FILLED, LOADED, past_clock, populate
from bench.soak import cascades, judge, load, nested, page
from bench.soak.payments import Sums
from bench.soak.record import Event, Plan, Record
from bench.soak.steps import SCHEDULE, Soak, all_sums, lose_all, restore
from chaos.checkers import replicas
from chaos.checkers.anomaly import Anomaly, verdict
from chaos.checkers.journal import Revision
from chaos.history import read_history

_HISTORY, _EXPORT, _RESTORED = "history.jsonl", "journal.ndjson", "restored.ndjson"


def soak(
    *,
    documents: Documents = limits.DOCUMENTS,
    minutes: Positive = limits.SOAK_MINUTES,
    rate_per_s: Rate = limits.SOAK_RATE_PER_S,
    previous: str = limits.SOAK_PREVIOUS_RELEASE,
    output: Path = Path("var/soak/soak.md"),
    port: Annotated[int, Parameter(validator=validators.Number(gte=1024, lte=65_000))] | None = None,
    wait_s: Positive = limits.SOAK_WAIT_S,
    data: Path = Path("var"),
) -> None:
    """Keep three full nodes under load through maintenance, failovers and upgrades, and write a page.

    Parameters
    ----------
    documents: number of documents that the cluster gets first
    minutes: duration of the load; it lasts longer if the steps need more time
    rate_per_s: the writer's puts a second
    previous: commit of the release from which the cluster is upgraded
    output: file for the page; the charts are written beside it
    port: first of eight ports for the nodes; by default free ones
    wait_s: longest wait for a member or an erasure
    data: folder for the stores and logs, which stay after a failure
    """
    if minutes * 60 * rate_per_s > limits.SOAK_PUTS_MAX:
        raise BenchmarkError(
            f"a soak takes at most {limits.SOAK_PUTS_MAX:,} puts: lower --minutes or --rate-per-s"
        )
    if output.is_dir():
        raise BenchmarkError(f"--output must name a file, such as {output / 'soak.md'}")
    plan = Plan(documents, minutes, rate_per_s, previous, output, port, wait_s)
    uvloop.run(run(plan, data.resolve(), show))


async def run(plan: Plan, data: Path, report: Report) -> None:
    """Write the page. After any failure, keep the run's folder in `data`, and raise BenchmarkError."""
    for each in (data, plan.output.parent):
        each.mkdir(parents=True, exist_ok=True)
    folder, record, commit = Path(tempfile.mkdtemp(prefix="soak-", dir=data)), Record(), _commit()
    plan.output.unlink(missing_ok=True)  # An interrupted run must not leave the verdict of an earlier run.
    notes = [*machine(folder), f"Commit: {commit}"]
    (folder / _HISTORY).touch()
    previous, current = (code_of(each, folder) for each in (plan.previous, None))
    stores = folder / "cluster"
    expiring = int(plan.documents * limits.SOAK_EXPIRING_SHARE)
    sums: Sums = {}
    restored_sums: Sums = {}
    with record.attempt("the run"):
        report(f"filling {stores}")
        clock = past_clock(folder)
        nodes = await new_nodes(previous, stores, guards="all", port=plan.port, clock=clock)
        async with of_nodes(stores, nodes, plan.wait_s) as cluster, AsyncExitStack() as added:
            await populate(cluster, clock, plan.documents, expiring)
            sync(stores)
            soak = Soak(plan, record, cluster, previous, current._replace(name=commit), added)
            await cluster.start(*cluster.nodes)
            for statement in (*DEFINITIONS, nested.DEFINITION):
                await cluster.ledger.query(statement)
            await soak.stele("policy", "make", LEDGER, "-o", soak.policy)
            async with load.running(soak, folder / _HISTORY):
                await _play(soak, report)
                lose_all(soak)
            report("all nodes are lost; restoring the archive")
            with record.attempt("the restore"):
                restored_sums = await restore(soak, folder / _RESTORED)
            # The old stores must still have every acknowledged write, including those that the restore lacks.
            await cluster.start(*cluster.nodes)
            with record.attempt("the proof of the sums"):
                sums = await all_sums(soak.spared, soak.policy)
            await _audit(soak, folder / _EXPORT, report)
    history, export = list(read_history(folder / _HISTORY)), folder / _EXPORT
    ended = judge.without_last_puts(history, record)
    restored = partial(replicas.revisions_of, folder / _RESTORED)
    kept_until_s = record.elapsed_s - judge.LACKING_S_MAX
    record.failures += [
        *verdict("the puts", lambda: judge.check_writes(history, replicas.revisions_of(export, TABLE))),
        *verdict(
            "the sums",
            lambda: judge.check_sums("the proved sums", sums, replicas.revisions_of(export, TABLE)),
        ),
        *verdict(
            "the restored sums", lambda: judge.check_sums("the restored sums", restored_sums, restored(TABLE))
        ),
        *verdict(
            "the fill",
            lambda: judge.check_filled(
                replicas.revisions_of(export, FILLED), plan.documents, record.erased_keys
            ),
        ),
        *verdict("the expiry", lambda: judge.check_expired(replicas.revisions_of(export, LOADED), expiring)),
        *verdict("the restored puts", lambda: judge.check_restore(history, restored(TABLE), record)),
        *verdict(
            "the restored fill",
            lambda: judge.check_filled(restored(FILLED), plan.documents, record.erased_keys),
        ),
        *verdict("the restored expiry", lambda: judge.check_expired(restored(LOADED), expiring)),
        *verdict(
            "the nested transactions",
            lambda: nested.check("the journal", replicas.revisions_of(export, nested.TABLE), record, inf),
        ),
        *verdict(
            "the restored nested transactions",
            lambda: nested.check("the restore", restored(nested.TABLE), record, kept_until_s),
        ),
        *verdict("the cascades", lambda: cascades.check("the journal", _cascaded(export), record, inf)),
        *verdict(
            "the restored cascades",
            lambda: cascades.check("the restore", _cascaded(folder / _RESTORED), record, kept_until_s),
        ),
        *nested.check_service(record),
        *cascades.check_service(record),
        *judge.check_service(ended, record),
        *judge.check_resources(record),
    ]
    report(f"\n{page.write(plan, notes, record, ended)}\n")
    if record.failures:
        raise BenchmarkError(f"the soak has failed: see {plan.output}, and the logs in {stores}")
    shutil.rmtree(folder)
    report(f"the soak has passed: see {plan.output}")


def _cascaded(export: Path) -> Iterator[Revision]:
    for table in cascades.TABLES:
        yield from replicas.revisions_of(export, table)


async def _play(soak: Soak, report: Report) -> None:
    record, duration_s = soak.record, soak.plan.minutes * 60
    for share, step in SCHEDULE:
        await asyncio.sleep(max(0, share * duration_s - record.now_s()))
        await _revive(soak)
        name, began_s, result = step.__name__.replace("_", " "), record.now_s(), "FAILED"
        where = f"{name} at minute {began_s / 60:.1f}"
        with record.attempt(f"the {where}"):
            result = await step(soak)
        record.events.append(Event(name, began_s, record.now_s(), result))
        report(f"{where}: {result}")
        with record.attempt(f"saving a checkpoint after the {where}"):
            await soak.stele("checkpoint", "save", soak.checkpoints, LEDGER, "--policy", soak.policy)
    await asyncio.sleep(max(0, duration_s - record.now_s()))
    await _revive(soak)


async def _revive(soak: Soak) -> None:
    """Record and start the nodes that have ended by themselves, or in a failed step."""
    if ended := [each for each in soak.cluster.nodes if not each.is_running]:
        what = f"{', '.join(each.id for each in ended)} had ended by minute {soak.record.now_s() / 60:.1f}"
        soak.record.failures.append(Anomaly("every node keeps running", what))
        with soak.record.attempt("a restart"):
            await soak.cluster.start(*ended)


async def _audit(soak: Soak, export: Path, report: Report) -> None:
    report("verifying the journal and the stores")
    with soak.record.attempt("the verification of the journal"):
        await soak.stele("export", LEDGER, "-o", export)
        await soak.stele("verify", LEDGER, "--policy", soak.policy, "--checkpoints", soak.checkpoints)
    await soak.stop(*soak.cluster.nodes)
    soak.record.failures += replicas.check_disks({each.id: each.data for each in soak.cluster.nodes}, report)


def _commit() -> str:
    command = ["git", "-C", str(Path(__file__).parent), "describe", "--always", "--dirty", "--exclude=*"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip() or "unknown"
