"""Puts a checked restore into a node's data directory."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from contextlib import AbstractContextManager, closing
from pathlib import Path

import msgspec

from node.config import Config
from node.restore.checked_restore import CheckedRestore, Report
from node.restore.later_acts import Deletion, LaterActs
from node.restore.private_folder import private_folder
from node.upkeep.recovery import NotRecovered
from node.upkeep.restored import RESTORE_RECORD
from stele.backup.chains import Source
from stele.common.files import write_private
from stele.encryption import Identities
from stele.format.times import format_time
from stele.verify.policy import TrustPolicy
from storage.check.findings import Progress
from storage.database import directory
from storage.store import Store


class _Record(msgspec.Struct):
    """Shows that a database is a checked restore on which no node has run. `request` hashes the arguments."""

    request: str
    lines: list[str]


class Refused(Exception):
    """The data is damaged, or not signed as required. `lines` are the report."""

    def __init__(self, message: str, lines: list[str]) -> None:
        super().__init__(message)
        self.lines = lines


def install(
    settings: Config,
    source: Source,
    identities: Identities,
    policies: list[TrustPolicy],
    confirm: Callable[[], LaterActs | None],
    show_progress: Callable[[], AbstractContextManager[Progress]],
) -> list[str]:
    """Put the checked data into the locked data directory, unless it is there. Returns the report.

    `confirm` asks the operator about what a restore to an earlier time undoes.
    """
    data_dir, work = settings.data_dir, settings.data_dir / directory.RESTORING
    asked = source.backup.sha256, source.backup.id, source.until_us or source.end, list(map(str, policies))
    request = hashlib.sha256(repr(asked).encode()).hexdigest()
    directory.remove(work)
    if (data_dir / directory.STORE).exists() or directory.holds_database(data_dir):
        return _earlier_report(data_dir, request)
    later = confirm()
    report = Report(source.backup)
    work.mkdir(mode=0o700)  # While it exists, a node refuses to start with an empty database.
    with private_folder(work, "data-") as folder, show_progress() as show:
        keys = later.key_documents if later else []
        CheckedRestore(
            source, identities, policies, folder, report, show, is_kept=True, later_keys=keys
        ).run()
        lines = list(report.lines())
        if not report.passed:
            raise Refused(
                f"nothing was restored, because {source.backup.id} has failed the checks above", lines
            )
        if source.archive is None:
            lines += _limits_of_backup(report)
        if later and later.deletions:
            with closing(Store.open(folder, ignore_mark=True)) as store:
                lines += [_compared(store, each) for each in later.deletions]
        write_private(folder / directory.STORE / RESTORE_RECORD, msgspec.json.encode(_Record(request, lines)))
        directory.sync_tree(folder / directory.STORE)
        (folder / directory.STORE).rename(data_dir / directory.STORE)
    directory.remove(work)
    directory.sync_directory(data_dir)
    return lines


def _earlier_report(data_dir: Path, request: str) -> list[str]:
    """The report of an earlier run with the same result. Raises NotRecovered for any other database."""
    store = data_dir / directory.STORE
    if not (store / RESTORE_RECORD).exists():
        raise NotRecovered(
            f"{data_dir} has a database already. Keep it: it may have writes that the backup lacks. If a "
            "majority of its cluster is intact, run steled repair instead of a restore. Otherwise restore "
            "with another data_dir"
        )
    record = msgspec.json.decode((store / RESTORE_RECORD).read_bytes(), type=_Record)
    if record.request != request:
        raise NotRecovered(
            f"{store} is from an earlier restore with other arguments, or from before the archive grew. No "
            "node has run on it. To restore again, move that folder out of the data directory"
        )
    return record.lines


def _limits_of_backup(report: Report) -> list[str]:
    """What a restore without an archive lacks."""
    name, until = report.backup.id if report.backup else "", format_time(report.complete_us or 0)
    lines = [
        f"restored the backup {name}: the data is complete up to about {until}",
        "warning: later erasures, holds and revocations are undone. Repeat them before users connect "
        "(docs/runbooks/recovery.md)",
    ]
    if unsigned := sum(each.unsigned_blocks for each in report.journals):
        lines.append(
            f"warning: no signature proves the last {unsigned} blocks, and the new cluster signs them"
        )
    return lines


def _compared(store: Store, deletion: Deletion) -> str:
    """Compare a restored ledger with the record of its later deletion."""
    name, info = deletion.ledger, store.ledger(deletion.ledger)
    recorded = f"{deletion.size} blocks with the root {deletion.root}"
    if info is not None and info.id.hex() == deletion.ledger_id:
        if (info.size, store.journal(name).root(info.size).hex()) == (deletion.size, deletion.root):
            return f"{name}: equal to the record of its deletion: {recorded}"
        found = f"has {info.size} blocks"
    else:
        found = "did not exist yet"
    return (
        f"warning: {name} {found}, but the record of its deletion has {recorded}. For all of them, restore "
        f"with --until {format_time(deletion.at_us - 1)}"
    )
