"""Finds documents whose contents have expired, in the order in which they were written.

The cursor (expiry_cursor.py) moves past a document only once the document is erased, or scheduled
for a later visit. So the search need not know the outcomes of erasures, and runs on followers, too.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from functools import cache, partial
from typing import NamedTuple

from stele.format.hold import Hold
from stele.format.names import table_name, table_number
from stele.rules.erasure import DAY_US
from stele.rules.system import kind_of_id
from storage import keys, limits, rows
from storage.apply.retention_checks import protection_of
from storage.apply.system_facts import StoredFacts
from storage.apply.transition import Transition
from storage.database.disk import Disk
from storage.errors import InvariantBroken
from storage.journal.blocks import Leaf, decode_leaf
from storage.ledger_state import LedgerState
from storage.upkeep.expiry_cursor import REFUSED, ExpiryCursor, Place, Stretch, Wait

_ANY_TIME_US = 1 << 63
"""Later than the end of every retention."""

_ROW_SIZE_BYTES = 4_096
"""Reading this many bytes of a block costs one more row of the search's budget."""


class Expired(NamedTuple):
    """The key and the newest version of a document that has expired and is due for erasure."""

    key: str
    version: int


class Found(NamedTuple):
    """The expired documents that one bounded step of the search has found.

    `oldest_due_us` is the earliest time at which a known expired document became erasable, or None.
    If `is_complete` is false, the step stopped at its limit, and there may be more documents.
    """

    documents: list[Expired]
    oldest_due_us: int | None
    is_complete: bool


