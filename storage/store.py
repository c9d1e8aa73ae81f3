"""The store of one node: opens the database and hands out its parts."""

from __future__ import annotations

from contextlib import closing
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from stele.format.erasure import Erasure, parse_erasure
from stele.format.limits import HASH_SIZE_BYTES
from stele.format.names import is_table_id, split_table_id
from stele.format.state_map import StateProof, key_hash
from stele.rules.declaration import Declaration
from stele.rules.errors import RuleBroken
from stele.rules.names import ProtectedTable, check_label_free, check_name_free, name_protection
from stele.rules.table import IndexDefinition
from stele.wire.ledgers import Move
from storage import keys, limits, rows
from storage.apply.machine import LedgerMachine
from storage.apply.request_expiry import expired_key, key_forgotten
from storage.apply.transact import key_reused
from storage.approval_requests import ApprovalRequest, decode_request
from storage.attachments import StoredFiles, files_table
from storage.commands import CreateTable, UndropTable
from storage.conversion.format_upgrade import STORE_FORMAT, Progress, silent, upgrade, why_unreadable
from storage.conversion.undated import apply_undated
from storage.database import directory
from storage.database.cache_sizes import OF_TOOLS, CacheSizes
from storage.database.engine import Batch, Engine, RaftRows
from storage.database.sync_mark import drop_unused_mark, read_mark
from storage.erasure.holds import opened_holds
from storage.erasure.retention import TableRules
from storage.errors import (
    BlockUnknown,
    FormatUnknown,
    InvariantBroken,
    LedgerReplaced,
    LedgerUnknown,
    NotSealed,
    StoreDamaged,
    TableUnknown,
)
from storage.index.sealed import SealedIndex, sealed_index
from storage.journal.blocks import Journal
from storage.journal.checkpoints import CheckpointRows
from storage.learned import restore_surveys
from storage.ledger_state import CATALOGUE_NUMBER, CATALOGUE_TABLE, LedgerState, decode_entry, first_outcome
from storage.outcomes import Committed, Refused
from storage.rows import Sealed
from storage.upkeep.clearing import Clearing
from storage.versions.legacy import Legacy, legacy_at
from storage.view import View


class LedgerInfo(NamedTuple):
    """A ledger, as of now. `size` counts its blocks; `created_at` is microseconds since the epoch."""

    name: str
    id: bytes
    number: int
    size: int
    created_at: int
    deletion_protection: bool
    quota_size_bytes: int = 0
    importing: bool = False
    replayed: int | None = None
    """Number of the next transaction to replay from another database's journal; None if none was replayed."""
    copy_id: str | None = None
    """Distinguishes an imported or recovered ledger from other copies with the same ledger id."""
    corrections: tuple[tuple[int, int], ...] = ()
    """The blocks that set the ledger's time back, as (seq, new time), ascending."""
    move: Move | None = None


class TableUsage(NamedTuple):
    name: str
    id: str
    use: rows.TableUse


class ExpiringTable(NamedTuple):
    """A table whose documents are erased once they have been unchanged for `erase_after_days` days."""

    ledger: str
    ledger_id: bytes
    id: str
    erase_after_days: int


@dataclass(frozen=True)
class LedgerUsage:
    """A ledger's current storage use: the size of all revisions' contents, and of its stored blocks.

    `tables` are sorted by name and include dropped ones, unless another table has their name now.
    """

    seq: int
    content_size_bytes: int
    blocks_size_bytes: int
    quota_size_bytes: int
    tables: list[TableUsage]


@dataclass(frozen=True)
class ErasureInfo:
    """An erasure, with its block and its Raft entry.

    `completed_at` is when this node completed it, in microseconds since the epoch; 0 before.
    """

    block: rows.StoredBlock
    erasure: Erasure
    raft_index: int
    completed_at: int


