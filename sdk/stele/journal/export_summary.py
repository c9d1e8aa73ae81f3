"""The erasures and rules in a verified export, and the blocks at which its import can end."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple, cast

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from stele.format.erasure import version_ranges
from stele.format.errors import InvalidSignedWrite
from stele.format.hold import Hold
from stele.format.names import table_name
from stele.format.signed_write import SignerKey
from stele.format.times import parse_time
from stele.rules.erasure import Protection
from stele.rules.errors import RuleBroken
from stele.rules.holds import is_concealed, is_replaced, open_hold, replaced_id
from stele.rules.system import kind_of_id
from stele.rules.table import Table
from stele.rules.writes import check_names
from stele.verify import shape
from stele.verify.catalogue import parse_table
from stele.verify.history import CATALOGUE

decode_block = msgspec.json.Decoder(shape.Block).decode

Document = tuple[str, str]
"""The id of a table, and a key."""


class Change(NamedTuple):
    """A revision of the catalogue."""

    seq: int
    table: Table
    block: shape.Block


class _Written(NamedTuple):
    seq: int
    version: int
    at_us: int


@dataclass(slots=True)
class Erased:
    """The revisions that one block has erased."""

    document: Document
    covered: list[Document]
    """(table id, key) of each document on which a legal hold would forbid this erasure."""
    revisions: list[_Written] = field(default_factory=list)


class ExportSummary:
    """An export's catalogue changes and erasures, for planning a point-in-time import.

    Keeps the catalogue and the erasures after block `after_seq` in memory, but no contents.
    """

    def __init__(self, lines: Iterable[bytes], after_seq: int) -> None:
        self.changes: dict[str, list[Change]] = {}
        """The revisions of the catalogue, by table name."""
        self.erased: dict[int, Erased] = {}
        """The erased revisions, by the number of the erasure's block."""
        self.records: dict[int, shape.Block] = {}
        """The erasure blocks and the time-correction blocks, by block number."""
        self._after_seq = after_seq
        self._written: dict[Document, list[_Written]] = {}
        for block in map(decode_block, lines):
            if block.header.seq > after_seq and block.header.kind in ("erasure", "correction"):
                self.records[block.header.seq] = block
            for revision in block.revisions:
                self._take(block, revision)

    def _take(self, block: shape.Block, revision: shape.Revision) -> None:
        seq, leaf = block.header.seq, revision.leaf
        document = leaf.table, leaf.key
        if leaf.table == CATALOGUE and revision.data is not UNSET:
            table = parse_table(leaf.key, bytes(revision.data), seq, leaf.prev_seq)
            self.changes.setdefault(leaf.key, []).append(Change(seq, table, block))
        changes = self.changes.get(table_name(leaf.table))
        kind = kind_of_id(leaf.table, changes[-1].table if changes else None)
        erased_by = -1 if revision.erased is UNSET else revision.erased
        if erased_by <= self._after_seq and document not in self._written:
            return
        written = _Written(seq, leaf.version, parse_time(block.header.at))
        self._written.setdefault(document, []).append(written)
        if erased_by > self._after_seq:
            others = block.revisions if kind == "contexts" else [revision]
            covered = [(each.leaf.table, each.leaf.key) for each in others]
            self.erased.setdefault(erased_by, Erased(document, covered)).revisions.append(written)

    def change_at(self, table: str, seq: int) -> Change:
        """Return a table's last catalogue change up to block `seq`. A table id is reduced to its name."""
        changes = self.changes[table_name(table)]
        return changes[bisect_right(changes, seq, key=lambda each: each.seq) - 1]

    def terms(self, table: str, hold: Hold) -> tuple[Hold, str | None]:
        """Return a concealed hold's real terms and salt, or `(hold, None)` for a plain hold."""
        if not is_concealed(hold):
            return hold, None
        return open_hold(hold, shape.canonical(self.change_at(table, hold.id).block.info))

    def releases(self, seq: int, end_seq: int) -> Iterator[tuple[Change, Hold]]:
        """Yield the holds that an import up to block `end_seq` must release to replay a later erasure.

        `seq` is the erasure's block. Each item is (catalogue change that released the hold, hold). Raises
        RuleBroken.
        """
        for table_id, key in self.erased[seq].covered:
            table = self.change_at(table_id, end_seq).table
            for hold in Protection.of(table_id, table, None).holds:
                if not self.terms(table_id, hold)[0].covers(key):
                    continue
                between = (each for each in self.changes[table.entry.name] if end_seq < each.seq < seq)
                release = next((each for each in between if hold not in each.table.entry.holds), None)
                if release is None:
                    continue  # Version 0.2.0 erased contexts despite the holds on their documents.
                is_signed = not hold.release_quorum or release.table.entry.released_by
                if not (is_signed or is_replaced(hold, table.entry.holds)):
                    raise RuleBroken("held", f"the file has no signatures that release hold {hold.id}")
                yield release, hold

    def later_holds(self, end_seq: int) -> list[tuple[str, int]]:
        """Table and id of the holds that were placed after `end_seq`, and never released."""
        return [
            (name, hold.id)
            for name, changes in self.changes.items()
            for hold in changes[-1].table.entry.holds
            if (replaced_id(hold) or hold.id) > end_seq
        ]

    def information(self, seq: int, end_seq: int) -> shape.Information:
        """Return the metadata of erasure block `seq`, adapted to an import that ends at block `end_seq`.

        Document versions written after `end_seq` are left out of the erasure. Raises RuleBroken.
        """
        block, (table_id, key) = self.records[seq], self.erased[seq].document
        table, signed = self.change_at(table_id, end_seq).table, block.info.signed
        erasure = cast("shape.Erasure", block.info.erasure)
        versions = [
            *version_ranges(each.version for each in self.erased[seq].revisions if each.seq <= end_seq)
        ]
        # Signatures cover the versions, and a journal cannot name versions that it lacks.
        signatures = () if signed is UNSET or versions != erasure.versions else signed.signatures
        signers = [SignerKey.parse(each.key) for each in signatures]
        try:
            check_names(table.entry, signers)
        except InvalidSignedWrite:
            signers = []  # The earlier rules know these keys by other names.
        changed = [each for each in self._written[table_id, key] if each.seq <= end_seq][-1]
        Protection.of(table_id, table, None).check_approved(
            key, signers, changed.at_us, parse_time(block.header.at)
        )
        erasure = replace(erasure, versions=versions)
        return replace(block.info, erasure=erasure, signed=signed if signers else UNSET)

    def nearest_ends(self, end_seq: int) -> tuple[int, int]:
        """Find the nearest blocks before and after `end_seq` at which an import can end.

        A truncated import must replay later erasures of the contents that it includes. The approval rules and
        holds in force at its last block may require signatures for that. If the export lacks those
        signatures, the import cannot end at that block.
        """
        refused = []
        for seq in self.erased.keys() & self.records.keys():
            erased = self.erased[seq]
            names = {table_name(table_id) for table_id, _ in erased.covered}
            steps = {
                seq,
                *(each.seq for name in names for each in self.changes[name]),
                *(each.seq for each in self._written[erased.document]),
            }
            for first, stop in pairwise(
                sorted(each for each in steps if erased.revisions[0].seq <= each <= seq)
            ):
                try:
                    self.information(seq, first)
                    list(self.releases(seq, first))
                except RuleBroken:
                    refused.append(range(first, stop))
        before = after = end_seq
        for ends in sorted(refused, key=lambda each: -each.stop):
            before = ends.start - 1 if before in ends else before
        for ends in sorted(refused, key=lambda each: each.start):
            after = ends.stop if after in ends else after
        return before, after
