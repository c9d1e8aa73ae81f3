"""Apply blocks that another cluster has made, with their ids, hashes and state roots.

The blocks are not trusted: hashes, versions, and the state map that a seal commits to are all checked.
Deterministic, like all of apply.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import Literal

import msgspec

from stele.format.block import Header, parse_header
from stele.format.canonical import parse_object
from stele.format.erasure import parse_erasure, signatures_of_erasure
from stele.format.merkle import leaf_hash, root_of_leaves
from stele.format.signed_write import Signature, encode_signed
from stele.format.times import format_time
from stele.rules.changes import is_former
from stele.rules.errors import RuleBroken, Waiver
from stele.rules.table import TableEntry
from storage import keys, limits, rows
from storage.apply.appending import extend_journal, write_revisions
from storage.apply.block_times import keep_longer
from storage.apply.declaration_checks import has_key
from storage.apply.erasure import chosen_revisions, erase_rows, find_table, named_revisions
from storage.apply.imported_indexes import (
    adopt_roots,
    finish_indexes,
    imported_changes,
    index_ahead,
    take_entry,
)
from storage.apply.index_writes import write_changes
from storage.apply.retention_checks import check_imported_erasure
from storage.apply.revision_checks import (
    INVALID,
    BlockInvalid,
    check_references,
    check_revision,
    checked_leaf,
    described,
)
from storage.apply.seal import update_map
from storage.apply.signature_checks import erasure_refusal
from storage.apply.transition import Transition
from storage.commands import Erase, Import, ImportedBlock, ImportedRevision, Operation
from storage.errors import InvariantBroken
from storage.journal.blocks import Leaf
from storage.ledger_state import CATALOGUE_TABLE, LedgerState, TableState, decode_entry, idempotency_key_of
from storage.lifecycle import PERMITTED
from storage.outcomes import Committed, Refused

Begin = Callable[[Transition, str, rows.StoredBlock], LedgerState | Refused]
Remove = Callable[[Transition, LedgerState, int], None]


class _Busy(Exception):
    """The Raft entry has used up its budget of reads for erasures, or of signature checks."""


class _StateDiffers(Exception):
    """The state root in an imported block differs from the root computed from the preceding blocks."""


def import_blocks(
    state: LedgerState | None,
    transition: Transition,
    command: Import,
    index: int,
    begin: Begin,
    remove: Remove,
) -> Committed | Refused:
    """Append blocks to a ledger, which the first block creates. Known blocks are skipped.

    Stops at the first wrong block and refuses it; those before it stay. The ledger is removed if an imported
    state root is wrong. `index` is that of the Raft entry. Raises InvariantBroken if contents are missing but
    nodes of older releases would finish the import, because a refusal would make the replicas diverge.
    """
    for block in command.blocks:
        try:
            header = _header_of(block)
            if state is None:
                _check_first(command, header, block)
                begun = begin(transition, command.ledger, rows.StoredBlock(block.header, block.information))
                if isinstance(begun, Refused):
                    return begun
                state = begun
            elif header.seq < state.size:
                _check_known(state, transition, header, block)
            else:
                _append(state, transition, index, header, block)
        except _Busy as error:
            return Refused("overloaded", str(error))
        except _StateDiffers as error:
            remove(transition, state, index)  # type: ignore[arg-type]
            return Refused("import-refused", f"{error}; the ledger was removed again")
        except INVALID as error:
            return Refused("import-refused", str(error))
    if state is None:
        return Refused("import-refused", "there is no block to import")
    if command.index and state.phase == "copying" and not state.row.indexes_ahead:
        index_ahead(state, transition)
    if command.finish and state.phase != "live":
        if state.row.awaits >= state.size:
            detail = f"block {state.row.awaits} has erased contents of earlier ones: import at least up to it"
            return Refused("import-refused", detail)
        if state.row.awaited:
            detail = f"{state.row.awaited} revisions lack contents that no block has erased: export again"
            if transition.legacy.imports_missing_contents:
                # Older members finish this import, so a refusal would make the journals differ.
                raise InvariantBroken(
                    f"the leader finishes the import of ledger {state.name!r}, but {detail}"
                )
            return Refused("import-refused", detail)
        if refused := adopt_roots(state, transition):
            return refused
        # Entries of earlier versions have no nonce.
        copy_id = state.next_copy_id(command.copy_nonce, index) if command.copy_nonce else state.row.copy_id
        transition.change_row(state, importing=False, awaits=0, copy_id=copy_id)
        transition.changed(state)  # Its newest seal may wait for cosignatures.
        finish_indexes(state, transition)
    return Committed(state.size - 1, state.last_at, bytes(16), ())


def id_to_import(command: Import) -> str | None:
    """The ledger id in the command's first block; None unless that block can begin the ledger."""
    if not command.blocks:
        return None
    try:
        header = _header_of(command.blocks[0])
        _check_first(command, header, command.blocks[0])
    except INVALID:
        return None
    return header.ledger


