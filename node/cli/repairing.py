"""`steled repair`: sets aside a damaged database, so that the node gets a new one.

The node then rejoins as after the loss of its disk (docs/internals/consensus.md). It has a
new incarnation, and its vote counts again only once it has caught up. Until then it neither campaigns nor
bootstraps a cluster, even if all other nodes were repaired, too (docs/runbooks/damage.md).
"""

from __future__ import annotations

import math
import time
from pathlib import Path
from typing import NamedTuple

from node.restore.log_rebuild import fault_of_log
from storage.check import fsck
from storage.check.findings import FsckReport, Progress, no_progress
from storage.database import directory

FORCED_SEARCH_S = 10.0
"""How long a forced repair looks for damage.

The database is set aside either way; the result only affects the name of the folder that it moves to.
"""

SETTINGS_ADVICE = (
    "Run `steled fsck` on another node. If that node is sound, run `steled repair --force` on this one. "
    "If it has the same finding, a repair cannot help: move the ledger to another cluster, which derives the "
    "settings from the journal (docs/runbooks/recovery.md)"
)


class Diagnosis(NamedTuple):
    """The result of a search for damage, with a line for the operator."""

    is_damaged: bool
    text: str
    has_wrong_settings: bool = False


class _SearchEnded(Exception):
    """Stops fsck early."""


class NothingDamaged(Exception):
    """No damage was found, so the node should keep its database."""


def diagnose(data_dir: Path, timeout_s: float, progress: Progress = no_progress) -> Diagnosis:
    """Run fsck until its first finding, or for about `timeout_s`. Raises as `fsck.check`.

    A whole check takes minutes for each million revisions, and the cluster lacks a member meanwhile.

    Wrong settings of a ledger do not count as damage. If the leader has them too, a repaired node could
    refuse its snapshot, and never rejoin.
    """
    report, deadline_s, text = FsckReport(), time.monotonic() + timeout_s, "no damage was found"

    def go_on(what: str, done: int, total: int) -> None:
        if not all(each.is_of_settings for each in report.findings) or time.monotonic() >= deadline_s:
            raise _SearchEnded
        progress(what, done, total)

    try:
        fsck.check(data_dir, go_on, fault_of_log, report=report)
    except _SearchEnded:
        text += f" in {timeout_s:g} s; the rest of the database was not checked"
    if not report.findings:
        return Diagnosis(False, text)
    first = min(report.findings, key=lambda each: each.is_of_settings)
    if first.is_of_settings:
        return Diagnosis(False, f"{first.where}: {first.what}", has_wrong_settings=True)
    return Diagnosis(True, f"damaged: {first.where}: {first.what}")


def repair(data_dir: Path, *, force: bool, progress: Progress) -> tuple[Path, str]:
    """Set aside the database; return its new path, and a line on the first damage found.

    With `force`, also if no damage is found. Raises NothingDamaged, NotAStore, OwnedByOther, StoreInUse,
    OSError.
    """
    found = diagnose(data_dir, FORCED_SEARCH_S if force else math.inf, progress)
    if found.has_wrong_settings and not force:
        raise NothingDamaged(f"{data_dir}: {found.text}. {SETTINGS_ADVICE}")
    if not found.is_damaged and not force:
        raise NothingDamaged(f"{data_dir}: nothing is damaged; --force sets the database aside anyway")
    with directory.DirectoryLock(data_dir):
        aside = directory.set_aside(data_dir, directory.ASIDE if found.is_damaged else directory.KEPT)
    return aside, found.text
