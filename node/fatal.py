"""Exit after a fatal error: the exit status, and the advice for the operator.

After a failed write or sync, the contents of the disk are unknown. So the node neither continues nor retries
(https://wiki.postgresql.org/wiki/Fsync_Errors); a new process reads what is really on the disk.
"""

from __future__ import annotations

import errno
import os
import sys
import threading
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple, NoReturn

import structlog

from consensus.errors import HistoryDiverged, LeftBehind, LogCorrupt
from node import limits
from node.stderr_queue import drain_stderr
from storage.database.directory import STORE
from storage.errors import (
    BlockBackdated,
    ClockBehind,
    DiskSpaceShort,
    InvariantBroken,
    JournalOutvoted,
    RulesViolated,
    StorageFailed,
    StoreDamaged,
    StoreMissing,
    StoreRemoved,
)

RETRY_EXIT_CODE = 1
"""The node cannot run now; a later restart may help."""

FATAL_EXIT_CODE = 70
"""EX_SOFTWARE of sysexits.h: an invariant is broken or data is damaged. A restart does not help."""

REBUILD_ADVICE = (
    "If `steled fsck` finds damage, `steled recover --rebuild-log` replaces damaged files of the Raft log "
    "and the state maps, and refuses other damage"
)

BEGIN_ANEW_ADVICE = (
    "To begin an empty cluster on purpose, start every node with another, empty data_dir and without join"
)

_log = structlog.get_logger("node")

_DISK_ERRNOS = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EROFS})


class Ending(NamedTuple):
    """Why a node ended: root error, exit status, and remedy, if there is one."""

    error: BaseException
    exit_code: int
    cure: str | None = None

    @property
    def details(self) -> dict[str, str]:
        """Log fields: the kind of failure, and the errno and file if known."""
        found = {"failure": type(self.error).__name__, "reason": str(self.error)}
        if isinstance(self.error, RulesViolated):
            found["code"] = self.error.code
        if isinstance(self.error, StorageFailed):
            if self.error.errno is not None:
                found["errno"] = errno.errorcode[self.error.errno]
            if self.error.file is not None:
                found["file"] = self.error.file
        return found if self.cure is None else {**found, "cure": self.cure}


def ending_of(error: BaseException, data_dir: Path) -> Ending:
    """Classify an error of the node in `data_dir` by its innermost known cause."""
    for cause in reversed(list(_causes(error))):
        if isinstance(cause, RulesViolated):
            return Ending(
                cause,
                FATAL_EXIT_CODE,
                f"keep the data in {data_dir}, which may be the last copy, and find out from the other nodes "
                "whether a volume went back in time or the leader was compromised (docs/runbooks/damage.md, "
                '"A snapshot is refused"). If the loss is right, put '
                f"this database aside by `steled repair {data_dir} --force`: the node gets the leader's when "
                "it is started again",
            )
        if isinstance(cause, HistoryDiverged | JournalOutvoted):
            return Ending(
                cause,
                FATAL_EXIT_CODE,
                f"keep the data in {data_dir}, which may be the only copy of acknowledged writes: the other "
                "nodes may have lost them. Stop the clients' writes, copy every node's data directory, and "
                'compare the journals (docs/runbooks/damage.md, "Journals differ"). Only then choose between '
                f"`steled recover` on this node and `steled repair {data_dir} --force`",
            )
        if isinstance(cause, StoreDamaged | InvariantBroken | LogCorrupt):
            return Ending(
                cause,
                FATAL_EXIT_CODE,
                f"if a majority of the voters has kept its data, `steled repair {data_dir}` puts this "
                "database aside, and the node gets another one from them when it is started again. Keep the "
                "old database until you have compared the journals. Repair one node at a time. If half of "
                "the voters or more have stopped like this one, or it is the only voter, repair none of "
                "them: keep all data, and run `steled recover` on the node whose journal is right. "
                f"{REBUILD_ADVICE} (docs/runbooks/damage.md)",
            )
        if isinstance(cause, StoreRemoved | StoreMissing):
            return Ending(
                cause,
                FATAL_EXIT_CODE,
                f"if {data_dir / STORE} is an empty folder, remove it with rmdir. If the database was moved, "
                "move it back. If it is lost and there are other voters, name them in peers and start the "
                "node, which copies their data. A sole voter needs its standby, or "
                f"`steled restore`, or `stele backup restore BACKUPS {data_dir}`. {BEGIN_ANEW_ADVICE} "
                '(docs/runbooks/damage.md, "The database is missing")',
            )
        if isinstance(cause, LeftBehind):
            return Ending(
                cause,
                FATAL_EXIT_CODE,
                "find out whether that is true, because a compromised node could claim it. If it is, leave "
                f"this node stopped, and keep the data in {data_dir}: it may be the only copy of writes that "
                "the recovery lost (docs/runbooks/recovery.md). Otherwise, or if the recovery was a mistake, "
                "stop the other node, keep its data likewise, and start this one again",
            )
        if isinstance(cause, ClockBehind | BlockBackdated):
            return Ending(
                cause,
                RETRY_EXIT_CODE,
                "nothing is damaged: find out which clock was wrong, correct that, and start the node again",
            )
        if isinstance(cause, StorageFailed | DiskSpaceShort) or _of_a_disk(cause):
            return Ending(
                cause,
                limits.DISK_EXIT_CODE,
                f"see that the disk of {data_dir} works and has room, and start the node again",
            )
    return Ending(error, FATAL_EXIT_CODE)


def _of_a_disk(error: BaseException) -> bool:
    """Whether it is a disk error from a file written without RocksDB, such as a key."""
    return isinstance(error, OSError) and error.errno in _DISK_ERRNOS


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__cause__


def exit_within(timeout_s: float) -> None:
    """Exit the process after `timeout_s`, if it is still running then.

    The store recovers as after a crash.
    """
    timer = threading.Timer(timeout_s, _exit_late, [timeout_s])
    timer.daemon = True
    timer.start()


def _exit_late(timeout_s: float) -> None:
    names = {thread.ident: thread.name for thread in threading.enumerate()}
    work = {
        names.get(ident, str(ident)): f"{frame.f_code.co_qualname} in {frame.f_code.co_filename}"
        for ident, frame in sys._current_frames().items()
    }
    _log.error("shutdown timed out; exiting", timeout_s=timeout_s, threads=work)
    drain_stderr()
    os._exit(0)


def exit_at_once(
    error: BaseException, data_dir: Path, last_blocks: Mapping[str, int] | None = None
) -> NoReturn:
    """Exit at once, without answering: the node's state can no longer be trusted.

    `last_blocks` has the last block of each ledger, for a comparison with other nodes.
    """
    ending = ending_of(error, data_dir)
    log = _log.bind(last_blocks=last_blocks) if last_blocks else _log
    log.critical("fatal error; stopping", exc_info=error, exit_status=ending.exit_code, **ending.details)
    drain_stderr()
    os._exit(ending.exit_code)
