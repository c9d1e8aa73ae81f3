"""``python -m chaos``: the fault laboratory."""

import asyncio
import logging
import random
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Annotated, Literal

import msgspec
from cyclopts import App, Parameter, validators

from chaos import archiver, limits, region, report
from chaos.calls import seeds as call_seeds
from chaos.folder import read_settings
from chaos.lab import image, namespaces
from chaos.lifecycle import seeds as lifecycles
from chaos.lifecycle.outcome import Outcome
from chaos.lifecycle.outcome import summary as seeds_summary
from chaos.model import search
from chaos.model.player import Player
from chaos.model.script import read_script
from chaos.run import TRIALS, Plan, planned, run
from chaos.schedule import REGION_LOST, ScheduleInvalid, find
from chaos.shrink import shrink
from chaos.simulation import seeds as simulated
from chaos.simulation.seeds import Size, nodes_of, parse_seeds
from chaos.simulation.world import play
from chaos.summary import summary

app = App(name="python -m chaos", help=__doc__, version_flags=())


@app.command
def simulate(
    *,
    seeds: str = "0..299",
    nodes: Size = "mixed",
    jobs: Annotated[int, Parameter(validator=validators.Number(gte=1, lte=64))] = 1,
    minutes: Annotated[float | None, Parameter(validator=validators.Number(gt=0))] = None,
    replay: int | None = None,
    transcript: Path | None = None,
) -> int:
    """Simulate whole clusters in one process, and check what must hold after every step.

    Each seed gives one history. Exits with status 1 at the first seed that breaks a promise, and prints how
    to replay it.

    Parameters
    ----------
    seeds: first and last seed, as A..B
    nodes: 3, 5, or mixed: every fourth seed five nodes, the others three
    jobs: number of processes; the results do not depend on it
    minutes: stop after this time even if seeds are left
    replay: run this one seed again and print its transcript, one line per event
    transcript: write the transcript of `replay`, or of the first violating seed, into this file
    """
    if replay is not None:
        logging.disable(logging.CRITICAL)
        return _replay(replay, nodes, transcript)
    try:
        chosen = parse_seeds(seeds)
    except ValueError as error:
        print(f"--seeds {seeds}: {error}", file=sys.stderr)
        return 2
    logging.disable(logging.CRITICAL)  # Nodes would report thousands of faults.
    report = partial(print, flush=True)
    played = simulated.run(chosen, nodes, jobs=jobs, minutes=minutes, progress=report)
    print(played.line())
    violating = played.violating
    if violating is None:
        print("no promise was broken")
        return 0
    print(f"seed {violating.seed} ({violating.nodes} nodes) BROKE A PROMISE: {violating.violation}")
    print(f"replay it: python -m chaos simulate --replay {violating.seed} --nodes {violating.nodes}")
    if transcript is not None:
        _replay(violating.seed, nodes, transcript)
    return 1


Latency = Annotated[float, Parameter(validator=validators.Number(gte=0, lte=limits.ZONE_LATENCY_MS_MAX))]


@app.command(name="run")
def run_lab(
    *,
    minutes: Annotated[float, Parameter(validator=validators.Number(gt=0, lte=limits.MINUTES_MAX))] = 3.0,
    seed: int | None = None,
    nodes: Annotated[int, Parameter(validator=validators.Number(gte=1, lte=limits.NODES_MAX))] = 5,
    zones: Annotated[int, Parameter(validator=validators.Number(gte=1, lte=limits.ZONES_MAX))] = 3,
    clients: Annotated[int, Parameter(validator=validators.Number(gte=1, lte=limits.CLIENTS_MAX))] = 12,
    operations: Annotated[int, Parameter(validator=validators.Number(gte=1))] = limits.OPERATIONS_MAX,
    documents: Annotated[
        int, Parameter(validator=validators.Number(gte=0, lte=limits.FILL_DOCUMENTS_MAX))
    ] = 0,
    scenario: str | None = None,
    trial: Annotated[tuple[str, ...], Parameter(negative="")] = (),
    network: Literal["auto", "namespaces", "proxies"] = "auto",
    disks: Literal["auto", "images", "folders"] = "auto",
    zone_latency_ms: Latency = limits.ZONE_LATENCY_MS,
    upgrade_to: Path | None = None,
    commit: str | None = None,
    out: Path | None = None,
) -> int:
    """Run real nodes in simulated zones under load and faults, and check what their clients saw.

    Exits with status 1 when a promise was broken; logs, data, history and verdict stay in `out`.

    Parameters
    ----------
    minutes: length of the run
    seed: chooses the load and the faults; by default random, and printed
    nodes: number of nodes
    zones: number of availability zones
    clients: number of concurrent clients
    operations: slow clients down to about this total, and shorten bulk trials alike; for quicker checks
    documents: fill the ledger with this many documents before the faults begin; not with region-lost
    scenario: a TOML file, or the name of one in chaos/schedules, with the faults, their times and all sizes;
        or region-lost, which continues from a standby
    trial: run only this trial beside the clients, such as files or archive; may be repeated
    network: namespaces, proxies where those are not allowed, or auto: whichever works
    disks: images, which lose unsynced data in a power cut and need root and namespaces; folders; or auto
    zone_latency_ms: latency from one zone to another, one way
    upgrade_to: a checkout of another build, for rolling upgrades; by default this one under another version
    commit: test the nodes of this commit; not with region-lost
    out: a new folder for the results; by default under var/chaos
    """
    known = {each.__module__.rpartition(".")[2]: each for each in TRIALS}
    if not {archiver.NAME, *known} >= set(trial):
        print(f"--trial must be one of {', '.join([archiver.NAME, *known])}", file=sys.stderr)
        return 2
    if (commit is not None or documents) and scenario == REGION_LOST:
        option = "--documents" if documents else "--commit"
        print(f"{option} cannot be combined with the scenario {REGION_LOST}", file=sys.stderr)
        return 2
    trials = tuple(each for name, each in known.items() if name in trial or not trial)
    try:
        schedule = None if scenario is None or scenario == REGION_LOST else find(scenario)
    except ScheduleInvalid as error:
        print(error, file=sys.stderr)
        return 2
    if not _has_network(network) or (images := _has_images(disks)) is None:
        return 2
    chosen = random.SystemRandom().randrange(1 << 32) if seed is None else seed
    folder = out or Path("var/chaos") / f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}-{chosen}"
    folder.mkdir(parents=True)
    print(f"seed {chosen}, everything in {folder}", flush=True)
    sizes = minutes * 60, nodes, zones, clients
    plan = Plan(folder.resolve(), chosen, *sizes, images=images, upgrade_to=upgrade_to, commit=commit)
    plan = replace(
        plan,
        zone_latency_s=zone_latency_ms / 1_000,
        operations_max=operations,
        trials=trials,
        archives=archiver.NAME in trial or not trial,
        documents=documents,
    )
    if scenario == REGION_LOST:
        outcome = asyncio.run(region.run(plan, partial(print, flush=True)))
        print(outcome)
        return 1 if outcome.anomalies else 0
    return _run(plan if schedule is None else planned(plan, schedule), folder)