class SearchStep:
    """Searches about `limits.EXPIRY_ROWS_MAX` rows for a table's expired documents.

    Documents expire `age_us` after their last change. Do not use it while a Raft entry is being applied.
    """

    def __init__(
        self, disk: Disk, state: LedgerState, cursor: ExpiryCursor, age_us: int, now_us: int
    ) -> None:
        self._disk = disk
        self._state = state
        self._cursor = cursor
        self._age_us = age_us
        self._now_us = now_us
        self._number = table_number(cursor.table_id)
        transition = Transition(disk, now_us)
        self._facts = StoredFacts(
            state, transition, state.size, cache(partial(protection_of, state, transition))
        )
        self._has_contexts = kind_of_id(cursor.table_id, self._facts.newest(cursor.table_id)) == "contexts"
        self._rows_left = limits.EXPIRY_ROWS_MAX

    def find(self, count_max: int, refused: Container[Expired] = ()) -> Found:
        """Move the cursor, and return up to `count_max` expired documents that no rule keeps.

        Documents whose erasure was `refused` are left for `ExpiryCursor.retry`.
        """
        documents: dict[Expired, None] = {}  # Stretches can overlap.
        dues_us: list[int] = []
        for stretch in self._cursor.stretches:  # Also those that this step adds.
            if self._is_held(stretch):
                continue
            before, rows_left = (stretch.start, len(documents)), self._rows_left
            for document, due_us in self._expired(stretch, () if stretch.wait == REFUSED else refused):
                dues_us.append(due_us)
                if stretch.wait == REFUSED or len(documents) >= count_max:
                    break
                documents[document] = None
            if (stretch.start, len(documents)) == before:
                self._rows_left = rows_left  # Or a costly document that waits would end every step.
        self._cursor.stretches = [each for each in self._cursor.stretches if each.start.seq <= each.last_seq]
        return Found([*documents], min(dues_us, default=None), self._rows_left > 0)

    def _is_held(self, stretch: Stretch) -> bool:
        if stretch.wait.kind != "hold":
            return False
        tables = self._state.tables
        # The hold of a context is on another table.
        holding = tables.values() if self._has_contexts else [tables[table_name(self._cursor.table_id)]]
        return any(hold.id == stretch.wait.value for table in holding for hold in table.entry.holds)

    def _expired(self, stretch: Stretch, refused: Container[Expired]) -> Iterator[tuple[Expired, int]]:
        """Yield (expired document, time at which it became erasable) for the journal range `stretch`.

        Advances the range's start to the first document yielded. Documents in `refused` are postponed.
        """
        age_us = max(self._age_us, stretch.wait.value if stretch.wait.kind == "age" else 0)
        end_seq, is_moving = min(stretch.last_seq + 1, self._state.size), True
        for place, encoded, at_us in self._leaves(stretch.start, end_seq):
            if is_moving:
                stretch.start = place
            if self._rows_left <= 0:
                return
            if not encoded:
                continue
            dated_us = self._dated_us(place.seq, at_us)
            if dated_us + age_us > self._now_us:
                return
            leaf = decode_leaf(encoded)
            contents = self._has_contents(leaf.key, place)
            if isinstance(contents, Place):
                if is_moving:
                    stretch.start = contents
                return
            if not contents:
                continue
            document, kept = Expired(leaf.key, leaf.version), self._hold_or_retention_end(leaf, at_us)
            if isinstance(kept, Hold):
                self._cursor.add(Wait("hold", kept.id), place, place.seq)
            elif kept > self._now_us:
                days = (kept - dated_us + DAY_US - 1) // DAY_US
                self._cursor.add(Wait("age", days * DAY_US), place, place.seq)
            elif document in refused:
                self._cursor.add(REFUSED, place, place.seq)
            else:
                is_moving = False
                yield document, max(dated_us + self._age_us, kept)
        if is_moving:
            stretch.start = max(stretch.start, Place(end_seq))

    def _leaves(self, start: Place, end_seq: int) -> Iterator[tuple[Place, bytes, int]]:
        """Yield (position, encoded Merkle leaf, block time in µs) for each of the table's revisions.

        A block without revisions of the table yields (position, b"", 0).
        """
        named, number = self._state.tables[table_name(self._cursor.table_id)], self._state.number
        end_seq = min(end_seq, (named.last_seq if named.number == self._number else named.number) + 1)
        if start.seq >= end_seq:
            return
        member = rows.table_member(self._cursor.table_id)
        for key, row in self._disk.scan(keys.block(number, start.seq), keys.block(number, end_seq)):
            seq = int.from_bytes(key[-rows.U64.size :])
            block = rows.decode_block(row) if member in row else None
            if block is None or not block.leaf_ends:
                yield Place(seq), b"", 0
            else:
                at_us = block.commit().at
                for index in range(start.leaf_index if seq == start.seq else 0, len(block.leaf_ends)):
                    if member in block.leaf_ends[index]:
                        place = start if (seq, index) == start[:2] else Place(seq, index)
                        yield place, block.leaf(index), at_us
            self._rows_left -= 1 + len(row) // _ROW_SIZE_BYTES

    def _dated_us(self, seq: int, at_us: int) -> int:
        """The effective time of block `seq`: `at_us`, or the time the clock was next reset to if earlier."""
        later = (corrected_us for corrected, corrected_us in self._state.corrections if corrected > seq)
        return min(at_us, next(later, at_us))

    def _has_contents(self, key: str, place: Place) -> bool | Place:
        """Whether a document's newest revision is at `place`, and any of its revisions is not erased.

        Returns a position to resume from if the budget of rows runs out before the answer is known.
        """
        self._rows_left -= 1
        ledger, name = self._state.number, key.encode()
        row = self._disk.get(keys.current_of_table(ledger, self._number) + name)
        if row is None:
            raise InvariantBroken(f"ledger {ledger}: the current row of {key!r} is missing")
        version, seq, leaf_index, op = rows.current_fields(row)
        if (seq, leaf_index) != place[:2] or (version, op) == (0, rows.CURRENT_ERASED):
            return False
        if op == rows.OP_NUMBERS["put"]:
            return True
        # Erasures may have left out any version. The salt of a deletion lets readers confirm a guess, too.
        stem = keys.revisions_of_table(ledger, self._number) + name + b"\0"
        for revision_key, stored in self._disk.scan(stem + place.older, keys.end_of(stem)):
            if rows.decode_revision(stored).erased_by is None:
                return True
            self._rows_left -= 1
            if self._rows_left <= 0:
                return place._replace(older=revision_key[len(stem) :] + b"\0")
        return False

    def _hold_or_retention_end(self, leaf: Leaf, at_us: int) -> Hold | int:
        """The legal hold that prevents a document's erasure, or else the time (µs) when its retention ends.

        The result only decides when to try the erasure. storage/apply/retention_checks.py enforces the rules.
        """
        facts = self._facts
        kept = [(facts.protection(leaf.table), leaf.key, at_us if leaf.op == "put" else None)]
        for owner in (self._has_contexts and facts.owners(leaf.table, leaf.key)) or ():
            self._rows_left -= 1
            rules = facts.protection(owner.table_id)
            if (rules.holds or rules.retention) and not facts.is_erased(owner):
                kept.append((rules, owner.key, owner.at_us))
        until_us = 0
        for rules, key, written_us in kept:
            for hold in rules.holds:
                if hold.covers(key):
                    return hold
            until_us = max(until_us, rules.check_not_kept(key, written_us, _ANY_TIME_US))
        return until_us
