"""Saved progress of the search for expired documents in the journal (storage/upkeep/expiry_search.py).

A table's cursor lists the journal ranges (`Stretch`) that remain to be searched. Every document with unerased
contents has its newest revision in one of these ranges, whatever the table's rules or the clock say. Every
node keeps its own cursors, and an outdated cursor only costs a longer search.
"""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

import msgspec

from storage import keys, rows
from storage.database.disk import Disk
from storage.errors import InvariantBroken

_ENDLESS_SEQ = 1 << 62


class Wait(NamedTuple):
    """Why the erasure of the documents in a journal range must wait, besides their expiry date.

    `kind` is "new" if the range was not searched yet, "hold" if the legal hold with the id `value` applies,
    "age" if the documents are retained until they are `value` microseconds old, or "refused" if their erasure
    was refused. The next run of expiry changes "refused" to "retried".
    """

    kind: Literal["new", "hold", "age", "refused", "retried"]
    value: int = 0


NEW: Final = Wait("new")
REFUSED: Final = Wait("refused")
_RETRIED: Final = Wait("retried")


class Place(NamedTuple):
    """A position of the expiry search in the journal: a block, and a revision in it.

    If the search paused within that document's history, `older` is the row key suffix at which to resume.
    The revisions newer than that point are already known to be erased.
    """

    seq: int
    leaf_index: int = 0
    older: bytes = b""


class Stretch(msgspec.Struct, array_like=True):
    """The journal from `start` to the end of block `last_seq`."""

    wait: Wait
    start: Place
    last_seq: int


class ExpiryCursor(msgspec.Struct, array_like=True):
    """The journal ranges that remain to be searched for one table's expired documents.

    There is at most one range for each cause of postponed erasure (`Wait`), such as a particular legal hold.
    """

    ledger_id: bytes
    table_id: str
    stretches: list[Stretch]

    @classmethod
    def at(cls, ledger_id: bytes, table_id: str, seq: int) -> ExpiryCursor:
        """A new cursor that has yet to search block `seq` and all later blocks."""
        return cls(ledger_id, table_id, [Stretch(NEW, Place(seq), _ENDLESS_SEQ)])

    def add(self, wait: Wait, start: Place, last_seq: int) -> None:
        """Schedule the journal from `start` to block `last_seq` for another search after `wait`."""
        known = next((each for each in self.stretches if each.wait == wait), None)
        if known is None:
            self.stretches.append(Stretch(wait, start, last_seq))
        else:
            known.start, known.last_seq = min(known.start, start), max(known.last_seq, last_seq)

    def retry(self) -> None:
        """Make the search revisit the documents whose erasure was refused."""
        for each in [each for each in self.stretches if each.wait == REFUSED]:
            self.stretches.remove(each)
            self.add(_RETRIED, each.start, each.last_seq)


def load_cursors(disk: Disk) -> list[ExpiryCursor]:
    """Read the saved positions of the expiry search. Raises InvariantBroken if their row is damaged."""
    row = disk.get(keys.EXPIRY_CURSORS)
    try:
        return [] if row is None else msgspec.msgpack.decode(row, type=list[ExpiryCursor])
    except msgspec.MsgspecError as error:
        raise InvariantBroken(f"the cursors of expiry are unreadable: {error}") from error


def save_cursors(disk: Disk, cursors: list[ExpiryCursor]) -> None:
    """Save the positions of the expiry search, if they have changed.

    Writes become durable in order, so after a power cut no saved position is ahead of a lost erasure.
    """
    row = rows.encode(cursors) if cursors else None
    if row != disk.get(keys.EXPIRY_CURSORS):
        batch = disk.batch()
        if row is None:
            batch.delete(keys.EXPIRY_CURSORS)
        else:
            batch.put(keys.EXPIRY_CURSORS, row)
        disk.write(batch)
