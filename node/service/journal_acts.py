"""Finds acts: journal events that `changes()` omits, such as erasures and schema changes.

A principal gets only the acts that it may see.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

import msgspec

from node.access.read_notes import ReadNotes
from node.access.roles import NODE, Principal
from node.service.authors import principal_in
from node.service.source_times import members_of
from stele.format.attachment import FileKeys, decode_manifest
from stele.format.block import parse_header
from stele.format.names import table_name
from stele.format.times import format_time
from stele.query.values.names import fold
from stele.report.changes import Change, Changes, describe_erasure
from stele.rules.contexts import SOURCE_POSITION, SOURCE_TABLE
from stele.rules.holds import is_concealed
from stele.rules.system import ATTACHMENTS_TABLE, CONTEXTS_TABLE
from stele.verify import shape
from stele.verify.catalogue import parse_table
from stele.verify.history import CATALOGUE
from stele.wire.acts import FILES_UNMATCHED, Act
from storage.journal.blocks import Journal, Leaf, decode_leaf
from storage.rows import StoredBlock

SEARCH_REVISIONS_MAX = 50_000
"""A search ends with the block that reaches this many revisions.

It does not count bytes, because its end must disclose no more than the blocks' headers do.
"""

SLICE_COST_MAX = 4_000
ACT_COST = 20
SKIPPED_BYTES_PER_COST = 1_024
"""Scanning this many bytes of leaves costs one unit of a search's budget, as does skipping a block."""

_FILES = ATTACHMENTS_TABLE.encode()
_TABLES_OF_ACTS = "|".join(map(re.escape, (CATALOGUE, ATTACHMENTS_TABLE, SOURCE_TABLE)))
_may_have_act = re.compile(f'"table":"(?:{_TABLES_OF_ACTS})'.encode()).search
_decode_information = msgspec.json.Decoder(shape.Information).decode


class _Found(NamedTuple):
    operation: str
    change: Change
    table: str | None = None
    key: str | None = None


