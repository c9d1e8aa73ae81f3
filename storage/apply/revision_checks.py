"""Checks revisions that this node has not made: those of an import, and those of a snapshot.

Both must be what commands could have written. Deterministic, like all of apply.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Sequence
from typing import Literal

import msgspec

from stele.format.block import Header, leaf_bytes
from stele.format.errors import FormatError
from stele.format.names import check_document_key, check_table_name, split_table_id
from stele.format.signed_write import Signature, SignerKey, encode_signed, signers_of, write_statement
from stele.rules import writes
from stele.rules.changes import check_change, check_concealed, differences, table_of
from stele.rules.errors import ApprovalsMissing, RuleBroken, Waiver
from stele.rules.references import Referring
from stele.rules.system import system_kind
from stele.rules.table import TableEntry
from storage import rows
from storage.capacity import table_refusal
from storage.commands import ImportedRevision
from storage.journal.blocks import Leaf, decode_leaf
from storage.ledger_state import CATALOGUE_TABLE, LedgerState, TableState, decode_entry
from storage.versions.legacy import Legacy

Spend = Callable[[Sequence[Signature]], None]
"""Called before signatures are verified. May raise to limit the work."""


class BlockInvalid(Exception):
    """A block is invalid, or does not follow the last one."""


INVALID = (BlockInvalid, FormatError, RuleBroken, msgspec.MsgspecError, ValueError)
"""The exceptions that mean that a revision from an import or a snapshot is invalid."""


def described(header: Header, leaf: Leaf) -> str:
    """The place of a revision, for messages."""
    return f"block {header.seq}, document {leaf.key!r} of {leaf.table!r}"


def checked_leaf(state: LedgerState, header: Header, encoded: bytes) -> tuple[TableState, Leaf]:
    """Decode a leaf of the next block, and find its table in `state`. Raises one of INVALID."""
    leaf = decode_leaf(encoded)
    name, number = split_table_id(leaf.table)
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
    legacy: Legacy,
    spend: Spend,
    information: bytes = b"",
) -> Referring | None:
    """Check a revision's content against its table's rules. A new table definition must be a valid change.

    Returns the revision's references to other documents, if any, for `check_references`. `table` and `leaf`
    are from `checked_leaf`. The caller checks the version. Raises one of INVALID.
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
        entry = decode_entry(revision.payload)
        spend(entry.released_by)
        try:
            _check_entry(state, header, leaf, entry, legacy)
            check_concealed(entry, header.seq, information)
        except RuleBroken as error:
            raise BlockInvalid(f"{what}: it is not a valid change of the table: {error.fact}") from error
    signers: tuple[SignerKey, ...] = ()
    if (signed := leaf.signed) is not None:
        spend(signed.signatures)
        statement = statement_of(state.row.id.hex(), leaf, signed.expires, signed.nonce)
        signers = signers_of(statement, signed, header.at_us)
    document = None
    try:
        writes.check_write(table.entry, leaf.op, leaf.key, signers)
        if not (table.entry.system and Waiver.SYSTEM_DOCUMENTS in legacy.waived_in_imports):
            document = writes.check_revision(
                table.entry, leaf.op, leaf.key, revision.payload, is_first=leaf.version == 0
            )
        if leaf.op != "put":
            state.references.check_delete(table.name, leaf.key, is_searched=True)
    except ApprovalsMissing as error:
        raise BlockInvalid(f"{what}: it lacks approvals that its table required at that time") from error
    except RuleBroken as error:
        raise BlockInvalid(f"block {header.seq}: {error.fact}") from error
    return state.references.referring(table.entry, leaf.key, document)


def check_references(seq: int, puts: Iterable[Referring | None], exists: Callable[[str, str], bool]) -> None:
    """Check the references of a block, given the keys that exist after it. Raises BlockInvalid."""
    try:
        for each in filter(None, puts):
            each.check_written(exists)
    except RuleBroken as error:
        raise BlockInvalid(f"block {seq}: {error.fact}") from error


def statement_of(ledger: str, leaf: Leaf, expires: str | None, nonce: str | None) -> bytes:
    """The statement that the signers of a revision sign."""
    return write_statement(
        ledger, leaf.table, leaf.key, leaf.version, leaf.op, leaf.commitment, expires, nonce
    )


def _check_entry(state: LedgerState, header: Header, leaf: Leaf, entry: TableEntry, legacy: Legacy) -> None:
    """Checks that a table's new definition is an allowed change, in the form that a node would write."""
    before = state.tables[leaf.key].definition if leaf.key in state.tables else None
    after = table_of(check_table_name(leaf.key), entry, header.seq, leaf.prev_seq)
    check_change(state.row.id.hex(), before, after, header.seq, header.at_us, legacy.waived_in_imports)
    state.references.check_entry(entry)
    if refused := table_refusal(state, entry, header.seq, legacy):
        raise RuleBroken("rule-refused", refused.detail)
    roots_id = None if state.roots_table is None else state.roots_table.id
    is_other_roots = system_kind(entry.name, entry.system) == "roots" and entry.name != state.roots_name
    if is_other_roots or any(each.roots not in (None, roots_id) for each in entry.indexes):
        raise RuleBroken("malformed", f"the roots of provable indexes belong in table {state.roots_name!r}")
    if header.revision_count != 1:
        raise RuleBroken("malformed", "it must be the only revision of its block")
    if entry.state == "dropped" and entry.created_seq == leaf.prev_seq:
        raise RuleBroken("malformed", "it must omit created_seq")
    may_repeat = entry.state == "dropped" and entry.retention is not None  # Older replicas accept this.
    if before is not None and not differences(before.entry, entry) and not may_repeat:
        raise RuleBroken("malformed", "it changes nothing")
