"""Turn the store received with a snapshot into this node's log (thesis section 5.3)."""

from __future__ import annotations

from consensus import membership_history
from consensus.errors import InvariantBroken, LogCorrupt
from consensus.log import record
from consensus.log.record import RecordCorrupt
from consensus.log.rows import OWN_ROWS, bounds_row, entry_key, membership_row
from consensus.log.store import LogStore
from consensus.membership import MembershipInvalid
from consensus.raft.snapshot import Snapshot

_EVERYTHING = (b"", b"\xff")


def replace_log(received: LogStore, target: LogStore, own: LogStore, snapshot: Snapshot) -> None:
    """Reduce `target` to a log of one entry, the last of `received`; atomic and synced.

    Term, vote and incarnation come from `own`, the current log store, which must not change any more. Raises
    LogCorrupt when the snapshot lacks its last entry, and InvariantBroken when `own` has no term: a node
    adopts the sender's term before it receives a snapshot.
    """
    kept = [(key, row) for key in OWN_ROWS if (row := own.get(key)) is not None]
    if not kept:
        raise InvariantBroken("a snapshot came to a node that has never seen a term")
    entry = _last_entry(received, snapshot)
    bounds = bounds_row(snapshot.index, snapshot.index, snapshot.term)
    target.write([entry, bounds, *_membership_of(snapshot), *kept], [_EVERYTHING])
    target.sync()


def _membership_of(snapshot: Snapshot) -> list[tuple[bytes, bytes]]:
    """The snapshot's membership as one (key, value) row, or no rows if it has none. Raises LogCorrupt."""
    if not snapshot.membership:
        return []
    try:
        return [membership_row(membership_history.decode(snapshot.membership))]
    except MembershipInvalid as error:
        raise LogCorrupt(f"the snapshot of entry {snapshot.index} came with {error}") from error


def _last_entry(received: LogStore, snapshot: Snapshot) -> tuple[bytes, bytes]:
    """The key and checked record of the snapshot's last log entry. Raises LogCorrupt."""
    index, term = snapshot.index, snapshot.term
    row = received.get(entry_key(index, term))
    if row is None:
        raise LogCorrupt(f"the snapshot of entry {index}, term {term}, came without that entry", index)
    try:
        header = record.check(row)
    except RecordCorrupt as error:
        raise LogCorrupt(f"the snapshot's last entry is corrupt: {error}", index) from error
    if header[:2] != (index, term):
        raise LogCorrupt(f"the snapshot's last entry has the index {header}", index)
    return entry_key(index, term), row
