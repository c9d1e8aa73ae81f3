"""The command `maintenance`."""

import shutil
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Annotated

import uvloop
from cyclopts import Parameter, validators

from bench import limits
from bench.common import options
from bench.common.cluster import Cluster
from bench.common.code import code_of, folder_name
from bench.common.connection import BenchmarkError
from bench.common.options import Data, Documents, Positive, Rate, Seconds, data_folder
from bench.common.report import Report, show
from bench.maintenance import members, upkeep
from bench.maintenance.figures import HEAD, Row
from bench.maintenance.filling import copied, fill
from bench.maintenance.session import Plan, Session
from stele.client import SteleError

PHASES: dict[str, Callable[[Session, Cluster, Row], Awaitable[None]]] = {
    "quiet": upkeep.quiet,
    "backup": upkeep.backup,
    "erasure": upkeep.erasure,
    "restart": members.restart,
    "member": members.new_member,
    "away": members.away,
    "snapshot": members.away_beyond_log,
    "index": upkeep.index,
    "load": upkeep.load,
    "expiry": upkeep.expiry,
}
"""In their order. The phases that change the size of the store most come last."""
_REFERENCES = {"away": "restart", "snapshot": "member"}


def maintenance(
    *,
    documents: Documents = limits.DOCUMENTS,
    only: str = "",
    commit: str | None = None,
    rate_per_s: Rate | None = None,
    seconds: Seconds = limits.MAINTENANCE_SECONDS,
    away_s: Seconds = limits.MAINTENANCE_AWAY_S,
    log_retained_mib: Annotated[
        int, Parameter(validator=validators.Number(gte=1, lte=1024))
    ] = limits.MAINTENANCE_LOG_RETAINED_MIB,
    wait_s: Positive | None = None,
    data: Data = None,
) -> None:
    """Measure a steady writer during maintenance on three full nodes, and how soon a member returns.

    The rows are quiet, backup, erasure, restart, member, away, snapshot, index, load and expiry.
    In away, a follower returns after erasures. In snapshot, the leader also lacks the follower's entries.
    With --data, the filled stores are kept for later runs.

    Parameters
    ----------
    documents: number of documents that the cluster gets first
    only: rows, separated by commas; the rows that their ratios need are added
    commit: measure the nodes of this commit
    rate_per_s: the writer's puts a second; by default a tenth of the cluster's rate
    seconds: duration of quiet and load; index and expiry take at most twice as long
    away_s: duration of the follower's absence
    log_retained_mib: the nodes' setting in the row snapshot
    wait_s: longest wait for a member or an erasure; by default 300, and more above a million documents
    """
    wait_s = wait_s or limits.MAINTENANCE_WAIT_S * max(1, documents / 1e6)
    plan = Plan(documents, chosen(only), commit, rate_per_s, seconds, away_s, log_retained_mib, wait_s)
    with data_folder(data) as folder:
        uvloop.run(run(plan, folder, show))


def chosen(only: str) -> tuple[str, ...]:
    """The phases in a list such as "load,away", and the phases that their ratios need."""
    names = set(options.chosen(only, PHASES))
    names |= {"quiet", *(_REFERENCES[each] for each in names & _REFERENCES.keys())}
    return tuple(each for each in PHASES if each in names)


async def run(plan: Plan, folder: Path, report: Report) -> None:
    """`folder` keeps the stores and the logs. Raises BenchmarkError at the end if a phase has failed."""
    sized = folder / f"maintenance-{plan.documents}"
    sized.mkdir(exist_ok=True)
    session, rows = Session(plan), list[Row]()
    with tempfile.TemporaryDirectory(prefix="scratch-", dir=sized) as name:
        scratch = Path(name)
        code, kept = code_of(plan.commit, scratch), sized / folder_name(plan.commit)
        if not kept.exists():
            report(f"filling {kept}")
            await fill(code, plan.documents, kept, scratch, plan.wait_s)
        while len(rows) < len(plan.phases):
            async with copied(code, kept, scratch, plan.wait_s) as cluster:
                if not rows:
                    await _begin(session, cluster, report)
                for phase in plan.phases[len(rows) :]:
                    rows.append(await _measure(phase, session, cluster))
                    report(rows[-1].line(quiet=rows[0]))
                    _keep_logs(cluster, sized / f"{kept.name}-logs" / phase)
                    if rows[-1].failure:
                        break  # The cluster's state is unknown, so the other phases get a new copy.
    if failed := [each.name for each in rows if each.failure]:
        raise BenchmarkError(f"these phases have failed: {', '.join(failed)}")


async def _begin(session: Session, cluster: Cluster, report: Report) -> None:
    await cluster.start(*cluster.nodes)
    if not session.rate_per_s:
        await cluster.rest()
        report(f"the cluster takes {await session.measure_rate(cluster):,.0f} puts a second")
    report(f"{session.plan.documents:,} documents; the writer begins {session.rate_per_s:,.0f} puts a second")
    report(HEAD)


async def _measure(phase: str, session: Session, cluster: Cluster) -> Row:
    row = Row(phase)
    settings = {"log_retained_mib": session.plan.log_retained_mib} if phase == "snapshot" else {}
    try:
        await cluster.configure(settings)
        if not await cluster.rest():
            row.notes.append("the nodes were not idle before")
        await PHASES[phase](session, cluster, row)
        if row.writes.refused:
            raise BenchmarkError(f"a put has failed: {row.writes.first_refusal}")
        await cluster.until_back(*cluster.nodes)
    except (BenchmarkError, SteleError, OSError, ExceptionGroup) as error:
        row.failure = str(error) or repr(error)
    return row


def _keep_logs(cluster: Cluster, destination: Path) -> None:
    destination.mkdir(parents=True, exist_ok=True)
    for log in cluster.folder.glob("*/node.log"):
        shutil.copy(log, destination / f"{log.parent.name}.log")
