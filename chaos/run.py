"""One run: a cluster under load and faults, and the checks afterwards."""

from __future__ import annotations

import asyncio
import random
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import aiohttp
import msgspec

from chaos import archiver, filling, folder, limits, quiet, report
from chaos.availability import long_pauses, longest_by_fault, recovery_by_fault
from chaos.checkers import leaks, times
from chaos.checkers.anomaly import Anomaly, not_judged, verdict
from chaos.checkers.replicas import check_disks, check_erased
from chaos.exports import fetch, keep_one, until_equal
from chaos.faults.fault import Happened
from chaos.faults.upgrades import RollingUpgrade
from chaos.history import HistoryFile, Operation, read_history
from chaos.judge import Collected, judge, judge_alone
from chaos.lab import access, builds, namespaces
from chaos.lab.cluster import Cluster, zones_of
from chaos.lab.namespaces import Namespaces
from chaos.lab.network import Network
from chaos.lab.proxies import Proxies
from chaos.nemesis import Nemesis
from chaos.observer import Observer
from chaos.outline import Outline
from chaos.schedule import Schedule
from chaos.trials.approvals import Approvals
from chaos.trials.balances import Balances
from chaos.trials.consumers import Consumers
from chaos.trials.files import Files
from chaos.trials.heavy import Heavy
from chaos.trials.imports import Imports
from chaos.trials.indexes import Indexes
from chaos.trials.invoices import Invoices
from chaos.trials.keeping import CONTROL, Keeping
from chaos.trials.lives import Lives
from chaos.trials.loads import Loads
from chaos.trials.migrations import Migrations
from chaos.trials.moves import Moves
from chaos.trials.nested import Nested
from chaos.trials.periods import Periods
from chaos.trials.proved_balances import ProvedBalances
from chaos.trials.qldb_transfers import QldbTransfers
from chaos.trials.recent_past import RecentPast
from chaos.trials.revocations import Revocations
from chaos.trials.shared_client import SharedClient
from chaos.trials.trial import Trial
from chaos.workloads.bulk import load_again_and_again
from chaos.workloads.client import LEDGER, TABLE, Client, new_session
from chaos.workloads.mix import Mix
from chaos.workloads.open_loop import OpenLoop
from chaos.workloads.pace import Pace
from chaos.workloads.verifying import Held, Verifier
from node import __version__

TRIALS: tuple[type[Trial], ...] = (
    Approvals,
    Balances,
    Consumers,
    Files,
    Heavy,
    Imports,
    Indexes,
    Invoices,
    Keeping,
    Lives,
    Loads,
    Migrations,
    Moves,
    Nested,
    Periods,
    ProvedBalances,
    QldbTransfers,
    RecentPast,
    Revocations,
    SharedClient,
)


@dataclass(frozen=True, slots=True)
class Plan:
    """What to run. `folder` is for logs, data, history and verdict."""

    folder: Path
    seed: int
    seconds: float
    nodes: int = 5
    zones: int = 3
    clients: int = 12
    schedule: Schedule | None = None
    """What to break and when; None for random faults."""
    kinds: tuple[str, ...] = ()
    """Only these kinds of faults; all, when empty."""
    images: bool = False
    """Whether each node has a disk whose power can be cut (lab/image.py)."""
    upgrade_to: Path | None = None
    """A checkout of the build that rolling upgrades go to; by default this one under another version."""
    commit: str | None = None
    """The commit whose code the nodes run; by default the running code."""
    zone_latency_s: float = limits.ZONE_LATENCY_MS / 1_000
    """Latency from one zone to another, one way."""
    operations_max: int = limits.OPERATIONS_MAX
    """Clients are slowed down to this total, which decides how long the checks take."""
    environment: Mapping[str, str] = field(default_factory=dict)
    """Further environment variables of every node; tests use them to plant bugs."""
    trials: tuple[type[Trial], ...] = TRIALS
    archives: bool = False
    """Whether an archiver runs, provided that the nodes' builds have that feature."""
    documents: int = 0
    """The ledger gets this many documents before the load and the faults begin."""


def planned(plan: Plan, schedule: Schedule) -> Plan:
    """The plan with the length and the sizes of a schedule."""
    return replace(
        plan,
        schedule=schedule,
        seconds=schedule.seconds,
        nodes=schedule.nodes,
        zones=schedule.zones,
        clients=schedule.clients,
    )


