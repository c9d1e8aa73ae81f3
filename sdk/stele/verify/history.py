"""Track every document's revisions through a journal."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from stele.format.names import make_table_id, match_table_id
from stele.verify.catalogue import CATALOGUE as CATALOGUE
from stele.verify.errors import BrokenChain
from stele.verify.replaced_puts import ReplacedPuts
from stele.verify.shape import Erasure, Leaf
from stele.verify.store import Map, Store

_Newest = tuple[int, int, int | None]
"""The version and block of a key's newest revision, and its time if it is a put."""


class History:
    """Checks that a key's versions are consecutive, and remembers when they were put.

    `prev_seq` must name the previous one's block.
    """

    def __init__(
        self, first_seq: int, replaced: ReplacedPuts | None = None, store: Store | None = None
    ) -> None:
        self._first_seq = first_seq
        self.store = store or Store()
        self._newest: dict[str, Map[str, _Newest]] = {}
        for table in self.store.names("keys/"):
            self._keys_of(table)
        self.replaced = replaced or ReplacedPuts(self.store)
        self._tables = {CATALOGUE}

    @property
    def keys(self) -> int:
        """The number of keys written so far."""
        return sum(len(keys) for keys in self._newest.values())

    @property
    def tables(self) -> list[str]:
        """The ids of all tables that have ever existed."""
        return sorted(self._tables)

    def newest(self) -> Iterator[tuple[str, str, int, int, int | None]]:
        """(table id, key, version, block, time if it is a put) of the newest revision of every key."""
        for table, keys in self._newest.items():
            for key, found in keys.items():
                yield table, key, *found

    def has_keys(self, table: str) -> bool:
        return table in self._newest

    def newest_seq(self, table: str, key: str) -> int:
        """The block of the newest revision of a key that was written."""
        return self._newest[table][key][1]

    def newest_put(self, table: str, key: str) -> tuple[int, int] | None:
        """The version and block of a key's newest revision; None unless it is a put."""
        if (found := self._find(table, key)) is None:
            return None
        version, seq, put_at_us = found
        return None if put_at_us is None else (version, seq)

    def newest_puts(self, table: str) -> Iterator[tuple[str, int]]:
        """The keys of a table whose newest revision is a put, each with its block."""
        for key, found in self._newest[table].items() if table in self._newest else ():
            _, seq, put_at_us = found
            if put_at_us is not None:
                yield key, seq

    def restore(self, tables: Iterable[str]) -> None:
        """Load the known tables from a saved verification. Load document keys with `restore_key`."""
        self._tables.update(tables)

    def restore_key(self, table: str, key: str, version: int, seq: int, put_at_us: int | None) -> None:
        self._keys_of(table)[key] = version, seq, put_at_us

    def _keys_of(self, table: str) -> Map[str, _Newest]:
        if table not in self._newest:
            self._newest[table] = Map(self.store, f"keys/{table}", str, tuple[int, int, int | None])
        return self._newest[table]

    def _find(self, table: str, key: str) -> _Newest | None:
        return self._newest[table].find(key) if table in self._newest else None

    def append(self, leaf: Leaf, seq: int, at_us: int) -> None:
        """Check and record the next revision, which is in block `seq`. Raises BrokenChain."""
        if leaf.table == CATALOGUE:
            self._tables.add(make_table_id(leaf.key, seq))
        keys = self._newest.get(leaf.table)
        if keys is None:
            self._check_table(leaf.table, seq)
            keys = self._keys_of(leaf.table)
        before = keys.swap(leaf.key, (leaf.version, seq, at_us if leaf.op == "put" else None))
        if before is None:
            self._check_first(leaf, seq)
        else:
            version, prev_seq, put_at_us = before
            if leaf.version != version + 1:
                raise BrokenChain(_where(leaf, seq, "version"), expected=version + 1, found=leaf.version)
            if leaf.prev_seq != prev_seq:
                raise BrokenChain(_where(leaf, seq, "prev_seq"), expected=prev_seq, found=leaf.prev_seq)
            if put_at_us is not None:
                self.replaced.add((leaf.table, leaf.key, version, put_at_us))

    def erased_put_at_us(self, erasure: Erasure, seq: int) -> int | None:
        """The latest time of the puts that block `seq` erases; None if none of them was read.

        Raises BrokenChain if it names a version that was never written.
        """
        found = self._find(erasure.table, erasure.key)
        if found is None and self._first_seq:
            return None  # It may have been written before the first block of the export.
        newest, _, put_at_us = (-1, 0, None) if found is None else found
        named = erasure.versions[-1][1]
        if named > newest:
            raise BrokenChain(
                f"block {seq} erases version {named} of {erasure.key!r} in {erasure.table}, which was "
                "written by no block"
            )
        # After a correction of time, an older version can have the later time.
        times = [self.replaced.latest_at_us(erasure.table, erasure.key, *each) for each in erasure.versions]
        if named == newest:
            times.append(put_at_us)
        return max((each for each in times if each is not None), default=None)

    def _check_table(self, table: str, seq: int) -> None:
        """Check that a table was created by a block.

        Its id names that block, which must have its catalogue entry.
        """
        if table in self._tables:
            return
        created = match_table_id(table)
        if created is not None and int(created[2]) < self._first_seq:
            return  # Created before the first block of the export.
        raise BrokenChain(f"block {seq}: table {table[:96]!r} was created by no block")

    def _check_first(self, leaf: Leaf, seq: int) -> None:
        """Check that a key's first revision is version 0. Skipped if earlier blocks were left out."""
        if leaf.version != 0 and (leaf.prev_seq is None or leaf.prev_seq >= self._first_seq):
            raise BrokenChain(_where(leaf, seq, "version"), expected=0, found=leaf.version)


def _where(leaf: Leaf, seq: int, what: str) -> str:
    return f"block {seq}: {what} of {leaf.key!r} in {leaf.table}"
