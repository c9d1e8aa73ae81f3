"""Check a stopped node's store: recompute everything from the journal, and compare.

The journal is the source of truth. Its blocks must form a hash chain and their leaves must hash to the
headers' roots, every seal's state root must be that of the revisions before it; every other row
(revisions, current documents, indexes and their trees, tiles, the state map's rows, transaction ids, first
answers, the journal's end, the ledger's retention) must be what the journal says.
docs/concepts/threat-model.md lists the values that no journal proves. fsck opens the database read-only.
"""

from __future__ import annotations

import errno
import fcntl
from collections.abc import Callable, Container, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import gettempdir

import msgspec

from storage import keys, rows
from storage.check.findings import (
    RAFT_LOG_PLACE,
    STORE_FORMAT_PLACE,
    SYNC_MARK_PLACE,
    Finding,
    FsckReport,
    Progress,
    no_progress,
    with_progress,
)
from storage.check.fsck.indexes import check_indexes
from storage.check.fsck.journal import JournalCheck, check_journal
from storage.check.fsck.orphans import check_orphans
from storage.check.fsck.records import check_records, stored_uses
from storage.check.fsck.revisions import check_revisions
from storage.check.fsck.scratch import scratch_rows
from storage.check.fsck.settings import check_settings
from storage.check.fsck.sorted_revisions import SortedRevisions
from storage.check.fsck.state import ReplayedState
from storage.conversion.format_upgrade import FORMAT_15, ONE_WAY_FORMATS, STORE_FORMAT, why_unreadable
from storage.database import directory
from storage.database.engine import Engine, RaftRows, linked
from storage.database.sync_mark import read_mark
from storage.erasure.erased_ranges import under
from storage.errors import FormatUnknown, NotAStore, StorageFailed, StoreDamaged, StoreInUse

__all__ = [
    "CheckLog",
    "Finding",
    "FsckReport",
    "Progress",
    "check",
    "check_ledger",
    "check_store",
    "is_store",
    "ranges_without",
]


def is_store(path: Path) -> bool:
    """Whether `path` is the data directory of a node, or a database that was set aside."""
    store = _database_in(path)
    # A restored backup has no LOCK before it is opened; a damaged database may have no CURRENT.
    return any((store / name).is_file() for name in ("LOCK", "CURRENT"))


def _database_in(path: Path) -> Path:
    database = path / directory.STORE
    return path if directory.is_aside(path) and not database.exists() else database


CheckLog = Callable[[RaftRows, int], str | None]
"""Returns what is wrong with the Raft log in these rows, given the applied index, or None."""


def check(
    path: Path,
    progress: Progress | None = None,
    check_log: CheckLog | None = None,
    unchecked: Container[str] = (),
    report: FsckReport | None = None,
) -> FsckReport:
    """Checks the store in the data directory `path` and reports every row that is wrong.

    `check_log` checks the Raft log, whose records storage cannot decode. `unchecked` are names of ledgers
    to leave out. Pass a `report` to see the findings while the check runs.

    A file that RocksDB itself finds damaged (each of its blocks carries a checksum) is a finding too,
    named by file and offset. Raises `StoreInUse` while a node runs on the directory, `NotAStore` when it
    holds no store, and `FormatUnknown` before its conversion; anything else that is wrong
    with the data is a finding, never an exception. Writes nothing to `path`.
    """
    report = report or FsckReport()
    if not is_store(path):
        raise NotAStore(f"{path} is not the data directory of a node: there is no store in it")
    database = _database_in(path)
    with _locked(database), linked(database) as links:
        try:
            # One after the other: each open database holds the write-ahead log in memory.
            loss, fault = _check_log(path, links, check_log)
            engine = Engine(links, read_only=True, with_log=False)
        except StorageFailed as error:
            report.add("store", str(error).replace(str(links), str(database)))
            return report
        try:
            engine.get(keys.APPLIED_INDEX)  # If this fails, `fault` wrongly blames the Raft log.
            if loss is not None:
                report.add(SYNC_MARK_PLACE, loss)
            elif engine.get(keys.FORMAT) in ONE_WAY_FORMATS:
                raise FormatUnknown(
                    f"{path} has the format of an older version: start the node once, which converts it"
                )
            reason = why_unreadable(engine, (STORE_FORMAT, FORMAT_15))
            if reason is not None:
                report.add(STORE_FORMAT_PLACE, reason)
                return report
            if fault is not None:
                report.add(RAFT_LOG_PLACE, fault.replace(str(links), str(database)))
            check_store(engine, report, progress or no_progress, unchecked)
        except StorageFailed as error:
            report.add("store", str(error).replace(str(links), str(database)))
        finally:
            engine.close()
    return report


