"""Counts and sums of the groups of a provable index: entries whose first fields are equal."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Generator, Iterator
from typing import NamedTuple

from stele.format.index_keys import Range, scalars_size_bytes
from stele.format.index_tree import Bucket, Inner, Node, Read, TreeDamaged, cuts, node_of
from stele.rules.index_layout import Document
from storage import keys, limits
from storage.errors import InvariantBroken
from storage.index import change_log
from storage.index.reading import HeldIndex, reaches
from storage.index.sealed import SealedIndex
from storage.store import Store
from storage.view import View

Addend = tuple[bytes, int, int]
"""A partial total of one group: (encoded group key, count, sum in the field's smallest unit, e.g. cents)."""

_DOCUMENTS_PER_CHANGE = 16
"""How many documents a table scan reads in the time it takes to adjust index totals for one recent write."""


class Opened(NamedTuple):
    """A node of the index tree that was read to compute the totals of groups.

    `whole` lists the child subtrees whose stored totals suffice, because all their entries are in the queried
    range and in one group. It maps the last hex digit of the child's path to the group's key.
    """

    path: str
    node: Node
    whole: dict[str, bytes]


def group_of(path: str, fields: int) -> bytes | None:
    """The group key shared by all index keys with the hex prefix `path`; None if they may differ.

    A group key is the encoding of the first `fields` indexed values.
    """
    start = bytes.fromhex(path[: len(path) // 2 * 2])
    try:
        size_bytes = scalars_size_bytes(start, fields)
    except ValueError:  # A text or decimal has not ended.
        return None
    return start[:size_bytes] if size_bytes <= len(start) else None


def opened_for_groups(
    read: Read, wanted: Range, fields: int, *, descending: bool = False
) -> Iterator[Opened]:
    """Yield the index tree nodes that must be read to total each group in a range.

    A group has equal values in the first `fields` fields. A node is read if it straddles a bound of the
    range, or may span several groups within it. Nodes come in pre-order. Raises TreeDamaged.
    """
    low, high = wanted.low.hex(), wanted.high.hex()
    paths = [] if read("") is None else [""]
    while paths:
        node, whole = node_of(read(path := paths.pop())), {}
        if isinstance(node, Inner):
            common, below = group_of(node.prefix, fields), []
            for child in node.paths:
                if cuts(low, child) or cuts(high, child):
                    below.append(child)
                elif low <= child and (not high or child < high):
                    if group := common or group_of(child, fields):
                        whole[child[-1]] = group
                    else:
                        below.append(child)
            paths += below if descending else reversed(below)
        yield Opened(path, node, whole)


class Subtotals:
    """Computes counts and sums by group from a provable index, as of a view's block.

    It reads the newest seal's tree, and corrects for the changes between the seal and the view. Unlike the
    current tree, the sealed tree stays as it is while a long answer is read.
    """

    def __init__(self, store: Store, view: View, table: str, held: HeldIndex, sealed: SealedIndex) -> None:
        self._view, self._table, self._held, self._sealed = view, table, held, sealed
        self._at_seal = store.view(view.ledger, _seal_seq(store, view))
        self._rows = store.engine.frozen()
        self._changes_total = held.table.index_log.changes_total
        self._is_changed = held.table.last_seq > min(view.seq, self._at_seal.seq)
        self._changes: list[Addend] | None = None
        """Deltas (key, count, sum) from the stored index tree to the queried block; None if unknown."""
        self._is_compared = False

    @classmethod
    def of(cls, store: Store, view: View, table: str, index: str) -> Subtotals | None:
        """Prepare to compute group totals from an index that the view has pinned.

        Returns None if the documents must be read instead.
        """
        store.check_identity(view.ledger, view.ledger_id)
        held, sealed = view.held_indexes.get((table, index)), store.sealed_index(view.ledger, table, index)
        if held is None or sealed is None:
            return None
        now = store.machine.ledgers[view.ledger].tables[table]
        if not now.active or now.indexes[index] is not held.source or held.source.progress.state != "ready":
            return None
        is_logged = reaches(now, held.source, min(view.seq, _seal_seq(store, view)))
        return cls(store, view, table, held._replace(table=now), sealed) if is_logged else None

    def addends(self, ranges: list[Range], fields: int) -> Iterator[list[Addend] | None]:
        """Yield small batches of partial totals, as (group, count, sum), for disjoint index ranges.

        After a None, the documents must be read instead. Raises InvariantBroken.
        """
        if not self._is_compared:
            self._changes, self._is_compared = (yield from self._compared()), True
        if (changes := self._changes) is None:
            yield None
            return
        for wanted in ranges:
            try:
                for each in opened_for_groups(self._sealed.read, wanted, fields):
                    yield _addends_of(each, wanted, fields)
            except TreeDamaged as error:
                raise InvariantBroken(f"ledger {self._view.ledger}, table {self._table}: {error}") from error
            first = bisect_left(changes, (wanted.low,))
            end = bisect_left(changes, (wanted.high,)) if wanted.high else len(changes)
            for key, count, units in changes[first:end]:
                yield [(key[: scalars_size_bytes(key, fields)], count, units)]

    def _compared(self) -> Generator[list[Addend], None, list[Addend] | None]:
        """Compute the (key, count, sum) adjustments that make the stored totals match the queried block.

        Returns None if that is not possible, as when too many documents have changed or a needed revision is
        erased. Yields empty lists, so that the caller can pause.
        """
        provable, seen, changes = self._held.source.provable, set[str](), list[Addend]()
        changes_max = max(limits.INDEX_TOTAL_CHANGES_MAX, self._held.table.documents // _DOCUMENTS_PER_CHANGE)
        for row in self._logged():
            if provable is None or self._changes_total - row.bounds.changes_total > changes_max:
                return None
            for key in {each.key for each in row.documents} - seen:
                seen.add(key)
                for sign, view in ((1, self._view), (-1, self._at_seal)):
                    found = view.get(self._table, key)
                    if found is None or found.op != "put":
                        continue
                    if found.erased_by is None:
                        place, units = provable.entry(key, Document(found.payload))
                        changes.append((place, sign, sign * units))
                    elif sign < 0 and found.erased_by > view.seq:
                        return None  # The sealed tree may have an entry that is no longer known.
                yield []
            yield []
        return sorted(changes)

    def _logged(self) -> Iterator[change_log.BlockChanges]:
        """Yield the index changes after the stored tree's block or the queried block, whichever is older."""
        index = self._held.source
        start = keys.index_changes(index.ledger, index.table, min(self._view.seq, self._at_seal.seq) + 1)
        end = keys.end_of(keys.index_changes_of_table(index.ledger, index.table))
        while self._is_changed and (row := next(self._rows.scan(start, end), None)):
            start = row[0] + b"\0"
            yield change_log.decode(row[1])


def _seal_seq(store: Store, view: View) -> int:
    sealed = store.machine.ledgers[view.ledger].sealed
    return 0 if sealed is None else sealed.seal_seq


def _addends_of(opened: Opened, wanted: Range, fields: int) -> list[Addend]:
    """The (group key, count, sum) that one index tree node contributes to the totals of a range.

    An inner node contributes only the subtrees that lie wholly within the range and within one group.
    """
    node = opened.node
    if isinstance(node, Bucket):
        within = node.within(*wanted)
        pairs = zip(node.keys[within], node.amounts[within], strict=True)
        parts = [(key[: scalars_size_bytes(key, fields)], 1, amount) for key, amount in pairs]
    else:
        children = node.children if opened.whole else {}
        parts = [(group, *children[digit][:2]) for digit, group in opened.whole.items()]
    found: list[Addend] = []
    for group, count, units in parts:
        if found and found[-1][0] == group:
            found[-1] = group, found[-1][1] + count, found[-1][2] + units
        else:
            found.append((group, count, units))
    return found