@app.command(name="model")
def check_model(
    *,
    seed: int | None = None,
    steps: Annotated[int, Parameter(validator=validators.Number(gte=1))] = 10_000,
    endpoint: Annotated[tuple[str, ...], Parameter(negative="")] = (),
    nodes: Annotated[int, Parameter(validator=validators.Number(gte=1, lte=limits.NODES_MAX))] = 3,
    port: Annotated[int, Parameter(validator=validators.Number(gte=1, lte=65_000))] = 7600,
    replay: Path | None = None,
    out: Path = Path("failed.http"),
) -> int:
    """Send random requests to the HTTP API and compare each answer with a model in plain dictionaries.

    Exits with status 1 when an answer is wrong, and writes the shortest script that shows it into `out`.

    Parameters
    ----------
    seed: chooses the requests; by default random, and printed
    steps: how many requests
    endpoint: address of a node, http://127.0.0.1:7400; may be repeated; by default a cluster is started
    nodes: size of the cluster that is started; requests go to all nodes in turn
    port: the first of its ports
    replay: play this script instead of random ones
    out: file for the script that fails
    """
    chosen = random.SystemRandom().randrange(1 << 32) if seed is None else seed
    with nullcontext(list(endpoint)) if endpoint else search.demo_cluster(nodes, port) as endpoints:
        if replay is not None:
            failure = Player(endpoints).play(read_script(replay.read_text("utf-8", "surrogateescape")))
        else:
            print(f"seed {chosen}", flush=True)
            searched = search.search(endpoints, chosen, steps, partial(print, flush=True))
            failure = searched.failure
            print(f"{searched.requests:,} requests, {searched.unsettled} scripts given up")
    if failure is None:
        print("every answer was right")
        return 0
    print(str(failure).encode("utf-8", "backslashreplace").decode())
    if replay is None:
        out.write_text(str(failure), encoding="utf-8", errors="surrogateescape")
        print(f"play it again: python -m chaos model --replay {out}")
    return 1


@app.command
def lifecycle(
    *,
    seeds: str = "0..19",
    jobs: Annotated[int, Parameter(validator=validators.Number(gte=1, lte=64))] = 4,
    commit: str | None = None,
    out: Path | None = None,
) -> int:
    """Mix writes, holds, erasures, expiry, restores and moves on real nodes, and compare them with a model.

    Exits with status 1 if a promise was broken, and lists each kind of violation with its seeds.

    Parameters
    ----------
    seeds: first and last seed, as A..B; or one seed, whose steps are printed
    jobs: number of seeds that run at once
    commit: test the nodes and the client of this commit
    out: a folder for the steps, logs and data of failed seeds
    """
    return _play_seeds(seeds, partial(lifecycles.run, jobs=jobs, commit=commit, out=out))


