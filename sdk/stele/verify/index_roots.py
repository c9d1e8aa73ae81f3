"""Check the roots of provable indexes against the documents, at every seal of a whole journal."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple, TypeAlias

import msgspec

from stele.rules.provable import Provable, RootDocument, provable_of, root_key
from stele.rules.system import kind_of_id
from stele.rules.table import IndexDefinition, Table
from stele.verify import shape
from stele.verify.catalogue import rules_checked
from stele.verify.errors import Incomplete, Malformed, Mismatch
from stele.verify.history import History
from stele.verify.index_replay import Content, IndexReplay, NewReplay, NewRows
from stele.verify.store import Map

Contents: TypeAlias = Callable[[str], Iterable[tuple[str, Content | None]]]
"""A function from a table id to (key, content) of its undeleted documents; None for unavailable content."""

_root_decoder = msgspec.json.Decoder(RootDocument)


class RootCounts(NamedTuple):
    """How many index roots in the journal were recomputed from the documents, and how many were not.

    A root is not recomputed if it, or a content that it covers, is erased or withheld. Nor is it if it covers
    documents written before the index was created, and the journal cannot be read a second time.
    """

    recomputed: int = 0
    not_recomputed: int = 0


NO_ROOTS = RootCounts()


class SavedRoots(msgspec.Struct, frozen=True, array_like=True):
    """The state needed to resume `IndexRoots`. It omits the trees, which contain values of documents."""

    counts: RootCounts
    documents: dict[str, dict[str, RootDocument | None]]
    erased: dict[str, set[str]]


class RootRevision(NamedTuple):
    """The leaf and salt that tie an index's root document to the state map."""

    leaf: shape.Leaf
    salt: bytes


@dataclass(slots=True)
class TrackedIndex:
    """A provable index, as far as the journal has been read."""

    table_id: str
    definition: IndexDefinition
    provable: Provable
    replay: IndexReplay | None = None
    """The index's recomputed Merkle tree. None until the first check if the table already had documents."""
    has_root: bool = False
    root: RootDocument | None = None
    """The index's root document as of the last seal; None if it is withheld."""
    root_revision: RootRevision | None = None
    differences: int = 0
    """The number of entries that the index has gained or lost since the last seal block."""

    def __str__(self) -> str:
        return f"index {self.definition.name!r} of {self.table_id}"