def _header_of(block: ImportedBlock) -> Header:
    header = parse_header(block.header)
    if not 0 <= header.at_us <= limits.IMPORTED_TIME_US_MAX:
        raise BlockInvalid(f"block {header.seq} has the time {header.at}, and imports end in 8941")
    return header


def _check_first(command: Import, header: Header, block: ImportedBlock) -> None:
    if header.kind != "genesis":
        raise BlockInvalid(
            f"there is no ledger {command.ledger!r} yet: begin with its first block, not {header.seq}"
        )
    if header.name != command.ledger:
        raise BlockInvalid(f"the blocks are of ledger {header.name!r}, not of {command.ledger!r}")
    _idempotency_key(header, block)


def _check_known(state: LedgerState, transition: Transition, header: Header, block: ImportedBlock) -> None:
    if transition.block(state, header.seq).header != block.header:
        raise BlockInvalid(
            f"the ledger {state.name!r} has another block {header.seq}: it is another one with this name, or "
            "was written to here. Import into a cluster without it"
        )


def _append(
    state: LedgerState, transition: Transition, index: int, header: Header, block: ImportedBlock
) -> None:
    if header.seq != state.size:
        raise BlockInvalid(
            f"block {header.seq} does not follow: the ledger {state.name!r} has {state.size} blocks"
        )
    if state.phase == "live":
        raise BlockInvalid(
            f"ledger {state.name!r} has {state.size} blocks, and its import is finished: it takes no others. "
            "For a later end, import the file into another cluster"
        )
    if ImportedBlock not in PERMITTED[state.phase]:
        raise BlockInvalid(f"ledger {state.name!r} takes transactions of another database, and no blocks")
    if header.ledger != state.row.id.hex() or header.prev != state.head.hex():
        raise BlockInvalid(f"block {header.seq} does not continue the journal of {state.name!r}")
    at = header.at_us
    if at == state.last_at and _continues_run(state, transition, header):
        _check_upgraded(transition, header)
    elif at <= state.last_at and header.kind != "correction":
        raise BlockInvalid(f"block {header.seq} is not later than the one before")
    elif transition.has_committed(state, bytes.fromhex(header.tx)):
        raise BlockInvalid(f"block {header.seq} has the transaction id of an earlier one")
    key = _idempotency_key(header, block)
    stored = rows.StoredBlock(block.header, block.information)
    match header.kind:
        case "tx":
            _transaction(state, transition, header, block)
        case "seal":
            if header.corrections != tuple([(seq, format_time(then)) for seq, then in state.corrections]):
                raise BlockInvalid(
                    f"block {header.seq} names other corrections of the time than the journal has"
                )
            update_map(state, transition)
            extend_journal(state, transition, block.header, stored, at)
            state.sealed = rows.Sealed(state.size, state.tree.root(state.size), state.map.root)
            transition.put(keys.seal(state.number, state.size), rows.encode(state.sealed))
            if header.state_root != state.map.root.hex():
                raise _StateDiffers(
                    f"the state root in block {header.seq} does not match the blocks before it"
                )
        case "correction":
            before = [each for each in state.corrections if each[1] < at]
            if len(before) >= limits.TIME_CORRECTIONS_MAX:
                raise BlockInvalid(f"block {header.seq}: the time was corrected too often")
            keep_longer(state, transition, at)
            extend_journal(state, transition, block.header, stored, at)
            state.corrections = (*before, (header.seq, at))
        case "erasure":
            _erasure(state, transition, index, header, block)
        case _:
            raise BlockInvalid(f"block {header.seq} is of kind {header.kind}")
    outcome = Committed(header.seq, at, bytes.fromhex(header.tx), ())
    # The request that came with the key is not known: a repeated one is refused.
    transition.record_commit(state, outcome, b"" if key is None else keys.request_hash(key))


