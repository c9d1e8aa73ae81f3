"""Check that a received store is sound and agrees with what this node has signed."""

from __future__ import annotations

import base64
import binascii
from collections.abc import Mapping
from pathlib import Path

import msgspec

from storage import keys, rows
from storage.apply.recovery import load_journals, load_ledgers, load_without_maps, save_trees
from storage.check.findings import Progress
from storage.check.fsck.journal import CheckedJournal
from storage.conversion.format_upgrade import PREVIOUS_FORMATS, STORE_FORMAT
from storage.database.engine import Engine
from storage.errors import FormatUnknown, InvariantBroken, RulesViolated
from storage.journal.tree import JournalTree
from storage.ledger_state import LedgerState
from storage.snapshot.received.rows import RowWriter
from storage.snapshot.received.rules import check_rules_kept
from storage.statemap.nodes import NodeCache
from storage.store import Store
from storage.versions.command_versions import LATEST_VERSION


def check_received(path: Path, applied_index: int) -> None:
    """Runs quick consistency checks on the received, closed database in `path`.

    The database must be as of Raft entry `applied_index`. Each ledger's last block and newest signed
    checkpoint must match its journal's Merkle tree.
    `carry_own_rows` loads and checks the rest, before the store replaces this node's.

    `steled fsck` recomputes everything; this is what can be done while a cluster waits. Raises FormatUnknown,
    StorageFailed and InvariantBroken.
    """
    engine = Engine(path, read_only=True)
    try:
        if (found := engine.get(keys.FORMAT)) != STORE_FORMAT:
            why = (
                "an older version of Stele. Stop all nodes, upgrade them, and start them"
                if found in PREVIOUS_FORMATS
                else "a newer version of Stele; upgrade this node"
            )
            raise FormatUnknown(
                f"the snapshot's format is {found!r}, not {STORE_FORMAT!r}: its sender has {why}"
            )
        required = int.from_bytes(engine.get(keys.REQUIRED_VERSION) or b"", "big")
        if required > LATEST_VERSION:
            raise FormatUnknown(
                f"the snapshot requires version {required} of the protocol, and this node knows version "
                f"{LATEST_VERSION}: install the version of Stele that the other nodes have"
            )
        stored = engine.get(keys.APPLIED_INDEX)
        if stored is None or rows.U64.unpack(stored)[0] != applied_index:
            raise InvariantBroken(f"the snapshot is not of entry {applied_index}")
        for name, (number, journal) in load_journals(engine).items():
            _check_newest_note(engine, name, number, journal)
    finally:
        engine.close()


def carry_own_rows(
    store: Store, received: Engine, continued: Mapping[str, CheckedJournal], progress: Progress
) -> None:
    """Checks a received snapshot, and replaces the sender's node-local rows in it by this node's.

    `continued` is from `write_changes`, or empty on a new node. This node's newest checkpoint of each ledger
    must match the received journal's Merkle tree: otherwise this node has signed another history. Raises
    InvariantBroken, StorageFailed, and the errors of `check_rules_kept`.
    """
    _copy_own_values(store.engine, received)
    # A new node trusts the sender's state maps. On any other node, the checks compute the maps.
    ledgers = load_without_maps(received) if store.machine.ledgers else load_ledgers(received, NodeCache(0))
    _carry_deleted_ids(store, received, ledgers)
    check_rules_kept(store, received, ledgers, continued, progress)
    for name, own in store.machine.ledgers.items():
        state = ledgers.get(name)
        if state is None or state.row.id != own.row.id:
            continue  # Dropped, or created anew, in what this node has not seen.
        if state.number != own.number:  # Its signed checkpoints would be lost.
            raise RulesViolated("identity", f"the leader's snapshot lacks the number of ledger {name!r}")
        _check_newest_note(store.engine, name, own.number, state.tree)
    for name, state in ledgers.items():
        first_seq = store.machine.ledgers[name].size if name in continued else 0
        _carry_erasures(store, received, state, first_seq)
    # As at a clean stop, so that the next start need not rebuild the state maps.
    save_trees(received, ledgers.values())


