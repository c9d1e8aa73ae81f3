"""``python -m bench``: the command line of the benchmarks."""

import asyncio
import shutil
import sys
import tempfile
from collections.abc import Callable, Coroutine, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import uvloop
from cyclopts import App, Parameter, validators

from bench import (
    application,
    archive,
    attachment,
    backup,
    balance,
    bank,
    bank_provable,
    changes,
    checkpoints,
    cost,
    declared,
    disk,
    etcd,
    everyday,
    flights,
    gateway,
    growth,
    instructions,
    limits,
    local,
    logs,
    move,
    recovery,
    report,
    security,
    sink,
    size,
    source,
    standby,
    statemap,
    sustained,
    throughput,
    tpch,
    tpch_postgres,
    trace,
)
from bench.connection import BenchmarkError
from bench.large_ledger import run as large_ledger
from bench.large_ledger.nodes import Code
from bench.maintenance import run as maintenance
from bench.maintenance.session import Plan as MaintenancePlan
from bench.payments import run as payments_run
from bench.peer import Peer
from bench.soak import run as soak
from bench.soak.record import Plan as SoakPlan
from bench.stele import NODES, Stele
from chaos.lab import builds
from stele.client import SteleError

RESULTS = Path(__file__).parent / "results"

app = App(name="python -m bench", help=__doc__, version_flags=())

Seconds = Annotated[float, Parameter(validator=validators.Number(gt=0, lte=limits.SECONDS_A_MEASUREMENT_MAX))]
Documents = Annotated[int, Parameter(validator=validators.Number(gte=1, lte=limits.DOCUMENTS_MAX))]
Rate = Annotated[float, Parameter(validator=validators.Number(gte=1, lte=limits.MAINTENANCE_RATE_PER_S_MAX))]
Repeats = Annotated[int, Parameter(validator=validators.Number(gte=1, lte=10_000))]


@app.default
def compare(
    *,
    quick: bool = False,
    seconds: Seconds | None = None,
    rounds: Annotated[int, Parameter(validator=validators.Number(gte=1, lte=20))] | None = None,
    documents: Documents | None = None,
    only: str | None = None,
    against: str | None = None,
    insecure: bool = False,
    seals: bool = True,
    data: Path | None = None,
) -> None:
    """Measure single puts, strong gets and bulk load, in Stele and (if installed) etcd.

    Parameters
    ----------
    quick: measure two seconds each, one round, with 1 and 64 connections
    seconds: duration of each measurement
    rounds: how often Stele and etcd take turns in each case
    documents: number of documents in a bulk load
    only: measure only this one, stele or etcd
    against: also measure the nodes of this commit
    insecure: let Stele's nodes replicate over plain TCP instead of mutual TLS
    seals: let Stele write seals, which proofs of state need
    data: folder for the clusters' data; by default a temporary one under var/
    """
    plan = throughput.Plan(
        seconds=seconds or (2.0 if quick else limits.SECONDS_A_MEASUREMENT),
        rounds=rounds or (1 if quick else limits.ROUNDS),
        connections=limits.CONNECTIONS_QUICK if quick else limits.CONNECTIONS,
        bulk_documents=documents or (limits.BULK_DOCUMENTS_QUICK if quick else limits.BULK_DOCUMENTS),
    )

    async def measured(peers: Sequence[Peer], notes: list[str]) -> None:
        print(report.HEAD, flush=True)
        rows = await throughput.run(peers, plan, lambda row: print(report.line(row), flush=True))
        path = RESULTS / f"{datetime.now(UTC):%Y%m%dT%H%M%S}.json"
        report.save(rows, notes, path)
        print(f"\nSaved as {path}")

    _with_clusters(measured, data, only, against=against, insecure=insecure, seals=seals)


@app.command(name="sustained")
def sustained_command(
    *,
    documents: Documents = limits.SUSTAINED_DOCUMENTS,
    seconds: Seconds = limits.SUSTAINED_SECONDS,
    rounds: Repeats = limits.SUSTAINED_ROUNDS,
    only: str | None = None,
    data: Path | None = None,
) -> None:
    """Measure gets, puts, loads, memory, disk and restarts on a full ledger, beside etcd. Takes half an hour.

    Parameters
    ----------
    documents: number of documents that each peer gets first
    seconds: duration of a round; with one connection, a third of it
    rounds: how often Stele and etcd take turns in each case
    only: measure only this one, stele or etcd
    data: folder for the clusters' data; by default a temporary one under var/
    """
    if only is None and etcd.program() is None:
        raise BenchmarkError(f"etcd is missing; build it with `{etcd.HOW_TO_BUILD}`, or use --only stele")
    _with_clusters(lambda peers, _: sustained.run(peers, documents, seconds, rounds, _show), data, only)


