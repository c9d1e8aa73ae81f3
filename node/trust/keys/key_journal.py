"""The record of the cluster's keys: the table "keys" of the ledger "$system".

It is an ordinary ledger, sealed, signed and cosigned, so anybody can replay and verify which keys were valid
when. Statements carry the signatures that authorize them (stele.verify.key_history), so it does not matter
who commits them.

Clients with an old trust policy need checkpoints of $system from before each change of keys, with the
cosignatures of that time (stele.verify.succession). The table "checkpoints" has them, so that every node,
backup and export does, too.
"""

from __future__ import annotations

import asyncio
import json
from itertools import islice

import structlog

from node.ledger.committer import Committer
from node.ledger.own_ledgers import SYSTEM_LEDGER, WRITTEN_BY, make_table
from node.ledger.reads import Reads
from node.stamps import Stamps
from stele.format.canonical import canonicalize
from stele.format.names import is_id_of
from stele.verify.checkpoint import parse_checkpoint_text
from stele.verify.errors import Incomplete, InvalidKeyStatement, VerificationError
from stele.verify.key_history import KEYS_TABLE, KeyHistory, RecordedStatement
from stele.verify.note import split_note
from storage.commands import Condition, Operation, Transact
from storage.journal.blocks import Leaf, decode_leaf
from storage.outcomes import Committed, Refused
from storage.store import Store

CHECKPOINTS_TABLE = "checkpoints"

CHECKPOINTS_PER_STATEMENT_MAX = 16
"""The most checkpoints of $system to store in one transaction. Later transactions store any others."""

_log = structlog.get_logger("node.keys")


class RecordedKeys:
    """Reads the cluster's signed key changes from this node's copy of the ledger $system."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._history = KeyHistory()
        self._lacks_statement = False
        self._size = 0
        self._checkpoints: dict[int, int] = {}
        """Of each recorded checkpoint: its size, and the number of its signatures."""

    @property
    def size(self) -> int:
        """The number of blocks of the system ledger that this node has applied."""
        state = self._store.machine.ledgers.get(SYSTEM_LEDGER)
        return 0 if state is None else state.size

    def history(self) -> KeyHistory:
        """The cluster's current and former public keys, as far as this node has applied the log."""
        size = self.size
        if self._size < size:
            journal = self._store.journal(SYSTEM_LEDGER)
            for seq in range(self._size, size):
                for encoded, row in journal.revisions(journal.block(seq)):
                    leaf = decode_leaf(encoded)
                    self._take(seq, leaf, row.payload or None)
                    if row.payload and is_id_of(leaf.table, CHECKPOINTS_TABLE):
                        self._take_checkpoint(row.payload)
            self._size = size
        return self._history

    def cosigning_ids(self, found: frozenset[bytes] = frozenset()) -> frozenset[bytes]:
        """The ids of the keys that replicas may cosign with now.

        `found` has the key ids seen in cosignatures. Once a replica has signed with a current key, the result
        omits that replica's replaced keys, except those in `found`.
        """
        history = self.history()
        ids = {key.key_id for keys in history.replicas.values() for key in keys}
        for node_id, replaced in history.former.items():
            has_signed = any(key.key_id in found for key in history.replicas.get(node_id, ()))
            ids |= {key.key_id for key in replaced if key.key_id in found or not has_signed}
        return frozenset(ids)

    def cosigner_names(self) -> dict[bytes, str]:
        """The names of the replicas' current and former keys, by key id."""
        history = self.history()
        held = (*history.replicas.values(), *history.former.values())
        return {key.key_id: key.name for keys in held for key in keys}

    def statements(self) -> list[RecordedStatement]:
        """The valid signed records of key changes, oldest first."""
        return self.history().recorded

    def is_complete(self) -> bool:
        """Whether this node can read every key change. If not, its keys may differ from clients' view."""
        self.history()
        return not self._lacks_statement

    def _take(self, seq: int, leaf: Leaf, document: bytes | None) -> None:
        try:
            self._history.replay(seq, leaf.table, leaf.op, document)
        except Incomplete:
            self._lacks_statement = True
            _log.error("a statement about keys was erased; this node no longer cosigns $system", seq=seq)
        except VerificationError as error:
            # An honest leader never records an invalid statement. It has no effect.
            _log.error("ignoring an invalid statement about keys in the journal", seq=seq, reason=str(error))

    def _take_checkpoint(self, payload: bytes) -> None:
        try:
            text, signatures = split_note(str(json.loads(payload)["checkpoint"]))
            self._checkpoints[parse_checkpoint_text(text).size] = len(signatures)
        except (KeyError, TypeError, ValueError, VerificationError):
            return  # Clients ignore it, too.