@dataclass(slots=True)
class Run:
    """Results of a run, and of the checkers."""

    plan: Plan
    outline: Outline = field(default_factory=Outline)
    faults: list[Happened] = field(default_factory=list)
    anomalies: list[Anomaly] = field(default_factory=list)
    held: list[Held] = field(default_factory=list)
    refuted: list[str] = field(default_factory=list)
    samples: list[leaks.Sample] = field(default_factory=list)
    held_before: dict[str, leaks.AtRest] = field(default_factory=dict)
    """How many tasks each node had before the load."""
    data: Mapping[str, Path] = field(default_factory=dict)
    """The data directory of each node."""
    erased: str = ""
    """An erased text that no node may still have."""
    judged: Counter[str] = field(default_factory=Counter)
    began_ns: int = 0
    ended_ns: int = 0
    began: str = ""

    @property
    def verdict(self) -> folder.Verdict:
        gaps = self.outline.gaps()
        return folder.Verdict(
            passed=not self.anomalies,
            began_ns=self.began_ns,
            ended_ns=self.ended_ns,
            began=self.began,
            operations=self.outline.operations,
            faults=dict(Counter(fault.kind for fault in self.faults)),
            unavailable_s=longest_by_fault(gaps, self.faults),
            recovery_s=recovery_by_fault(gaps, self.faults),
            pauses=long_pauses(gaps, self.faults, self.began_ns),
            judged=dict(self.judged),
            broken=folder.broken(self.anomalies),
        )


async def run(plan: Plan, progress: Callable[[str], None]) -> Run:
    """Runs everything from the first start to the last check, and stops all processes."""
    folder.write_settings(plan.folder, _settings(plan))
    lab = Laboratory(plan, progress)
    result = lab.result
    collected: Collected | None = None
    try:
        await lab.start()
        await lab.load()
        lab.look_for_the_dead()
        collected = await lab.collect()
        await lab.check_rest()
        await lab.judge_trials()
        await lab.complete_archive()
    except (TimeoutError, aiohttp.ClientError) as error:
        if not result.ended_ns:
            raise  # There is nothing to check yet.
        result.anomalies.append(Anomaly("a healed cluster serves again", str(error) or repr(error)))
    finally:
        await lab.stop()
    _judge(result, collected, progress)
    await lab.judge_archive()
    folder.write_verdict(plan.folder, result.verdict)
    report.write(plan.folder)
    return result


def _settings(plan: Plan) -> folder.Settings:
    return folder.Settings(
        seed=plan.seed,
        version=__version__,
        revision=plan.commit or _revision(),
        began=f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}",
        seconds=plan.seconds,
        zones=zones_of(plan.nodes, plan.zones),
        clients=plan.clients,
        network="namespaces" if namespaces.inside() else "proxies",
        zone_latency_s=plan.zone_latency_s,
        scenario="" if plan.schedule is None else plan.schedule.name,
        documents=plan.documents,
        operations_per_second_max=_pace(plan),
    )


def _pace(plan: Plan) -> float:
    """Rate limit for the closed loops, so that all operations of a run can be checked."""
    others_per_s = limits.OPEN_PER_S + limits.LOAD_LINES / limits.LOAD_PAUSE_S
    return max(plan.operations_max / plan.seconds - others_per_s, 1.0)


def _revision() -> str:
    """The commit of the running source, empty if unknown."""
    command = ["git", "-C", str(Path(__file__).parent), "rev-parse", "--short=12", "HEAD"]
    try:
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()  # noqa: S603
    except (OSError, subprocess.CalledProcessError):
        return ""


def _late(result: Run) -> list[Anomaly]:
    """Faults of a scenario after which writes took longer to resume than it allows."""
    schedule = result.plan.schedule
    if schedule is None or schedule.writes_resume_s is None:
        return []
    allowed_s = schedule.writes_resume_s
    return [
        Anomaly("writes resume in time", f"{kind}: {max(found):.2f} s, and {allowed_s:g} s are allowed")
        for kind, found in longest_by_fault(result.outline.gaps(), result.faults).items()
        if max(found) > allowed_s
    ]