@app.command(name="application")
def application_command(
    *,
    against: str | None = None,
    documents: Documents = limits.APPLICATION_DOCUMENTS,
    seconds: Seconds = limits.APPLICATION_SECONDS,
    rounds: Repeats = limits.APPLICATION_ROUNDS,
    data: Path | None = None,
) -> None:
    """Measure the nodes' processor time for an application's puts and when idle, and a start after a kill.

    Parameters
    ----------
    against: also measure the nodes of this commit, and print the ratios
    documents: number of documents that each cluster gets first
    seconds: duration of each measurement
    rounds: how often the clusters take turns in each row
    data: empty folder for the clusters' data; by default a temporary one under var/
    """

    def measured(folder: Path) -> None:
        codes = [_compiled(commit, folder) for commit in ([None, against] if against else [None])]
        uvloop.run(application.run(codes, folder, documents, seconds, rounds, _show))

    _with_folder(measured, data)


@app.command(name="everyday")
def everyday_command(
    *,
    against: str | None = None,
    only: str = "",
    rows: Annotated[
        int, Parameter(validator=validators.Number(gte=limits.EVERYDAY_ROWS_MIN, lte=limits.DOCUMENTS_MAX))
    ] = limits.EVERYDAY_ROWS,
    seconds: Seconds = limits.EVERYDAY_SECONDS,
    rounds: Repeats = limits.EVERYDAY_ROUNDS,
    data: Path | None = None,
) -> None:
    """Measure everyday statements, pgbench, verified reads, and writes beside them.

    Parameters
    ----------
    against: also measure the gateway and nodes of this commit, and print the ratios
    only: measure only these rows, with commas: newest, newest-tenth, key, pgbench, page, tables, filter, get,
        cosigned, puts, puts-beside, writer
    rows: number of rows in the large table; the other tables get a tenth
    seconds: duration of each measurement
    rounds: how often the clusters take turns in each row
    data: empty folder for the clusters' data; by default a temporary one under var/
    """
    plan = everyday.Plan(everyday.chosen(only), rows, seconds, rounds)

    def measured(folder: Path) -> None:
        codes = [_compiled(commit, folder) for commit in ([None, against] if against else [None])]
        uvloop.run(everyday.run(codes, folder, plan, _show))

    _with_folder(measured, data)


@app.command(name="growth")
def growth_command(
    *,
    documents: Annotated[
        tuple[int, ...], Parameter(consume_multiple=True, negative=())
    ] = limits.GROWTH_DOCUMENTS,
    seconds: Seconds = limits.GROWTH_SECONDS,
    commit: str | None = None,
    against: str | None = None,
    against_up_to: int = limits.GROWTH_AGAINST_DOCUMENTS,
    fill_only: bool = False,
    keep_free_gb: float = limits.GROWTH_KEEP_FREE_GB,
    data: Path | None = None,
) -> None:
    """Measure writes, the memory and a start after a kill on one node, as its ledger grows.

    Parameters
    ----------
    documents: sizes of the ledger, separated by spaces
    seconds: duration of the overwrites' warm-up, and of their measurement, at each size
    commit: measure the node of this commit
    against: also measure the node of this commit, or of the checkout in this directory
    against_up_to: the largest size for that other node
    fill_only: load the documents, and measure nothing
    keep_free_gb: stop before less than this much of the disk is free
    data: folder that keeps the stores, so that a later run continues; by default a temporary one under var/
    """
    sizes = sorted(set(documents))
    if not sizes or sizes[0] < 1 or sizes[-1] > limits.GROWTH_DOCUMENTS_MAX:
        raise BenchmarkError(f"--documents takes numbers from 1 to {limits.GROWTH_DOCUMENTS_MAX}")
    plan = growth.Plan(sizes, seconds, commit, against, against_up_to, fill_only, keep_free_gb * 1e9)
    _with_folder(lambda folder: uvloop.run(growth.run(plan, folder.resolve(), _show, _note)), data)


