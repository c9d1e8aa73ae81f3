"""Checks revisions that this node has not made: those of an import, and those of a snapshot.

Both must be what commands could have written. Deterministic, like all of apply.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Sequence
from typing import Literal

import msgspec

from stele.format.block import Header, leaf_bytes
from stele.format.errors import FormatError
from stele.format.hold import check_recorded
from stele.format.names import check_document_key
from stele.format.signed_write import (
    Signature,
    SignerKey,
    disagreeing,
    encode_signed,
    lacking,
    signers_of,
    write_statement,
)
from storage import limits, rows
from storage.command_versions import HELD_IMPORT_VERSION
from storage.commands import ImportedRevision
from storage.index.definition import check as check_index
from storage.journal.blocks import Leaf, decode_leaf
from storage.ledger_state import (
    CATALOGUE_TABLE,
    CatalogueEntry,
    LedgerState,
    TableState,
)
from storage.retention import Retention, RuleInvalid, check_hold, check_retention, holds_max, holds_on

_decode_entry = msgspec.json.Decoder(CatalogueEntry).decode
_TABLE_NAME = re.compile("[A-Za-z0-9_][A-Za-z0-9_-]{0,127}")

Spend = Callable[[Sequence[Signature]], None]
"""Called before signatures are verified. May raise to limit the work."""


class BlockInvalid(Exception):
    """A block is invalid, or does not follow the last one."""


INVALID = (BlockInvalid, FormatError, RuleInvalid, msgspec.MsgspecError, ValueError)
"""The errors that the checks raise."""


def described(header: Header, leaf: Leaf) -> str:
    """The place of a revision, for messages."""
    return f"block {header.seq}, document {leaf.key!r} of {leaf.table!r}"


def checked_leaf(state: LedgerState, header: Header, encoded: bytes) -> tuple[TableState, Leaf]:
    """Decode a leaf of the next block, and find its table in `state`. Raises one of INVALID."""
    leaf = decode_leaf(encoded)
    name, _, number = leaf.table.partition("@")
    table = state.tables.get(name)
    check_document_key(leaf.key)
    if table is None or str(table.number) != number or not table.active:
        raise BlockInvalid(f"{described(header, leaf)}: there is no such table at that time")
    op: Literal["put", "delete"] = "put" if leaf.op == "put" else "delete"
    signed = b"" if leaf.signed is None else encode_signed(leaf.signed)
    if encoded != leaf_bytes(leaf.table, leaf.key, leaf.version, op, leaf.prev_seq, leaf.commitment, signed):
        raise BlockInvalid(f"{described(header, leaf)}: its leaf is not in canonical form")
    return table, leaf


def check_revision(
    state: LedgerState,
    header: Header,
    table: TableState,
    leaf: Leaf,
    revision: ImportedRevision,
    required_version: int,
    spend: Spend,
) -> None:
    """Check a revision's content and approvals, and the change if it is of the catalogue.

    `table` and `leaf` are from `checked_leaf`. The caller checks the version. Raises one of INVALID.
    """
    what = described(header, leaf)
    if revision.erased_by is None:
        committed = hashlib.sha256(revision.salt + revision.payload).hexdigest()
        if len(revision.salt) != rows.SALT_SIZE_BYTES or committed != leaf.commitment:
            raise BlockInvalid(f"{what}: its content is not what its leaf commits to")
        if (leaf.op == "put") != bool(revision.payload):
            raise BlockInvalid(f"{what}: its content does not fit its operation")
    elif revision.erased_by <= header.seq or table.name == CATALOGUE_TABLE:
        raise BlockInvalid(f"{what}: it cannot have been erased in block {revision.erased_by}")
    elif revision.salt or revision.payload:
        raise BlockInvalid(f"{what}: it has content, which block {revision.erased_by} has erased")
    if table.name == CATALOGUE_TABLE:
        entry = _decode_entry(revision.payload)
        spend(entry.released_by)
        _check_entry(state, what, header, leaf, entry, required_version)
    if leaf.signed is not None or table.approvals is not None:
        _check_approved(state, spend, what, header, table, leaf)


def change_table(state: LedgerState, seq: int, payload: bytes) -> TableState:
    """Take a checked revision of the catalogue into `state.tables`; return the table."""
    entry = _decode_entry(payload)
    if entry.created_seq is None and entry.state == "active":
        state.add_table(TableState(entry.name, seq, state.row, holds=entry.holds))
        return state.tables[entry.name]
    known = state.tables[entry.name]
    known.active = entry.state == "active"
    known.define_indexes(entry.indexes if known.active else ())
    known.retention, known.holds = entry.retention, entry.holds
    known.undropped_seq, known.approvals = entry.undropped_seq or 0, entry.approvals
    return known


def _check_approved(
    state: LedgerState, spend: Spend, what: str, header: Header, table: TableState, leaf: Leaf
) -> None:
    """Raises BlockInvalid for a revision that lacks approvals, and InvalidSignedWrite."""
    signers: tuple[SignerKey, ...] = ()
    if leaf.signed is not None:
        spend(leaf.signed.signatures)
        statement = write_statement(
            state.row.id.hex(),
            leaf.table,
            leaf.key,
            leaf.version,
            leaf.op,
            leaf.commitment,
            leaf.signed.expires,
            leaf.signed.nonce,
        )
        signers = signers_of(statement, leaf.signed, header.at_us)
    rule = None if table.approvals is None else table.approvals.rule(leaf.op)
    if rule is not None and lacking(rule, signers):
        raise BlockInvalid(f"{what}: it lacks approvals that its table required at that time")


def _check_entry(
    state: LedgerState, what: str, header: Header, leaf: Leaf, entry: CatalogueEntry, required_version: int
) -> None:
    """Checks that a revision of the catalogue is one valid change, in a block of its own."""
    table = state.tables.get(leaf.key)
    former = () if table is None else tuple([each for each in table.holds if each.table_id is not None])
    created = CatalogueEntry(entry.name, (), "active", holds=former)
    if table is None or entry == created:
        fits = entry == created and (not state.has_all_tables if table is None else not table.active)
    else:
        fits = _follows(table, header, leaf, entry)
    if table is not None and holds_on(table.holds) and required_version >= HELD_IMPORT_VERSION:
        fits = fits and entry != created and not (table.active and entry.state == "dropped")
    fits = fits and len(entry.holds) <= holds_max(required_version)
    if not (
        fits and header.revision_count == 1 and entry.name == leaf.key and _TABLE_NAME.fullmatch(entry.name)
    ):
        raise BlockInvalid(f"{what}: it is not a valid change of the table")


def _follows(table: TableState, header: Header, leaf: Leaf, entry: CatalogueEntry) -> bool:
    """Whether a table's next document makes one valid change.

    Raises RuleInvalid, IndexInvalid, InvalidSignedWrite.
    """
    seq, is_undropped = header.seq, not table.active and entry.state == "active"
    if entry.released_by and len(entry.holds) >= len(table.holds):
        return False
    if entry.released_in is not None and not entry.released_by:
        return False
    undropped_seq = seq if is_undropped else table.undropped_seq or None
    by_default = entry.state == "dropped" and leaf.prev_seq == table.number
    if (entry.created_seq, entry.undropped_seq) != (None if by_default else table.number, undropped_seq):
        return False
    if entry.approvals != table.approvals:
        return _approvals_fit(table, header, entry)
    if entry.state == "dropped" and table.active and table.approvals is not None and table.approvals.rules:
        return False
    rules = entry.retention, entry.holds, entry.approvals
    rules_stay = rules == (table.retention, table.holds, table.approvals)
    if is_undropped:
        return rules_stay and not entry.indexes
    return _indexes_fit(table, seq, entry) if rules_stay and table.active else _rules_fit(table, seq, entry)


def _rules_fit(table: TableState, seq: int, entry: CatalogueEntry) -> bool:
    """Whether the document changes only the retention, or one hold.

    Raises RuleInvalid, InvalidSignedWrite.
    """
    indexes = tuple([each.definition for each in table.indexes.values()])
    if (entry.state == "active", entry.indexes) != (table.active, indexes):
        return False
    if entry.holds == table.holds:
        check_retention(table.retention, entry.retention or Retention(-1))
        return True
    placed = [each for each in entry.holds if each not in table.holds]
    left = tuple([each for each in table.holds if each in entry.holds])
    if len(table.holds) - len(left) + len(placed) != 1:
        return False
    for hold in placed:
        check_hold(hold)
    for hold in table.holds:
        if hold not in left:
            check_recorded(table.ledger.id.hex(), table.id, hold, entry.released_by, entry.released_in)
    return (
        entry.retention == table.retention
        and entry.holds == (*left, *placed)
        and all(each.id == seq for each in placed)
    )


def _approvals_fit(table: TableState, header: Header, entry: CatalogueEntry) -> bool:
    """Whether the document changes only approval rules, and the former approvers agreed.

    Raises InvalidSignedWrite.
    """
    indexes = tuple([each.definition for each in table.indexes.values()])
    same = (entry.state, entry.indexes, entry.retention, entry.holds)
    if entry.approvals is None or same != ("active", indexes, table.retention, table.holds):
        return False
    ledger, before, after = table.ledger.id.hex(), table.approvals, entry.approvals
    agreed = disagreeing(ledger, table.id, before, after, header.at_us) is None
    return table.active and after.since == header.seq and agreed


def _indexes_fit(table: TableState, seq: int, entry: CatalogueEntry) -> bool:
    """Whether the document leaves the table's indexes as they were, or adds or drops one."""
    known = [each.definition for each in table.indexes.values()]
    fresh = [each for each in entry.indexes if each not in known]
    kept = [each for each in known if each in entry.indexes]
    for each in fresh:
        check_index(each.name, each.fields)
    return (
        list(entry.indexes) == kept + fresh
        and len({each.name for each in entry.indexes}) == len(entry.indexes) <= limits.INDEXES_PER_TABLE_MAX
        and len(known) - len(kept) + len(fresh) == (entry.state == "active")
        and all(each.created_seq == seq for each in fresh)
    )
