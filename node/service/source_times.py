"""PostgreSQL's commit times in a mirrored ledger, and the blocks that they correspond to."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from node.ledger.reads import Reads
from node.query.changes import Commit
from node.service.authors import Authors
from stele.format.errors import InvalidTime
from stele.format.times import parse_time
from stele.rules.contexts import SOURCE_POSITION, SOURCE_TABLE
from storage.store import Store
from storage.view import Revision, View

UNTIMED_BLOCKS_MAX = 256
"""How many mirrored blocks in a row a search examines to find one with a PostgreSQL commit time."""


class _Author(msgspec.Struct, frozen=True):
    principal: str
    context: msgspec.Raw = msgspec.Raw()
    context_erased: int | None = None


_decode_author = msgspec.json.Decoder(_Author).decode


def commit_of(revision: Revision, authors: Authors, *, is_of_source: bool) -> Commit:
    """Describe the commit that wrote a revision: its block, time and author.

    If the block is mirrored from PostgreSQL (`is_of_source`), its context may give the time and the end user.
    """
    author = _decode_author(b"{%b}" % authors.members(revision).removeprefix(b","))
    found = Commit(
        revision.seq,
        revision.tx,
        revision.at,
        revision.at,
        principal=author.principal,
        context=bytes(author.context),
        is_context_erased=author.context_erased is not None,
    )
    context = members_of(found.context) if is_of_source else {}
    match context:
        case {"claimed": {"user": str(user)}}:
            found = replace(found, claimed_user=user)
    if (time_us := commit_time_us(context)) is None:
        return found
    return replace(found, time_us=time_us, time_from="origin" if "origin" in context else "source")


def members_of(payload: bytes) -> dict[str, Any]:
    """Decode a stored JSON object; return {} if it is erased or not an object."""
    found = msgspec.json.decode(payload) if payload else None
    return found if isinstance(found, dict) else {}


class Reach(NamedTuple):
    """The position of a PostgreSQL commit time T in the journal.

    Block `seq` ends the last transaction that is known to have committed by T.

    `is_reached`: a later block, `beyond_seq`, shows that the ledger has all commits up to T. `is_exact`: no
    changes without a reliable commit time lie between `seq` and `beyond_seq`.
    """

    seq: int
    next_seq: int
    """The first block mirrored from PostgreSQL after `seq`, or the journal's size if there is none."""
    is_reached: bool
    is_exact: bool
    beyond_seq: int
    """The block by which all commits up to the requested time are known to be mirrored.

    It is the ledger's last block if no such block is found.
    """