@app.command(name="size")
def size_command(
    *,
    documents: Annotated[
        int, Parameter(validator=validators.Number(gte=200, lte=limits.GROWTH_DOCUMENTS_MAX))
    ] = limits.SIZE_DOCUMENTS,
    beside: Annotated[int, Parameter(validator=validators.Number(gte=100))] = limits.SIZE_SMALL_DOCUMENTS,
    seconds: Seconds = limits.GROWTH_SECONDS,
    keep_free_gb: float = limits.GROWTH_KEEP_FREE_GB,
    data: Path | None = None,
) -> None:
    """Measure writes, reads, a start and upkeep on a large ledger, beside a small one. Takes hours.

    Parameters
    ----------
    documents: size of the large ledger
    beside: size of the small ledger
    seconds: duration of the overwrites' warm-up, and of their measurement
    keep_free_gb: stop before less than this much of the disk is free
    data: folder that keeps the large store, as for `growth`; by default a temporary one under var/
    """
    if beside >= documents:
        raise BenchmarkError("--beside must be less than --documents")
    plan = growth.Plan(
        [beside, documents], seconds, None, None, 0, fill_only=False, keep_free_bytes=keep_free_gb * 1e9
    )
    _with_folder(lambda folder: uvloop.run(size.run(plan, folder.resolve(), _show, _note)), data)


def _compiled(commit: str | None, folder: Path) -> Code:
    """The code of a commit or of this checkout, with bytecode, so that a timed start compiles nothing."""
    if (folder / "build").exists():  # from an earlier run with the same data
        shutil.rmtree(folder / "build")
    code, _ = large_ledger.code_of(commit, folder, folder)
    builds.compile_packages(code.python_path)
    return code


@app.command(name="bank")
def bank_command(
    *,
    seconds: Seconds | None = None,
    only: str = "",
    provable: bool = False,
    against: str | None = None,
    rounds: Repeats = limits.BANK_ROUNDS,
    data: Path | None = None,
) -> None:
    """Measure transfers between accounts through the SDK and pyqldb, and in PostgreSQL if installed.

    Parameters
    ----------
    seconds: duration of each measurement
    only: measure only cases whose name has this regular expression, such as "stele transact busy"
    provable: compare Stele with and without a provable index on the postings, instead of with its peers
    against: like --provable, and also compare with the nodes of this commit
    rounds: with --provable, how often the variants take turns
    data: folder for the data of Stele's cluster; by default a temporary one under var/
    """
    if provable or against:
        cases = [each for each in bank.chosen(only or bank_provable.CASES) if each.system == "stele"]
        if not cases:
            raise BenchmarkError(f"{only!r} matches no case of Stele's SDK")
        turn_s = seconds or limits.BANK_TURN_SECONDS
        _with_stele(lambda stele: bank_provable.run(stele, cases, turn_s, rounds, against, _show), data)
    else:
        cases = bank.chosen(only)
        _with_stele(lambda stele: bank.run(stele, cases, seconds or limits.BANK_SECONDS, _show), data)


@app.command(name="instructions")
def instructions_command(*, only: str = "", against: str | None = None) -> None:
    """Count the instructions of a put, a transfer and a SELECT by key in one node and its client.

    Needs valgrind. Heartbeats, seals, replication to followers and the kernel do not count.

    Parameters
    ----------
    only: count only this case, such as "put"
    against: also count the node and client of this commit, and print the ratios
    """
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        instructions.run(only, against, Path(folder), _show)


@app.command(name="balance")
def balance_command(
    *,
    documents: Documents = limits.BALANCE_DOCUMENTS,
    samples: Repeats = limits.BALANCE_SAMPLES,
    data: Path | None = None,
) -> None:
    """Measure proved sums and pages beside a verified get, on a tenth of the postings and on all.

    Parameters
    ----------
    documents: number of postings
    samples: number of random ranges of each kind
    data: folder for the cluster's data; by default a temporary one under var/
    """
    if documents < limits.BALANCE_DOCUMENTS_MIN:
        raise BenchmarkError(f"--documents must be at least {limits.BALANCE_DOCUMENTS_MIN}")
    _with_stele(lambda stele: balance.run(stele, documents, samples, _show), data)