def _judge(result: Run, collected: Collected | None, progress: Callable[[str], None]) -> None:
    place = result.plan.folder
    if collected is None:
        result.anomalies += judge_alone(place)
    else:
        found, judged = judge(place, collected, result.held, result.refuted, progress)
        result.anomalies += found
        result.judged.update(judged)  # += would drop zeros, and they are worth knowing.
        if not found:
            keep_one(list(collected.exports.values()), place / folder.JOURNAL)
    result.anomalies += verdict(
        "the times of blocks",
        lambda: times.check(read_history(place / folder.HISTORY), result.began, result.began_ns),
    )
    result.anomalies += verdict("leaks", lambda: leaks.check(result.samples))
    result.anomalies += [
        Anomaly("every fault takes effect", f"{fault.kind} of {', '.join(fault.targets)} left no trace")
        for fault in result.faults
        if not fault.evidence
    ]
    result.anomalies += verdict("the disks", lambda: check_disks(result.data, progress))
    if result.erased:
        result.anomalies += verdict("erased texts", lambda: check_erased(result.data, result.erased, CONTROL))
    result.anomalies += _late(result)


def network_of(zones: dict[str, str], latency_s: float) -> Network:
    """Namespaces if this process runs in them, else proxies."""
    return Namespaces(zones, latency_s) if namespaces.inside() else Proxies(zones, latency_s)


