"""Check that a journal erases no file attachment or transaction metadata (context) too early."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from stele.format.attachment import FileKeys
from stele.format.names import table_name
from stele.format.times import parse_time
from stele.rules.errors import RuleBroken
from stele.rules.system import Owner, check_context_free, check_file_ended, kind_of_id
from stele.rules.table import Table
from stele.verify import shape
from stele.verify.approval_history import ApprovalHistory
from stele.verify.catalogue import rules_checked
from stele.verify.store import Map, Store

SavedRow = tuple[str, str, bytes | list[tuple[int, int]]]

_decode_owners = msgspec.msgpack.Decoder(list[Owner]).decode


class Lifetimes:
    """Tracks which revisions own attachments and contexts, to detect early erasures.

    Implements `stele.rules.system.Facts` for the blocks read so far.
    """

    def __init__(self, rules: ApprovalHistory, store: Store | None = None) -> None:
        store = store or Store()
        self._rules = rules
        self.protection = rules.protection
        self._owners = Map(store, "owners", tuple[str, str], bytes)
        """Maps an unerased attachment or metadata record to the revisions written with it (MessagePack)."""
        self._erased = Map(store, "erased versions", tuple[str, str], list[tuple[int, int]])
        self.unkept_contexts = 0
        """How often transaction metadata was erased despite a hold or retention, as 0.2.0 allowed."""

    def append(self, block: shape.Block, at_us: int) -> None:
        """Link a block's transaction metadata, file manifests and upload records to its user revisions.

        These system documents come last in a block.
        """
        owners = None
        for leaf in (each.leaf for each in reversed(block.revisions)):
            kind = self._kind(leaf.table)
            if kind is None:
                return
            file = FileKeys.of(leaf.key) if kind == "attachments" else None
            if kind == "contexts" or (file is not None and leaf.key in (file.manifest, file.record)):
                owners = owners or msgspec.msgpack.encode(self._owners_in(block, at_us))
                self._owners[leaf.table, leaf.key] = owners

    def erase(self, erasure: shape.Erasure, header: shape.Header) -> None:
        """Record an erasure. Raises VerificationError for a still-protected attachment or metadata record."""
        place, at_us = (erasure.table, erasure.key), parse_time(header.at)
        if self._kind(erasure.table) is None:
            if self._owners:
                self._erased[place] = [*self._erased.get(place, ()), *erasure.versions]
            return
        with rules_checked(f"block {header.seq} erases too early"):
            check_file_ended(*place, self)
            check_context_free(*place, self, at_us, may_be_older=True)
        try:
            check_context_free(*place, self, at_us, may_be_older=False)
        except RuleBroken:
            self.unkept_contexts += 1
        file = FileKeys.of(erasure.key)
        if file is None or erasure.key != file.manifest:  # Without it, the upload would seem unfinished.
            self._owners.pop(place, None)

    def newest(self, table_id: str) -> Table | None:
        return self._rules.tables.get(table_name(table_id))

    def owners(self, table_id: str, key: str) -> list[Owner] | None:
        found = self._owners.get((table_id, key))
        return None if found is None else _decode_owners(found)

    def is_live(self, table_id: str, key: str) -> bool:
        return (table_id, key) in self._owners

    def is_erased(self, owner: Owner) -> bool:
        ranges = self._erased.get((owner.table_id, owner.key), ())
        return any(first <= owner.version <= last for first, last in ranges)

    def saved(self) -> Iterator[SavedRow]:
        yield from ((*place, owners) for place, owners in self._owners.items())
        yield from ((*place, ranges) for place, ranges in self._erased.items())

    def restore(self, row: SavedRow) -> None:
        table_id, key, value = row
        if isinstance(value, bytes):
            self._owners[table_id, key] = value
        else:
            self._erased[table_id, key] = value

    def _kind(self, table_id: str) -> str | None:
        return kind_of_id(table_id, self.newest(table_id))

    def _owners_in(self, block: shape.Block, at_us: int) -> list[Owner]:
        return [
            Owner(leaf.table, leaf.key, leaf.version, block.header.seq, index, at_us)
            for index, leaf in enumerate(each.leaf for each in block.revisions)
            if self._kind(leaf.table) is None
        ]