@app.command(name="large-ledger")
def large_ledger_command(
    *,
    events: Documents = limits.LARGE_LEDGER_EVENTS,
    payments: Documents | None = None,
    only: str = "usual",
    against: str | None = None,
    expiry_s: Seconds = limits.LARGE_LEDGER_EXPIRY_S,
    data: Path | None = None,
) -> None:
    """Measure scans, erasure, expiry and a cluster on a large log of events, beside PostgreSQL if installed.

    The steps are load; the queries sum, filter, like, largest, range, newest, history, as-of and dialect;
    erase, index, preview, check, backup, restart, verify, changes, fsck, audit and expiry;
    and on three nodes, puts and replace.

    With --payments, the steps are load, restart, poll, revisions, count, as-of, backup, member, pay, erase,
    audit and fsck. That load can be interrupted, and the same command continues it.

    Parameters
    ----------
    events: number of events
    payments: instead of events, so many single transactions, beside a tenth; --against gets only the tenth
    only: steps, separated by commas; also queries, all, or usual: all but backup, restart and verify
    against: also measure the code of this commit, on a store that it has loaded
    expiry_s: for how many seconds events expire
    data: folder that keeps the loaded stores for later runs; delete EVENTS/this in it to load again
    """
    if payments is not None:
        _with_folder(lambda folder: payments_run.run(payments, only, against, folder, _show, _note), data)
        return
    if events < limits.LARGE_LEDGER_EVENTS_MIN:
        raise BenchmarkError(f"--events must be at least {limits.LARGE_LEDGER_EVENTS_MIN}")
    plan = large_ledger.Plan(events, large_ledger.chosen(only), against, expiry_s)
    _with_folder(lambda folder: large_ledger.run(plan, folder, _show), data)


@app.command(name="maintenance")
def maintenance_command(
    *,
    documents: Documents = limits.MAINTENANCE_DOCUMENTS,
    only: str = "",
    commit: str | None = None,
    rate_per_s: Rate | None = None,
    seconds: Seconds = limits.MAINTENANCE_SECONDS,
    away_s: Seconds = limits.MAINTENANCE_AWAY_S,
    log_retained_mib: Annotated[
        int, Parameter(validator=validators.Number(gte=1, lte=1024))
    ] = limits.MAINTENANCE_LOG_RETAINED_MIB,
    wait_s: Annotated[float, Parameter(validator=validators.Number(gt=0))] | None = None,
    data: Path | None = None,
) -> None:
    """Measure a steady writer during maintenance on three full nodes, and how soon a member returns.

    The rows are quiet, backup, erasure, restart, member, away, snapshot, index, load and expiry.
    In away, a follower returns after erasures. In snapshot, the leader also lacks the follower's entries.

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
    data: folder that keeps the filled stores for later runs, and the nodes' logs
    """
    if documents < limits.MAINTENANCE_DOCUMENTS_MIN:
        raise BenchmarkError(f"--documents must be at least {limits.MAINTENANCE_DOCUMENTS_MIN}")
    wait_s = wait_s or limits.MAINTENANCE_WAIT_S * max(1, documents / 1e6)
    phases = maintenance.chosen(only)
    plan = MaintenancePlan(documents, phases, commit, rate_per_s, seconds, away_s, log_retained_mib, wait_s)
    _with_folder(lambda folder: uvloop.run(maintenance.run(plan, folder.resolve(), _show)), data)


