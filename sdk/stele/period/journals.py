"""Verify one ledger of a series, live or exported, against the sizes and root hashes recorded for it."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from itertools import islice
from pathlib import Path

import msgspec

from stele.client import BlockingLedger, VerificationFailed
from stele.common.observer import Observer
from stele.encryption import Identities
from stele.format.names import make_table_id, table_name
from stele.journal.spilled_store import spilled_store
from stele.journal.verifying import VerifiedExport, verify_journal
from stele.period.listing import inventory_of
from stele.period.records import Period
from stele.rules.system import is_roots_name
from stele.rules.table import TableEntry
from stele.verify import shape
from stele.verify.export import ExportReport
from stele.verify.history import CATALOGUE
from stele.verify.merkle import TreeBuilder, leaf_hash
from stele.verify.store import Map

_decoder = msgspec.json.Decoder(shape.Block)


def block_of(line: bytes) -> shape.Block:
    """Decode a block from a line of an export. Raises Malformed."""
    return shape.decode(_decoder, line, "block")


class Tally:
    """Counts the document writes and erasures in consecutive blocks of a journal.

    Writes count from block `from_seq` on. If reading starts at the first block, `roots` maps each requested
    journal size to its root hash in hex.
    """

    def __init__(self, from_seq: int | None, sizes: Iterable[int] = (), system: Iterable[str] = ()) -> None:
        self._from_seq, self._sizes, self._system = from_seq, set(sizes), {CATALOGUE, *system}
        self._tree = TreeBuilder()
        self.roots: dict[int, str] = {}
        self.writes = 0
        self.written_at: datetime | None = None
        self.changed_at: datetime | None = None
        """The time of the last change from `from_seq` on, in any table but those of index root hashes."""
        self.erasures = 0
        self.erased: list[tuple[datetime, datetime]] = []
        """(time written, time erased) for each erasure, except in tables that erase automatically."""
        self._awaited = Map(spilled_store().scratch, None, int, datetime)
        """For each erasure block still to be read, when its newest revision was written."""
        self._expiring: set[str] = set()

    def read(self, line: bytes) -> None:
        block = block_of(line)
        self._tree.append(leaf_hash(shape.canonical(block.header)))
        if self._tree.size in self._sizes:
            self.roots[self._tree.size] = self._tree.root().hex()
        counts = self._from_seq is not None and block.header.seq >= self._from_seq
        at = datetime.fromisoformat(block.header.at)
        if isinstance(erasure := block.info.erasure, shape.Erasure) and erasure.table not in self._system:
            self.erasures += 1
            written_at = self._awaited.pop(block.header.seq, None)
            if written_at and table_name(erasure.table) not in self._expiring:
                self.erased.append((written_at, at))
        for revision in block.revisions:
            if isinstance(revision.erased, int) and revision.leaf.table not in self._system:
                self._awaited[revision.erased] = at
            if counts and not is_roots_name(table_name(revision.leaf.table)):
                self.changed_at = at
            if revision.leaf.table == CATALOGUE and isinstance(revision.data, msgspec.Raw):
                entry = msgspec.json.decode(revision.data, type=TableEntry)
                if entry.erase_after_days is None:
                    self._expiring.discard(entry.name)
                else:
                    self._expiring.add(entry.name)
                if entry.system:
                    self._system.add(make_table_id(revision.leaf.key, block.header.seq))
            elif counts and block.header.kind == "tx" and revision.leaf.table not in self._system:
                self.writes += 1
                self.written_at = at


def tally_from(ledger: BlockingLedger, from_seq: int, *, until_write: bool = False) -> Tally:
    """Count the document writes and erasures from block `from_seq` on, without verifying proofs.

    With `until_write`, stop after the first block that writes a document.
    """
    inventory = inventory_of(ledger)
    tally = Tally(from_seq, system=[table.id for table in inventory.tables if table.system])
    if from_seq <= inventory.read_seq:
        for line in islice(ledger.export(from_seq, inventory.read_seq + 1), 1, None):
            tally.read(line)
            if until_write and tally.writes:
                break
    return tally


def check_ledger(
    period: Period, ledger: BlockingLedger, observer: Observer, sizes: Iterable[int] = ()
) -> tuple[ExportReport, Tally]:
    """Verify a live ledger's journal, and compare it with the root hashes recorded in `period`.

    Returns (verification report, write and erasure counts). Raises VerificationFailed and VerificationError.
    """
    tally = _tally_of(period, sizes)
    _check_id(period, ledger.name, ledger.info().id)
    report = verify_journal(ledger, observer=observer, on_block=tally.read)
    _compare(period, report, tally)
    return report, tally


def check_export(
    period: Period, path: Path, identities: Identities, observer: Observer
) -> tuple[ExportReport, Tally]:
    """Verify an export file against the root hashes recorded in `period`.

    These hashes prove the blocks, so the keys that signed the file do not matter. Returns and raises as
    `check_ledger`, and also raises InputError.
    """
    export, tally = VerifiedExport(path, None, observer=observer, identities=identities), _tally_of(period)
    report = export.report
    if report.first_seq or report.blocks != report.size or report.withheld or report.erasures_beyond:
        raise VerificationFailed(f"{path} lacks blocks or contents of its ledger")
    with export.open() as source:
        for line in islice(export.reread(source), 1, None):
            tally.read(line)
    _compare(period, report, tally)
    return report, tally


def _tally_of(period: Period, further_sizes: Iterable[int] = ()) -> Tally:
    sizes = [record.size for record in (period.end, period.deletion) if record is not None]
    return Tally(None if period.end is None else period.end.size, [*sizes, *further_sizes])


def _check_id(period: Period, name: str, ledger_id: str) -> None:
    if (name, ledger_id) != (period.name, period.ledger_id):
        raise VerificationFailed(
            f"it was replaced: the list has the id {period.ledger_id}, and this is {name} with {ledger_id}"
        )


def _compare(period: Period, report: ExportReport, tally: Tally) -> None:
    _check_id(period, report.name, report.ledger)
    for record in (period.end, period.deletion):
        if record is not None and report.size < record.size:
            raise VerificationFailed(f"it was shortened to {report.size} of {record.size} blocks")
        if record is not None and tally.roots[record.size] != record.root:
            raise VerificationFailed(f"it was altered: its first {record.size} blocks have another root")
