"""The state machine that Raft drives: entries in, blocks and outcomes out.

Before `apply` runs an entry's commands, it reads their current rows and idempotency keys with one multi-get.
A document key or transaction id above the greatest stored one needs no read. The state map reads its missing
rows together too.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Mapping
from itertools import chain

import msgspec

from stele.format.block import genesis_header_bytes, information_bytes, parse_header
from stele.rules.erasure import Protection
from storage import keys, limits, rows
from storage.apply.appending import extend_journal
from storage.apply.approval_requests import (
    ApprovalCommand,
    change_request,
    end_request,
    end_requests,
    end_requests_to_write,
    is_outdated,
)
from storage.apply.block_times import close_time, correct_time
from storage.apply.bulk_lines import load_lines
from storage.apply.catalogue import CatalogueChange, change_catalogue
from storage.apply.erasure import erase
from storage.apply.imported import id_to_import, import_blocks
from storage.apply.moving import move_ledger, move_refusal, step_refusal
from storage.apply.recovery import load_ledgers, save_trees
from storage.apply.replayed import replay
from storage.apply.request_expiry import forget_requests
from storage.apply.retention_checks import (
    deletion_protected,
    ledger_kept,
    protection_of,
    tables_kept,
)
from storage.apply.seal import forget_unsealed, seal, seal_due, work_ahead
from storage.apply.steps import apply_steps
from storage.apply.transact import refusal, transact
from storage.apply.transition import Dispute, Transition
from storage.apply.well_formed import malformed
from storage.commands import (
    BuildIndex,
    CloseTime,
    Command,
    CorrectTime,
    CreateLedger,
    DropLedger,
    Erase,
    ForgetRequests,
    Import,
    MoveLedger,
    Replay,
    RequestApproval,
    RequireVersion,
    Seal,
    SeparateCopies,
    SetApprovals,
    SetLedger,
    Steps,
    Transact,
    UndatedGroup,
    decode_group,
)
from storage.database.disk import Disk
from storage.errors import FormatUnknown, InvariantBroken, LedgerImporting, LedgerReplaced, no_branch_for
from storage.ledger_state import LedgerState, new_tree
from storage.lifecycle import PERMITTED
from storage.outcomes import Committed, LedgerChanged, Outcome, Refused
from storage.statemap import saved_tree
from storage.statemap.nodes import NodeCache
from storage.statemap.state_map import StateMap
from storage.versions.command_versions import LATEST_VERSION
from storage.versions.legacy import legacy_at

_RECOVERED = Refused("approval-refused", "the cluster was recovered: ask for approvals again")
_ID_USED = Refused("transaction-id-used", "another transaction has this id; nothing was written")

LedgerAct = CreateLedger | Import | SetLedger | MoveLedger | DropLedger

ApplyCommand = Callable[[Transition, Command, int], Outcome]
ApplyUndated = Callable[
    [Transition, UndatedGroup, int, Mapping[str, LedgerState], ApplyCommand], list[Outcome]
]
"""Applies an entry of store format 5 or 6 (storage/conversion/undated.py)."""


class LedgerMachine:
    """Applies Raft entries to the store. Satisfies `consensus.replica.StateMachine`.

    Only a disk whose log cannot have undated entries may do without `apply_undated`.
    """

    def __init__(self, disk: Disk, apply_undated: ApplyUndated | None = None) -> None:
        self.disk = disk
        self._apply_undated = apply_undated
        self._map_cache = NodeCache(disk.cache_sizes.buckets_size_bytes)
        self._ahead_of_disk = False
        self.ledgers: dict[str, LedgerState] = load_ledgers(disk, self._map_cache)
        saved_tree.erase(disk)
        stored_index = disk.get(keys.APPLIED_INDEX)
        self._applied_index = 0 if stored_index is None else rows.U64.unpack(stored_index)[0]
        stored_next = disk.get(keys.NEXT_LEDGER)
        self.required_version = int.from_bytes(disk.get(keys.REQUIRED_VERSION) or b"", "big")
        """The protocol version that all nodes must speak according to the log."""
        self.check_time: Callable[[int], None] = lambda at_us: None
        """Raises if this node's clock is far behind a time that an irreversible step relies on.

        The node sets this callback.
        """
        self.earliest_at: Callable[[int], int] = lambda entry_at_us: 0
        """A callback, set by the node, that returns the earliest time that a new block may have.

        It takes the time of the Raft entry about to be applied (0 if undated), and remembers that time.
        """
        self.changed: tuple[LedgerState, ...] = ()
        """The ledgers that the last entry changed."""
        self.disputes: tuple[Dispute, ...] = ()
        """Seals in the last entry whose proposer disagrees with this replica's journal or state."""
        self._next_ledger: int = 1 if stored_next is None else rows.U64.unpack(stored_next)[0]

    @property
    def applied_index(self) -> int:
        """The Raft index of the last entry whose effects are in the store."""
        return self._applied_index

    def apply(self, index: int, payload: bytes) -> list[Outcome]:
        """Applies one entry: all its commands, and the applied index, in one write batch.

        The batch is not synced: the Raft log is, and replays from the applied index. Raises
        `InvariantBroken` when `index` was applied before or `payload` is not a group of commands, and
        `StorageFailed` when the write fails; the node must stop on either, since memory may then be
        ahead of the disk.
        """
        if index <= self._applied_index:
            raise InvariantBroken(f"entry {index} came after entry {self._applied_index} was applied")
        try:
            group = decode_group(payload)
        except msgspec.MsgspecError as error:
            raise InvariantBroken(f"entry {index} is not a group of commands: {error}") from error
        if group.at > limits.IMPORTED_TIME_US_MAX:  # No block could follow, not even that of a recovery.
            raise InvariantBroken(f"entry {index} is dated after the year 8940")
        if isinstance(group, UndatedGroup) and (self.required_version or not self._apply_undated):
            raise InvariantBroken(f"entry {index} has no time, but follows entries of a newer version")
        self._ahead_of_disk = True
        transition = self._transition(group.at)
        transition.check_time = self.check_time
        transition.earliest_at = self.earliest_at(group.at)
        transition.first_command = next(iter(group.commands), None)
        transition.stored.prefetch(group.commands, self.ledgers)
        if isinstance(group, UndatedGroup) and self._apply_undated:
            outcomes = self._apply_undated(transition, group, index, self.ledgers, self._apply_command)
        else:
            outcomes = [self._apply_command(transition, command, index) for command in group.commands]
        seal_due(transition)
        transition.finish()
        transition.put(keys.APPLIED_INDEX, rows.U64.pack(index))
        self.disk.write(transition.batch)
        transition.written()
        self._map_cache.evict()
        self._applied_index = index
        earlier, self.changed = self.changed, tuple(transition.changed_ledgers)
        for state in earlier:
            if not transition.has_changed(state):
                state.recent_blocks.clear()  # Their memory must not grow with the number of ledgers.
        self.disputes = tuple(transition.disputes)
        for state in self.changed:
            forget_unsealed(state)
        self._ahead_of_disk = False
        return outcomes

    def _transition(self, at_us: int = 0) -> Transition:
        """A transition under the rules of the version that the log requires."""
        transition = Transition(self.disk, at_us)
        transition.legacy = legacy_at(self.required_version)
        return transition

    def read_conflict(self, command: Transact) -> Refused | None:
        """Why a transaction's conditions do not hold now, or None. Call between entries."""
        state = self.ledgers.get(command.ledger)
        if state is None or command.ledger_id not in (b"", state.row.id):
            return Refused("ledger-unknown", f"ledger {command.ledger!r} was deleted")
        return refusal(state, self._transition(), command, ())

    def protection_of(self, state: LedgerState, table_id: str) -> Protection:
        """The rules that protect a table, even a dropped one, from erasure.

        See `retention_checks.protection_of`. Call between Raft entries.
        """
        return protection_of(state, self._transition(), table_id)

    def line_runs(self, state: LedgerState, key_hash: bytes, first: int, end: int) -> list[rows.LineRun]:
        """A bulk load's committed line ranges that overlap `first` to `end` (exclusive).

        `key_hash` is the hash of the load's idempotency key. Call between Raft entries.
        """
        return self._transition().line_runs(state, key_hash, first, end)

    def open_requests(self, state: LedgerState) -> list[bytes]:
        """The ids of approval requests that can still be carried out, the oldest first.

        Call between entries.
        """
        transition = self._transition()
        waiting = sorted(state.approval_requests.items())
        return [tx for tx, request in waiting if not is_outdated(state, transition, request)]

    def refusal_of_deletion(self, ledger: str) -> Refused | None:
        """The refusal to delete an existing ledger because of its protection, holds or approval rules."""
        state = self.ledgers[ledger]
        return deletion_protected(state) or (None if state.phase == "copying" else tables_kept(state))

    def accepts(self, command: LedgerAct, at_us: int) -> bool:
        """Predict whether `command` would succeed as the first command of a next Raft entry dated `at_us`.

        For CreateLedger and Import: whether it would create the ledger. Call between entries.
        """
        state, transition = self.ledgers.get(command.ledger), self._transition(at_us)
        if malformed(command, transition.legacy):
            return False
        if isinstance(command, CreateLedger | Import):
            new_id = id_to_import(command) if isinstance(command, Import) else command.id.hex()
            if state is not None or new_id is None or len(self.ledgers) >= limits.LEDGERS_MAX:
                return False
            return self._refusal_of_import(transition, command.ledger, new_id) is None
        if state is None or command.ledger_id not in (b"", state.row.id):
            return False
        if isinstance(command, MoveLedger):
            return MoveLedger in PERMITTED[state.phase] and step_refusal(state, command) is None
        return isinstance(command, SetLedger) or not (
            deletion_protected(state) or ledger_kept(state, transition)
        )

    def refusal_of_id(self, name: str, ledger_id: str, dropped: Mapping[str, bytes]) -> Refused | None:
        """Refuses an import if a ledger with another name, even a deleted one, has the hex `ledger_id`.

        Cosignatures, timestamps, signed writes and caches tell ledgers apart by their ids. `dropped` has the
        ids that the present entry has deleted, by name.
        """
        stored = self.disk.scan(keys.DROPPED_LEDGERS, keys.end_of(keys.DROPPED_LEDGERS))
        known = chain(
            ((each.name, each.row.id) for each in self.ledgers.values()),
            dropped.items(),
            ((key.removeprefix(keys.DROPPED_LEDGERS).decode(), ids) for key, ids in stored),
        )
        if any(other != name and _has_id(ids, ledger_id) for other, ids in known):
            return Refused("import-refused", f"another ledger of this cluster has or had the id {ledger_id}")
        return None

    def finish(self) -> None:
        """Saves the trees of the state maps at shutdown, so that the next start need not rebuild them.

        Apply nothing afterwards. Does nothing after a failed Raft entry, when memory may be ahead of the
        disk. Raises StorageFailed.
        """
        if not self._ahead_of_disk:
            save_trees(self.disk, self.ledgers.values())

    def work_ahead(self, ledgers: Iterable[str], keys_min: int = limits.SEAL_SLICE_KEYS) -> None:
        """Prepares the next seals of these ledgers, so that applying them is quick.

        Call between entries. It is optional and has no effect on what is applied.
        """
        for name in ledgers:
            state = self.ledgers.get(name)
            if state is not None:
                work_ahead(state, keys_min)

    def _apply_command(self, transition: Transition, command: Command, index: int) -> Outcome:
        if refused := malformed(command, transition.legacy):
            return refused
        if not isinstance(command, Transact):  # Most are, and a test that fails is slow for a Struct.
            if isinstance(command, CreateLedger):
                return self._create_ledger(transition, command)
            if isinstance(command, SeparateCopies):
                return self._separate_copies(transition, command, index)
            if isinstance(command, RequireVersion):
                return self._require_version(transition, command)
            if isinstance(command, Import):
                state = self.ledgers.get(command.ledger)
                return import_blocks(state, transition, command, index, self._begin_import, self._remove)
        state = self.ledgers.get(command.ledger)
        if state is None:
            return Refused("ledger-unknown", f"there is no ledger {command.ledger!r}")
        if (ledger_id := getattr(command, "ledger_id", b"")) and ledger_id != state.row.id:
            replaced = LedgerReplaced(state.name, ledger_id, state.row.id)
            return Refused("ledger-replaced", str(replaced))
        if isinstance(command, Replay):
            return replay(state, transition, command)
        if type(command) not in PERMITTED[state.phase]:
            return Refused("ledger-importing", str(LedgerImporting(state.name)))
        if not isinstance(command, Transact) and (refused := transition.legacy.refusal_of_twin(command)):
            return refused
        if not transition.legacy.reuses_transaction_ids and _reuses_id(state, transition, command):
            return _ID_USED
        if state.row.move and (refused := move_refusal(state, transition, command, state.row.move)):
            return refused
        if isinstance(command, (Transact, Erase)):
            outcome = _write(state, transition, command, index)
            if not isinstance(outcome, Committed) or outcome.repeated:
                transition.record_unwritten(state, command.tx, outcome)
            return outcome
        if isinstance(command, ApprovalCommand):
            change = change_request(state, transition, command, index)
            if isinstance(change, Refused | LedgerChanged):
                return change
            made: Outcome = (
                change_catalogue(state, transition, change)
                if isinstance(change, SetApprovals)
                else _write(state, transition, change, index)
            )
            return end_request(state, transition, change.tx, made)
        if isinstance(command, CatalogueChange | BuildIndex):
            return change_catalogue(state, transition, command)
        if isinstance(command, Seal):
            return seal(state, transition, command)
        if isinstance(command, SetLedger):
            return _set_ledger(state, transition, command)
        if isinstance(command, MoveLedger):
            return move_ledger(state, transition, command)
        if isinstance(command, CloseTime):
            return close_time(state, transition, command)
        if isinstance(command, CorrectTime):
            return correct_time(state, transition, command)
        if isinstance(command, ForgetRequests):
            return forget_requests(state, transition, command)
        if isinstance(command, DropLedger):
            return self._drop_ledger(state, transition, index)
        no_branch_for(command)

    def _require_version(self, transition: Transition, command: RequireVersion) -> Outcome:
        """Increase the cluster's protocol version. Raises FormatUnknown if this node is too old for it."""
        if command.version > LATEST_VERSION:
            raise FormatUnknown(
                f"the cluster uses version {command.version} of the protocol, and this node knows version "
                f"{LATEST_VERSION}: install the version of Stele that the other nodes have, and start it "
                "again"
            )
        if command.version > self.required_version:
            self.required_version, transition.legacy = command.version, legacy_at(command.version)
            transition.put(keys.REQUIRED_VERSION, rows.U64.pack(command.version))
        return LedgerChanged(created=False)

    def _separate_copies(self, transition: Transition, command: SeparateCopies, index: int) -> Outcome:
        for _, state in sorted(self.ledgers.items()):  # Their order in memory changes with a restart.
            transition.change_row(state, copy_id=state.next_copy_id(command.copy_nonce, index))
            end_requests(state, transition, _RECOVERED)
        return LedgerChanged(created=False)

    def _create_ledger(self, transition: Transition, command: CreateLedger) -> Outcome:
        name = command.ledger
        if name in self.ledgers:
            return LedgerChanged(created=False)
        # With another ledger's id, it would get signatures that are valid for that one.
        ledger_id = command.id.hex()
        is_used = _has_id(self._dropped_ids(transition, name), ledger_id)
        if is_used or self.refusal_of_id(name, ledger_id, transition.dropped_ids):
            return Refused("malformed", f"another ledger of this cluster has or had the id {ledger_id}")
        information = information_bytes(command.by, None)
        header = genesis_header_bytes(
            ledger=command.id,
            name=name,
            at_us=transition.at,
            tx=command.tx,
            information_hash=hashlib.sha256(information).digest(),
        )
        block = rows.StoredBlock(header, information)
        begun = self._begin_ledger(transition, name, block, protected=command.deletion_protection)
        return begun if isinstance(begun, Refused) else LedgerChanged(created=True)

    def _begin_import(
        self, transition: Transition, name: str, block: rows.StoredBlock
    ) -> LedgerState | Refused:
        """Creates a ledger for an import, unless it was deleted from this cluster.

        The cluster has signed checkpoints of the deleted one, which the import could contradict.
        """
        refused = self._refusal_of_import(transition, name, parse_header(block.header).ledger)
        return refused or self._begin_ledger(transition, name, block, protected=True, importing=True)

    def _refusal_of_import(self, transition: Transition, name: str, ledger_id: str) -> Refused | None:
        taken = self.refusal_of_id(name, ledger_id, transition.dropped_ids)
        if taken is not None and not transition.legacy.reuses_ledger_ids:
            return taken
        if _has_id(self._dropped_ids(transition, name), ledger_id):
            detail = f"ledger {name!r} was deleted from this cluster; import it into another one"
            return Refused("import-refused", detail)
        return None

    def _begin_ledger(
        self,
        transition: Transition,
        name: str,
        block: rows.StoredBlock,
        *,
        protected: bool,
        importing: bool = False,
    ) -> LedgerState | Refused:
        """Creates a ledger with its first block."""
        if len(self.ledgers) >= limits.LEDGERS_MAX:
            return Refused(
                "ledger-limit", f"the cluster has {limits.LEDGERS_MAX} ledgers, the most it can have"
            )
        header = parse_header(block.header)
        number = self._next_ledger
        row = rows.LedgerRow(number, bytes.fromhex(header.ledger), header.at_us, protected, importing)
        state_map = StateMap(self.disk, number, self._map_cache)
        state = LedgerState(name, row, new_tree(self.disk, number), state_map)
        extend_journal(state, transition, block.header, block, header.at_us)
        transition.record_commit(state, Committed(0, header.at_us, bytes.fromhex(header.tx), ()))
        transition.put(keys.ledger_row(name), rows.encode(row))
        self._next_ledger += 1
        transition.put(keys.NEXT_LEDGER, rows.U64.pack(self._next_ledger))
        self.ledgers[name] = state
        return state

    def _drop_ledger(self, state: LedgerState, transition: Transition, index: int) -> Outcome:
        refused = deletion_protected(state) or ledger_kept(state, transition)
        if refused is not None:
            return refused
        self._remove(transition, state, index)
        return LedgerChanged(created=False)

    def _remove(self, transition: Transition, state: LedgerState, index: int) -> None:
        """Delete a ledger with all its rows."""
        for kind in keys.PER_LEDGER_KINDS:
            prefix = keys.of_ledger(bytes([kind]), state.number)
            transition.batch.delete_range(prefix, keys.end_of(prefix))
        transition.batch.delete(keys.ledger_row(state.name))
        # A new ledger with this name needs a log origin of its own (node/trust/checkpoints.py).
        dropped = transition.dropped_ids[state.name] = (
            self._dropped_ids(transition, state.name) + state.row.id
        )
        transition.put(keys.dropped_ledger(state.name), dropped)
        transition.put(keys.deletion(state.number), rows.encode(rows.DeletionRow(index, state.name)))
        transition.dropped(state)
        state.deleted = True
        del self.ledgers[state.name]

    def _dropped_ids(self, transition: Transition, name: str) -> bytes:
        """The ids of all deleted ledgers that had this name, one after the other."""
        known = transition.dropped_ids.get(name)
        return (self.disk.get(keys.dropped_ledger(name)) or b"") if known is None else known