class SourceTimes:
    """Maps PostgreSQL commit times to blocks, using the history of the stored replication position."""

    def __init__(self, store: Store, reads: Reads, view: View) -> None:
        self._store, self._reads, self._view = store, reads, view
        self._authors = Authors(store.journal(view.ledger), view)
        self._table = view.table(SOURCE_TABLE)

    @cached_property
    def tables(self) -> set[str]:
        """The names of the mirrored tables."""
        found = [] if self._table is None else self._view.history(SOURCE_TABLE, "settings", None, 1)
        return {*_followed(found[0])} if found else set()

    def was_followed(self, table: str, seq: int) -> bool:
        """Whether `table` was being mirrored from PostgreSQL at block `seq`."""
        if self._table is None or seq < self._table.created_seq:
            return False
        found = self._store.view(self._view.ledger, seq).history(SOURCE_TABLE, "settings", None, 1)
        return bool(found) and _followed(found[0]).get(table, False)

    async def unfollowed(self, first_seq: int, last_seq: int, *, from_copy: bool = False) -> set[str]:
        """The tables that were not being mirrored at some point from `first_seq` to `last_seq`.

        With `from_copy`, a table that was selected from the start is not listed merely because its initial
        copy from PostgreSQL had not finished yet.
        """
        if self._table is None or last_seq < self._table.created_seq:
            return set() if from_copy else self.tables
        view = self._store.view(self._view.ledger, min(last_seq, self._view.seq))
        newest = view.history(SOURCE_TABLE, "settings", None, 1)
        found, copying, later = set[str](), set[str](), set[str]()
        for version in reversed(range(newest[0].version + 1 if newest else 0)):
            async with self._reads.slice():
                settings = view.version(SOURCE_TABLE, "settings", version)
            if settings is None or not (states := _followed(settings)):
                continue
            followed = {name for name in states if states[name]}
            found |= (self.tables - states.keys()) | (copying & followed)
            copying |= states.keys() - followed
            later |= followed
            if settings.seq <= first_seq:
                return found | copying
        return found | (copying - later if from_copy else copying | self.tables)

    def complete_us(self) -> int:
        """The time up to which all PostgreSQL commits are known to be in the ledger; 0 if unknown."""
        times_us = [0]
        for position, commit in self._backwards(self._view.seq):
            times_us.append(_time_us(members_of(position.payload).get("complete_at")) or 0)
            if commit.time_from == "source":
                times_us.append(commit.time_us)
            if max(times_us):
                break
        return max(times_us)

    async def reach(self, time_us: int) -> Reach:
        """Find the position of a PostgreSQL commit time in the journal.

        The binary search splits at powers of two, so appending blocks does not shift its probes.
        """
        found = None
        low = 0
        for bit in reversed(range(self._view.seq.bit_length())):
            middle = low | 1 << bit
            if middle > self._view.seq:
                continue
            async with self._reads.slice():
                is_earlier, position = self._probe(middle, time_us)
            if is_earlier:
                low, found = middle, position
        async with self._reads.slice():
            seq = 0 if found is None else self._whole(found)
            later = (each.seq for each, _ in self._forwards(seq) if each.seq > seq)
            next_seq, is_exact = next(later, self._view.seq + 1), True
            for position, commit in self._forwards(seq):
                if _is_beyond(position, commit, time_us):
                    return Reach(seq, next_seq, True, is_exact, position.seq)
                is_exact &= position.seq == seq or not (commit.context or commit.is_context_erased)
            is_reached = any(_is_beyond(*each, time_us) for each in self._backwards(self._view.seq))
        return Reach(seq, next_seq, is_reached, is_exact, self._view.seq)

    def _probe(self, seq: int, time_us: int) -> tuple[bool, Revision | None]:
        """Return (whether all commits mirrored up to block `seq` were made by `time_us`, evidence).

        The evidence is the revision of the replication position whose time was compared, or None.
        """
        count = 0
        for position, commit in self._backwards(seq):
            if commit.time_from == "source":
                return commit.time_us <= time_us, position
            if commit.recorded_us <= time_us:
                return True, position
            count += 1
        return count < UNTIMED_BLOCKS_MAX, None

    def _backwards(self, seq: int) -> Iterator[tuple[Revision, Commit]]:
        """Yield (replication position, commit) of the last mirrored blocks up to `seq`, newest first."""
        for _ in range(UNTIMED_BLOCKS_MAX):
            if self._table is None or seq < self._table.created_seq:
                return
            found = self._store.view(self._view.ledger, seq).history(SOURCE_TABLE, SOURCE_POSITION, None, 1)
            if not found:
                return
            yield found[0], commit_of(found[0], self._authors, is_of_source=True)
            seq = found[0].seq - 1

    def _forwards(self, seq: int) -> Iterator[tuple[Revision, Commit]]:
        """Yield (replication position, commit) of the next mirrored blocks from `seq`, oldest first."""
        if self._table is not None:
            page = self._view.revisions(SOURCE_TABLE, seq, limit=UNTIMED_BLOCKS_MAX, key=SOURCE_POSITION)
            yield from ((each, commit_of(each, self._authors, is_of_source=True)) for each in page.revisions)

    def _whole(self, position: Revision) -> int:
        """The last block at or before `position` that is not in the middle of a PostgreSQL transaction."""
        for _ in range(UNTIMED_BLOCKS_MAX):
            parts = members_of(position.payload).get("parts")
            if type(parts) is not int or not 0 < parts <= position.version:
                break
            position = self._view.version(SOURCE_TABLE, SOURCE_POSITION, position.version - parts) or position
        return position.seq


def _followed(settings: Revision) -> dict[str, bool]:
    """For each table in a source's settings, whether its changes are recorded."""
    tables = members_of(settings.payload).get("tables")
    return {
        name: isinstance(state, dict) and bool(state.get("is_published")) and not state.get("is_pending")
        for name, state in (tables.items() if isinstance(tables, dict) else ())
    }


def commit_time_us(context: dict[str, Any]) -> int | None:
    return _time_us(context.get("committed_at"))


def _is_beyond(position: Revision, commit: Commit, time_us: int) -> bool:
    """Whether a mirrored block shows that the ledger has all PostgreSQL commits up to `time_us`."""
    if commit.time_from == "source":
        return commit.time_us > time_us
    complete_us = _time_us(members_of(position.payload).get("complete_at"))
    return complete_us is not None and complete_us >= time_us


def _time_us(text: object) -> int | None:
    with suppress(InvalidTime):
        return parse_time(text) if isinstance(text, str) else None
    return None