def _continues_run(state: LedgerState, transition: Transition, header: Header) -> bool:
    """Whether a block is a further step of the transaction in the block before it (steps.py)."""
    before = parse_header(transition.block(state, header.seq - 1).header)
    return before.kind == header.kind == "tx" and before.tx == header.tx


def _check_upgraded(transition: Transition, header: Header) -> None:
    """Refuse a block that members of the last release would refuse, or the replicas would diverge."""
    if transition.legacy.imports_no_steps:
        raise BlockInvalid(f"block {header.seq} needs a newer release: upgrade all nodes, and import again")


def _idempotency_key(header: Header, block: ImportedBlock) -> str | None:
    """Validate a block's metadata JSON, which later erasures reread, and return its idempotency key."""
    if hashlib.sha256(block.information).hexdigest() != header.info:
        raise BlockInvalid(f"the information of block {header.seq} is not what its header names")
    if parse_object(block.information, len(block.information))[1] != block.information:
        raise BlockInvalid(f"the information of block {header.seq} is not in canonical form")
    return idempotency_key_of(block.information)


def _erasure(
    state: LedgerState, transition: Transition, index: int, header: Header, block: ImportedBlock
) -> None:
    erasure = parse_erasure(block.information)
    if sum(last - first + 1 for first, last in erasure.versions) > limits.ERASURE_REVISIONS_MAX:
        raise BlockInvalid(f"block {header.seq} erases more than {limits.ERASURE_REVISIONS_MAX} revisions")
    table = find_table(state, transition, erasure.table)
    if table is None or table[0] != erasure.table:  # Commands may name a table, but blocks have its id.
        raise BlockInvalid(
            f"block {header.seq} erases from {erasure.table!r}, which is not the id of a table"
        )
    command = Erase(
        state.name, erasure.table, erasure.key, tuple(erasure), erasure.reason, b"", header.at_us, ""
    )
    # An export made after the erasure has none of the erased contents.
    found = chosen_revisions(state, transition, command)
    if isinstance(found, Refused) and found.reason == "overloaded":
        raise _Busy(found.detail)
    if isinstance(found, Refused) and found.reason != "already-erased":
        raise BlockInvalid(f"block {header.seq} erases revisions that do not exist: {found.detail}")
    number, signed = table[1], signatures_of_erasure(block.information)
    refused = erasure_refusal(state, transition, erasure, signed, header.at_us)
    if refused is not None:
        raise (_Busy if refused.reason == "overloaded" else BlockInvalid)(
            f"block {header.seq}: {refused.detail}"
        )
    chosen = [] if isinstance(found, Refused) else found[2]
    announced, put_times = 0, []
    for each in named_revisions(state, transition, erasure):
        announced += each.erased_by == header.seq
        if each.op == rows.OP_NUMBERS["put"]:
            put_times.append(each.at)
    try:
        check_imported_erasure(
            state, transition, erasure.table, erasure.key, max(put_times, default=None), header.at_us
        )
    except RuleBroken as error:
        raise BlockInvalid(f"block {header.seq}: {error.fact}") from error
    if announced + len(chosen) != len(tuple(erasure)) and not transition.legacy.imports_missing_contents:
        raise BlockInvalid(f"block {header.seq} erases revisions that another block has erased")
    awaited = max(0, state.row.awaited - announced)  # Earlier versions did not count.
    transition.change_row(state, awaited=awaited)
    extend_journal(
        state, transition, block.header, rows.StoredBlock(block.header, block.information), header.at_us
    )
    erase_rows(state, transition, index, header.seq, erasure, number, chosen)


