"""Apply an erasure: delete payload and salt of revisions, and keep all that proves them.

The revision's leaf keeps its commitment SHA-256(salt ‖ payload); without the salt, nobody can confirm a
guess (docs/internals/storage.md). The node then clears its files and its Raft log (node/upkeep/erasing.py).
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator

from stele.format.erasure import CONTEXT_REASON, Erasure, erasure_information_bytes, version_ranges
from stele.format.names import match_table_id, table_name, table_number
from stele.rules.system import CONTEXTS_TABLE
from storage import keys, limits, rows
from storage.apply.appending import append_record
from storage.apply.contexts import Row, ended_contexts
from storage.apply.index_erasing import erase_from_indexes
from storage.apply.request_expiry import key_forgotten
from storage.apply.retention_checks import contents_kept
from storage.apply.signature_checks import erasure_refusal
from storage.apply.transact import key_reused
from storage.apply.transition import Transition
from storage.commands import Erase
from storage.errors import InvariantBroken
from storage.ledger_state import CATALOGUE_NUMBER, LedgerState, decode_entry, first_outcome
from storage.outcomes import Committed, Refused
from storage.view import newest_up_to


def erase(state: LedgerState, transition: Transition, command: Erase, index: int) -> Committed | Refused:
    """Commits an erasure as the ledger's next block, or refuses it.

    `index` is that of its Raft entry.
    """
    key = command.idempotency_key
    key_hash = b"" if key is None else keys.request_hash(key)
    answer = None if key is None else transition.first_answer(state, key_hash)
    if answer is not None:
        reused = key_reused(answer, command.request_digest)
        if reused is not None:
            return reused
        if answer.seq is None:
            raise InvariantBroken(f"ledger {state.name!r}: an erasure and a bulk stream have the same digest")
        return first_outcome(transition.block(state, answer.seq))
    forgotten = None if key is None else key_forgotten(state.row, key)
    if forgotten is not None:
        return forgotten
    is_alone = transition.erasure_rows_left == limits.ERASURE_WALK_ROWS_MAX
    chosen = _OVERLOADED if _is_spent(transition) else chosen_revisions(state, transition, command)
    if isinstance(chosen, Refused):
        return chosen
    revisions = [rows.decode_revision(row) for _, row in chosen[2]]
    if command.ignores_deletions:
        revisions = [each for each in revisions if each.op != rows.OP_NUMBERS["delete"]]
    kept = contents_kept(state, transition, command.key, chosen[0], chosen[1], revisions, command.expiry)
    if kept is not None:
        return kept
    table, number, found, request_keys = chosen
    versions = sorted(rows.decode_revision(row).version for _, row in found)
    erasure = Erasure(command.key, command.reason, table, version_ranges(versions))
    written_at = max(rows.decode_revision(row).at for _, row in found)
    refused = erasure_refusal(state, transition, erasure, command.signed, transition.at, written_at)
    if refused is not None:
        return refused
    contexts = [*ended_contexts(state, transition, found)]
    if _is_spent(transition):
        return _too_large(command.key) if is_alone else _OVERLOADED
    outcome = commit_erasure(state, transition, command, index, erasure, number, found, request_keys)
    transition.record_commit(state, outcome, key_hash, command.request_digest)
    for context in contexts:
        _erase_context(state, transition, command, index, *context)
    return outcome


def _erase_context(
    state: LedgerState, transition: Transition, cause: Erase, index: int, key: str, row: Row
) -> None:
    """Erases a transaction's context in a new block, as a result of the erasure `cause`.

    The block's transaction id is derived from the id of `cause`.
    """
    table = state.tables[CONTEXTS_TABLE]
    tx = hashlib.sha256(cause.tx + key.encode()).digest()[: len(cause.tx)]
    command = Erase(
        cause.ledger, table.id, key, None, CONTEXT_REASON, tx, cause.at, cause.by, expiry=cause.expiry
    )
    erasure = Erasure(key, command.reason, table.id, ((0, 0),))
    outcome = commit_erasure(state, transition, command, index, erasure, table.number, [row], [])
    transition.record_commit(state, outcome)


def commit_erasure(
    state: LedgerState,
    transition: Transition,
    command: Erase,
    index: int,
    erasure: Erasure,
    number: int,
    chosen: list[tuple[bytes, bytes]],
    request_keys: list[bytes],
) -> Committed:
    seq = state.size
    at = state.next_at(transition.at)
    information = erasure_information_bytes(command.by, erasure, command.idempotency_key, command.signed)
    append_record(state, transition, "erasure", command.tx, at, information)
    erase_rows(state, transition, index, seq, erasure, number, chosen, is_expiry=command.expiry is not None)
    for key_hash in request_keys:
        transition.forget_request(state, key_hash)
    return Committed(seq, at, command.tx, tuple(erasure))


def erase_rows(
    state: LedgerState,
    transition: Transition,
    index: int,
    seq: int,
    erasure: Erasure,
    number: int,
    chosen: list[tuple[bytes, bytes]],
    *,
    is_expiry: bool = False,
) -> None:
    """Delete salt and payload from the rows `chosen`, for the erasure in block `seq`."""
    indexed = state.indexed.get(table_name(erasure.table))
    if indexed is not None and indexed.number == number:
        erase_from_indexes(transition, indexed, erasure.key, chosen, seq)
    transition.erase_revisions(state, chosen, seq)
    was_live = False
    if chosen:
        newest = max(rows.decode_revision(row).version for _, row in chosen)
        was_live = transition.erase_current(state, number, erasure.key, newest)
    size_bytes = sum(len(row) - rows.REVISION_HEAD_SIZE_BYTES for _, row in chosen)
    transition.note_erased(state, erasure.table, number, seq, documents=was_live, size_bytes=size_bytes)
    pending = rows.ErasureRow(index, number, erasure.key)
    transition.put(keys.erasure(state.number, seq), rows.encode(pending))
    state.erasures.add(seq, pending, is_expiry=is_expiry)
    table = state.tables.get(table_name(erasure.table))
    if table is not None and table.number == number and table.indexes:
        # Also indexes that have failed: the files may still have their entries.
        state.erasures.note_values(seq, table.indexes.values(), [row for _, row in chosen])
    state.erased_seq = seq
    state.recent_blocks.clear()


def chosen_revisions(
    state: LedgerState, transition: Transition, command: Erase
) -> tuple[str, int, list[tuple[bytes, bytes]], list[bytes]] | Refused:
    """Selects the revisions to erase, or refuses.

    Returns the table's id and number, the rows, and the hashes of the idempotency keys under which they were
    written.
    """
    table = find_table(state, transition, command.table)
    if table is None:
        return Refused("table-unknown", f"there is no table {command.table!r}")
    table_id, number = table
    if (roots := state.roots_table) is not None and roots.id == table_id:
        return Refused(
            "rule-refused", f"the system table {roots.name!r} has only hashes, and cannot be erased"
        )
    if (counters := state.tables.get(state.counters_name)) is not None and counters.id == table_id:
        detail = f"the system table {counters.name!r} has only counters, and cannot be erased"
        return Refused("rule-refused", detail)
    alone = transition.erasure_rows_left == limits.ERASURE_WALK_ROWS_MAX
    transition.erasure_rows_left -= limits.ERASURE_ROWS_EACH
    stem = keys.revisions_of_table(state.number, number) + command.key.encode() + b"\0"
    wanted = None if command.versions is None else frozenset(command.versions)
    oldest = 0 if not wanted else min(wanted)
    chosen: list[tuple[bytes, bytes]] = []
    requests: dict[int, bytes | None] = {}
    known = erased = 0
    for row_key, row in transition.revisions(stem, _start(state, transition, stem, wanted)):
        revision = rows.decode_revision(row)
        if revision.version < oldest:
            break
        transition.erasure_rows_left -= 1
        transition.erasure_size_bytes_left -= len(row)
        if wanted is None or revision.version in wanted:
            known += 1
            if revision.erased_by is None:
                chosen.append((row_key, row))
                seq = keys.place_of(row_key[len(stem) :])[0]
                if seq not in requests:
                    requests[seq], size_bytes = transition.request_key(state, seq)
                    transition.erasure_size_bytes_left -= size_bytes
            else:
                erased = max(erased, revision.erased_by)
        if len(chosen) > limits.ERASURE_REVISIONS_MAX or _is_spent(transition):
            return _too_large(command.key) if alone else _OVERLOADED
    what = f"document {command.key!r} in table {command.table!r}"
    if known < (1 if wanted is None else len(wanted)):
        return Refused("revision-unknown", f"there is no {what}, or it lacks some of these revisions")
    if not chosen:
        return Refused("already-erased", f"all of this is erased from {what} since block {erased}")
    return table_id, number, chosen, [key_hash for key_hash in requests.values() if key_hash is not None]


def named_revisions(
    state: LedgerState, transition: Transition, erasure: Erasure
) -> Iterator[rows.RevisionRow]:
    """The revisions that an erasure names, also those that are erased."""
    stem = keys.revisions_of_table(state.number, table_number(erasure.table)) + erasure.key.encode() + b"\0"
    wanted = frozenset(erasure)
    oldest = min(wanted)
    for _, row in transition.revisions(stem, _start(state, transition, stem, wanted)):
        revision = rows.decode_revision(row)
        if revision.version < oldest:
            break
        if revision.version in wanted:
            yield revision


_OVERLOADED = Refused("overloaded", "concurrent erasures take too long; repeat this one")


def _is_spent(transition: Transition) -> bool:
    """Whether the erasures of the Raft entry have read as much as they may."""
    return transition.erasure_rows_left < 0 or transition.erasure_size_bytes_left < 0


def _too_large(key: str) -> Refused:
    size_mib = limits.ERASURE_READ_SIZE_BYTES_MAX >> 20
    detail = (
        f"one erasure takes at most {limits.ERASURE_REVISIONS_MAX} revisions, and {size_mib} MiB with their "
        f"blocks: of document {key!r}, erase fewer versions at once, and name consecutive ones"
    )
    return Refused("erasure-too-large", detail)


def _start(state: LedgerState, transition: Transition, stem: bytes, wanted: frozenset[int] | None) -> bytes:
    """The first stored row to read: that of the newest wanted version."""
    newest = transition.newest_place(stem)
    if not wanted or newest is None or newest[1] <= max(wanted):
        return stem
    cursor = transition.disk.cursor(keys.end_of(stem))
    row = newest_up_to(cursor, stem, max(wanted), state.size)
    return stem if row is None else row[0]


def find_table(state: LedgerState, transition: Transition, name: str) -> tuple[str, int] | None:
    """Id and number of a table, given its name or id. The catalogue itself cannot be erased."""
    match = match_table_id(name)
    if match is None:
        table = state.tables.get(name)
        return None if table is None or table.number == CATALOGUE_NUMBER else (table.id, table.number)
    number, table = int(match[2]), state.tables.get(match[1])
    if table is not None and table.number == number != CATALOGUE_NUMBER:
        return name, number
    # Each block of the catalogue has one revision, so the place of the one that created the table is known.
    created = keys.revisions_of_table(state.number, CATALOGUE_NUMBER) + match[1].encode() + b"\0"
    row = transition.revision(created + keys.revision_suffix(number, 0))
    if row is None or number == CATALOGUE_NUMBER:
        return None
    # Blocks that dropped a table or changed its indexes have a revision of it, too.
    return (name, number) if decode_entry(rows.decode_revision(row).payload).is_creation else None