class Store:
    """One node's data. Not safe for use from several threads: the node's event loop owns it."""

    def __init__(self, engine: Engine, lock: directory.DirectoryLock) -> None:
        self._lock = lock
        self.engine = engine
        self.machine = LedgerMachine(engine, apply_undated)
        for state in self.machine.ledgers.values():
            restore_surveys(engine, state)
        self.raft_rows: RaftRows = engine.raft_rows
        self.checkpoints = CheckpointRows(engine)
        self.clearing = Clearing(engine, self.machine, lock)
        self._finished = False

    @classmethod
    def open(
        cls,
        path: Path,
        step: directory.Step = directory.nothing,
        progress: Progress = silent,
        *,
        ignore_mark: bool = False,
        cache_sizes: CacheSizes = OF_TOOLS,
    ) -> Store:
        """Opens the store in the data directory `path`, and creates it if there is none.

        A completed snapshot replaces its database first. `progress` reports a conversion of the previous
        format. Raises `OSError`, `OwnedByOther`, `StoreInUse`, `StorageFailed`, `DiskSpaceShort`,
        `FormatUnknown`, or `InvariantBroken` when what is stored contradicts itself.

        A database that lacks writes which the file `synced` records as durable raises `StoreDamaged`, and
        stays as it is. With `ignore_mark`, that file is neither checked nor written.
        """
        lock = directory.DirectoryLock(path)
        try:
            drop_unused_mark(path)
            database = directory.prepare(path, step)
            directory.check_room_to_start(path)
            if not ignore_mark and (loss := lost_writes(path)) is not None:
                raise StoreDamaged(f"cannot open {database}: {loss}")
            return cls._open(Engine(database, cache_sizes=cache_sizes), lock, progress, ignore_mark)
        except BaseException:
            lock.release()
            raise

    @classmethod
    def _open(
        cls, engine: Engine, lock: directory.DirectoryLock, progress: Progress, ignore_mark: bool
    ) -> Store:
        path = engine.path
        try:
            upgrade(engine, progress)
            if engine.get(keys.FORMAT) is None:
                batch = Batch()
                batch.put(keys.FORMAT, STORE_FORMAT)
                engine.write(batch, sync=True)
            elif (reason := why_unreadable(engine)) is not None:
                raise FormatUnknown(f"{path} was written by another version: {reason}")
            if not ignore_mark:
                engine.raft_rows.keep_mark(path.parent)
            return cls(engine, lock)
        except BaseException:
            engine.close()
            raise

    def finish(self) -> None:
        """Flushes the database, and cancels compactions. Only `close` may follow."""
        if not self._finished:
            self._finished = True
            self.machine.finish()
            if self.raft_rows.mark is not None:
                self.raft_rows.sync()
                self.raft_rows.mark.sync()
            self.engine.flush()
            self.engine.stop_rewriting(at_once=True)

    def close(self) -> None:
        """Flushes and closes the database. The store must not be used afterwards."""
        try:
            self.finish()
            self.engine.close()
        finally:
            self._lock.release()

    @property
    def legacy(self) -> Legacy:
        return legacy_at(self.required_version)

    @property
    def required_version(self) -> int:
        """The protocol version that all members must speak according to the log; 0 if it requires none."""
        return self.machine.required_version

    @property
    def members_version(self) -> int:
        """The protocol version that all members were last known to speak; 0 if unknown.

        The value is not replicated, and need not survive a power cut.
        """
        return self._own_number(keys.MEMBERS_VERSION)

    @members_version.setter
    def members_version(self, version: int) -> None:
        self._keep_own_number(keys.MEMBERS_VERSION, version)

    @property
    def passed_time_us(self) -> int:
        """A recent Raft entry's time (Unix microseconds) that has also passed on this node's clock; or 0.

        It serves to detect backdated blocks. The value is not replicated, and need not survive a power cut.
        """
        return self._own_number(keys.PASSED_TIME)

    @passed_time_us.setter
    def passed_time_us(self, at_us: int) -> None:
        self._keep_own_number(keys.PASSED_TIME, at_us)

    def _own_number(self, key: bytes) -> int:
        return int.from_bytes(self.engine.get(key) or b"", "big")

    def _keep_own_number(self, key: bytes, number: int) -> None:
        batch = Batch()
        batch.put(key, rows.U64.pack(number))
        self.engine.write(batch)

    def ledgers(self) -> list[LedgerInfo]:
        """Every ledger, by name."""
        return [_info(state) for _, state in sorted(self.machine.ledgers.items())]

    def ledger(self, name: str) -> LedgerInfo | None:
        state = self.machine.ledgers.get(name)
        return None if state is None else _info(state)

    def id_of(self, ledger: str) -> bytes:
        """The id of the ledger that has this name now. Raises `LedgerUnknown`."""
        return self._state(ledger).row.id

    def view(self, ledger: str, seq: int | None = None) -> View:
        """The ledger as of block `seq`, by default its newest one.

        Raises `LedgerUnknown`, and `BlockUnknown` when there is no such block yet.
        """
        state = self._state(ledger)
        if seq is None:
            return View(self.engine, state, state.size - 1, is_present=True)
        if not 0 <= seq < state.size:
            raise BlockUnknown(seq, state.size)
        return View(self.engine, state, seq)

    def view_if_present(self, ledger: str, seq: int) -> View | None:
        """As `view`, but None if there is no such ledger or block."""
        state = self.machine.ledgers.get(ledger)
        return View(self.engine, state, seq) if state is not None and 0 <= seq < state.size else None

    def sealed_index(self, ledger: str, table: str, index: str) -> SealedIndex | None:
        """A provable index as of the newest seal, for proofs. Raises LedgerUnknown.

        None if that seal has no root of the index, or the index was dropped since.
        """
        return sealed_index(self.engine, self._state(ledger), table, index)

    def usage(self, ledger: str) -> LedgerUsage:
        """A ledger's size and quota, and the usage of each table. Raises LedgerUnknown."""
        state = self._state(ledger)
        return LedgerUsage(
            state.size - 1,
            state.content_size_bytes,
            state.blocks_size_bytes,
            state.row.quota_size_bytes,
            [
                TableUsage(
                    name,
                    table.id,
                    rows.TableUse(table.last_seq, table.documents, table.revisions, table.size_bytes),
                )
                for name, table in sorted(state.tables.items())
            ],
        )

    def table_rules(self, ledger: str, table: str) -> TableRules:
        """A table's retention, legal holds and approval rules, even if the table was dropped.

        If `table` is a name, the result includes holds on former tables of that name. If it is the id of a
        current or former table, only that table's holds are included. Raises LedgerUnknown, TableUnknown.
        """
        state = self._state(ledger)
        name, number = split_table_id(table)
        found = state.tables.get(name)
        if found is None:
            raise TableUnknown(table)
        salts = opened_holds(found.entry.holds, self.journal(ledger).block)
        table_id, retention, holds = found.id, found.entry.retention, tuple(salts)
        if number:
            self.view(ledger).check_table(table)
            table_id, retention, holds, _ = self.machine.protection_of(state, table)
        approvals = found.entry.approvals if found.id == table_id else None
        return TableRules(
            state.row.id, table_id, retention, holds, state.size - 1, approvals, state.row.copy_id, salts
        )

    def declaration(self, ledger: str, table: str) -> Declaration | None:
        """The newest declaration of a table; None also if there is no such ledger or table."""
        state = self.machine.ledgers.get(ledger)
        found = None if state is None else state.tables.get(table)
        return None if found is None else found.entry.declaration

    def has_system_table(self, ledger: str, table: str) -> bool:
        """Whether a system table has this name now; False also if there is no such ledger."""
        state = self.machine.ledgers.get(ledger)
        found = None if state is None else state.tables.get(table)
        return found is not None and found.entry.system

    def counters_name(self, ledger: str) -> str:
        """The name that an existing ledger's table of counters has, or would get."""
        return self.machine.ledgers[ledger].counters_name

    def indexes_at_drop(self, ledger: str, table: str) -> tuple[IndexDefinition, ...]:
        """The indexes that the newest table with this name had when it was last active."""
        stem = keys.revisions_of_table(self._state(ledger).number, CATALOGUE_NUMBER) + table.encode() + b"\0"
        changes = self.engine.scan(stem, keys.end_of(stem))
        entries = (decode_entry(rows.decode_revision(row).payload) for _, row in changes)
        return next((each.indexes for each in entries if each.state == "active"), ())

    def dropped_seq(self, ledger: str, table: str) -> int:
        """The block that dropped the newest table with this name. Call only for a dropped table."""
        view = self.view(ledger)
        change = view.get(CATALOGUE_TABLE, table)
        while change is not None:
            before = view.version(CATALOGUE_TABLE, table, change.version - 1)
            if before is not None and decode_entry(before.payload).state == "active":
                return change.seq
            change = before
        raise InvariantBroken(f"table {table!r} of ledger {ledger!r} was never dropped")

    def name_refusal(self, command: CreateTable | UndropTable, at_us: int) -> Refused | None:
        """Refuse a table name or label that would shadow a table protected by rules, such as a retention.

        Returns None if the name is allowed. Raises LedgerUnknown.
        """
        found = self.protected_tables(command.ledger, command.table)
        present = self._state(command.ledger).tables.get(command.table)
        label = present.entry.label if present and isinstance(command, UndropTable) else command.table
        if isinstance(command, UndropTable):
            found.pop(command.table, None)
        elif found and present is not None and present.active:
            # Not left to `apply`, which might follow a drop that is in progress.
            return Refused("table-exists", f"table {command.table!r} exists already")
        try:
            check_name_free(command.table, found, at_us)
            self.check_label(command.ledger, command.table, label, at_us)
        except RuleBroken as error:
            return Refused(error.code, str(error))
        return None

    def check_label(self, ledger: str, table: str, label: str, at_us: int) -> None:
        """Raise RuleBroken if PostgreSQL's dialect knows a protected table other than `table` as `label`."""
        others = self.protected_tables(ledger, label, by_label=True)
        others.pop(table, None)
        check_label_free(label, others, at_us)

    def protected_tables(
        self, ledger: str, name: str, *, by_label: bool = False
    ) -> dict[str, ProtectedTable]:
        """Find the tables that match `name` case-insensitively, and whose rules reserve their name.

        Such rules include retention and holds. The result is keyed by exact name. Raises LedgerUnknown.
        """
        state, folded, found = self._state(ledger), name.lower(), {}
        for table in state.tables.values():
            if table.entry.is_protected and (table.entry.label if by_label else table.name).lower() == folded:
                stem = keys.revisions_of_table(state.number, CATALOGUE_NUMBER) + table.name.encode() + b"\0"
                _, newest = next(self.engine.scan(stem, keys.end_of(stem)))
                if kept := name_protection(
                    table.definition, rows.decode_revision(newest).at, table.revisions > 0
                ):
                    found[table.name] = kept
        return found

    def last_signed_rules(self, ledger: str, ledger_id: bytes) -> tuple[bytes, int] | None:
        """Return (ledger id, newest block with a table definition that requires signatures).

        Such a definition has approval rules, or a hold whose release must be signed. Returns None if there is
        no such block or ledger, or if a non-empty `ledger_id` does not match.
        """
        state = self.machine.ledgers.get(ledger)
        if state is None or ledger_id not in (b"", state.row.id):
            return None
        catalogue, blocks = keys.revisions_of_table(state.number, CATALOGUE_NUMBER), []
        for key, row in self.engine.scan(catalogue, keys.end_of(catalogue)):
            entry = decode_entry(rows.decode_revision(row).payload)
            if entry.rules or any(each.release_quorum for each in entry.holds):
                blocks.append(keys.place_of(key[-keys.REVISION_SUFFIX_SIZE_BYTES :])[0])
        return (state.row.id, max(blocks)) if blocks else None

    def approval_requests(self, ledger: str) -> list[bytes]:
        """The ids of requests that wait for approvals, the oldest first. Raises LedgerUnknown.

        Leaves out those that can no longer be carried out, because what they change has changed.
        """
        return self.machine.open_requests(self._state(ledger))

    def approval_request(self, ledger: str, tx: bytes) -> ApprovalRequest | None:
        """The pending approval request with the id `tx`, or None if there is none. Raises LedgerUnknown."""
        row = self.engine.get(keys.approval_request(self._state(ledger).number, tx))
        return None if row is None else decode_request(row)

    def expired_requests(self, at_us: int) -> list[tuple[str, bytes, bytes]]:
        """Requests that expired before `at_us`, each as (ledger, its id, the request's id)."""
        return [
            (ledger, state.row.id, tx)
            for ledger, state in self.machine.ledgers.items()
            for tx, request in state.approval_requests.items()
            if request.expires_at < at_us
        ]

    def files(self, ledger: str) -> StoredFiles | None:
        """A reader for a ledger's file attachments; None if it never had any. Raises LedgerUnknown."""
        state = self._state(ledger)
        table = files_table(state)
        return None if table is None else StoredFiles(self.engine, state, table)

    def ledgers_with_files(self) -> list[StoredFiles]:
        """The attachments of each ledger that has any, except ledgers being imported or moved."""
        live = (
            name
            for name, state in self.machine.ledgers.items()
            if state.phase == "live" and state.row.takes_erasures
        )
        return [found for name in live if (found := self.files(name)) is not None]

    def tables_that_expire(self) -> list[ExpiringTable]:
        """All tables whose contents expire, dropped ones too."""
        return [
            ExpiringTable(ledger, state.row.id, table.id, table.entry.erase_after_days)
            for ledger, state in self.machine.ledgers.items()
            for table in (*state.tables.values(), *state.replaced.values())
            if table.entry.erase_after_days is not None and state.row.takes_erasures
        ]

    def check_identity(self, ledger: str, wanted: bytes) -> None:
        """Raises `LedgerUnknown`, and `LedgerReplaced` when the ledger of this name has another id."""
        found = self._state(ledger).row.id
        if found != wanted:
            raise LedgerReplaced(ledger, wanted, found)

    def has_legacy_request(self, ledger: str, idempotency_key: str) -> bool:
        """Whether a request with this key was committed in store format 5 or 6, whose digests are longer."""
        state = self.machine.ledgers.get(ledger)
        row = state and self.engine.get(keys.idempotency(state.number, keys.request_hash(idempotency_key)))
        if not row:
            return False
        answer = rows.decode_first_answer(row)
        return answer.seq is not None and len(answer.request_digest) == HASH_SIZE_BYTES

    def journal(self, ledger: str) -> Journal:
        """A reader of the ledger's blocks and Merkle proofs. Raises `LedgerUnknown`."""
        return Journal(self.engine, self._state(ledger))

    def forgotten_size(self, ledger: str) -> int:
        """How many leading blocks have had their expired idempotency keys deleted. Raises LedgerUnknown."""
        return self._state(ledger).row.forgotten_size

    def has_expired_key(self, ledger: str, seqs: range, at: int) -> bool:
        """Whether an idempotency key in one of these blocks expired before `at` (microseconds).

        Raises LedgerUnknown.
        """
        number = self._state(ledger).number
        blocks = (self.engine.get(keys.block(number, seq)) for seq in seqs)
        return any(row is not None and expired_key(rows.information_of(row), at) for row in blocks)

    def seq_at(self, ledger: str, at: int) -> int | None:
        """The newest block committed at or before `at` microseconds since the epoch, if any."""
        return self.journal(ledger).seq_at(at)

    def sealed(self, ledger: str) -> Sealed | None:
        """The newest seal that this node has applied, if any. Raises `LedgerUnknown`."""
        return self._state(ledger).sealed

    def seal_at_or_after(self, ledger: str, size: int) -> Sealed | None:
        """The first seal that covers `size` blocks, if there is one yet. Raises `LedgerUnknown`."""
        return next(iter(self.seals(ledger, size, 1)), None)

    def seals(self, ledger: str, from_size: int, limit: int) -> list[Sealed]:
        """List up to `limit` seals (blocks that record the state's Merkle root), oldest first.

        Starts where the journal, including the seal, has at least `from_size` blocks. Raises `LedgerUnknown`.
        """
        number = self._state(ledger).number
        end = keys.end_of(keys.of_ledger(b"Z", number))
        found = self.engine.scan(keys.seal(number, from_size), end)
        return [rows.decode_sealed(value) for _, value in islice(found, min(limit, limits.SCAN_LIMIT_MAX))]

    def state_proof(self, ledger: str, table: str, key: str) -> StateProof:
        """Proves a document's newest revision, or that it has none, by the newest seal's state map.

        `table` is a table's id ("name@seq"), or the name of a table that exists or was dropped. The
        revision proven is the one as of that seal: writes since then do not show.

        Raises `LedgerUnknown`, `TableUnknown`, and `NotSealed` when the ledger has no seal yet.
        """
        state = self._state(ledger)
        if state.sealed is None:
            raise NotSealed(ledger, state.size - 1)
        if not is_table_id(table):
            named = state.tables.get(table)
            if named is None:
                raise TableUnknown(table)
            table = named.id
        return state.map.proof(key_hash(state.row.id, table, key))

    def transaction(self, ledger: str, tx: bytes) -> Committed | Refused | None:
        """The outcome of a transaction; None if this node has not applied it."""
        state = self._state(ledger)
        stored = self.engine.get(keys.transaction(state.number, tx))
        if stored is not None:
            return Committed(rows.U64.unpack(stored)[0], 0, tx, ())
        unwritten = self.engine.get(keys.unwritten(state.number, tx))
        return None if unwritten is None else rows.decode_unwritten(unwritten)

    def repeated(
        self, ledger: str, idempotency_key: str, request_digest: bytes
    ) -> Committed | Refused | None:
        """The outcome of a transaction that repeats this idempotency key; None if it is new."""
        state = self._state(ledger)
        stored = self.engine.get(keys.idempotency(state.number, keys.request_hash(idempotency_key)))
        if stored is None:
            return key_forgotten(state.row, idempotency_key)
        answer = rows.decode_first_answer(stored)
        refused = key_reused(answer, request_digest)
        if refused is not None or answer.seq is None:
            return refused
        return first_outcome(self.journal(ledger).block(answer.seq))

    def has_lines(self, ledger: str, idempotency_key: str, first: int, end: int) -> bool:
        """Whether a bulk stream has committed all lines from `first` to `end` (exclusive)."""
        runs = self.machine.line_runs(self._state(ledger), keys.request_hash(idempotency_key), first, end)
        counts = (min(run.first_line + run.line_count, end) - max(run.first_line, first) for run in runs)
        return sum(counts) == end - first

    def erasure(self, ledger: str, seq: int) -> ErasureInfo | None:
        """The erasure in block `seq`, None if it has none. Raises `LedgerUnknown`, `BlockUnknown`."""
        state = self._state(ledger)
        block = self.journal(ledger).block(seq)
        stored = self.engine.get(keys.erasure(state.number, seq))
        if stored is None:
            return None
        row = rows.decode_erasure(stored)
        return ErasureInfo(block, parse_erasure(block.information), row.raft_index, row.completed_at)

    def erasures(self, ledger: str, from_seq: int, limit: int) -> list[tuple[int, Erasure]]:
        """Up to `limit` erasures from block `from_seq` on, with their blocks. Raises `LedgerUnknown`."""
        state, journal = self._state(ledger), self.journal(ledger)
        cursor = self.engine.cursor(keys.erasure(state.number, state.size))
        row = cursor.seek(keys.erasure(state.number, from_seq))
        found: list[tuple[int, Erasure]] = []
        while row is not None and len(found) < limit:
            seq = int.from_bytes(row[0][-8:])
            found.append((seq, parse_erasure(journal.block(seq).information)))
            row = cursor.next()
        return found

    def _state(self, ledger: str) -> LedgerState:
        state = self.machine.ledgers.get(ledger)
        if state is None:
            raise LedgerUnknown(ledger)
        return state


def lost_writes(data_dir: Path) -> str | None:
    """Describe the synced writes that a database has lost (sync_mark.py); None if none.

    The database must be closed, and its directory locked. Raises StorageFailed and OSError.
    """
    marked = read_mark(data_dir)
    if marked is None:
        return None
    # Opening it for writing would delete the tables that a shortened MANIFEST does not name.
    with closing(Engine(data_dir / directory.STORE, read_only=True)) as engine:
        return engine.raft_rows.position().loss_since(marked)


def _info(state: LedgerState) -> LedgerInfo:
    row = state.row
    return LedgerInfo(
        state.name,
        row.id,
        row.number,
        state.size,
        row.created_at,
        row.deletion_protection,
        row.quota_size_bytes,
        row.importing,
        state.replayed,
        row.copy_id,
        state.corrections,
        row.move,
    )
