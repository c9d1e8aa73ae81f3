"""`stele audit`: keep a local copy of a ledger's journal, and verify every block."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path
from time import monotonic
from typing import Any, NamedTuple

from stele.audit.auditor import Auditor, AuditReport
from stele.audit.journal_copy import CopyDamaged, CopyHead, JournalCopy
from stele.cli.options.connection import SESSION, Flag, Output, Session
from stele.cli.process.exits import InputError, complain
from stele.cli.proofs.root_counts import root_counts_item
from stele.cli.proofs.verification import (
    except_withheld,
    warn_of_early_erasures,
    warn_of_future_blocks,
    warn_of_unkept_contexts,
    warn_of_withheld,
)
from stele.cli.series.option import naming_periods
from stele.cli.terminal.progress import progress_bar
from stele.client import CheckpointFile, ServerFailed, Unavailable
from stele.common.observer import Meter

KEEP_S = 600.0
"""Interval at which a continuous audit saves its progress."""


def audit(
    ledger: str,
    /,
    *,
    copy: Path,
    follow: Flag = False,
    from_start: Flag = False,
    replica: Flag = False,
    interval_s: float = 5.0,
    session: Session = SESSION,
) -> None:
    """Audit a ledger: check every block, version, state root and signed checkpoint.

    The journal is copied to a directory. A later run resumes from there, with a saved state that is checked
    against the signed checkpoint. Ends with exit code 6 if the cluster's journal or the copy was altered.
    Evidence against the cluster is kept in the same directory.

    Parameters
    ----------
    copy
        The directory of the copy; created if it does not exist.
    follow
        Keep running, and check new blocks at intervals.
    from_start
        Ignore the saved state, and replay the copy from its first block.
    replica
        Audit the node at the first endpoint, from its own disk, instead of the leader.
    interval_s
        The interval for --follow, in seconds.
    """
    try:
        how = _How(interval_s if follow else None, from_start, replica)
        with naming_periods(session, ledger):
            asyncio.run(_audit(ledger, copy, how, session))
    except CopyDamaged as error:
        raise InputError(str(error)) from error


class _AuditMemory(CheckpointFile):
    _reset_advice = "keep this folder as evidence, and audit into a new folder that is empty"


class _How(NamedTuple):
    interval_s: float | None
    from_start: bool
    replica: bool


async def _audit(name: str, directory: Path, how: _How, session: Session) -> None:
    memory = _AuditMemory(directory / "checkpoints.json")
    trust = session.trust(first_use=True)
    if how.replica:
        client = session.open_one(session.endpoints.partition(",")[0], trust=trust, memory=memory)
    else:
        client = session.open_async(trust, memory)
    async with client:
        ledger = client.ledger(name)
        ledger_id = await ledger.ledger_id()  # Proved, because the copy keeps it.
        guard = await ledger.guard_of_the_past()
        copy = JournalCopy(directory, CopyHead(1, name, ledger_id, guard.origin))
        try:
            auditor = Auditor(ledger, ledger_id, guard.origin, guard.log, copy, own=how.replica)
            with progress_bar("replaying", "blocks") as bar:
                auditor.replay(partial(_show_or_stop, bar), from_start=how.from_start)
            await _follow_on(auditor, session, how.interval_s)
        finally:
            copy.close()


def _show_or_stop(bar: Meter, blocks: int) -> None:
    """Ctrl-C only cancels the task, which would not notice before the whole copy is replayed."""
    if (task := asyncio.current_task()) is not None and task.cancelling():
        raise asyncio.CancelledError
    bar.update(blocks)


async def _follow_on(auditor: Auditor, output: Output, interval_s: float | None) -> None:
    keep_at_s = 0.0
    warned: set[int] = set()
    is_first = True
    while True:
        if await _follow(auditor, output, warned, once=interval_s is None, is_first=is_first):
            is_first = False
        if monotonic() >= keep_at_s:
            auditor.keep()
            keep_at_s = monotonic() + KEEP_S
        if interval_s is None:
            return
        await asyncio.sleep(interval_s)


async def _follow(auditor: Auditor, output: Output, warned: set[int], *, once: bool, is_first: bool) -> bool:
    """Check the new blocks. Returns whether the cluster answered."""
    try:
        report = await auditor.follow_once()
    except (Unavailable, ServerFailed) as error:
        if once:
            raise
        complain(f"the cluster does not answer, trying again: {error}")
        return False
    warn_of_early_erasures([seq for seq in report.early_erasures if seq not in warned])
    warned.update(report.early_erasures)
    if is_first or report.new_blocks:
        warn_of_future_blocks(report.last_at)
    if is_first:
        warn_of_unkept_contexts(report.unkept_contexts)
        warn_of_withheld(report.withheld)
    if once or report.new_blocks:
        output.printer().item(_item(report))
    return True


def _item(report: AuditReport) -> dict[str, Any]:
    return {
        "result": except_withheld("holds", report.withheld),
        "ledger": report.ledger,
        "size": report.size,
        "root": report.root.hex(),
        "revisions": report.revisions,
        "withheld": report.withheld,
        "unsigned_releases": report.unsigned_releases,
        "keys": report.keys,
        "seals": report.seals,
        "state_root": None if report.state_root is None else report.state_root.hex(),
        **root_counts_item(report.index_roots),
        "checkpoints_compared": report.checkpoints,
        "new_blocks": report.new_blocks,
    }