class KeyJournal(RecordedKeys):
    """Reads applied statements about keys, and records new ones on the leader."""

    def __init__(self, store: Store, committer: Committer, reads: Reads, stamps: Stamps) -> None:
        super().__init__(store)
        self._committer = committer
        self._reads = reads
        self._stamps = stamps
        self._recording = asyncio.Lock()

    async def record(self, note: str) -> RecordedStatement:
        """Commit `note`, a signed statement of a key change, to the ledger $system. Runs on the leader.

        Raises VerificationError for an invalid statement, NotLeader, ReadFailed, and what Committer.submit
        raises.
        """
        async with self._recording:
            await self._reads.strong()
            await self._make_table(KEYS_TABLE)
            self.history()
            checkpoints = await self._of_checkpoints(self._cosigned(max(self._checkpoints, default=0) + 1))
            statement = self.history().check(note)
            if statement.action == "reset":
                # Anyone could sign that with a key of their own.
                raise InvalidKeyStatement("only steled recover resets the log's key")
            if statement.action == "set" and statement.node_id is not None:
                self._check_last_rotation(statement.node_id)
            key = "log" if statement.node_id is None else f"replica:{statement.node_id}"
            seq = await self._commit([self._put(KEYS_TABLE, key, {"statement": note}), *checkpoints])
            return RecordedStatement(seq, note, statement)

    async def record_checkpoints(self) -> None:
        """On the leader, store in $system a cosigned checkpoint that covers the latest key change.

        The next key change would store it too, but by then the old keys and all nodes may be gone. Does
        nothing if no key was replaced, or if such a checkpoint with at least as many signatures is already
        stored. Raises as `record` does.
        """
        async with self._recording:
            if not self.history().former:
                return
            changed_seq = self.statements()[-1].seq
            found = self._cosigned(changed_seq + 1)
            recorded = [count for size, count in self._checkpoints.items() if size > changed_seq]
            size = max(found, key=lambda size: _signatures(found[size]), default=0)
            if size and _signatures(found[size]) > max(recorded, default=0):
                await self._commit(await self._of_checkpoints({size: found[size]}))

    def _check_last_rotation(self, node_id: str) -> None:
        if not self.has_cosigned_rotation(node_id):
            raise InvalidKeyStatement(
                f"{node_id} has not cosigned its last change of keys yet. Try again in a moment; if that "
                "does not help, start the nodes that are down, or retire their keys if they are lost"
            )

    def has_cosigned_rotation(self, node_id: str) -> bool:
        """Whether the replica has cosigned a checkpoint that covers its latest key rotation.

        The next rotation must wait for this, because it deletes the replica's previous keys. Clients need a
        cosignature by those keys on that checkpoint to update their trust policies.
        """
        history, info = self.history(), self._store.ledger(SYSTEM_LEDGER)
        if info is None or not history.former.get(node_id):
            return True
        present = {(key.name, key.key_id) for key in history.replicas.get(node_id, ())}
        changed_seq = max(each.seq for each in history.recorded if each.statement.node_id == node_id)
        return not present or any(
            (each.name, each.key_id) in present
            for _, cosignatures in self._store.checkpoints.cosigned(info.number, changed_seq + 1)
            for each in cosignatures
        )

    def _cosigned(self, from_size: int) -> dict[int, str]:
        """Return {size: signed text} for the first cosigned checkpoints of $system from `from_size` on."""
        info, rows = self._store.ledger(SYSTEM_LEDGER), self._store.checkpoints
        if info is None:
            return {}
        first = islice(rows.cosigned(info.number, from_size), CHECKPOINTS_PER_STATEMENT_MAX)
        return {
            size: (rows.note(info.number, size) or "") + "".join(each.line for each in cosignatures)
            for size, cosignatures in first
        }

    async def _of_checkpoints(self, notes: dict[int, str]) -> list[Operation]:
        """Build the writes that store `notes`, {journal size: checkpoint}, in a table of $system."""
        if notes:
            await self._make_table(CHECKPOINTS_TABLE)
        return [self._put(CHECKPOINTS_TABLE, str(size), {"checkpoint": note}) for size, note in notes.items()]

    def _put(self, table: str, key: str, document: dict[str, str]) -> Operation:
        return Operation("put", table, key, canonicalize(document), self._stamps.salt())

    async def _commit(self, operations: list[Operation]) -> int:
        """Commit a transaction; return its block. Raises as `record`."""
        at = self._stamps.now_us()
        outcome = await self._committer.submit(
            Transact(
                SYSTEM_LEDGER,
                self._stamps.transaction_id(at),
                at,
                WRITTEN_BY,
                tuple(operations),
                # A statement was checked against this history, so it must not have changed.
                (Condition(KEYS_TABLE, None, None, None, "unchanged"),),
                self.size - 1,
            )
        )
        if isinstance(outcome, Refused):
            raise InvalidKeyStatement(f"other statements came first: {outcome.detail}")
        if not isinstance(outcome, Committed):
            raise TypeError(f"a transaction cannot have the outcome {type(outcome).__name__}")
        return outcome.seq

    async def _make_table(self, name: str) -> None:
        """Create the table if it is missing.

        Raises InvalidKeyStatement if that is refused.
        """
        refused = await make_table(self._store, self._committer, self._stamps, SYSTEM_LEDGER, name)
        if refused is not None:
            raise InvalidKeyStatement(f"there is no ledger for statements: {refused.detail}")


def _signatures(note: str) -> int:
    return len(split_note(note)[1])