def _check_newest_note(source: Engine, name: str, number: int, journal: JournalTree) -> None:
    prefix = keys.of_ledger(b"K", number)
    row = source.last(prefix, keys.end_of(prefix))
    if row is None:
        return
    size = int.from_bytes(row[0][len(prefix) :], "big")
    lines = row[1].decode(errors="replace").split("\n")
    try:
        root = base64.b64decode(lines[2], validate=True)
        right = int(lines[1]) == size
    except (IndexError, ValueError, binascii.Error):
        right, root = False, b""
    if not right or not 0 < size <= journal.size or journal.root(size) != root:
        raise InvariantBroken(
            f"ledger {name!r}: the signed checkpoint of size {size} is not one of the received "
            f"journal, which has {journal.size} blocks"
        )


def _carry_deleted_ids(store: Store, received: Engine, ledgers: Mapping[str, LedgerState]) -> None:
    """Record in the `received` database the ids of this node's deleted ledgers. Raises RulesViolated.

    The signed checkpoints of those ledgers are gone. Only the recorded ids keep the node from signing another
    journal with the same id or origin.
    """
    stored = store.engine.scan(keys.DROPPED_LEDGERS, keys.end_of(keys.DROPPED_LEDGERS))
    deleted = {key.removeprefix(keys.DROPPED_LEDGERS).decode(): _ids(row) for key, row in stored}
    for name, own in store.machine.ledgers.items():
        if name not in ledgers or ledgers[name].row.id != own.row.id:
            deleted.setdefault(name, []).append(own.row.id)
        elif name not in deleted and received.get(keys.dropped_ledger(name)) is not None:
            raise RulesViolated("origin", f"the leader's snapshot lacks the origin of ledger {name!r}")
    batch = received.batch()
    for name, ids in deleted.items():
        if name in ledgers and ledgers[name].row.id in ids:
            raise RulesViolated("deletion", f"the leader's snapshot lacks the deletion of ledger {name!r}")
        sent = _ids(received.get(keys.dropped_ledger(name)) or b"")
        batch.put(keys.dropped_ledger(name), b"".join(dict.fromkeys(ids + sent)))
    received.write(batch)


def _ids(row: bytes) -> list[bytes]:
    size_bytes = rows.LEDGER_ID_SIZE_BYTES
    return [row[start : start + size_bytes] for start in range(0, len(row), size_bytes)]


def _copy_own_values(source: Engine, received: Engine) -> None:
    batch = received.batch()
    for key in (keys.COSIGNER, keys.EXPIRY_CURSORS, keys.MEMBERS_VERSION, keys.PASSED_TIME):
        value = source.get(key)
        if value is None:
            batch.delete(key)
        else:
            batch.put(key, value)
    received.write(batch)


def _carry_erasures(store: Store, received: Engine, state: LedgerState, first_seq: int) -> None:
    """Record which erasures from block `first_seq` on this node must still purge from its files.

    The purge status must match the database files. A node that has data reuses its own files, so it keeps its
    own status. An empty node adopts the sender's files and the sender's status.
    """
    applied_index = int.from_bytes(received.get(keys.APPLIED_INDEX) or b"", "big")
    indexes = [each.raft_index for each in state.erasures.summaries]
    indexes += [each.raft_index for each in state.erasures.values()]
    if not store.machine.ledgers and max(indexes, default=0) <= applied_index:
        return
    writer, end = RowWriter(received), keys.end_of(keys.of_ledger(b"E", state.number))
    for key, value in received.scan(keys.erasure(state.number, first_seq), end):
        row = rows.decode_erasure(value)
        before = store.engine.get(key) if store.machine.ledgers else value
        completed_at = 0 if before is None else rows.decode_erasure(before).completed_at
        # With a later entry, the node would wait for the log forever, and keep the contents.
        index = min(row.raft_index, applied_index)
        carried = msgspec.structs.replace(row, raft_index=index, completed_at=completed_at)
        if carried != row:
            writer.set(key, rows.encode(carried))
    writer.flush()
