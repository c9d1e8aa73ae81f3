"""Keep the trees of provable indexes from one audit to the next.

A saved tree is used only if it has the root that the signed state map records. A tree that lacks contents
cannot have that root. Only the keys of those documents are then kept, and the tree is built again from the
copy when the last of them has left the index.

So an audit reads an indexed table from the copy again only if it has no complete tree: once for a new index,
after a run of version 0.6.0, or after a run that ended while contents of the table were missing.
"""

from __future__ import annotations

from hashlib import sha256

from stele.audit.state_file import SavedTree, StateFile
from stele.audit.stored_tree import ResumedTree, StoredTree
from stele.rules.provable import RootDocument, root_key
from stele.rules.table import IndexDefinition
from stele.verify import shape
from stele.verify.chain import Chain
from stele.verify.index_replay import IndexReplay, TreeChanges
from stele.verify.index_roots import RootRevision
from stele.verify.merkle import leaf_hash
from stele.verify.state_replay import StateReplay
from stele.verify.store import Map, StateDamaged, Store


class _SavedReplay(IndexReplay):
    """A replay whose tree is in the state file. Without a tree, it only tracks missing contents."""

    def __init__(
        self, created_seq: int, number: int, hidden: Map[str, bool], tree: StoredTree | None
    ) -> None:
        self.number, self._saved_hidden, self._stored = number, hidden, tree
        super().__init__(created_seq, dict)
        if tree is not None:
            self._tree = tree

    def keep_in(self, store: Store) -> None:
        super().keep_in(store)
        self._hidden = self._saved_hidden

    @property
    def needs_rebuild(self) -> bool:
        return self._stored is None and not self._hidden

    def save(self) -> None:
        if self._stored is not None and not self._hidden:
            self._flush()
            self._stored.flush()

    def _apply(self, changes: TreeChanges, root: str | None, what: str) -> None:
        if self._stored is not None:
            super()._apply(changes, root, what)


class SavedTrees:
    """The numbered trees in a state file. Methods raise StateDamaged and other OSErrors."""

    def __init__(self, file: StateFile, store: Store, saved: list[SavedTree]) -> None:
        self._file, self._store = file, store
        self._saved = saved
        self._numbers = {each.number for each in saved}
        self._tree_budget_bytes = store.budget_bytes // 16

    def new_replay(self, created_seq: int) -> IndexReplay:
        number = max(self._numbers, default=0) + 1
        self._numbers.add(number)
        return _SavedReplay(created_seq, number, self._hidden(number), self._tree(number))

    def restore(self, chain: Chain) -> None:
        """Open the saved trees for the indexes of a chain, just after `take_up` or `save`."""
        if chain.indexes is None or chain.state is None:
            return
        by_index = {(each.table_id, each.created_seq): each for each in self._saved}
        for index in chain.indexes.tracked():
            saved = by_index.get((index.table_id, index.definition.created_seq))
            if saved is None or saved.revision is None or index.root is None:
                continue
            _check_signed(index.definition, index.root, saved.revision, chain.state)
            hidden, tree = self._hidden(saved.number), None
            if hidden and index.replay is not None:
                continue  # This run can still complete its own tree.
            if hidden:
                self._tree(saved.number).delete()
            else:
                fields = len(index.definition.fields)
                tree = ResumedTree(self._file, saved.number, self._tree_budget_bytes, index.root.root, fields)
            index.root_revision = saved.revision
            index.replay = _SavedReplay(saved.created_seq, saved.number, hidden, tree)
            index.replay.keep_in(self._store.scratch)

    def save(self, chain: Chain) -> list[SavedTree]:
        """Write the trees that `chain` uses, and delete all others. Call it just after a seal."""
        saved = []
        for index in chain.indexes.tracked() if chain.indexes else ():
            if isinstance(replay := index.replay, _SavedReplay):
                replay.save()
                created_seq = index.definition.created_seq
                saved.append(SavedTree(index.table_id, created_seq, replay.number, index.root_revision))
        for number in self._numbers - {each.number for each in saved}:
            self._tree(number).delete()
            self._store.drop_map(f"hidden/{number}")
            self._numbers.remove(number)
        self._saved = saved
        return saved

    def _tree(self, number: int) -> StoredTree:
        return StoredTree(self._file, number, self._tree_budget_bytes)

    def _hidden(self, number: int) -> Map[str, bool]:
        return Map(self._store, f"hidden/{number}", str, bool)


def _check_signed(
    definition: IndexDefinition, root: RootDocument, revision: RootRevision, state: StateReplay
) -> None:
    """Raise StateDamaged unless the state map has `root` as the newest root of the index."""
    row = state.checked_row(definition.roots or "", root_key(definition))
    is_newest = row is not None and row.leaf_hash == leaf_hash(shape.canonical(revision.leaf))
    if not is_newest or sha256(revision.salt + root.encode()).hexdigest() != revision.leaf.commitment:
        raise StateDamaged("the saved root of a provable index contradicts the state root")