@app.command
def series(
    *,
    seeds: str = "0..19",
    jobs: Annotated[int, Parameter(validator=validators.Number(gte=1, lte=64))] = 4,
    commit: str | None = None,
    out: Path | None = None,
) -> int:
    """Rotate a series through changed settings, holds, restores and faults, and compare it with a model.

    Exits with status 1 if a promise was broken, and lists each kind of violation with its seeds.

    Parameters
    ----------
    seeds: first and last seed, as A..B; or one seed, whose steps are printed
    jobs: number of seeds that run at once
    commit: test the nodes and the client of this commit
    out: a folder for the steps, logs and data of failed seeds
    """
    return _play_seeds(
        seeds, partial(lifecycles.run, jobs=jobs, commit=commit, out=out, player="chaos.series.play")
    )


@app.command
def calls(
    *,
    seeds: str = "0..199",
    jobs: Annotated[int, Parameter(validator=validators.Number(gte=1, lte=64))] = 2,
    commit: str | None = None,
) -> int:
    """Call the Python clients with slips, through a failing proxy, and compare the results with the journal.

    Exits with status 1 if a promise was broken, and lists each kind of violation with its seeds.

    Parameters
    ----------
    seeds: first and last seed, as A..B; or one seed, whose calls, requests and blocks are printed
    jobs: number of processes; each has a node, and plays several seeds at once
    commit: test the node and the clients of this commit
    """
    return _play_seeds(seeds, partial(call_seeds.run, jobs=jobs, commit=commit))


def _play_seeds(seeds: str, play_all: Callable[[Sequence[int]], Iterable[Outcome]]) -> int:
    outcomes = []
    try:
        chosen = parse_seeds(seeds)
        for each in play_all(chosen):
            outcomes.append(each)
            verdict = f"seed {each.seed}: {'FAILED' if each.violations else 'passed'}"
            print(*(each.lines if len(chosen) == 1 else each.violations), verdict, sep="\n", flush=True)
    except (ValueError, FileNotFoundError) as error:
        print(error, file=sys.stderr)
        return 2
    print(*seeds_summary(outcomes), sep="\n")
    return int(any(each.violations for each in outcomes))


@app.command(name="available")
def is_available() -> int:
    """Check whether network namespaces can be made here. Exits with status 1 if not, and says why."""
    why_not = namespaces.available()
    print("network namespaces can be made here" if why_not is None else why_not)
    return 0 if why_not is None else 1


@app.command(name="shrink")
def shrink_run(
    folder: Path, *, tries: Annotated[int, Parameter(validator=validators.Number(gte=1, lte=100))] = 12
) -> int:
    """Reduce the faults of a failed run: repeat it with some left out.

    Writes the shortest schedule that failed into shrunk.toml of the folder, and every try beneath it. Real
    processes do not repeat exactly: a try that fails proves much, one that passes little.

    Parameters
    ----------
    folder: of a run that found an anomaly
    tries: maximum number of runs
    """
    try:
        found = shrink(folder, tries, lambda line: print(line, flush=True))
    except (OSError, msgspec.MsgspecError, ScheduleInvalid) as error:
        print(f"{folder}: {error}", file=sys.stderr)
        return 2
    if found is None:
        print("no try broke a promise")
        return 1
    documents = read_settings(folder).documents
    print(f"python -m chaos run --scenario {found}" + (f" --documents {documents}" if documents else ""))
    return 0


@app.command(name="report")
def report_again(folder: Path) -> int:
    """Write the report.html of a run again.

    Parameters
    ----------
    folder: what `run` wrote its files into
    """
    try:
        print(report.write(folder))
    except (OSError, msgspec.MsgspecError) as error:
        print(f"{folder}: not the folder of a run that ended: {error}", file=sys.stderr)
        return 2
    return 0


def _has_images(disks: str) -> bool | None:
    """Whether nodes get disks whose power can be cut; None if they must and cannot."""
    if disks == "folders":
        return False
    # The mounts end with the namespace.
    why_not = image.available() if namespaces.inside() else "this takes network namespaces"
    if disks == "images" and why_not is not None:
        print(f"disks whose power can be cut cannot be made here: {why_not}", file=sys.stderr)
        return None
    return why_not is None


def _has_network(network: str) -> bool:
    """False if namespaces are required and cannot be made. Does not return if they can be."""
    if network == "proxies" or namespaces.inside():
        return True
    why_not = namespaces.available()
    if why_not is None:
        namespaces.enter()
    print(f"network namespaces cannot be made here: {why_not}", file=sys.stderr)
    if network == "namespaces":
        return False
    print("using TCP proxies instead", file=sys.stderr)
    return True


def _run(plan: Plan, folder: Path) -> int:
    result = asyncio.run(run(plan, lambda line: print(line, flush=True)))
    print(summary(result))
    print(f"report: {folder / 'report.html'}")
    return 1 if result.anomalies else 0


def _replay(seed: int, nodes: Size, transcript: Path | None) -> int:
    lines: list[str] = []
    sink = print if transcript is None else lines.append
    history = play(seed, nodes_of(seed, nodes), sink)
    if transcript is not None:
        transcript.write_text("\n".join(lines) + "\n", encoding="utf-8")
        print(f"{len(lines)} lines in {transcript}")
    print(f"seed {seed}, {history.nodes} nodes: {history.violation or 'no promise was broken'}")
    return 0 if history.violation is None else 1


if __name__ == "__main__":
    sys.exit(app())