def _transaction(state: LedgerState, transition: Transition, header: Header, block: ImportedBlock) -> None:
    leaves = [each.leaf for each in block.revisions]
    if len(leaves) != header.revision_count:
        raise BlockInvalid(
            f"block {header.seq} has {len(leaves)} revisions, and its header says {header.revision_count}"
        )
    root = root_of_leaves([leaf_hash(each) for each in leaves])
    if root.hex() != header.revision_root:
        raise BlockInvalid(f"the revisions of block {header.seq} are not those that its header names")
    checked = _checked(state, transition, header, block)
    if any(table.name == CATALOGUE_TABLE and _is_newer(each.payload) for table, _, each in checked):
        _check_upgraded(transition, header)
    tx = bytes.fromhex(header.tx)
    stored = rows.transaction_block(
        ledger=state.row.id,
        seq=header.seq,
        prev=state.head,
        at_us=header.at_us,
        tx=tx,
        information=block.information,
        leaves=leaves,
        revision_root=root,
    )
    if stored.header != block.header or list(stored.leaves) != leaves:
        raise BlockInvalid(f"block {header.seq} has an id or a commitment that is not in lowercase hex")
    operations, signed, erased = [], [], {}
    for place, (table, leaf, revision) in enumerate(checked):
        if table.name == CATALOGUE_TABLE:
            _change_table(state, transition, header.seq, decode_entry(revision.payload))
        op: Literal["put", "delete"] = "put" if leaf.op == "put" else "delete"
        operations.append(Operation(op, table.name, leaf.key, revision.payload, revision.salt))
        signed.append(b"" if leaf.signed is None else encode_signed(leaf.signed))
        if revision.erased_by is not None:
            erased[place] = leaf.commitment, revision.erased_by
    if erased:
        awaits = max(state.row.awaits, *(seq for _, seq in erased.values()))
        transition.change_row(state, awaits=awaits, awaited=state.row.awaited + len(erased))
    changes = imported_changes(state, transition, operations)
    write_revisions(state, transition, tx, header.at_us, header.seq, operations, signed, erased)
    extend_journal(state, transition, block.header, stored, header.at_us)
    write_changes(state, transition, changes, header.seq)


def _is_newer(entry: bytes) -> bool:
    """Whether members of the last release refuse a table's entry. They refuse even a null as `sql`."""
    members = msgspec.json.decode(entry)
    return "sql" in members or len(members.get("indexes", ())) > limits.LEGACY_INDEXES_PER_TABLE_MAX


def _checked(
    state: LedgerState, transition: Transition, header: Header, block: ImportedBlock
) -> list[tuple[TableState, Leaf, ImportedRevision]]:
    """Checks each revision and returns it with its table. Raises _Busy, and one of INVALID."""
    found: list[tuple[TableState, Leaf, ImportedRevision]] = []
    newest: dict[tuple[str, str], Leaf] = {}
    expected: tuple[int, int | None]
    spend = partial(_spend, transition)
    puts = []
    for revision in block.revisions:
        table, leaf = checked_leaf(state, header, revision.leaf)
        former = newest.get((leaf.table, leaf.key))
        if former is not None:
            expected = former.version + 1, header.seq
        else:
            current = transition.current(table, table.current_prefix + leaf.key.encode())
            expected = (0, None) if current is None else (current.version + 1, current.seq)
        if (leaf.version, leaf.prev_seq) != expected:
            raise BlockInvalid(
                f"{described(header, leaf)}: version {leaf.version} does not follow the one before"
            )
        puts.append(
            check_revision(state, header, table, leaf, revision, transition.legacy, spend, block.information)
        )
        newest[leaf.table, leaf.key] = leaf
        found.append((table, leaf, revision))

    def exists(name: str, key: str) -> bool:
        own = newest.get((state.tables[name].id, key))
        return has_key(state, transition, name, key) if own is None else own.op == "put"

    check_references(header.seq, puts, exists)
    return found


def _spend(transition: Transition, signatures: Sequence[Signature]) -> None:
    transition.signatures_left -= len(signatures)
    if transition.signatures_left < 0:
        raise _Busy("the blocks have more signatures than one request may check; repeat it")


def _change_table(state: LedgerState, transition: Transition, seq: int, entry: TableEntry) -> None:
    """Apply an imported table definition. Raises BlockInvalid for a legal hold on an unknown table.

    A hold may name a dropped table whose name was reused. That is checked here, as it needs a database read.
    """
    held = next((each.table_id for each in entry.holds if each.id == seq), None)
    if (
        held is not None
        and Waiver.HOLD_ON_UNKNOWN_TABLE not in transition.legacy.waived_in_imports
        and not is_former(state.tables[entry.name].definition, held, partial(find_table, state, transition))
    ):
        raise BlockInvalid(f"block {seq}: a hold names {held!r}, which is no former table {entry.name!r}")
    take_entry(state, transition, seq, entry)
