"""Entries of tables in the catalogue, and the changes that lead from one to the next."""

from __future__ import annotations

from typing import Literal, NamedTuple

import msgspec

from stele.format.hold import Hold
from stele.format.signed_write import ApprovalRule, Approvals, Signature
from stele.verify.errors import Malformed, Unapproved


class Retention(msgspec.Struct, frozen=True):
    """The days for which a table keeps contents, and after which it erases them."""

    keep_days: int
    erase_after_days: int | None = None


class Index(msgspec.Struct, frozen=True):
    """The definition of an index."""

    name: str
    created_seq: int
    fields: tuple[str, ...]
    unique: bool


class TableEntry(msgspec.Struct, frozen=True):
    """A table's document in the catalogue."""

    name: str
    state: Literal["active", "dropped"]
    created_seq: int | None = None
    undropped_seq: int | None = None
    indexes: tuple[Index, ...] = ()
    retention: Retention | None = None
    approvals: Approvals | None = None
    holds: tuple[Hold, ...] = ()
    released_by: tuple[Signature, ...] = ()
    released_in: str | None = None

    @property
    def is_creation(self) -> bool:
        """Whether the revision creates a table, and so gives the name a new id."""
        return self.state == "active" and self.created_seq is None

    @property
    def rules(self) -> tuple[ApprovalRule, ...]:
        return () if self.approvals is None else self.approvals.rules

    @property
    def live_indexes(self) -> tuple[Index, ...]:
        """The indexes that exist. The revision that drops a table still lists those that end with it."""
        return self.indexes if self.state == "active" else ()

    @property
    def has_own_holds(self) -> bool:
        """Whether a hold is on this table, and not on a former one with its name."""
        return any(each.table_id is None for each in self.holds)


class Table(NamedTuple):
    """The newest table with a name."""

    id: str
    entry: TableEntry


_decode_entry = msgspec.json.Decoder(TableEntry).decode


def parse_table(name: str, payload: bytes, seq: int, prev_seq: int | None) -> Table:
    """Decode a revision of the catalogue in block `seq`. Raises VerificationError."""
    try:
        entry = _decode_entry(payload)
    except msgspec.MsgspecError as error:
        raise Malformed(f"block {seq}: entry of table {name!r}: {error}") from None
    return table_of(name, entry, seq, prev_seq)


def table_of(name: str, entry: TableEntry, seq: int, prev_seq: int | None) -> Table:
    """The table of an entry, with the checks that need no earlier entry. Raises VerificationError.

    The id has the block that created the table. The entry states that block unless it is its own or, for a
    dropped table, that of the previous revision (docs/adr/0002-table-ids.md).
    """
    where = f"block {seq}: entry of table {name!r} in the catalogue"
    if entry.name != name:
        raise Malformed(f"{where}: name", expected=name, found=entry.name)
    if entry.is_creation:
        if entry != TableEntry(name, "active", holds=entry.holds) or entry.has_own_holds:
            raise Malformed(f"{where}: a new table must have no indexes, retention, holds or approval rules")
        return Table(f"{name}@{seq}", entry)
    created_seq = prev_seq if entry.created_seq is None else entry.created_seq
    if prev_seq is None or created_seq is None or not 0 < created_seq <= prev_seq:
        raise Malformed(f"{where}: no earlier revision has created the table", found=created_seq)
    if entry.state == "dropped" and entry.rules:
        raise Unapproved(f"block {seq}: table {name}@{created_seq} was dropped with its approval rules")
    return Table(f"{name}@{created_seq}", entry)


def check_change(before: Table, after: Table, seq: int) -> None:
    """Check that block `seq` makes at most one change that a node may make, apart from its signatures.

    Raises VerificationError.
    """
    old, new = before.entry, after.entry
    where = f"block {seq}: table {before.id}"
    if new.is_creation:
        if old.state == "active":
            raise Unapproved(f"{where} was replaced by {after.id} without being dropped")
        if new.holds != old.holds:
            raise Unapproved(f"{where} was replaced by {after.id}, which does not have the same holds")
        return
    if after.id != before.id:
        raise Malformed(f"{where}: id in its next entry", expected=before.id, found=after.id)
    is_dropped = (old.state, new.state) == ("active", "dropped")
    is_restored = (old.state, new.state) == ("dropped", "active")
    undropped_seq = seq if is_restored else old.undropped_seq
    if new.undropped_seq != undropped_seq:
        raise Malformed(f"{where}: undropped_seq", expected=undropped_seq, found=new.undropped_seq)
    changes = [
        *["state"] * (new.state != old.state),
        *["retention"] * (new.retention != old.retention),
        *["approval rules"] * (new.approvals != old.approvals),
        *_hold_changes(where, old, new, seq),
        *_index_changes(where, old, new, seq),
    ]
    if len(changes) > 1:
        raise Malformed(f"{where}: changes in one revision", expected="one", found=", ".join(changes))
    if is_dropped and old.has_own_holds:
        raise Unapproved(f"{where} was dropped with its holds")
    if old.state == "dropped" and (new.approvals != old.approvals or new.indexes):
        raise Malformed(f"{where} is dropped, and got indexes or approval rules")
    _check_retention(before, new, seq)


def _hold_changes(where: str, old: TableEntry, new: TableEntry, seq: int) -> list[str]:
    placed = [each for each in new.holds if each not in old.holds]
    released = [each for each in old.holds if each not in new.holds]
    left = [each for each in old.holds if each in new.holds]
    if list(new.holds) != left + placed or any(each.id != seq for each in placed):
        raise Malformed(f"{where}: a new hold must come last, and have the number of its block as id")
    if any(each.key is not None and each.prefix is not None for each in placed):
        raise Malformed(f"{where}: a hold names a key or a prefix, not both")
    if (new.released_by and not released) or (new.released_in is not None and not new.released_by):
        raise Malformed(f"{where}: signatures of a release belong to the revision that releases a hold")
    return [f"hold {each.id}" for each in released + placed]


def _index_changes(where: str, old: TableEntry, new: TableEntry, seq: int) -> list[str]:
    created = [each for each in new.indexes if each not in old.live_indexes]
    dropped = [each for each in old.live_indexes if each not in new.indexes]
    is_ambiguous = len({each.name for each in new.indexes}) != len(new.indexes)
    if is_ambiguous or any(each.created_seq != seq for each in created):
        raise Malformed(f"{where}: a new index must have a name of its own, and the number of its block")
    return [f"index {each.name}" for each in dropped + created]


def _check_retention(before: Table, new: TableEntry, seq: int) -> None:
    was, now = before.entry.retention or Retention(0), new.retention or Retention(0)
    if now.keep_days < was.keep_days:
        raise Unapproved(
            f"block {seq} shortens the retention of {before.id} from {was.keep_days} to {now.keep_days} days"
        )
    expires_sooner = now.erase_after_days is not None and (
        was.erase_after_days is None or now.erase_after_days < was.erase_after_days
    )
    # An expiry needs no approvals, so it would bypass the rule.
    if expires_sooner and any(each.operation == "erase" for each in new.rules):
        raise Unapproved(
            f"block {seq} lets contents of {before.id} expire sooner, and erasing them needs approvals"
        )
