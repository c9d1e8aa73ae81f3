"""The tree of one provable index, recomputed from the revisions of its table."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cached_property
from typing import NamedTuple, Protocol, TypeAlias

import msgspec

from stele.format.index_tree import IndexTree, tag_of
from stele.rules.errors import RuleBroken
from stele.rules.index_layout import Document
from stele.rules.provable import Provable
from stele.verify.errors import Mismatch
from stele.verify.store import Map, Store

_PENDING_DOCUMENTS_MAX = 10_000
_decode_batch = msgspec.msgpack.Decoder(dict[str, bytes]).decode


class Rows(Protocol):
    """A map for intermediate results, such as a dict or `SpilledRows`. None means no row."""

    def get(self, key: str, /) -> bytes | None: ...

    def update(self, rows: Mapping[str, bytes | None], /) -> None: ...


NewRows: TypeAlias = Callable[[], Rows]


class Content(NamedTuple):
    """A revision's content, already verified against the salted hash in its Merkle leaf."""

    leaf_hash: bytes
    salt: bytes
    payload: bytes


class TreeChanges(msgspec.Struct, array_like=True):
    """Documents to remove from an index tree, then to add as (tree key, value to sum, revision hash)."""

    removed: list[str] = []
    added: dict[str, tuple[bytes, str, bytes]] = {}


class Tree(Protocol):
    """An index's Merkle tree, which is changed by the keys of documents."""

    def root(self) -> bytes: ...

    def change(self, changes: TreeChanges) -> None: ...


class ReplayedTree:
    """An index's recomputed Merkle tree, with a map from document keys to tree keys. It starts empty."""

    def __init__(self, new_rows: NewRows) -> None:
        self._nodes, self._tree_keys, self._batches = new_rows(), new_rows(), new_rows()
        self._tree = IndexTree(self._nodes.get)
        self._unsorted = 0
        """How many batches of added documents are not yet in the lookup map `_tree_keys`.

        The map is filled lazily, because only removals, often rare, need it.
        """

    def root(self) -> bytes:
        return self._tree.root

    def change(self, changes: TreeChanges) -> None:
        entries: dict[bytes, tuple[int, bytes] | None] = {}
        if changes.removed:
            self._sort()
            entries = dict.fromkeys(filter(None, map(self._tree_keys.get, changes.removed)))
            self._tree_keys.update(dict.fromkeys(changes.removed))
        if changes.added:
            entries.update({place: (int(amount), tag) for place, amount, tag in changes.added.values()})
            batch = msgspec.msgpack.encode({key: each[0] for key, each in changes.added.items()})
            self._batches.update({str(self._unsorted): batch})
            self._unsorted += 1
        self._tree.update(entries)
        self._nodes.update(self._tree.take_changed())

    def _sort(self) -> None:
        for number in map(str, range(self._unsorted)):
            self._tree_keys.update(_decode_batch(self._batches.get(number) or b""))
            self._batches.update({number: None})
        self._unsorted = 0


class IndexReplay:
    """Recomputes an index's Merkle root from added and removed documents, in batches. It starts empty."""

    def __init__(self, created_seq: int, new_rows: NewRows) -> None:
        self._created_seq = created_seq
        self._new_rows = new_rows
        self._pending = TreeChanges()
        self.keep_in(Store())

    def keep_in(self, store: Store) -> None:
        """Choose where to store the keys of documents that cannot be indexed. Call it before `add`."""
        self._hidden = Map(store, None, str, bool)
        """The keys of documents whose content is unavailable, such as erased or withheld content."""
        self.unfit = Map(store, None, str, bool)
        """The keys of unindexable documents. Checking an index root fails while any remain.

        A valid journal has such a document only if its own block replaces it, or the index build has failed.
        """

    @property
    def needs_rebuild(self) -> bool:
        """Whether a new replay of the table's documents must replace this one before the next `check`."""
        return False

    def add(self, provable: Provable, key: str, content: Content | None) -> None:
        """Add a document to the index, which must not have it yet. None is erased or withheld content."""
        if content is None:
            self._hidden[key] = True
            return
        try:
            tree_key, amount = provable.entry(key, Document(content.payload))
        except RuleBroken:
            self.unfit[key] = True
            return
        added = self._pending.added
        added[key] = tree_key, str(amount), tag_of(content.salt, content.leaf_hash, self._created_seq)
        if len(added) >= _PENDING_DOCUMENTS_MAX:
            self._flush()

    def remove(self, key: str) -> None:
        """Remove a document that was added."""
        if key in self.unfit:
            del self.unfit[key]
        elif key in self._hidden:
            del self._hidden[key]
        elif self._pending.added.pop(key, None) is None:
            self._pending.removed.append(key)
            if len(self._pending.removed) >= _PENDING_DOCUMENTS_MAX:
                self._flush()

    def root(self) -> bytes | None:
        """The Merkle root; None while the content of any added document is erased or withheld."""
        if self._hidden:
            return None
        self._flush()
        return self._tree.root()

    def check(self, root: str, what: str) -> bool:
        """Raise Mismatch unless the tree has this `root`, in hex.

        Returns False without comparing if a document's content is erased or withheld.
        """
        if not self._hidden:
            self._flush(root, what)
        return not self._hidden

    @cached_property
    def _tree(self) -> Tree:
        return ReplayedTree(self._new_rows)

    def _flush(self, root: str | None = None, what: str = "") -> None:
        changes, self._pending = self._pending, TreeChanges()
        self._apply(changes, root, what)

    def _apply(self, changes: TreeChanges, root: str | None, what: str) -> None:
        self._tree.change(changes)
        if root is not None and (expected := self._tree.root().hex()) != root:
            raise Mismatch(what, expected=expected, found=root)


NewReplay: TypeAlias = Callable[[int], IndexReplay]
"""A factory for an IndexReplay, given the number of the block that created the index."""
