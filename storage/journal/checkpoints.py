"""Permanent storage for signed checkpoints, their cosignatures, and evidence of conflicting checkpoints.

They belong to the node: apply neither reads nor writes them. A checkpoint's row is written and synced before
any signature over it leaves the node (docs/internals/decisions.md).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from itertools import groupby, islice
from typing import NamedTuple

from storage import keys, rows
from storage.database.disk import Disk

_RECENT_MAX = 16_384
"""The number of the newest cosignatures whose checkpoints `cosigned_since` remembers."""


class Cosignature(NamedTuple):
    """One key's signature line on the checkpoint of ledger `number` at a journal length of `size` blocks."""

    number: int
    size: int
    key_id: bytes
    name: str
    line: str


class Contradiction(NamedTuple):
    """A valid cosignature whose root hash for `size` blocks differs from ours. Kept for ever as evidence."""

    number: int
    size: int
    key_id: bytes
    name: str
    root: bytes
    line: str


class CheckpointRows:
    """Stores checkpoints, cosignatures and conflicting cosignatures. Raises `StorageFailed`.

    Methods identify a ledger by its number (LedgerInfo.number).
    """

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._recent: deque[tuple[int, int]] = deque(maxlen=_RECENT_MAX)
        self.cosignatures_kept = 0
        """The number of cosignatures that were stored since the store was opened."""

    def keep(self, checkpoints: Iterable[tuple[int, int, str]], *, sync: bool = True) -> None:
        """Stores checkpoints, each as (number, size, note signed by the log).

        They are on disk when this returns or, without `sync`, once the store is synced.
        """
        batch = self._disk.batch()
        for number, size, note in checkpoints:
            batch.put(keys.checkpoint(number, size), note.encode())
        self._disk.write(batch, sync=sync)

    def note(self, number: int, size: int) -> str | None:
        """The checkpoint that was signed for `size`, if one was."""
        note = self._disk.get(keys.checkpoint(number, size))
        return None if note is None else note.decode()

    def listed(self, number: int, from_size: int, limit: int) -> list[tuple[int, str]]:
        """(size, note) of up to `limit` checkpoints from `from_size` on, smallest first."""
        found: list[tuple[int, str]] = []
        end = keys.end_of(keys.of_ledger(b"K", number))
        for key, value in self._disk.scan(keys.checkpoint(number, from_size), end):
            if len(found) >= limit:
                break
            found.append((keys.size_of(key), value.decode()))
        return found

    def newest_first(self, number: int) -> Iterator[str]:
        """All checkpoints of a ledger, each with its cosignatures. Reads only as much as is iterated over."""
        for size, note in self.descending(number):
            yield note + "".join(each.line for each in self.cosignatures(number, size))

    def descending(self, number: int) -> Iterator[tuple[int, str]]:
        """(size, note) of all checkpoints of a ledger, largest first."""
        start = keys.of_ledger(b"K", number)
        row = self._disk.last(start, keys.end_of(start))
        while row is not None:
            yield keys.size_of(row[0]), row[1].decode()
            row = self._disk.last(start, row[0])

    def keep_cosignatures(self, cosignatures: Iterable[Cosignature]) -> None:
        """Stores cosignatures without a sync: lost ones are made or requested again."""
        batch = self._disk.batch()
        for each in cosignatures:
            key = keys.cosignature(each.number, each.size, each.key_id, each.name)
            batch.put(key, each.line.encode())
            self._recent.append((each.number, each.size))
            self.cosignatures_kept += 1
        self._disk.write(batch)

    def cosigned_since(self, kept: int) -> set[tuple[int, int]] | None:
        """(number, size) of the checkpoints cosigned since `cosignatures_kept` was `kept`, if known."""
        count = self.cosignatures_kept - kept
        return set(islice(reversed(self._recent), count)) if 0 <= count <= len(self._recent) else None

    def cosignatures(self, number: int, size: int) -> list[Cosignature]:
        """The stored cosignatures of the checkpoint of `size` blocks, sorted by cosigner name."""
        prefix = keys.cosignatures_of(number, size)
        return _in_order(number, size, self._disk.scan(prefix, keys.end_of(prefix)))

    def cosigned(self, number: int, from_size: int) -> Iterator[tuple[int, list[Cosignature]]]:
        """Yield (size, cosignatures by name) of cosigned checkpoints from `from_size` upwards.

        Reads only as much as is iterated over.
        """
        end = keys.end_of(keys.of_ledger(b"Q", number))
        found = self._disk.scan(keys.cosignatures_of(number, from_size), end)
        for size, of_size in groupby(found, key=lambda row: keys.size_of(row[0])):
            yield size, _in_order(number, size, of_size)

    def last_cosigned_by(self, number: int, name: str) -> int:
        """The size of the newest checkpoint that a cosigner has signed; 0 for none."""
        start = keys.of_ledger(b"Q", number)
        row = self._disk.last(start, keys.end_of(start))
        while row is not None and keys.cosigner_of(row[0])[1] != name:
            row = self._disk.last(start, row[0])
        return 0 if row is None else keys.size_of(row[0])

    def has_cosignature(self, number: int, size: int, key_id: bytes, name: str) -> bool:
        return self._disk.get(keys.cosignature(number, size, key_id, name)) is not None

    def keep_contradiction(self, found: Contradiction) -> None:
        """Durably stores a cosignature on a conflicting root hash; one per journal size and signing key."""
        batch = self._disk.batch()
        key = keys.contradiction(found.number, found.size, found.key_id, found.name)
        batch.put(key, found.root + found.line.encode())
        self._disk.write(batch, sync=True)

    def contradictions(self, number: int, limit: int) -> list[Contradiction]:
        """Up to `limit` stored cosignatures over roots other than the journal's, smallest size first."""
        prefix = keys.of_ledger(b"V", number)
        found: list[Contradiction] = []
        for key, value in self._disk.scan(prefix, keys.end_of(prefix)):
            if len(found) >= limit:
                break
            key_id, name = keys.cosigner_of(key)
            root, line = value[: rows.ROOT_SIZE_BYTES], value[rows.ROOT_SIZE_BYTES :].decode()
            found.append(Contradiction(number, keys.size_of(key), key_id, name, root, line))
        return found

    def name_was_used(self, ledger: str) -> bool:
        """Whether a ledger of this name was deleted, so a new ledger's checkpoints need another log name."""
        return self._disk.get(keys.dropped_ledger(ledger)) is not None

    def cosigner_keys(self) -> str | None:
        """The verifier keys, a line each, that this node cosigns with; None before it has any."""
        stored = self._disk.get(keys.COSIGNER)
        return None if stored is None else stored.decode()

    def forget_cosigner_keys(self) -> None:
        """Deletes the recorded verifier keys of this node, before another node takes over the data.

        That node makes its own keys.
        """
        batch = self._disk.batch()
        batch.delete(keys.COSIGNER)
        self._disk.write(batch, sync=True)

    def keep_cosigner_keys(self, verifier_keys: str) -> None:
        """Stores and syncs the verifier keys that this node cosigns with."""
        batch = self._disk.batch()
        batch.put(keys.COSIGNER, verifier_keys.encode())
        self._disk.write(batch, sync=True)


def _in_order(number: int, size: int, found: Iterable[tuple[bytes, bytes]]) -> list[Cosignature]:
    """Decode the cosignature rows of ledger `number`'s checkpoint at `size`, sorted by cosigner name."""
    read = [Cosignature(number, size, *keys.cosigner_of(key), line.decode()) for key, line in found]
    return sorted(read, key=lambda each: (each.name, each.key_id))