def _check_log(path: Path, links: Path, check_log: CheckLog | None) -> tuple[str | None, str | None]:
    """Describe lost synced writes, and damage in the Raft log; None where there is none.

    Raises StorageFailed.
    """
    marked = read_mark(path)
    try:
        with closing(Engine(links, read_only=True)) as engine:
            applied_index = int.from_bytes(engine.get(keys.APPLIED_INDEX) or b"", "big")
            loss = None if marked is None else engine.raft_rows.position().loss_since(marked)
            return loss, None if check_log is None else check_log(engine.raft_rows, applied_index)
    except StoreDamaged as error:
        return None, str(error)


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Holds RocksDB's own lock file, so that no node writes to the database meanwhile.

    A database that is opened read-only does not take the lock.
    """
    if not (path / "LOCK").exists():  # No node has opened a restored backup yet.
        yield
        return
    with (path / "LOCK").open("rb") as lock:
        try:
            fcntl.lockf(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise StoreInUse(f"{path} is in use by another process; stop the node first") from error
        yield


def check_store(engine: Engine, report: FsckReport, progress: Progress, unchecked: Container[str]) -> None:
    """Check an open database, without the rows of the ledgers in `unchecked`. Raises StorageFailed."""
    numbers: set[int] = set()
    skipped: list[bytes] = []
    for key, value in engine.walk(keys.LEDGERS, keys.end_of(keys.LEDGERS)):
        name = key[len(keys.LEDGERS) :].decode(errors="replace")
        try:
            row = rows.decode_ledger(value)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            report.add(f"ledger {name!r}", f"its row is unreadable: {error}")
            continue
        if row.number in numbers:
            report.add(f"ledger {name!r}", f"another ledger has its number, {row.number}")
        numbers.add(row.number)
        if name in unchecked:
            skipped += [keys.of_ledger(bytes([kind]), row.number) for kind in keys.PER_LEDGER_KINDS]
        else:
            report.ledgers += 1
            _check_ledger(engine, report, progress, name, row)
    _check_counters(engine, report, numbers)
    _check_deletions(engine, report, numbers)
    _check_deleted_ids(engine, report)
    # The files of the skipped rows may be damaged.
    found = (row for each in ranges_without(skipped) for row in engine.walk(*each))
    _check_strays(with_progress(found, progress, "rows", engine.rows_estimated), report, numbers)


def _check_ledger(
    engine: Engine, report: FsckReport, progress: Progress, name: str, row: rows.LedgerRow
) -> None:
    expected = sum(each.revisions for each in stored_uses(engine, keys.of_ledger(b"U", row.number)))
    earlier_findings = report.findings_total
    try:
        stored = engine.walk(*under(keys.of_ledger(b"D", row.number)))
        with (
            closing(
                SortedRevisions(with_progress(stored, progress, f"{name}: sorting", expected))
            ) as revisions,
            scratch_rows() as scratch,
        ):
            state = ReplayedState(engine, report, name, row, scratch)
            blocks = JournalCheck(engine, report, name, row, state, scratch)
            blocks.sorted_revisions = revisions
            check_ledger(blocks, progress)
        if report.findings_total == earlier_findings:
            check_settings(engine, report, progress, name, row)
            check_orphans(engine, report, progress, name, row)
    except StorageFailed as error:
        report.add(f"ledger {name!r}", str(error))
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        raise OSError(f"{gettempdir()} is full: set TMPDIR to a folder with free space") from error


def check_ledger(blocks: JournalCheck, progress: Progress) -> None:
    """Run all passes but that of settings.py over a whole ledger. Raises StorageFailed."""
    engine, report, name, row = blocks.engine, blocks.report, blocks.name, blocks.row
    journal = check_journal(blocks, progress)
    check_revisions(blocks, progress)
    check_records(engine, report, progress, name, row.number, journal)
    blocks.erasures.check_rows(engine, report, name)
    check_indexes(engine, report, progress, name, row)


def _check_counters(engine: Engine, report: FsckReport, numbers: set[int]) -> None:
    for key in (keys.APPLIED_INDEX, keys.NEXT_LEDGER):
        stored = engine.get(key)
        if stored is not None and len(stored) != rows.U64.size:
            report.add(f"row {key.decode()}", f"it has {len(stored)} bytes, not {rows.U64.size}")
    stored_next = engine.get(keys.NEXT_LEDGER)
    next_ledger = 1 if stored_next is None else int.from_bytes(stored_next, "big")
    if numbers and max(numbers) >= next_ledger:
        report.add("row Mnext-ledger", f"it says {next_ledger}, but ledger number {max(numbers)} exists")


def _check_deletions(engine: Engine, report: FsckReport, numbers: set[int]) -> None:
    """Checks the rows of deleted ledgers that this node has not cleared yet."""
    stored_index, stored_next = engine.get(keys.APPLIED_INDEX), engine.get(keys.NEXT_LEDGER)
    applied, next_ledger = (int.from_bytes(each or b"", "big") for each in (stored_index, stored_next))
    for key, value in engine.walk(keys.DELETIONS, keys.end_of(keys.DELETIONS)):
        number = keys.ledger_of(key)
        where = f"deleted ledger {number}"
        try:
            row = rows.decode_deletion(value)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            report.add(where, f"the row is unreadable: {error}")
            continue
        if key != keys.deletion(number) or number in numbers or not 0 < number < next_ledger:
            report.add(where, "no ledger of that number was deleted")
        if not 0 < row.raft_index <= applied:
            report.add(where, f"Raft entry {row.raft_index} is said to have deleted it, {applied} is applied")
        if engine.get(keys.dropped_ledger(row.ledger)) is None:
            report.add(where, f"no ledger {row.ledger!r} was deleted")


def _check_deleted_ids(engine: Engine, report: FsckReport) -> None:
    """Checks that each stored list of deleted ledgers' ids consists of whole ids.

    A stray byte would hide the ids that are appended later, and new ledgers could take them.
    """
    for key, ids in engine.walk(keys.DROPPED_LEDGERS, keys.end_of(keys.DROPPED_LEDGERS)):
        if len(ids) % rows.LEDGER_ID_SIZE_BYTES:
            name = key.removeprefix(keys.DROPPED_LEDGERS).decode(errors="replace")
            report.add(f"deleted ledgers {name!r}", f"{len(ids)} bytes are not a list of ids")


def ranges_without(prefixes: list[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """The ranges of all keys that have none of these prefixes."""
    start, end = keys.EVERYTHING
    for prefix in sorted(prefixes):
        if start < prefix:
            yield start, prefix
        start = max(start, keys.end_of(prefix))
    yield start, end


def _check_strays(found: Iterator[tuple[bytes, bytes]], report: FsckReport, numbers: set[int]) -> None:
    """Rows that belong to nothing: an unknown kind, or a ledger that is not listed."""
    known_meta = {
        keys.APPLIED_INDEX,
        keys.COSIGNER,
        keys.EXPIRY_CURSORS,
        keys.FORMAT,
        keys.MEMBERS_VERSION,
        keys.NEXT_LEDGER,
        keys.PASSED_TIME,
        keys.REQUIRED_VERSION,
        keys.WAS_FORMAT_6,
    }
    ledger_kinds = {bytes([one]) for one in keys.PER_LEDGER_KINDS}
    for key, _ in found:
        report.rows += 1
        kind = key[:1]
        if kind in (keys.LEDGERS, keys.DROPPED_LEDGERS, keys.DELETIONS) or key in known_meta:
            continue
        listed = len(key) >= 5 and int.from_bytes(key[1:5], "big") in numbers
        if kind not in ledger_kinds or not listed:
            report.add(f"row {key[:64].hex()}", "no ledger has such a row")