class Laboratory:
    """The processes and tasks of one run."""

    def __init__(self, plan: Plan, progress: Callable[[str], None]) -> None:
        self.result = Run(plan)
        self._plan = plan
        self._progress = progress
        self._rng = random.Random(plan.seed)
        self._mix: Mix | None = None
        self._trials: list[Trial] = []
        self._archiver: archiver.Archiver | None = None
        zones = zones_of(plan.nodes, plan.zones)
        self._cluster = Cluster(
            plan.folder / "cluster",
            zones,
            network_of(zones, plan.zone_latency_s),
            images=plan.images,
            settings={"commit_timeout_s": self._rng.choice(limits.COMMIT_TIMEOUTS_S), **access.SETTINGS},
        )
        self.result.data = {node.id: node.place.data for node in self._cluster.nodes.values()}
        self._history_file = HistoryFile(plan.folder / folder.HISTORY)
        self._faults_file = (plan.folder / "faults.jsonl").open("wb")

    async def start(self) -> None:
        self._progress(f"starting {self._plan.nodes} nodes in {self._plan.zones} zones")
        commit, build = self._plan.commit, self._plan.folder / "build"
        packages = builds.copied(build) if commit is None else builds.of_commit(commit, build)
        for node in self._cluster.nodes.values():
            node.environment.update(self._plan.environment)
            # Run a copy of the code, so that changes of the working tree do not affect a long run.
            own = node.environment.get("PYTHONPATH")
            node.environment["PYTHONPATH"] = ":".join([*([own] if own else []), builds.python_path(packages)])
        self._cluster.spare_environment["PYTHONPATH"] = builds.python_path(packages)
        await self._cluster.start()
        async with aiohttp.ClientSession(headers=access.HEADERS) as session:
            for path in (LEDGER, f"{LEDGER}/tables/{TABLE}"):
                await self._create(session, path)
        self.result.held_before = await quiet.held_at_rest(self._cluster.nodes.values())
        # The baseline comes first, so that it includes neither the fill's compactions nor its leaks.
        if self._plan.documents:
            await filling.fill(self._cluster.endpoints, self._plan.documents, self._progress)
            await self._cluster.until_whole()
        other = self._plan.upgrade_to
        if self._plan.archives and archiver.is_in(packages) and (other is None or archiver.is_in([other])):
            place = self._plan.folder / archiver.NAME
            self._archiver = archiver.Archiver(self._cluster, place, builds.python_path(packages))
            if archiver.keeps_copies(packages):
                await self._beside("the first rehearsal", self._archiver.rehearse_first())

    async def _create(self, session: aiohttp.ClientSession, path: str) -> None:
        async with asyncio.timeout(limits.READY_TIMEOUT_S):
            while True:
                async with session.put(f"{self._cluster.endpoints[0]}/v1/ledgers/{path}") as answer:
                    if answer.status in (200, 201):
                        return
                await asyncio.sleep(limits.POLL_S)

    async def load(self) -> None:
        """Runs clients and faults for the planned time; ends with all faults healed."""
        stopped = asyncio.Event()
        self._mix = mix = Mix(random.Random(self._rng.random()), self._plan.clients)
        self.result.began_ns = time.monotonic_ns()
        self.result.began = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ}"
        async with new_session() as session:
            pace = Pace(_pace(self._plan))
            clients = [self._client(number, session, pace) for number in range(self._plan.clients)]
            loader = self._client(len(clients), session)
            arriving = [
                self._client(len(clients) + 1 + number, session)
                for number in range(limits.OPEN_IN_FLIGHT_MAX)
            ]
            open_loop = OpenLoop(arriving, mix.open_act)
            verifier = Verifier(
                self._cluster.endpoints, await self._verifier_key(), random.Random(self._rng.random())
            )
            self.result.held, self.result.refuted = verifier.held, verifier.refuted
            self._trials = [
                kind(self._cluster.endpoints, random.Random(self._rng.random())) for kind in self._plan.trials
            ]
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._observer().run(stopped))
                tasks.create_task(self._beside("the verifying reader", verifier.work(stopped)))
                tasks.create_task(self._sample(stopped))
                tasks.create_task(self._break(stopped))
                tasks.create_task(open_loop.run(stopped))
                tasks.create_task(load_again_and_again(loader, mix.loads(), stopped))
                for client in clients:
                    tasks.create_task(mix.work(client, stopped))
                for trial in self._trials:
                    tasks.create_task(self._beside(trial.name, self._work(trial, stopped)))
                await self._wait(stopped)
        self.result.ended_ns = time.monotonic_ns()
        self.result.judged["proofs of growth"] = verifier.proved

    async def _work(self, trial: Trial, stopped: asyncio.Event) -> None:
        """With fewer operations, the trials that fill the disks end sooner, because fsck reads all of it."""
        share = self._plan.operations_max / limits.OPERATIONS_MAX
        if share < 1 and isinstance(trial, Heavy | Loads):
            stopped = asyncio.Event()
            asyncio.get_running_loop().call_later(share * self._plan.seconds, stopped.set)
        await trial.work(stopped)

    async def _beside(self, name: str, work: Coroutine[Any, Any, None]) -> None:
        """Runs work whose failure is reported, but stops neither the load nor other checks."""
        try:
            await work
        except Exception as error:
            self._found(not_judged(name, error))

    async def _break(self, stopped: asyncio.Event) -> None:
        rng = random.Random(self._rng.random())
        nemesis = Nemesis(self._cluster, rng, self._happened, self._build(), self._found)
        if self._plan.kinds:
            nemesis.only(self._plan.kinds)
        schedule = self._plan.schedule
        if schedule is None:
            await nemesis.run(stopped)
        else:
            await nemesis.play(schedule.faults, stopped)

    def _build(self) -> Sequence[Path]:
        schedule, other = self._plan.schedule, self._plan.upgrade_to
        if schedule is not None and all(step.kind != RollingUpgrade.kind for step in schedule.faults):
            return ()  # On a busy machine, compiling takes as long as a short scenario.
        return builds.another(self._plan.folder / "upgrade") if other is None else builds.checkout(other)

    def _observer(self) -> Observer:
        return Observer(self._endpoints(), self._plan.folder / "nodes.jsonl")

    def _endpoints(self) -> dict[str, str]:
        return {node.id: node.http for node in self._cluster.nodes.values()}

    async def _sample(self, stopped: asyncio.Event) -> None:
        while not stopped.is_set():
            for node in self._cluster.nodes.values():
                found = None if node.pid is None else leaks.sample(node.id, node.pid)
                if found is not None:
                    self.result.samples.append(found)
            await asyncio.sleep(limits.SAMPLE_PERIOD_S)

    async def _verifier_key(self) -> str:
        url = f"{self._cluster.endpoints[0]}/v1/ledgers/{LEDGER}"
        async with aiohttp.request("GET", url, headers=access.HEADERS) as answer:
            return str((await answer.json())["verifier_key"])

    async def _wait(self, stopped: asyncio.Event) -> None:
        deadline_s = time.monotonic() + self._plan.seconds
        while (left_s := deadline_s - time.monotonic()) > 0:
            await asyncio.sleep(min(left_s, limits.PROGRESS_PERIOD_S))
            self._progress(
                f"{self.result.outline.operations:,} operations, {len(self.result.faults)} faults, "
                f"{max(left_s - limits.PROGRESS_PERIOD_S, 0):.0f} s left"
            )
        stopped.set()

    def _client(self, number: int, session: aiohttp.ClientSession, pace: Pace | None = None) -> Client:
        rng = random.Random(self._rng.random())
        return Client(number, session, self._cluster.endpoints, rng, self._ended, pace)

    def _ended(self, operation: Operation) -> None:
        self.result.outline.add(operation)
        self._history_file.add(operation)
        if self._mix is not None:
            self._mix.remember(operation)

    def _happened(self, fault: Happened) -> None:
        self.result.faults.append(fault)
        self._faults_file.write(msgspec.json.encode(fault) + b"\n")
        self._progress(f"{fault.kind}: {', '.join(fault.targets)} ({fault.evidence or 'NO EVIDENCE'})")

    def _found(self, anomaly: Anomaly) -> None:
        self.result.anomalies.append(anomaly)
        self._progress(f"BROKEN: {anomaly}")

    def look_for_the_dead(self) -> None:
        """Reports nodes that are down after healing, or ever refused their data or were contradicted."""
        for node in self._cluster.nodes.values():
            if node.pid is None:
                self.result.anomalies.append(Anomaly("a node ends only when its disk fails", node.ending))
            for ending in node.refusals:
                self.result.anomalies.append(Anomaly("a node refuses only damaged data", ending))
            if node.found_contradiction():
                what = f"{node.id} stopped itself; see {node.place.log_file}"
                self.result.anomalies.append(Anomaly("no node is ever contradicted", what))

    async def collect(self) -> Collected:
        """Every node's own export, once all have the same journal; and the ledger's verifier key."""
        self._progress("healed; waiting until all nodes agree")
        for node in self._cluster.nodes.values():
            await node.start()
        await self._cluster.until_ready(list(self._cluster.nodes))
        await until_equal(self._cluster, LEDGER)
        exports = await fetch(self._cluster.nodes.values(), LEDGER, self._plan.folder)
        return Collected(exports, await self._verifier_key(), self._plan.documents)

    async def judge_trials(self) -> None:
        """Judges the trials, while the nodes still run."""
        for trial in self._trials:
            self._progress(f"judging {trial.name}")
            if isinstance(trial, Lives):
                trial.expects_records = self._plan.commit is None and self._plan.upgrade_to is None
            try:
                async with asyncio.timeout(limits.TRIAL_JUDGED_WITHIN_S):
                    found = await trial.judge()
            except Exception as error:
                found = [not_judged(trial.name, error)]
            if isinstance(trial, Keeping):
                self.result.erased = trial.gone
            for anomaly in found:
                self._found(anomaly)
            self.result.judged[trial.name] = trial.judged

    async def complete_archive(self) -> None:
        if self._archiver is not None:
            await self._beside("the archiver", self._archiver.catch_up())

    async def judge_archive(self) -> None:
        """Restores the archive. Call it after the checks of the disks, because it opens a node's store."""
        if self._archiver is not None and self._archiver.has_caught_up:
            self._progress("restoring the archive")
            try:
                found = await self._archiver.judge(self.result.faults, self._plan.seed)
            except Exception as error:
                found = [not_judged("the archive", error)]
            self.result.anomalies += found
            self.result.judged["restored blocks"] = self._archiver.judged
            self.result.judged["killed rehearsals"] = self._archiver.killed

    async def check_rest(self) -> None:
        """Compares what idle nodes hold with what they held before the load."""
        before = self.result.held_before
        after = await quiet.held_in_the_end(self._cluster.nodes.values(), before)
        self.result.anomalies += leaks.check_rest(before, after)
        for what in leaks.REST_GROWTH_MAX.by_name():
            self.result.judged[f"{what} before"] = sum(each.by_name()[what] for each in before.values())
            self.result.judged[f"{what} after"] = sum(each.by_name()[what] for each in after.values())

    async def stop(self) -> None:
        self._history_file.close()
        self._faults_file.close()
        if self._archiver is not None:
            await self._archiver.stop()
        await self._cluster.stop()