@dataclass
class JournalActs:
    """Searches the journal for events that `changes()` omits, such as erasures and schema changes.

    `table`, `key` and the author `by` filter the events.

    A principal with the `audit` permission on the ledger sees every event that the blocks show. A reader of
    single tables sees only those tables' attachments and erasures, as file listings and histories show them.
    """

    journal: Journal
    ledger: str
    principal: Principal
    read_notes: ReadNotes | None
    table: str | None
    key: str | None
    by: str | None
    _has_unmatched_files: bool = False
    _revisions: int = 0

    @property
    def is_exhausted(self) -> bool:
        """Whether the search has read as much as one request may."""
        return self._revisions >= SEARCH_REVISIONS_MAX

    @cached_property
    def _may_audit(self) -> bool:
        return self.principal.may("audit", self.ledger)

    def _may_read(self, table: str | None) -> bool:
        return self.principal.may("read", self.ledger, table and table_name(table))

    def omissions(self, has_source: bool) -> list[str]:
        """Warnings about what the results leave out for this principal.

        `has_source` says whether the ledger mirrors PostgreSQL tables. Without the `audit` permission, the
        warnings depend only on the principal's grants, and so disclose nothing about the ledger.
        """
        if not self._may_audit:
            return [
                "not shown without the role reader or auditor on the whole ledger: tables that you may not "
                "read, erased files, changes of tables, rules, retention and holds, "
                "and the authors of erasures"
            ]
        found = [FILES_UNMATCHED] if self._has_unmatched_files else []
        if not self._may_read(self.table):
            found.append("tables that you may not read appear without contents, file names and claimed users")
            if self.by is not None:
                found.append(
                    "in those tables, the search by author matches only principals, not claimed users"
                )
            if has_source:
                found.append(
                    "without the role reader on a mirrored table, you cannot see when the source did not "
                    "follow it, and its changes count by their recording times, not by their commit times"
                )
        return found

    def slice(self, seqs: range) -> tuple[list[Act], range]:
        """Search one batch of blocks for events such as erasures and schema changes.

        Stops at SLICE_COST_MAX, or when exhausted. Returns the events, and the blocks not yet searched.
        """
        acts, cost = list[Act](), 0
        shows_writes = self._may_audit and not self._may_read(self.table)
        for count, (seq, block) in enumerate(self.journal.blocks(seqs)):
            if cost > SLICE_COST_MAX or self.is_exhausted:
                return acts, seqs[count:]
            self._revisions += len(block.leaf_ends)
            leaves = b"".join(block.leaf_ends)
            cost += 1 + len(leaves) // SKIPPED_BYTES_PER_COST
            if self.by is not None and self.by != principal_in(block.information) and _FILES not in leaves:
                continue
            if not leaves or shows_writes or _may_have_act(leaves):
                found = [*self._acts(seq, block)]
                acts += found[:: seqs.step]
                cost += len(block.leaf_ends) + ACT_COST * (1 + len(found))
        return acts, range(0)

    def _acts(self, seq: int, block: StoredBlock) -> Iterator[Act]:
        info, time = _decode_information(block.information), ""
        for each in self._of_leaves(seq, block) if block.leaf_ends else self._of_information(seq, info):
            table = each.table and table_name(each.table)
            if self.table not in (None, table) or self.key not in (None, each.key):
                self._has_unmatched_files |= table == ATTACHMENTS_TABLE or (
                    each.operation == "file" and not table
                )
                continue
            is_file = each.operation == "file" and table is not None
            principal = info.by if self._may_audit or is_file else None
            if self.by in (None, principal) or (is_file and self._is_claimed(seq, block)):
                time = time or format_time(parse_header(block.header).at_us)
                yield Act(
                    block=seq,
                    time=time,
                    principal=principal,
                    operation=each.operation,
                    table_name=table,
                    key=each.key,
                    act=each.change.what,
                    reason=each.change.reason if self._may_audit and each.change.reason else None,
                )

    def _is_claimed(self, seq: int, block: StoredBlock) -> bool:
        contexts = self.journal.changes(seq, block, lambda leaf: self._system(leaf.table) == CONTEXTS_TABLE)
        members = (each for _, row in contexts for each in members_of(row.payload).items())
        return any((fold(name), value) == ("user", self.by) for name, value in members)

    def _system(self, table_id: str) -> str | None:
        return table_name(table_id) if self.journal.is_system(table_id) else None

    def _of_information(self, seq: int, info: shape.Information) -> Iterator[_Found]:
        if isinstance(erased := info.erasure, shape.Erasure):
            system = self._system(erased.table)
            is_routine = system == ATTACHMENTS_TABLE and info.by == NODE.name
            if not is_routine and (self._may_audit or (system is None and self._may_read(erased.table))):
                what = describe_erasure(erased, f"table {erased.table}", system)
                yield _Found("erasure", Change(f"erased {what}", erased.reason), erased.table, erased.key)
        elif self._may_audit and isinstance(corrected := info.correction, shape.Correction):
            yield _Found("ledger", Change(f"time corrected from {corrected.previous_at}", corrected.reason))
        elif self._may_audit and seq == 0:
            yield _Found("ledger", Change("ledger created"))

    def _of_leaves(self, seq: int, block: StoredBlock) -> Iterator[_Found]:
        for index, leaf in enumerate(map(decode_leaf, block.leaves)):
            system, name = self._system(leaf.table), table_name(leaf.table)
            if system == ATTACHMENTS_TABLE:
                yield from self._of_file(block, leaf, seq, index)
            elif system or not self._may_audit or (name, leaf.key) == (SOURCE_TABLE, SOURCE_POSITION):
                continue
            elif leaf.table == CATALOGUE:
                for change in self._of_table(leaf, seq, index):
                    # A table's end is also that of the wanted document.
                    yield _Found("table", change, leaf.key, self.key if self.table else None)
            elif name == SOURCE_TABLE or not self._may_read(name):
                what = f"{leaf.op} {name} {leaf.key!r}, version {leaf.version} (contents not shown)"
                if (name, leaf.key, leaf.op) == (SOURCE_TABLE, "settings", "put"):
                    what = f"mirror's settings saved (its tables and their state), version {leaf.version}"
                yield _Found(leaf.op, Change(what), name, leaf.key)

    def _of_file(self, block: StoredBlock, leaf: Leaf, seq: int, index: int) -> Iterator[_Found]:
        file = FileKeys.of(leaf.key)
        if file is None or leaf.key != file.manifest:
            return
        payload = self.journal.with_previous(leaf, seq, index)[0].payload
        owner = decode_leaf(block.leaves[0])
        if self.journal.with_previous(owner, seq, 0)[0].erased_by is not None:
            payload = b""  # The cleanup erases the manifest only later.
        if payload and self._may_read((found := decode_manifest(payload)).table):
            if self.read_notes is not None and self.table in (None, table_name(found.table)):
                self.read_notes.documents(self.ledger, found.table, [found.key])
            what = f"file {found.name!r} attached to {found.key!r} in table {found.table}"
            what += f": {found.size_bytes:,} bytes, SHA-256 {found.sha256}"
            yield _Found("file", Change(what), found.table, found.key)
        elif self._may_audit:
            yield _Found("file", Change(f"file {file.id} attached ({'not shown' if payload else 'erased'})"))

    def _of_table(self, leaf: Leaf, seq: int, index: int) -> list[Change]:
        """Describe what a catalogue entry changed about its table.

        Reads only the previous entry, and the entries that placed any legal holds that this entry releases.
        """
        own, previous = self.journal.with_previous(leaf, seq, index)
        entries = [(each.seq, each.prev_seq, each.payload) for each in (previous, own) if each is not None]
        holds = [parse_table(leaf.key, data, at, before).entry.holds for at, before, data in entries]
        for at in {each.id for each in holds[0] if is_concealed(each)} - {each.id for each in holds[-1]}:
            placed = self.journal.changes(at, self.journal.block(at), lambda each: each.table == leaf.table)
            entries[:0] = [(at, row.prev_seq, row.payload) for each, row in placed if each.key == leaf.key]
        changes, found = Changes(self.ledger), list[Change]()
        for at, before, data in entries:
            info = _decode_information(self.journal.information(at))
            found = changes.describe_table(parse_table(leaf.key, data, at, before), at, info)
        return found