def _reuses_id(state: LedgerState, transition: Transition, command: Command) -> bool:
    """Whether a block or a waiting request has the command's transaction id, which clients can choose."""
    tx = getattr(command.wanted if isinstance(command, RequestApproval) else command, "tx", None)
    return tx is not None and (tx in state.approval_requests or transition.has_committed(state, tx))


def _has_id(ids: bytes, ledger_id: str) -> bool:
    """Whether the hex `ledger_id` is among the concatenated 16-byte `ids`."""
    return any(ids[start : start + 16].hex() == ledger_id.lower() for start in range(0, len(ids), 16))


def _write(
    state: LedgerState, transition: Transition, command: Transact | Erase, index: int
) -> Committed | Refused:
    if not isinstance(command, Transact):
        outcome = erase(state, transition, command, index)
        if command.ends_requests and isinstance(outcome, Committed) and not outcome.repeated:
            end_requests_to_write(state, transition, command, outcome.seq)
        return outcome
    if type(command) is Steps:
        return apply_steps(state, transition, command)
    if command.stream is not None and command.idempotency_key is not None:
        return load_lines(state, transition, command, command.stream, command.idempotency_key)
    return transact(state, transition, command)


def _set_ledger(state: LedgerState, transition: Transition, command: SetLedger) -> LedgerChanged:
    changes = {
        "deletion_protection": command.deletion_protection,
        "quota_size_bytes": command.quota_size_bytes,
    }
    transition.change_row(state, **{name: value for name, value in changes.items() if value is not None})
    return LedgerChanged(created=False)
