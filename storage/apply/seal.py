"""Apply a seal: a block that commits to the state map. Deterministic, like all of apply."""

from __future__ import annotations

import hashlib

from stele.format.block import information_bytes, seal_header_bytes
from stele.format.limits import HASH_SIZE_BYTES
from stele.format.merkle import leaf_hash
from stele.format.state_map import key_hash_prefix
from storage import keys, limits, rows
from storage.apply.appending import extend_journal
from storage.apply.index_roots import BY_CLUSTER, derived_id, write_roots
from storage.apply.transition import Dispute, Transition
from storage.commands import Seal
from storage.database.disk import Disk
from storage.journal.blocks import decode_leaf
from storage.ledger_state import LedgerState, stored_blocks
from storage.outcomes import Committed, Outcome, Refused

_sha256 = hashlib.sha256


def seal(state: LedgerState, transition: Transition, command: Seal) -> Outcome:
    """Appends a seal, a block with the Merkle root of the ledger's state, if the ledger needs one.

    If the proposer's last seal differs from this replica's, one of them has a wrong journal or state. Apply
    cannot know which: it continues with its own, and reports the difference in `Transition.disputes`.
    """
    if command.id != state.row.id:
        return Refused("ledger-unknown", f"the ledger {command.ledger!r} with that id was dropped")
    _compare_previous(transition, state, command)
    if not state.needs_seal:
        return Refused("nothing-to-seal", f"block {state.size - 1} of {command.ledger!r} is a seal")
    return _append_seal(state, transition, command.tx, command.by)


def seal_due(transition: Transition) -> None:
    """Appends a seal (a state root block) to each ledger whose provable indexes need one at once.

    Call after the last command of a Raft entry.
    """
    for state in transition.seals_due():
        if state.needs_seal:
            _append_seal(state, transition, derived_id(state, b"seal"), BY_CLUSTER)


def _append_seal(state: LedgerState, transition: Transition, tx: bytes, by: str) -> Committed:
    write_roots(state, transition, tx)
    update_map(state, transition)
    seq = state.size
    at = state.next_at(transition.at)
    information = information_bytes(by)
    header = seal_header_bytes(
        ledger=state.row.id,
        seq=seq,
        prev=state.head,
        at_us=at,
        tx=tx,
        information_hash=_sha256(information).digest(),
        state_root=state.map.root,
        corrections=state.corrections,
    )
    extend_journal(state, transition, header, rows.StoredBlock(header, information), at)
    state.sealed = rows.Sealed(state.size, state.tree.root(state.size), state.map.root)
    transition.put(keys.seal(state.number, state.size), rows.encode(state.sealed))
    outcome = Committed(seq, at, tx, ())
    transition.record_commit(state, outcome)
    return outcome


def forget_unsealed(state: LedgerState) -> None:
    """Drops the cache of revisions written since the last seal block, if it exceeds its limit.

    The next seal then reads their blocks again. Call between Raft entries, when every block is on the disk.
    """
    if len(state.unsealed) > limits.UNSEALED_KEYS_KEPT_MAX:
        state.map.forget()
        state.unsealed = {}
        state.unsealed_from = state.size


def work_ahead(state: LedgerState, keys_min: int) -> None:
    """Precomputes Merkle tree updates for the next seal block, if at least `keys_min` keys have changed.

    Call between Raft entries. It only makes the seal quicker. It does nothing once SEAL_STAGED_ROWS_MAX rows
    are prepared, since such a backlog suggests that the leader is not proposing seals.
    """
    if len(state.unsealed) < keys_min or state.map.staged_rows >= limits.SEAL_STAGED_ROWS_MAX:
        return
    for index in state.ready_provable():
        if index.tree is not None:
            index.tree.work_ahead()
    sealed_size = 0 if state.sealed is None else state.sealed.size
    if state.unsealed_from <= sealed_size:
        state.map.stage(_packed(state.unsealed))
        state.unsealed = {}


def _compare_previous(transition: Transition, state: LedgerState, command: Seal) -> None:
    """Adds to `transition.disputes` if proposer and replica disagree on the last seal's journal root.

    The seal block that `command` refers to comes earlier in the Raft log, so this replica has applied it.
    This replica may have applied newer seal blocks since.
    """
    size, root = command.previous_size, command.previous_root
    if size == 0 and root == bytes(HASH_SIZE_BYTES):
        return
    own = state.sealed
    if own is None or own.size != size:
        stored = transition.disk.get(keys.seal(state.number, size))
        own = None if stored is None else rows.decode_sealed(stored)
    if own is None or own.root != root:
        found = None if own is None else own.root
        transition.disputes.append(Dispute(state.name, state.row.id, size, root, found))


def update_map(state: LedgerState, transition: Transition) -> None:
    """Update the ledger's state Merkle tree to the newest block, so that the next block can hold its root."""
    unsealed = state.unsealed
    sealed_size = 0 if state.sealed is None else state.sealed.size
    if state.unsealed_from > sealed_size:
        unsealed = revisions_between(transition.disk, state.row, sealed_size, state.unsealed_from) | unsealed
    state.map.stage(_packed(unsealed))
    state.map.seal().add_to(transition.batch)
    state.unsealed = {}
    state.unsealed_from = state.size


def _packed(unsealed: dict[bytes, bytes]) -> list[bytes]:
    """Encode revisions as rows of the state Merkle tree: each key's SHA-256, followed by its value."""
    return [_sha256(place).digest() + entry for place, entry in unsealed.items()]


def map_rows_between(disk: Disk, ledger: rows.LedgerRow, start: int, end: int) -> list[bytes]:
    """The state map's row for each key that blocks `start` to `end` (exclusive) have changed."""
    return _packed(revisions_between(disk, ledger, start, end))


def revisions_between(disk: Disk, ledger: rows.LedgerRow, start: int, end: int) -> dict[bytes, bytes]:
    """The newest revision of each key in blocks `start` to `end` (exclusive).

    In the form of `LedgerState.unsealed`.
    """
    found: dict[bytes, bytes] = {}
    prefixes: dict[str, bytes] = {}
    for seq, block in stored_blocks(disk, ledger.number, start, end):
        for encoded in block.leaves:
            leaf = decode_leaf(encoded)
            prefix = prefixes.get(leaf.table)
            if prefix is None:
                prefix = prefixes[leaf.table] = key_hash_prefix(ledger.id, leaf.table)
            found[prefix + leaf.key.encode()] = rows.state_entry(leaf.version, seq, leaf_hash(encoded))
    return found
