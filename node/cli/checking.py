"""The commands `steled fsck` and `steled repair`, for stopped nodes."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from time import monotonic
from typing import Annotated, Any

from cyclopts import Parameter
from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn

from node.cli import repairing
from node.cli.exits import EXIT_FAILED, EXIT_OK, EXIT_USAGE, fail
from node.cli.repairing import NothingDamaged
from node.restore.log_rebuild import fault_of_log
from stele.format.wording import plural
from storage.check import fsck as storage_fsck
from storage.check.findings import RAFT_LOG_PLACE
from storage.errors import FormatUnknown, NotAStore, OwnedByOther, StoreInUse

LOG_INTERVAL_S = 60.0
"""The time between two lines of progress, if standard error is not a terminal."""


def fsck(
    directory: Path, /, *, json_output: Annotated[bool, Parameter(name="--json", negative="")] = False
) -> int:
    """Verify all data of a stopped node against its journal, and list differences.

    Exits with 0 if the data is sound, 1 if there are findings, 2 if the data cannot be checked.

    Parameters
    ----------
    directory
        The node's data directory, a database that was set aside in it, or the directory of a demo, to check
        each of its nodes.
    json_output
        Print the report as JSON, with a line for each data directory.
    """
    code = EXIT_OK
    try:
        for each in _data_directories(directory):
            with show_progress() as show:
                report = storage_fsck.check(each, show, fault_of_log)
            _show_report(each, report, as_json=json_output)
            if report.findings:
                code = EXIT_FAILED
            if {finding.where for finding in report.findings} == {RAFT_LOG_PLACE}:
                sys.stderr.write(
                    "only the Raft log is damaged. If a majority of the voters is intact, run `steled "
                    "repair`. Otherwise `steled recover --rebuild-log` saves the journal "
                    "(docs/runbooks/damage.md)\n"
                )
            elif report.findings and all(finding.is_of_settings for finding in report.findings):
                sys.stderr.write(f"only settings of ledgers are wrong. {repairing.SETTINGS_ADVICE}\n")
    except (FormatUnknown, NotAStore, OwnedByOther, StoreInUse, OSError) as error:
        return fail(str(error), EXIT_USAGE)
    return code


def _data_directories(directory: Path) -> list[Path]:
    """The data directories to check: `directory`, or those of a demo's nodes in it."""
    if storage_fsck.is_store(directory):
        return [directory]
    candidates = [directory / "data", *sorted(directory.glob("*/data"))]
    return [each for each in candidates if storage_fsck.is_store(each)] or [directory]


def repair(directory: Path, /, *, force: Annotated[bool, Parameter(negative="")] = False) -> int:
    """Set aside the damaged database of a stopped node, so that it gets a new one.

    When it is started again, the node copies the data from its peers. Nothing is deleted, and the node keeps
    its keys. Repair one node at a time, and fewer than half of the voters: the others must have everything
    that this node loses. If more have stopped, use steled recover on one. Exits with 0 if it was done, 1 if
    nothing is damaged, 2 if it cannot be done.

    Parameters
    ----------
    directory
        The node's data directory.
    force
        Do it even if fsck finds nothing, for example when the node stopped because a majority has another
        journal. The database is then named kept-TIME: it may have writes that no other node has.
        The search for damage ends after ten seconds.
    """
    try:
        with show_progress() as show:
            aside, found = repairing.repair(directory, force=force, progress=show)
    except NothingDamaged as error:
        return fail(str(error), EXIT_FAILED)
    except (FormatUnknown, NotAStore, OwnedByOther, StoreInUse, OSError) as error:
        return fail(str(error), EXIT_USAGE)
    sys.stdout.write(
        f"{found}\n"
        f"the database is now in {aside}; start the node\n"
        "if it is the only voter, it has no peer to copy from: first rename that folder to store again, or "
        "restore a backup\n"
        "repair no other node until it has caught up: the cluster needs the data of most of its voters\n"
        "the old database may be the only copy of some writes: keep it until you have compared the journals "
        '(docs/runbooks/damage.md, "Compare journals")\n'
    )
    return EXIT_OK


class _Pace:
    """Estimates the time that the current step still needs, from its average rate."""

    def __init__(self) -> None:
        self._what = ""
        self._first_done = self._done = 0
        self._began_s = 0.0

    def describe(self, what: str, done: int, total: int) -> str:
        if what != self._what or done < self._done:
            self._what, self._first_done, self._began_s = what, done, monotonic()
        self._done = done
        text = f"{what}: {done:,} of {total:,}"
        if not self._first_done < done < total:
            return text
        left_s = round((monotonic() - self._began_s) * (total - done) / (done - self._first_done))
        return f"{text}, {left_s // 3600}:{left_s // 60 % 60:02}:{left_s % 60:02} left in this step"


@contextmanager
def show_progress() -> Iterator[Callable[[str, int, int], None]]:
    """Show progress on standard error: a bar on a terminal, and otherwise a line now and then.

    Yields a function to call with the name of a step, the work done, and the total.
    """
    console, pace, logged_s = Console(stderr=True), _Pace(), monotonic()

    def log(what: str, done: int, total: int) -> None:
        nonlocal logged_s
        text = pace.describe(what, done, total)
        if monotonic() - logged_s >= LOG_INTERVAL_S:
            logged_s = monotonic()
            sys.stderr.write(f"{text}\n")

    if not console.is_terminal:
        yield log
        return
    columns = BarColumn(), TextColumn("{task.description}", markup=False)
    with Progress(*columns, console=console, transient=True) as bar:
        task = bar.add_task("", total=None)

        def draw(what: str, done: int, total: int) -> None:
            bar.update(task, description=pace.describe(what, done, total), completed=done, total=total)

        yield draw


def _show_report(directory: Path, report: storage_fsck.FsckReport, *, as_json: bool) -> None:
    if as_json:
        document = {"directory": str(directory), **report_document(report)}
        sys.stdout.write(json.dumps(document) + "\n")
        return
    for finding in report.findings:
        sys.stdout.write(f"{finding.where}: {finding.what}\n")
    for ledger, (seq, leaf_hash) in report.last_blocks.items():
        sys.stdout.write(f"{ledger}: the last block is {seq}, with leaf_hash {leaf_hash}\n")
    verdict = "sound" if report.blocks else "empty: it has no ledger"
    if report.findings:
        verdict = plural(report.findings_total, "finding")
    sys.stdout.write(
        f"{directory}: {plural(report.blocks, 'block')}, {plural(report.revisions, 'revision')}: {verdict}\n"
    )


def report_document(report: storage_fsck.FsckReport) -> dict[str, Any]:
    """A report of fsck as JSON-like values."""
    return {
        "sound": not report.findings,
        "ledgers": report.ledgers,
        "blocks": report.blocks,
        "revisions": report.revisions,
        "tiles": report.tiles,
        "rows": report.rows,
        "roots": report.roots,
        "findings_total": report.findings_total,
        "findings": [{"where": finding.where, "what": finding.what} for finding in report.findings],
    }
