"""`steled repair`: sets aside a damaged database, so that the node gets a new one.

The node then rejoins as after the loss of its disk (docs/internals/consensus.md). It has a
new incarnation, and its vote counts again only once it has caught up. Until then it neither campaigns nor
bootstraps a cluster, even if all other nodes were repaired, too (docs/runbooks/damage.md).
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from consensus.errors import LogCorrupt
from consensus.log.durable_log import DurableLog
from storage import directory
from storage.check import fsck
from storage.engine import RaftRows


class NothingDamaged(Exception):
    """No damage was found, so the node should keep its database."""


def fault_of_log(rows: RaftRows, applied_index: int) -> str | None:
    """Describe the damage of a Raft log, if any. Opening it reads every record."""
    try:
        DurableLog(rows).check_applied(applied_index)
    except LogCorrupt as error:
        return str(error)
    return None


def repair(data_dir: Path, *, force: bool, progress: Callable[[str, int, int], None]) -> tuple[Path, str]:
    """Set aside the database; return its new path, and a line on the first damage found.

    With `force`, also if no damage is found. Raises NothingDamaged, NotAStore, OwnedByOther, StoreInUse,
    OSError.
    """
    findings = fsck.check(data_dir, progress, fault_of_log).findings
    if not findings and not force:
        raise NothingDamaged(f"{data_dir}: nothing is damaged; --force sets the database aside anyway")
    with directory.DirectoryLock(data_dir):
        aside = directory.set_aside(data_dir, directory.ASIDE if findings else directory.KEPT)
    return aside, f"damaged: {findings[0].where}: {findings[0].what}" if findings else "no damage was found"
