"""fsck, last pass: the stored values that decide when a ledger may be deleted, and what it accepts.

These are members of the ledger's row and of its journal's end, which no signature covers. A follower makes
the same checks on a snapshot. `found` is the ledger to check, and its blocks must have been checked before.
`own` is the follower's earlier state of that ledger, after which a check begins.

Retention has only a lower bound: release 0.1.0 could prolong it in a command that it refused.
"""

from __future__ import annotations

from collections.abc import Iterator
from copy import copy

from msgspec.structs import replace

from stele.format.names import OWN_LEDGERS
from stele.format.times import format_time
from stele.rules.changes import differences
from stele.rules.table import TableEntry
from storage import keys, limits, rows
from storage.apply.recovery import load_without_map
from storage.apply.well_formed import malformed
from storage.approval_requests import decode_request
from storage.check.findings import SETTINGS_PLACE, FsckReport, Progress, with_progress
from storage.check.fsck.trees import DAMAGE
from storage.commands import RequestApprovalOnce
from storage.database.engine import Engine
from storage.erasure.erased_ranges import stem_of, under
from storage.erasure.retention import deletable_at_us, writes_contents
from storage.journal.blocks import decode_leaf
from storage.ledger_state import (
    CATALOGUE_NUMBER,
    CATALOGUE_TABLE,
    LedgerState,
    decode_entry,
    stored_block,
    stored_blocks,
)
from storage.versions.command_versions import LATEST_VERSION
from storage.versions.legacy import legacy_at


def check_settings(
    engine: Engine, report: FsckReport, progress: Progress, name: str, row: rows.LedgerRow
) -> None:
    """Load a ledger as a node does, and make all checks of this module. Raises StorageFailed."""
    try:
        found = load_without_map(engine, name, row)
        check_writable(engine, report, found)
        check_replay(engine, report, found)
        check_retention(engine, report, progress, None, found)
    except DAMAGE as error:
        report.add(f"ledger {name!r}", f"a row that a node needs is damaged ({type(error).__name__})")


def _where(found: LedgerState) -> str:
    return f"ledger {found.name!r} {SETTINGS_PLACE}"


def catalogue_entries(engine: Engine, found: LedgerState) -> Iterator[TableEntry]:
    """Yield every stored version of every table's definition, including superseded and orphaned versions."""
    for _, row in engine.scan(*under(keys.revisions_of_table(found.number, CATALOGUE_NUMBER))):
        yield decode_entry(rows.decode_revision(row).payload)


def check_writable(engine: Engine, report: FsckReport, found: LedgerState) -> None:
    """Check that a ledger has no time, setting or approval request that commands cannot give it."""
    if max(found.last_at, found.closed_at) > limits.KEPT_UNTIL_US_MAX:
        report.add(_where(found), "its time is so late that no block can follow")
    if found.name in OWN_LEDGERS and not _is_plain(found):
        report.add(_where(found), "a setting or rule can keep the cluster from writing to it")
    for key, row in engine.scan(*under(keys.of_ledger(b"A", found.number))):
        request = decode_request(row)
        command = RequestApprovalOnce(found.name, request.wanted, request.expires_at)
        refused = malformed(command, legacy_at(LATEST_VERSION))
        if refused is not None or key != keys.approval_request(found.number, request.id):
            report.add(_where(found), f"the request for approvals {request.id.hex()} is invalid")


def _is_plain(state: LedgerState) -> bool:
    """Whether no setting, rule or index of a ledger can refuse a write or erase a content."""
    return not (state.phase != "live" or state.row.quota_size_bytes or state.row.move) and all(
        not differences(TableEntry(each.name, "active"), each.entry) for each in state.tables.values()
    )


def check_replay(engine: Engine, report: FsckReport, found: LedgerState) -> None:
    """Check that a ledger that replays another database has no rules or erasures, which a replay ignores."""
    if found.phase == "replaying" and (
        found.row.awaited or any(each.is_protected for each in catalogue_entries(engine, found))
    ):
        report.add(_where(found), "it replays another database, but has rules or erased contents")


def check_keep_days(engine: Engine, report: FsckReport, found: LedgerState) -> None:
    """Check that a ledger has the longest retention that one of its tables has had. Reads no block."""
    keep_days = max((each.keep_days for each in catalogue_entries(engine, found)), default=0)
    if found.row.keep_days < keep_days:
        report.add(
            _where(found), f"it is kept for {found.row.keep_days} days, but a table had {keep_days} days"
        )


