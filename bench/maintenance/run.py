"""Chooses the phases, and measures one after another."""

import shutil
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path

from bench.connection import BenchmarkError
from bench.large_ledger.run import code_of
from bench.maintenance import members, upkeep
from bench.maintenance.cluster import Cluster, copied, fill
from bench.maintenance.figures import HEAD, Row
from bench.maintenance.session import Plan, Session
from chaos.lab import builds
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


def chosen(only: str) -> tuple[str, ...]:
    """The phases in a list such as "load,away", and the phases that their ratios need."""
    names = set(only.split(",") if only else PHASES)
    if unknown := names - PHASES.keys():
        raise BenchmarkError(f"there is no row {min(unknown)!r}; --only takes {', '.join(PHASES)}")
    names |= {"quiet", *(_REFERENCES[each] for each in names & _REFERENCES.keys())}
    return tuple(each for each in PHASES if each in names)


async def run(plan: Plan, folder: Path, report: Callable[[str], None]) -> None:
    """`folder` keeps the stores and the logs. Raises BenchmarkError at the end if a phase has failed."""
    sized = folder / f"maintenance-{plan.documents}"
    sized.mkdir(exist_ok=True)
    session, rows = Session(plan), list[Row]()
    with tempfile.TemporaryDirectory(prefix="scratch-", dir=sized) as name:
        scratch = Path(name)
        code, kept = code_of(plan.commit, sized, scratch)
        # Without bytecode, a slow plain restart would flatter the ratio of a returning follower.
        builds.compile_packages(code.python_path)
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


async def _begin(session: Session, cluster: Cluster, report: Callable[[str], None]) -> None:
    await cluster.start(*cluster.nodes)
    if not session.rate_per_s:
        await cluster.rest()
        report(f"the cluster takes {await session.measure_rate(cluster):,.0f} puts a second")
    report(f"{session.plan.documents:,} documents; the writer begins {session.rate_per_s:,.0f} puts a second")
    report(f"\n{HEAD}")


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
