"""Keep the roots of provable indexes in the journal. Deterministic, like all of apply.

At each seal, the roots table has a document for exactly the provable indexes that are ready.
"""

from __future__ import annotations

from hashlib import sha256

from stele.rules.provable import root_key
from storage import rows
from storage.apply.appending import append_block
from storage.apply.newest_revisions import newest_revision
from storage.apply.transition import Transition
from storage.commands import Operation
from storage.ledger_state import LedgerState, TableState

BY_CLUSTER = "stele"
"""The principal of blocks that no client requests."""

_ID_SIZE_BYTES = 16


def derived_id(state: LedgerState, cause: bytes) -> bytes:
    """A transaction id for the next block. It depends on all earlier ids, so no client can have used it."""
    return sha256(state.head + cause).digest()[:_ID_SIZE_BYTES]


def write_roots(state: LedgerState, transition: Transition, seal_tx: bytes) -> None:
    """Append a block that records the changed Merkle roots of provable indexes, if any have changed.

    The caller must next append the seal (the state root block) with the transaction id `seal_tx`.
    """
    if (roots := state.roots_table) is None:
        return
    ready = {root_key(each.definition): each for each in state.ready_provable()}
    payloads, kept = dict[str, bytes](), len(ready)
    for key, index in sorted(ready.items()):  # A restart changes their order in memory.
        tree = transition.indexes.tree(index)
        if not tree.is_sealed:
            tree.publish(transition.batch)
            payload, before = tree.document().encode(), root_document(transition, roots, key)
            kept -= not before
            if payload != before:
                payloads[key] = payload
    if roots.documents > kept:
        payloads |= {key: b"" for key in root_keys(transition, roots) if key not in ready}
    if payloads:
        tx = derived_id(state, seal_tx)
        operations = [
            Operation("put" if each else "delete", roots.name, key, each, sha256(tx + key.encode()).digest())
            for key, each in sorted(payloads.items())
        ]
        transition.record_commit(state, append_block(state, transition, tx, BY_CLUSTER, None, operations))


def root_keys(transition: Transition, roots: TableState) -> list[str]:
    """The keys of the live documents in `roots`, the system table that records indexes' Merkle roots."""
    return [
        key.removeprefix(roots.current_prefix).decode()
        for key, row in transition.current_rows_from(roots, roots.current_prefix)
        if rows.decode_current(row).op == rows.OP_NUMBERS["put"]
    ]


def root_document(transition: Transition, roots: TableState, key: str) -> bytes:
    """Read the JSON that records an index's Merkle root from the system table `roots`; empty if absent."""
    current = transition.current_row(roots, roots.current_prefix + key.encode())
    if current is None:
        return b""
    return newest_revision(transition, roots, key, current)[rows.REVISION_HEAD_SIZE_BYTES :]