def check_retention(
    engine: Engine,
    report: FsckReport,
    progress: Progress,
    own: LedgerState | None,
    found: LedgerState,
    *,
    records_corrections: bool = False,
) -> None:
    """Check that a ledger cannot be deleted sooner than its journal allows.

    `records_corrections`: the protocol version of each new clock correction is known to set `corrected_from`.
    A journal does not show that version.
    """
    check_keep_days(engine, report, found)
    _check_shared_end(engine, report, own, found)
    new_seqs = range(0 if own is None else own.size, found.size)
    newest_first = (stored_block(engine, found.number, seq) for seq in reversed(new_seqs))
    written = (each.commit().at for each in newest_first if writes_contents(found, each))
    if found.written_at != next(written, 0 if own is None else own.written_at):
        report.add(_where(found), "its retention counts from another time than that of the latest write")
    kept_until_us, corrected_from_us = 0, 0
    if own is not None:
        kept_until_us, corrected_from_us = _deletable_at_us(own), own.row.corrected_from
        if found.row.keep_days < own.row.keep_days:
            report.add(_where(found), f"it is no longer kept for {own.row.keep_days} days")
    for before in _before_corrections(engine, progress, own, found):
        kept_until_us = max(kept_until_us, _deletable_at_us(before))
        if records_corrections:
            corrected_from_us = max(corrected_from_us, before.last_at)
    if found.row.corrected_from < corrected_from_us:
        report.add(_where(found), "it lacks the time before a correction, from which its retention counts")
    elif found.row.keep_days and _deletable_at_us(found) < kept_until_us:
        report.add(_where(found), f"its retention ends before {format_time(kept_until_us)}")


def _deletable_at_us(state: LedgerState) -> int:
    """The end of a ledger's retention by the latest protocol version. No command makes it earlier."""
    return deletable_at_us(state, legacy_at(LATEST_VERSION))


def _before_corrections(
    engine: Engine, progress: Progress, own: LedgerState | None, found: LedgerState
) -> Iterator[LedgerState]:
    """Yield the ledger with its retention and its times as they were before each new clock correction."""
    past, first_seq = copy(own or found), 0 if own is None else own.size
    if not found.corrections or (end_seq := found.corrections[-1][0] + 1) <= first_seq:
        return
    if own is None:
        past.row = replace(found.row, keep_days=0, corrected_from=0, shared_end=None)
        past.last_at = past.written_at = 0
    catalogue = rows.table_member(found.tables[CATALOGUE_TABLE].id)
    blocks = stored_blocks(engine, found.number, first_seq, end_seq)
    for seq, block in with_progress(blocks, progress, f"{found.name}: retention", end_seq - first_seq):
        commit = block.commit()
        if commit.kind == "correction":
            yield copy(past)
        past.last_at = commit.at
        if writes_contents(found, block):
            past.written_at = commit.at
        if block.leaf_ends and catalogue in block.leaf_ends[0]:  # A change of a table is alone in its block.
            stem = stem_of(found.number, CATALOGUE_NUMBER, decode_leaf(block.leaf(0)).key)
            revision = rows.decode_revision(engine.get(stem + keys.revision_suffix(seq, 0)) or b"")
            keep_days = max(past.row.keep_days, decode_entry(revision.payload).keep_days)
            past.row = replace(past.row, keep_days=keep_days)


def _check_shared_end(
    engine: Engine, report: FsckReport, own: LedgerState | None, found: LedgerState
) -> None:
    """Check the block at which a ledger has moved away, because its retention counts from no later time."""
    if (end := found.row.shared_end) is None:
        return
    if not (
        found.row.has_moved
        and 0 < end.size <= found.size
        and stored_block(engine, found.number, end.size - 1).commit().at == end.at_us
    ):
        report.add(_where(found), f"the journal has no move after {end.size} blocks")
        return
    # A moved ledger still releases holds, and its erasures change the roots of indexes.
    tables = filter(None, (found.tables[CATALOGUE_TABLE], found.roots_table))
    members = [rows.table_member(each.id) for each in tables]
    first_seq = own.size if own is not None and own.row.shared_end == end else end.size
    for seq, block in stored_blocks(engine, found.number, first_seq, found.size):
        if not all(any(member in leaf for member in members) for leaf in block.leaf_ends):
            report.add(_where(found), f"it has moved after {end.size} blocks, but block {seq} has documents")
            return
