"""The tree of one provable index in an audit's state file."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from stele.audit.state_file import StateFile
from stele.format.index_keys import scalars_size_bytes
from stele.format.index_tree import Bucket, IndexTree, Inner, Node, TreeDamaged, node_of, root_of
from stele.rules.provable import tree_key
from stele.verify.index_replay import TreeChanges
from stele.verify.store import StateDamaged

_OVERHEAD_BYTES = 150
"""Python's memory overhead for each row."""

_TAG_SIZE_BYTES = 32
_CONTRADICTION = "the saved tree of a provable index contradicts its signed root"


class _BufferedRows:
    """One owner's rows in the state file, with a write buffer. Methods raise OSError."""

    def __init__(self, file: StateFile, owner: str, budget_bytes: int) -> None:
        self._file, self._owner, self._budget_bytes = file, owner, budget_bytes
        self.unwritten: dict[str, bytes | None] = {}
        self._size_bytes = 0

    def read(self, key: str) -> bytes:
        return self.unwritten.get(key) or self._file.read_row(self._owner, key)

    def update(self, rows: Mapping[str, bytes | None]) -> None:
        for key, row in rows.items():
            if key in self.unwritten:
                self._size_bytes += len(row or b"") - len(self.unwritten[key] or b"")
            else:
                self._size_bytes += len(row or b"") + len(key) + _OVERHEAD_BYTES
        self.unwritten.update(rows)
        if self._size_bytes > self._budget_bytes:
            self._make_room()

    def _make_room(self) -> None:
        self.flush()

    def flush(self) -> None:
        self._file.write_rows(self._owner, self._taken())

    def _taken(self) -> dict[str, bytes | None]:
        taken, self.unwritten, self._size_bytes = self.unwritten, {}, 0
        return taken

    def delete(self) -> None:
        self._file.delete_rows(self._owner)


class _QueuedRows(_BufferedRows):
    """Rarely read rows with scattered keys. They are sorted into the file only for a read or a save."""

    _has_queue = False

    def read(self, key: str) -> bytes:
        if key not in self.unwritten:
            self._write_queued()
        return super().read(key)

    def _make_room(self) -> None:
        self._file.queue_rows(self._owner, self._taken())
        self._has_queue = True

    def flush(self) -> None:
        if self._has_queue:
            self._make_room()
            self._write_queued()
        super().flush()

    def _write_queued(self) -> None:
        if self._has_queue:
            self._file.write_queued(self._owner)
            self._has_queue = False


class StoredTree:
    """An index's nodes by path, and its tree keys by document key. It starts empty.

    Implements `stele.verify.index_replay.Tree`. Methods raise StateDamaged and other OSErrors.
    """

    def __init__(self, file: StateFile, number: int, budget_bytes: int) -> None:
        self._nodes = _BufferedRows(file, f"n{number}", budget_bytes // 2)
        self._tree_keys = _QueuedRows(file, f"k{number}", budget_bytes // 2)
        self._top: bytes | None = None

    def root(self) -> bytes:
        return root_of(self._top)

    def change(self, changes: TreeChanges) -> None:
        entries: dict[bytes, tuple[int, bytes] | None] = dict.fromkeys(map(self._tree_key, changes.removed))
        tree_keys: dict[str, bytes | None] = dict.fromkeys(changes.removed)
        for key, (place, amount, tag) in changes.added.items():
            entries[place], tree_keys[key] = (int(amount), tag), place
        tree = IndexTree(self._node)
        tree.update(entries)
        changed = tree.take_changed()
        self._top = changed.get("", self._top)
        self._nodes.update(changed)
        self._tree_keys.update(tree_keys)

    def flush(self) -> None:
        self._nodes.flush()
        self._tree_keys.flush()

    def delete(self) -> None:
        """Delete the tree from the file. Do not use it afterwards."""
        self._nodes.delete()
        self._tree_keys.delete()

    def _node(self, path: str) -> bytes | None:
        return self._nodes.read(path) if path else self._top

    def _tree_key(self, key: str) -> bytes:
        return self._tree_keys.read(key)


class ResumedTree(StoredTree):
    """A tree that an earlier run has saved. Each row is checked against the root before it is used."""

    def __init__(self, file: StateFile, number: int, budget_bytes: int, root: str, fields: int) -> None:
        """Open a tree with the signed `root`, in hex, whose index has this number of `fields`."""
        super().__init__(file, number, budget_bytes)
        self._fields = fields
        self._visited: dict[str, bytes | None] = {}
        """The nodes that the current change has read, by path. A parent is read before its children."""
        if root != self.root().hex():
            self._top = self._nodes.read("")
            if _digest(self._top) is None or root != self.root().hex():
                raise StateDamaged(_CONTRADICTION)

    def change(self, changes: TreeChanges) -> None:
        expected = self._entries() + len(changes.added) - len(changes.removed)
        super().change(changes)
        self._visited.clear()
        # A document has one entry, so a tree key that names the document and removed an entry was right.
        if self._entries() != expected:
            raise StateDamaged(_CONTRADICTION)

    def _entries(self) -> int:
        return 0 if self._top is None else node_of(self._top).summary().entries

    def _node(self, path: str) -> bytes | None:
        row = super()._node(path)
        if path and path not in self._nodes.unwritten:
            above = next(path[:end] for end in reversed(range(len(path))) if path[:end] in self._visited)
            parent, digest = node_of(self._visited[above]), _digest(row)
            if not (
                digest and isinstance(parent, Inner) and parent.slots[int(path[-1], 16)].endswith(digest)
            ):
                raise StateDamaged(_CONTRADICTION)
        self._visited[path] = row
        return row

    def _tree_key(self, key: str) -> bytes:
        found = super()._tree_key(key)
        try:
            values = found[: scalars_size_bytes(found, self._fields)]
        except ValueError as error:
            raise StateDamaged(_CONTRADICTION) from error
        if found != tree_key(values, key):
            raise StateDamaged(_CONTRADICTION)
        return found


def _digest(row: bytes | None) -> bytes | None:
    """A node's hash; None if the row is unreadable, or if the hash does not determine all of the row."""
    with suppress(TreeDamaged, ValueError, OverflowError, IndexError):
        node = node_of(row)
        if node == _rebuilt(node):
            return node.summary().hash
    return None


def _rebuilt(node: Node) -> Node:
    """Build a node again from its entries or children."""
    if isinstance(node, Inner):
        inner = Inner(node.prefix, [b""] * 16)
        for digit, child in node.children.items():
            inner.link(digit, child)
        return inner
    bucket = Bucket([], [], [])
    for key, amount, tag in zip(node.keys, node.amounts, node.tags, strict=True):
        # Tag and key are hashed as one string, so the tag's size must fix where the key begins.
        if len(tag) == _TAG_SIZE_BYTES:
            bucket.change(key, (amount, tag))
    return bucket