class IndexRoots:
    """Checks the index Merkle roots that a journal records. All methods raise VerificationError."""

    def __init__(self, history: History, new_rows: NewRows, new_replay: NewReplay | None = None) -> None:
        self._history = history
        self._new_replay = new_replay or partial(IndexReplay, new_rows=new_rows)
        self._sealed_seq = 0
        self._indexes: dict[str, list[TrackedIndex]] = {}
        self._documents: dict[str, dict[str, RootDocument | None]] = {}
        """The documents that record index roots, by table id and key; None if the content is not shown."""
        self._rewritten: dict[str, RootRevision | None] = {}
        """By key, the revisions that have recorded a new index root since the last seal; None if withheld."""
        self._erased: dict[str, Map[str, bool]] = {}
        """By table id, the keys whose newest revision is an erased put. Any table may get an index later."""
        self.tables: set[str] = set()
        """The ids of the tables whose revisions `append` needs."""
        self.counts = NO_ROOTS
        for table_id in history.store.names("erased/"):
            self._erased_in(table_id)

    def saved(self, *, with_keys: bool = True) -> SavedRoots:
        """Return the state needed to resume checking index roots. Call it just after a seal.

        `with_keys` includes the keys of erased documents, which the page store also has.
        """
        erased = {table_id: set(keys) for table_id, keys in self._erased.items() if with_keys}
        return SavedRoots(self.counts, self._documents, erased)

    def restore(self, saved: SavedRoots, tables: Iterable[Table], seq: int) -> None:
        """Resume checking index roots from the state saved at seal block `seq`. Restore `History` first."""
        self.counts, self._documents = saved.counts, saved.documents
        for table_id, keys in saved.erased.items():
            self._erased_in(table_id).update(dict.fromkeys(keys, True))
        for table in tables:
            self.change_table(table, seq)
        for index in self.tracked():
            documents, key = self._place(index)
            index.has_root, index.root = key in documents, documents.get(key)

    def change_table(self, table: Table, seq: int) -> None:
        """Update the tracked indexes to match the table definition that block `seq` has written."""
        if kind_of_id(table.id, table) == "roots":
            self._documents.setdefault(table.id, {})
            self.tables.add(table.id)
        known = {each.definition: each for each in self._indexes.pop(table.id, ())}
        for definition in table.entry.live_indexes:
            if not definition.provable:
                continue
            with rules_checked(f"block {seq}: table {table.id}"):
                provable = provable_of(definition, table.entry.declaration)
            index = known.get(definition) or TrackedIndex(table.id, definition, provable)
            index.provable = provable
            if definition.roots not in self._documents:
                raise Malformed(f"block {seq}: {index} names {definition.roots!r}, not a roots table")
            if not self._history.has_keys(table.id):
                index.replay = self._empty_replay(definition.created_seq)
            self._indexes.setdefault(table.id, []).append(index)
            self.tables.add(table.id)

    def append(self, leaf: shape.Leaf, seq: int, content: Content | None) -> None:
        """Apply a revision to its table's indexes or, if the revision stores an index root, keep that root.

        Call it for revisions of `self.tables`, before `History.append`.
        """
        if leaf.table in self._documents:
            self._write_root(leaf, seq, content)
            return
        if leaf.key in self._erased.get(leaf.table, ()):
            del self._erased[leaf.table][leaf.key]
        # `History.append` refuses version 0 of a key that exists.
        elif leaf.version and (replaced := self._history.newest_put(leaf.table, leaf.key)) is not None:
            self._remove(leaf.table, leaf.key, replaced[1])
        if leaf.op == "put":
            for index in self._indexes.get(leaf.table, ()):
                index.differences += 1
                if index.replay is not None:
                    index.replay.add(index.provable, leaf.key, content)

    def erase(self, erasure: shape.Erasure, seq: int) -> None:
        """Remove a document from its table's indexes if its newest revision is erased.

        `History` must have accepted the erasure.
        """
        if erasure.table in self._documents:
            raise Malformed(f"block {seq} erases a root in {erasure.table}")
        newest = self._history.newest_put(erasure.table, erasure.key)
        if newest is None or newest[0] != erasure.versions[-1][1]:
            return
        if not self._erased_in(erasure.table).swap(erasure.key, True):
            self._remove(erasure.table, erasure.key, newest[1])

    def seal(self, seq: int, contents: Contents) -> None:
        """Check index roots at seal block `seq`. Raises for a wrong, stale, missing or orphaned root."""
        self._sealed_seq = seq
        owned = {(each.definition.roots, root_key(each.definition)) for each in self.tracked()}
        for table_id, documents in self._documents.items():
            for key in documents:
                if (table_id, key) not in owned:
                    raise Mismatch(f"block {seq}: the root {key!r} in {table_id} belongs to no index")
        for index in self.tracked():
            documents, key = self._place(index)
            if key in documents:
                self._check(index, documents[key], seq, contents)
            elif index.has_root:
                raise Incomplete(f"block {seq}: the root of {index} was deleted")
            index.differences = 0
        self._rewritten.clear()

    def _erased_in(self, table_id: str) -> Map[str, bool]:
        if table_id not in self._erased:
            self._erased[table_id] = Map(self._history.store, f"erased/{table_id}", str, bool)
            self.tables.add(table_id)
        return self._erased[table_id]

    def _empty_replay(self, created_seq: int) -> IndexReplay:
        replay = self._new_replay(created_seq)
        replay.keep_in(self._history.store.scratch)
        return replay

    def tracked(self) -> Iterator[TrackedIndex]:
        """The provable indexes that exist now."""
        return (index for indexes in self._indexes.values() for index in indexes)

    def _place(self, index: TrackedIndex) -> tuple[dict[str, RootDocument | None], str]:
        return self._documents[index.definition.roots or ""], root_key(index.definition)

    def _write_root(self, leaf: shape.Leaf, seq: int, content: Content | None) -> None:
        documents, where = self._documents[leaf.table], f"block {seq}: root {leaf.key!r}"
        if leaf.op == "delete":
            documents.pop(leaf.key, None)
            return
        documents[leaf.key] = None if content is None else shape.decode(_root_decoder, content.payload, where)
        self._rewritten[leaf.key] = None if content is None else RootRevision(leaf, content.salt)

    def _remove(self, table_id: str, key: str, put_seq: int) -> None:
        for index in self._indexes.get(table_id, ()):
            index.differences += 1 if put_seq < self._sealed_seq else -1
            if index.replay is not None:
                index.replay.remove(key)

    def _check(self, index: TrackedIndex, root: RootDocument | None, seq: int, contents: Contents) -> None:
        is_rewritten = root_key(index.definition) in self._rewritten
        is_same = root is not None and index.root is not None and root.root == index.root.root
        # Every revision has its own tag, so this needs no contents.
        if index.has_root and index.differences and (is_same or not is_rewritten):
            raise Mismatch(f"block {seq}: the root of {index} is stale: the table has changed")
        erased = len(self._erased.get(index.table_id, ()))
        if root is not None and root.erased != erased:
            raise Mismatch(f"block {seq}: erased documents of {index}", expected=erased, found=root.erased)
        index.has_root, index.root = True, root
        if not is_rewritten:
            return
        index.root_revision = self._rewritten[root_key(index.definition)]
        recomputed, not_recomputed = self.counts
        what = f"block {seq}: root of {index}"
        if root is not None and self._replay(index, seq, contents).check(root.root, what):
            self.counts = RootCounts(recomputed + 1, not_recomputed)
        else:
            self.counts = RootCounts(recomputed, not_recomputed + 1)

    def _replay(self, index: TrackedIndex, seq: int, contents: Contents) -> IndexReplay:
        replay = index.replay
        if replay is None or replay.needs_rebuild:
            replay = index.replay = self._empty_replay(index.definition.created_seq)
            erased = self._erased.get(index.table_id, ())
            for key, content in contents(index.table_id):
                if key not in erased:
                    replay.add(index.provable, key, content)
        if replay.unfit:
            raise Mismatch(f"block {seq}: {index} has a root, but cannot hold {min(replay.unfit)!r}")
        return replay