@app.command(name="soak")
def soak_command(
    *,
    documents: Documents = limits.MAINTENANCE_DOCUMENTS,
    minutes: Annotated[float, Parameter(validator=validators.Number(gt=0))] = limits.SOAK_MINUTES,
    rate_per_s: Rate = limits.SOAK_RATE_PER_S,
    previous: str = limits.SOAK_PREVIOUS_RELEASE,
    output: Path = Path("var/soak/soak.md"),
    port: Annotated[int, Parameter(validator=validators.Number(gte=1024, lte=65_000))] | None = None,
    wait_s: Annotated[float, Parameter(validator=validators.Number(gt=0))] = limits.SOAK_WAIT_S,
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
    if documents < limits.MAINTENANCE_DOCUMENTS_MIN:
        raise BenchmarkError(f"--documents must be at least {limits.MAINTENANCE_DOCUMENTS_MIN}")
    if minutes * 60 * rate_per_s > limits.SOAK_PUTS_MAX:
        raise BenchmarkError(
            f"a soak takes at most {limits.SOAK_PUTS_MAX:,} puts: lower --minutes or --rate-per-s"
        )
    if output.is_dir():
        raise BenchmarkError(f"--output must name a file, such as {output / 'soak.md'}")
    plan = SoakPlan(documents, minutes, rate_per_s, previous, output, port, wait_s)
    uvloop.run(soak.run(plan, data.resolve(), _show))


def _keep_replaced(name: str, steps: str) -> None:
    """Let a command of an earlier release run the steps of `large-ledger` that replace it."""

    @app.command(name=name, show=False, help=f"Deprecated: use `large-ledger --only {steps}`.")
    def replaced(
        *,
        documents: Annotated[Documents, Parameter(alias="--writes")] = limits.LARGE_LEDGER_EVENTS,
        seconds: Seconds | None = None,
        against: str | None = None,
        data: Path | None = None,
    ) -> None:
        events = max(documents, limits.LARGE_LEDGER_EVENTS_MIN)
        successor = f"large-ledger --events {events} --only {steps}"
        ignored = "" if seconds is None else ", which has no --seconds"
        print(f"bench: {name} is deprecated; running {successor}{ignored}", file=sys.stderr)
        large_ledger_command(events=events, only=steps, against=against, data=data)


_keep_replaced("memory", "load")
_keep_replaced("catchup", "replace")
_keep_replaced("queries", "queries,puts")
_keep_replaced("large-table", "load,sum,verify")


@app.command(name="changes-by")
def changes_by_command(*, against: str, blocks: Documents = 227_000, data: Path | None = None) -> None:
    """Measure `stele changes --by` on a ledger of small blocks.

    Parameters
    ----------
    against: the commit to compare with, which also writes the ledger
    blocks: number of blocks, each with three revisions
    data: folder for the node's data; by default a temporary one under var/
    """
    _with_folder(lambda folder: uvloop.run(changes.run_by(folder.resolve(), blocks, against, _show)), data)


@app.command(name="changes")
def changes_command(
    *,
    revisions: Documents = limits.LARGE_LEDGER_EVENTS,
    rows: Documents = limits.EXPORT_ROWS,
    data: Path | None = None,
) -> None:
    """Measure the last 1,000 changes of a large ledger, and the memory that verifying an export needs.

    Parameters
    ----------
    revisions: size of the large ledger; the small one has 10,000
    rows: size of the cosigned export
    data: folder for the nodes' data; by default a temporary one under var/
    """
    if revisions < max(rows, changes.CHANGES) + changes.CHANGES:
        raise BenchmarkError(f"--revisions must be at least {max(rows, changes.CHANGES) + changes.CHANGES}")
    _with_folder(lambda folder: uvloop.run(changes.run(folder.resolve(), revisions, rows, _show)), data)


@app.command(name="standby")
def standby_command(
    *,
    seconds: Seconds = limits.STANDBY_SECONDS,
    rounds: Repeats = limits.STANDBY_ROUNDS,
    data: Path | None = None,
) -> None:
    """Measure single puts without a standby, and with a distant, slow, paused or stopped one.

    Parameters
    ----------
    seconds: duration of each measurement
    rounds: how often the cases take turns
    data: folder for the cluster's data; by default a temporary one under var/
    """
    _with_folder(lambda folder: uvloop.run(standby.run(folder.resolve(), seconds, rounds, _show)), data)


@app.command(name="tpch")
def tpch_command(
    *,
    queries: Path,
    only: str = "",
    closed: bool = False,
    postgres: bool = False,
    against: str | None = None,
    data: Path | None = None,
) -> None:
    """Run the queries of TPC-H at scale 0.01 on one node, and compare the answers with DuckDB's.

    Parameters
    ----------
    queries: folder with the queries, 1.sql to 22.sql, each one statement
    only: run only these queries, such as 3,7
    closed: declare the tables as closed
    postgres: run the queries through the gateway, on closed tables, and compare with PostgreSQL's answers
    against: also run the queries on a node of this commit, and compare the times
    data: folder that keeps the tables as CSV files; tpchgen-cli, on the PATH, generates them if needed
    """
    statements = tpch.read_queries(queries, only)

    async def times_of(stele: Stele, tables: Path) -> tpch.Times:
        stele.folder.mkdir()
        try:
            await stele.start()
            if postgres:
                return await tpch_postgres.run(stele, statements, tables, _show)
            return await tpch.run(stele, statements, tables, _show, closed=closed)
        finally:
            stele.stop()

    def measured(folder: Path) -> None:
        tables = data or folder / "tables"
        build = builds.of_commit(against, folder / "build") if against else ()
        own = uvloop.run(times_of(Stele(folder / "own", nodes=1), tables))
        if against:
            _show(f"\nWith {against}:\n")
            other = Stele(folder / "other", nodes=1, python_path=builds.python_path(build))
            _show("\n".join(["", *tpch.comparison(own, uvloop.run(times_of(other, tables)), against)]))
        if failed := [str(number) for number, seconds in own.items() if seconds is None]:
            raise BenchmarkError(f"these queries failed or gave other answers: {', '.join(failed)}")

    _with_folder(measured, None)


@app.command(name="backup")
def backup_command(
    *,
    documents: Documents = limits.BACKUP_DOCUMENTS,
    file_mib: Annotated[int, Parameter(validator=validators.Number(gte=0, lte=1024))] = 256,
    data: Path | None = None,
) -> None:
    """Measure single puts during a backup, the size of the next backup, and the cost of encryption.

    Parameters
    ----------
    documents: number of documents in the cluster
    file_mib: size of a file that is added before encryption is measured, so that copying outweighs startup
    data: folder for the cluster's data; by default a temporary one under var/
    """
    _with_stele(lambda stele: backup.run(stele, documents, file_mib, _show), data)


@app.command(name="archive")
def archive_command(
    *,
    documents: Documents = limits.BACKUP_DOCUMENTS,
    seconds: Seconds = limits.SECONDS_A_MEASUREMENT,
    rounds: Repeats = limits.ARCHIVE_ROUNDS,
    data: Path | None = None,
) -> None:
    """Measure what an archiver costs writers, and its memory.

    Parameters
    ----------
    documents: number of documents to load
    seconds: duration of each measurement of puts
    rounds: how often the clusters with and without an archiver take turns
    data: folder for the clusters' data; by default a temporary one under var/
    """
    _with_folder(lambda folder: uvloop.run(archive.run(folder, documents, seconds, rounds, _show)), data)


@app.command(name="recovery")
def recovery_command(
    *,
    documents: Documents = limits.BACKUP_DOCUMENTS,
    puts: Documents = limits.BACKUP_DOCUMENTS // 10,
    against: str | None = None,
    data: Path | None = None,
) -> None:
    """Measure a restore from an archive until the first read, with and without a rehearsal.

    Parameters
    ----------
    documents: number of documents in the base
    puts: number of single puts after the base
    against: also measure the restore of this commit, and print the ratios
    data: folder for the archive, which a later run uses again; by default a temporary one under var/
    """

    def measured(folder: Path) -> None:
        codes = [_compiled(commit, folder) for commit in ([None, against] if against else [None])]
        recovery.run(folder.resolve(), documents, puts, codes, _show)

    _with_folder(measured, data)


@app.command(name="attachment")
def attachment_command(
    *,
    size_mib: Annotated[int, Parameter(validator=validators.Number(gte=1, lte=1024))] = 1024,
    data: Path | None = None,
) -> None:
    """Measure the upload, download and erasure of a large file, and single puts meanwhile.

    Parameters
    ----------
    size_mib: size of the file
    data: folder for the cluster's data; by default a temporary one under var/
    """
    _with_stele(lambda stele: attachment.run(stele, size_mib, _show), data)


@app.command(name="security")
def security_command(*, seconds: Seconds = limits.SECONDS_A_MEASUREMENT, data: Path | None = None) -> None:
    """Measure what access control and TLS for clients add to a put.

    Parameters
    ----------
    seconds: duration of each measurement
    data: folder for the clusters' data; by default a temporary one under var/
    """
    _with_stele(lambda stele: security.run(stele, seconds, _show), data)


@app.command(name="declared")
def declared_command(
    *,
    seconds: Seconds = limits.SECONDS_A_MEASUREMENT,
    documents: Documents = limits.DECLARED_DOCUMENTS,
    data: Path | None = None,
) -> None:
    """Measure what a declaration costs puts and bulk loads.

    Parameters
    ----------
    seconds: duration of each measurement of puts
    documents: documents of each bulk load
    data: folder for the cluster's data; by default a temporary one under var/
    """
    _with_stele(lambda stele: declared.run(stele, seconds, documents, _show), data)


@app.command(name="trace")
def trace_command(
    *, lots: Documents = limits.TRACE_LOTS, found: Repeats = limits.TRACE_FOUND, data: Path | None = None
) -> None:
    """Measure a recursive query among a tenth and all of the lots, and compare its result with PostgreSQL's.

    Parameters
    ----------
    lots: number of lots in the end
    found: number of lots that a trace finds
    data: folder for the cluster's data; by default a temporary one under var/
    """
    _with_stele(lambda stele: trace.run(stele, lots, found, _show), data)


@app.command(name="move")
def move_command(*, documents: Documents = limits.MOVE_DOCUMENTS, data: Path | None = None) -> None:
    """Measure the pause of writes while a ledger moves to another cluster.

    Parameters
    ----------
    documents: number of documents in the ledger
    data: folder for the clusters' data; by default a temporary one under var/
    """
    _with_stele(lambda stele: move.run(stele, documents, _show), data)


@app.command(name="sink")
def sink_command(
    *,
    documents: Documents = limits.SINK_DOCUMENTS,
    seconds: Seconds = limits.SECONDS_A_MEASUREMENT,
    data: Path | None = None,
) -> None:
    """Measure a copy to Delta Lake beside `stele bulk`, and single puts while a destination is down.

    Parameters
    ----------
    documents: number of documents to load and copy
    seconds: duration of each measurement of puts
    data: folder for the cluster's data and the copy; by default a temporary one under var/
    """
    _with_stele(lambda stele: sink.run(stele, documents, seconds, _show), data)


@app.command(name="source")
def source_command(*, rows: Documents = limits.SOURCE_ROWS, data: Path | None = None) -> None:
    """Measure `stele source postgres` beside `write_many` and `stele bulk`, and its memory.

    Parameters
    ----------
    rows: number of rows to copy, to compare, and to change in one transaction
    data: folder for the cluster's data; by default a temporary one under var/
    """
    if rows < limits.SOURCE_ROWS_MIN:
        raise BenchmarkError(f"--rows must be at least {limits.SOURCE_ROWS_MIN}")
    _with_stele(lambda stele: source.run(stele, rows, _show), data)


@app.command(name="gateway")
def gateway_command(
    *,
    rows: Documents = limits.GATEWAY_ROWS,
    seconds: Seconds = limits.SECONDS_A_MEASUREMENT,
    data: Path | None = None,
) -> None:
    """Measure `stele gateway postgres`: COPY in both directions, SELECT by key beside HTTP, and its memory.

    Parameters
    ----------
    rows: number of rows to load and stream
    seconds: duration of each measurement of SELECT by key
    data: folder for the cluster's data; by default a temporary one under var/
    """
    _with_stele(lambda stele: gateway.run(stele, rows, seconds, _show), data)


@app.command(name="logs")
def logs_command(
    *, records: Documents = limits.LOGS_RECORDS, against: str | None = None, data: Path | None = None
) -> None:
    """Measure `stele gateway logs` with JSON lines and OTLP, beside `stele bulk` of the same documents.

    Also report the receiver's peak memory with the largest bodies.

    Parameters
    ----------
    records: number of records of each kind
    against: also measure the receiver of this commit, with the same nodes
    data: folder for the cluster's data; by default a temporary one under var/
    """
    _with_stele(lambda stele: logs.run(stele, records, against, _show), data)


@app.command(name="cost")
def cost_command(*, data: Path | None = None) -> None:
    """Measure processor time, disk and network per write, by number of nodes and size of the document.

    Parameters
    ----------
    data: folder for the clusters' data, on a disk; by default a temporary one under var/
    """

    async def measured(stele: Stele) -> None:
        print(cost.HEAD, flush=True)
        await cost.run(stele, _show)

    for nodes in limits.COST_NODES:
        _with_stele(measured, None if data is None else data / str(nodes), nodes=nodes)


@app.command(name="statemap")
def state_map_command(*, documents: Documents = limits.STATE_MAP_DOCUMENTS, data: Path | None = None) -> None:
    """Measure seals, proofs and startup on one store, without a cluster.

    Parameters
    ----------
    documents: number of documents to write
    data: folder for the store; by default a temporary one under var/
    """
    _with_folder(lambda folder: statemap.run(documents, folder, _show), data)


@app.command(name="disk")
def disk_command(*, documents: Documents = limits.DISK_DOCUMENTS, data: Path | None = None) -> None:
    """Measure the disk space per document, by kind of row, on one store without a cluster.

    Parameters
    ----------
    documents: number of flights to write, at most 336,776
    data: folder for the store; by default a temporary one under var/
    """
    _with_folder(lambda folder: disk.run(min(documents, flights.COUNT), folder, _show), data)


@app.command(name="local")
def local_command(*, rounds: Repeats = 7) -> None:
    """Measure opening a local ledger, attaching, and the rewrite drill, beside a node's start."""
    _with_folder(lambda folder: local.run(rounds, folder, _show), None)


@app.command(name="checkpoints")
def checkpoints_command(
    *, documents: Documents = 1_000_000, earlier: Repeats = 10_000, rounds: Repeats = 15
) -> None:
    """Measure `stele checkpoint save` for a small ledger, a large one, and after many checkpoints."""
    _with_folder(lambda folder: checkpoints.run(documents, earlier, rounds, folder, _show), None)


def _with_folder(measured: Callable[[Path], None], data: Path | None) -> None:
    """Run a measurement in a folder for stores; remove it at the end if it is temporary."""
    Path("var").mkdir(exist_ok=True)
    folder = data or Path(tempfile.mkdtemp(prefix="bench-", dir="var"))
    try:
        folder.mkdir(parents=True, exist_ok=True)
        print("\n".join(report.machine(folder)), end="\n\n", flush=True)
        measured(folder)
    finally:
        if data is None:
            shutil.rmtree(folder)


@app.command(name="flights")
def flights_command(*, limit: Documents = limits.DOCUMENTS_MAX) -> None:
    """Print real documents as NDJSON for `stele bulk`: flights that left New York in 2013.

    Parameters
    ----------
    limit: maximum number of flights; the file has 336,776
    """
    sys.stdout.writelines(flights.bulk_lines(limit))


def _note(text: str) -> None:
    print(text, file=sys.stderr)


def _show(text: str) -> None:
    print(text, flush=True)


def _with_stele(
    measured: Callable[[Stele], Coroutine[Any, Any, None]], data: Path | None, *, nodes: int = NODES
) -> None:
    """Run a measurement on a cluster of Stele alone."""

    async def of_peers(peers: Sequence[Peer], notes: list[str]) -> None:
        (stele,) = peers
        if not isinstance(stele, Stele):
            raise BenchmarkError("this benchmark measures only Stele")
        await measured(stele)

    _with_clusters(of_peers, data, only="stele", nodes=nodes)


def _with_clusters(
    measured: Callable[[Sequence[Peer], list[str]], Coroutine[Any, Any, None]],
    data: Path | None,
    only: str | None,
    *,
    against: str | None = None,
    nodes: int = NODES,
    insecure: bool = False,
    seals: bool = True,
) -> None:
    """Start the clusters, print the environment, measure, and end every process that was started."""
    Path("var").mkdir(exist_ok=True)
    folder = data or Path(tempfile.mkdtemp(prefix="bench-", dir="var"))
    stele = partial(Stele, nodes=nodes, insecure=insecure, seals=seals)
    kinds: dict[str, Callable[[Path], Peer]] = {"stele": stele}
    if program := etcd.program():
        kinds["etcd"] = partial(etcd.Etcd, program)
    if only is not None:
        if only not in kinds:
            raise BenchmarkError(f"unknown peer {only}; installed: {', '.join(kinds)}")
        kinds = {only: kinds[only]}
    peers: list[Peer] = []

    async def run() -> None:
        if against is not None:
            python_path = builds.python_path(builds.of_commit(against, folder / "build"))
            kinds["other"] = partial(stele, python_path=python_path, commit=against)
        for name, kind in kinds.items():
            (folder / name).mkdir(parents=True)
            peers.append(kind(folder / name))
            await peers[-1].start()
        notes = [*report.machine(folder), *report.peers(peers)]
        print("\n".join(notes), end="\n\n", flush=True)
        await measured(peers, notes)

    try:
        uvloop.run(run())
    finally:
        for peer in peers:
            peer.stop()
        if data is None:
            shutil.rmtree(folder)


def main() -> int:
    try:
        app()
    except (BenchmarkError, SteleError, ExceptionGroup, OSError) as error:
        print(f"bench: {error}", file=sys.stderr)
        return 1
    except (KeyboardInterrupt, asyncio.CancelledError):
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
