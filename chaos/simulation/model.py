"""A model of storage/apply in plain dictionaries, which says what a ledger should answer.

It shares only commands, index keys and outcomes with `storage`. The committed entries are applied to it once,
in order; every node's outcomes and every read are compared with it.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from copy import deepcopy
from typing import TypeAlias

from msgspec.structs import replace

from chaos.simulation import approvals
from chaos.simulation.declared import declared_refusal, indexed, key_type
from chaos.simulation.provable import encoded, lacks_amount, roots_of, types_of
from chaos.simulation.rules import DAY_US, Hold, Request, can_hold
from chaos.simulation.state import Answer, Change, Document, Index, Ledger, Shown, Table, table_refusal
from chaos.simulation.updates import updated
from stele.format.expiring_key import expires_at
from storage import limits
from storage.commands import (
    AlterTable,
    BuildIndex,
    CloseTime,
    Command,
    ConcealHold,
    Condition,
    CorrectTime,
    CreateDeclaredTable,
    CreateIndex,
    CreateLedger,
    CreateProvableIndex,
    CreateSqlTable,
    CreateTable,
    DeclareTable,
    DropIndex,
    DropLedger,
    DropTable,
    EndApproval,
    Erase,
    ForgetRequests,
    Group,
    Import,
    MoveLedger,
    Operation,
    PlaceHold,
    ReleaseHold,
    Replay,
    RequestApproval,
    RequireVersion,
    Seal,
    SeparateCopies,
    SetApprovals,
    SetLedger,
    SetRetention,
    SignApproval,
    StartCounter,
    Step,
    Steps,
    Transact,
    UndropTable,
    UndropWithIndexes,
    Updating,
)
from storage.versions.command_versions import (
    COUNTERS_VERSION,
    OWN_AGE_VERSION,
    STRICT_VERSION,
    WHOLE_RECORD_VERSION,
)

Place: TypeAlias = tuple[str, str, str]
"""Ledger, table and key of a document."""


class Model:
    """All ledgers after the entries applied so far, and every document as of any of them."""

    def __init__(self) -> None:
        self.ledgers: dict[str, Ledger] = {}
        self._history: dict[Place, tuple[list[int], list[Shown | None]]] = {}
        self.index = 0
        self.is_strict = False
        self.erases_after_moves = False
        """Whether the log requires a version of the protocol with stricter checks."""
        self.keeps_from_last_write = False
        self.expires_by_own_age = False
        self._at = 0
        self._first: Command | None = None
        self._to_seal: dict[bytes, Ledger] = {}
        """Ledgers in which the current entry has erased from a table with a root."""

    def apply(self, index: int, group: Group) -> list[Answer]:
        """Runs the entry at `index`; entries come in their order."""
        self.index, self._at = index, group.at
        self._first = next(iter(group.commands), None)
        answers = [self._command(command) for command in group.commands]
        while self._to_seal:
            self._seal(self._to_seal.popitem()[1])
        return answers

    def shown(self, place: Place, index: int) -> Shown | None:
        """What a read of a document shows right after the entry at `index`."""
        indexes, values = self._history.get(place, ([], []))
        found = bisect_right(indexes, index)
        return values[found - 1] if found else None

    def _show(self, place: Place, shown: Shown | None) -> None:
        indexes, values = self._history.setdefault(place, ([], []))
        indexes.append(self.index)
        values.append(shown)

    def _command(self, command: Command) -> Answer:
        name = command.ledger
        ledger = self.ledgers.get(name)
        match command:
            case RequireVersion():
                self.is_strict |= command.version >= STRICT_VERSION
                self.erases_after_moves |= command.version >= WHOLE_RECORD_VERSION
                self.keeps_from_last_write |= command.version >= COUNTERS_VERSION
                self.expires_by_own_age |= command.version >= OWN_AGE_VERSION
                return Answer("unchanged")
            case CreateLedger():
                if ledger is None:
                    self.ledgers[name] = Ledger(command.id, command.deletion_protection, self._at)
                return Answer("created" if ledger is None else "unchanged")
            case _ if ledger is None:
                return Answer("ledger-unknown")
            case _ if self.is_strict and _is_obsolete(command):
                return Answer("rule-refused")
            case MoveLedger():
                return _move(ledger, command)
            case _ if _is_stopped(ledger, command, erases_after_moves=self.erases_after_moves):
                return Answer("ledger-read-only" if ledger.move == "moved" else "overloaded")
            case SetLedger():
                if command.deletion_protection is not None:
                    ledger.protected = command.deletion_protection
                return Answer("unchanged")
            case DropLedger():
                return self._drop_ledger(ledger, name)
            case CreateTable():
                return self._create_table(ledger, command)
            case DropTable():
                return self._drop_table(ledger, command)
            case UndropTable():
                return self._undrop_table(ledger, command)
            case CreateIndex():
                return self._create_index(ledger, command)
            case DropIndex():
                return self._drop_index(ledger, command)
            case SetRetention() | PlaceHold() | ConcealHold() | ReleaseHold():
                return self._change_rules(ledger, command)
            case SetApprovals():
                return self._set_approvals(ledger, command)
            case RequestApproval():
                return Answer(approvals.request(ledger, command, self._at))
            case EndApproval():
                return Answer(approvals.end(ledger, command, self._at, is_strict=self.is_strict))
            case SignApproval():
                return self._sign(ledger, command)
            case BuildIndex():
                return _continue_build(ledger, command)
            case Steps():
                return self._steps(ledger, command)
            case Transact():
                return self._transact(ledger, command)
            case Erase():
                return self._erase(ledger, command)
            case Seal():
                return self._seal(ledger) if command.id == ledger.id else Answer("ledger-unknown")
            case CloseTime():
                ledger.closed_at = max(ledger.closed_at, command.at)
                return Answer("unchanged")
            case CorrectTime():
                return self._correct_time(ledger)
            case ForgetRequests():
                return self._forget_requests(ledger, command)
            case Import() | Replay() | SeparateCopies():
                raise ValueError("no simulated history imports a ledger or recovers a cluster")
            case DeclareTable():
                return self._declare_table(ledger, command)

    def _correct_time(self, ledger: Ledger) -> Answer:
        """Forgets times that are more than a minute ahead."""
        latest = self._at + 60_000_000
        if max(ledger.last_at, ledger.closed_at) <= latest:
            return Answer("time-not-ahead")
        ledger.last_at = ledger.last_at if ledger.last_at <= latest else 0
        ledger.closed_at = ledger.closed_at if ledger.closed_at <= latest else 0
        return self._next_block(ledger, ())

    def _forget_requests(self, ledger: Ledger, command: ForgetRequests) -> Answer:
        start = max(ledger.forgotten_size, command.from_seq)
        end = min(command.end_seq + 1, start + limits.FORGET_BLOCKS_MAX, ledger.size)
        for key, (_, first) in list(ledger.answers.items()):
            expired_at = expires_at(key)
            if start <= first.seq < end and expired_at is not None and expired_at < self._at:
                del ledger.answers[key]
                ledger.forgotten_until = max(ledger.forgotten_until, expired_at)
        ledger.forgotten_size = max(ledger.forgotten_size, end)
        return Answer("unchanged")

    def _seal(self, ledger: Ledger) -> Answer:
        before, ledger.roots = ledger.roots, roots_of(ledger)
        if changed := [each for each in before | ledger.roots if before.get(each) != ledger.roots.get(each)]:
            ledger.root_blocks[ledger.size] = {each: ledger.roots.get(each) for each in changed}
            self._next_block(ledger, ())
        if ledger.sealed_size == ledger.size:
            return Answer("nothing-to-seal")
        sealed = self._next_block(ledger, ())
        ledger.sealed_size = ledger.size
        return sealed

    def _next_block(self, ledger: Ledger, versions: tuple[int, ...]) -> Answer:
        ledger.last_at = ledger.next_at(self._at)
        ledger.size += 1
        return Answer("committed", ledger.size - 1, versions, at=ledger.last_at)

    def _written_block(self, ledger: Ledger, versions: tuple[int, ...]) -> Answer:
        ledger.written_at = ledger.next_at(self._at)
        return self._next_block(ledger, versions)

    def _catalogue_block(self, ledger: Ledger, table: str) -> Answer:
        version = ledger.catalogue.get(table, -1) + 1
        ledger.catalogue[table] = version
        return self._written_block(ledger, (version,))

    def _drop_ledger(self, ledger: Ledger, name: str) -> Answer:
        if ledger.protected:
            return Answer("deletion-protected")
        for table in sorted(ledger.tables):
            if ledger.tables[table].rules.approvals:
                return Answer("approval-required")
            if any(each.rules.holds for each in ledger.named(table)):
                return Answer("held")
        since = ledger.moved_at or ledger.last_at
        if self.keeps_from_last_write:
            since = min(since, ledger.written_at)
        if ledger.keep_days and self._at < since + ledger.keep_days * DAY_US:
            return Answer("retained")
        for table in ledger.tables:
            self._hide(name, table, ledger)
        del self.ledgers[name]
        return Answer("unchanged")

    def _hide(self, name: str, table: str, ledger: Ledger) -> None:
        for key in ledger.tables[table].documents:
            self._show((name, table, key), None)

    def _create_table(self, ledger: Ledger, command: CreateTable) -> Answer:
        table = ledger.tables.get(command.table)
        if table is not None and table.active:
            return Answer("table-exists")
        if table is not None and table.write_once_seq is not None:
            return Answer("write-once")
        if table is not None and table.rules.holds:
            return Answer("held")
        if table is not None:
            ledger.replaced.append((command.table, table))
        ledger.tables[command.table] = table = Table(created_seq=ledger.size)
        if isinstance(command, CreateDeclaredTable):
            table.declaration = command.declaration
            table.write_once_seq = ledger.size if command.write_once else None
        if isinstance(command, CreateSqlTable):
            table.sql = command.sql
        return self._catalogue_block(ledger, command.table)

    def _declare_table(self, ledger: Ledger, command: DeclareTable) -> Answer:
        refused = table_refusal(ledger, command.table)
        if refused:
            return Answer(refused)
        table = ledger.tables[command.table]
        if command.table_id not in ("", f"{command.table}@{table.created_seq}"):
            return Answer("table-dropped")
        before, was_write_once = table.declaration, table.write_once_seq is not None
        sql, replaced_sql = (
            (command.sql, command.replaced_sql) if isinstance(command, AlterTable) else (table.sql, table.sql)
        )
        if (command.declaration, command.write_once, sql) == (before, was_write_once, table.sql):
            return Answer("unchanged")
        if (command.replaced, replaced_sql) != (before, table.sql) or (
            command.checked_seq is not None and command.checked_seq < table.last_seq
        ):
            return Answer("condition-failed")
        provable = [each for each in table.indexes.values() if each.provable]
        if any(types_of(before, each) != types_of(command.declaration, each) for each in provable):
            return Answer("rule-refused")
        if was_write_once and not command.write_once:
            return Answer("write-once")
        table.declaration, table.sql = command.declaration, sql
        if command.write_once and not was_write_once:
            table.write_once_seq = ledger.size
        for index in table.indexes.values():
            if not index.failed and key_type(before, index.field) != key_type(table.declaration, index.field):
                _build(table, index, "", ledger.size)
        return self._catalogue_block(ledger, command.table)

    def _drop_table(self, ledger: Ledger, command: DropTable) -> Answer:
        table = ledger.tables.get(command.table)
        if table is None:
            return Answer("table-unknown")
        if not table.active:
            return Answer("table-dropped")
        if table.rules.holds:
            return Answer("held")
        if table.rules.approvals:
            return Answer("approval-required")
        self._hide(command.ledger, command.table, ledger)
        table.active = False
        table.indexes_at_drop, table.indexes = table.indexes, {}
        return self._catalogue_block(ledger, command.table)

    def _undrop_table(self, ledger: Ledger, command: UndropTable) -> Answer:
        table = ledger.tables.get(command.table)
        if table is None:
            return Answer("table-unknown")
        if table.active or command.table_id != f"{command.table}@{table.created_seq}":
            return Answer("table-exists")
        for key, document in table.documents.items():
            if document.payload is not None:
                payload = b"" if document.version in document.erased else document.payload
                self._show((command.ledger, command.table, key), Shown(document.version, payload))
        table.active = True
        answer = self._catalogue_block(ledger, command.table)
        for index in command.indexes if isinstance(command, UndropWithIndexes) else ():
            self._create_index(ledger, index)
        return answer

    def _create_index(self, ledger: Ledger, command: CreateIndex) -> Answer:
        refused = table_refusal(ledger, command.table)
        if refused:
            return Answer(refused)
        table = ledger.tables[command.table]
        if command.index in table.indexes:
            return Answer("index-exists")
        index = Index(ledger.size, command.fields[0], command.unique, ready_seq=ledger.size)
        if isinstance(command, CreateProvableIndex):
            index.provable, index.sum = True, command.sum
            if types_of(table.declaration, index) is None:
                return Answer("rule-refused")
            if not ledger.has_roots_table:
                ledger.has_roots_table = True
                index.created_seq = self._next_block(ledger, ()).seq + 1
        _build(table, index, "", ledger.size)
        table.indexes[command.index] = index
        return self._catalogue_block(ledger, command.table)

    def _drop_index(self, ledger: Ledger, command: DropIndex) -> Answer:
        refused = table_refusal(ledger, command.table)
        if refused:
            return Answer(refused)
        indexes = ledger.tables[command.table].indexes
        found = indexes.get(command.index)
        if found is None or command.created_seq not in (None, found.created_seq):
            return Answer("index-unknown")
        del indexes[command.index]
        return self._catalogue_block(ledger, command.table)

    def _change_rules(
        self, ledger: Ledger, command: SetRetention | PlaceHold | ConcealHold | ReleaseHold
    ) -> Answer:
        """Releases need no signatures. Dropped tables have rules as well."""
        if command.table not in ledger.tables:
            return Answer("table-unknown")
        table, named = ledger.tables[command.table], ledger.named(command.table)
        if isinstance(command, PlaceHold):
            held = ledger.table(command.table_id or command.table)
            if held is None:
                return Answer("table-unknown")
            present = [hold for each in named for hold in each.rules.holds.values()]
            if not can_hold(present, command, is_strict=self.is_strict):
                return Answer("rule-refused")
            held.rules.holds[ledger.size] = Hold(command.key, command.by, bool(command.terms_salt))
        elif isinstance(command, SetRetention):
            after = table.rules.erase_after_days if command.keeps_expiry else command.erase_after_days
            wanted = command.keep_days, after
            if wanted == (table.rules.keep_days, table.rules.erase_after_days):
                return Answer("unchanged")
            refused = table.rules.retention_refusal(*wanted)
            if refused:
                return Answer(refused)
            table.rules.keep_days, table.rules.erase_after_days = wanted
            ledger.keep_days = max(ledger.keep_days, command.keep_days)
        else:
            held = next((each for each in named if command.hold in each.rules.holds), None)
            if held is None:
                return Answer("hold-unknown")
            if isinstance(command, ConcealHold):
                hold = held.rules.holds[command.hold]
                if hold.is_concealed:
                    return Answer("hold-unknown")
                held.rules.holds[ledger.size] = hold._replace(is_concealed=True)
                self._catalogue_block(ledger, command.table)
            del held.rules.holds[command.hold]
        return self._catalogue_block(ledger, command.table)

    def _set_approvals(self, ledger: Ledger, command: SetApprovals, request: Request | None = None) -> Answer:
        """Set approval rules. `request` is the one that was approved."""
        refused = table_refusal(ledger, command.table)
        if refused:
            return Answer(refused)
        rules = ledger.tables[command.table].rules
        if command.rules == rules.approvals:
            return Answer("unchanged")
        if rules.are_newer_than(command):
            return Answer("condition-failed")
        if request is None and rules.demanded(command):
            return Answer("approval-required")
        if request is not None and request.expires_at < ledger.next_at(self._at):
            return Answer("rule-refused")
        rules.approvals, rules.since = command.rules, ledger.size
        return self._catalogue_block(ledger, command.table)

    def _sign(self, ledger: Ledger, command: SignApproval) -> Answer:
        """Carry out a request with its last signature."""
        found = approvals.sign(ledger, command, self._at, is_strict=self.is_strict)
        if isinstance(found, str):
            return Answer(found)
        match found.wanted:
            case SetApprovals():
                return self._set_approvals(ledger, found.wanted, found)
            case Transact():
                return self._transact(ledger, found.wanted, found)
            case Erase():
                return self._erase(ledger, found.wanted, found)

    def _steps(self, ledger: Ledger, command: Steps) -> Answer:
        """Unlike `apply`, the model undoes the steps after a refusal."""
        if known := _known_answer(ledger, command):
            return known
        if command.steps and command is not self._first:
            return Answer("malformed")
        checked = [ledger.tables[each] for each in command.checked_tables if each in ledger.tables]
        if any(each.last_seq > command.checked_seq for each in checked):
            return Answer("condition-failed")
        if refused := _refusal(ledger, replace(command, operations=())):
            return Answer(refused)
        before = deepcopy(ledger) if command.steps else ledger
        shown = {place: len(indexes) for place, (indexes, _) in self._history.items()}
        ledger.run_at = ledger.next_at(self._at)
        answer = self._run(ledger, command)
        ledger.run_at = None
        if answer.kind != "committed":
            self.ledgers[command.ledger] = before
            for place, (indexes, values) in self._history.items():
                del indexes[shown.get(place, 0) :], values[shown.get(place, 0) :]
        elif command.idempotency_key is not None and not answer.repeated:
            ledger.answers[command.idempotency_key] = command.request_digest, answer
        return answer

    def _run(self, ledger: Ledger, command: Steps) -> Answer:
        size = ledger.size
        for step in command.steps:
            if (answer := self._step(ledger, step)).kind not in ("committed", "unchanged"):
                return answer
        if command.operations:
            return self._transact(ledger, Transact(command.ledger, b"", 0, "", command.operations))
        if command.idempotency_key is not None and ledger.size > size:
            return self._next_block(ledger, ())
        return Answer("committed", ledger.size - 1, repeated=ledger.size == size, at=ledger.last_at)

    def _step(self, ledger: Ledger, step: Step) -> Answer:
        """A step is like the command on its own, except that an index must not fail."""
        if isinstance(step, StartCounter):
            return self._start_counter(ledger, step)
        size, answer = ledger.size, self._command(step)
        if isinstance(step, Transact) or answer.kind != "committed":
            return answer
        for index in ledger.tables[step.table].indexes.values():
            if index.failed and index.ready_seq >= size:
                is_violated = _is_violated(table := ledger.tables[step.table], index, table.live())
                return Answer("unique-violation" if is_violated else "index-value-too-large")
        return answer

    def _start_counter(self, ledger: Ledger, step: StartCounter) -> Answer:
        if not ledger.has_counters_table:
            ledger.has_counters_table = True
            self._next_block(ledger, ())
        counters = ledger.tables[step.table].counters
        if step.column in counters and not step.replaces:
            return Answer("condition-failed")
        counters.add(step.column)
        return self._next_block(ledger, ())

    def _transact(self, ledger: Ledger, command: Transact, request: Request | None = None) -> Answer:
        key = command.idempotency_key
        if known := _known_answer(ledger, command):
            return known
        refused = _refusal(ledger, command)
        operations = refused or _without_updates(ledger, command.operations)
        if isinstance(operations, str):
            return Answer(operations)
        command = replace(command, operations=operations)
        refused = declared_refusal(ledger, operations) or _delete_refusal(ledger, operations)
        refused = refused or self._approval_refusal(ledger, command, request)
        refused = refused or _entries_refusal(ledger, command.operations)
        answer = Answer(refused) if refused else self._commit(ledger, command)
        if key is not None and not refused:
            ledger.answers[key] = (command.request_digest, answer)
        if isinstance(command, Updating) and not refused:
            return answer._replace(documents=tuple([each.payload for each in operations]))
        return answer

    def _approval_refusal(self, ledger: Ledger, command: Transact, request: Request | None) -> str:
        if request is not None:
            return "signature-invalid" if request.expires_at < ledger.next_at(self._at) else ""
        is_guarded = any(ledger.tables[each.table].rules.guards(each.op) for each in command.operations)
        return "approval-required" if is_guarded else ""

    def _commit(self, ledger: Ledger, command: Transact) -> Answer:
        versions: list[int] = []
        for name, key in dict.fromkeys((each.table, each.key) for each in command.operations):
            count = sum((each.table, each.key) == (name, key) for each in command.operations)
            known = ledger.tables[name].documents.get(key)
            version = -1 if known is None else known.version
            ledger.tables[name].changes.append(Change(ledger.size, key, (version, version + count)))
        for place, operation in enumerate(command.operations):
            table = ledger.tables[operation.table]
            before = table.documents.get(operation.key)
            version = 0 if before is None else before.version + 1
            payload = operation.payload if operation.op == "put" else None
            document = Document(version, ledger.size, payload, operation.salt, place)
            if before is not None:
                document.erased, document.erased_at = before.erased, before.erased_at
                document.seqs, document.ats, document.payloads = before.seqs, before.ats, before.payloads
            document.seqs.append(ledger.size)
            document.ats.append(ledger.next_at(self._at))
            document.payloads.append(payload)
            table.documents[operation.key] = document
            table.last_seq = ledger.size
            shown = None if payload is None else Shown(version, payload)
            self._show((command.ledger, operation.table, operation.key), shown)
            versions.append(version)
        return self._written_block(ledger, tuple(versions))

    def _erase(self, ledger: Ledger, command: Erase, request: Request | None = None) -> Answer:
        table = ledger.table(command.table)
        if table is None:
            return Answer("table-unknown")
        document = table.documents.get(command.key)
        if document is None:
            return Answer("revision-unknown")
        # A request has the versions that could be erased when it was made.
        wanted = command.versions if request is None else request.versions
        refused, fresh = document.fresh(wanted)
        if (
            not refused
            and command.expiry is not None
            and (
                (command.expiry.days, command.expiry.version)
                != (table.rules.erase_after_days, document.version)
            )
        ):
            refused = "retained"
        # Deletions have no content. A retention keeps them only for commands of older nodes.
        kept = [
            document.ats[version]
            for version in fresh
            if document.payloads[version] is not None or not command.ignores_deletions
        ]
        refused = refused or table.rules.keeps(command.key, max(kept, default=None), self._at)
        if refused:
            return Answer(refused)
        changed_at = max(document.ats[each] for each in (-1, *(fresh if self.expires_by_own_age else ())))
        if request is not None:
            is_signed = (table.created_seq, fresh) == (request.table_seq, request.versions)
            if not is_signed or request.expires_at < ledger.next_at(self._at):
                return Answer("signature-invalid")
        elif table.rules.guards("erase") and not table.rules.has_expired(changed_at, self._at):
            return Answer("approval-required")
        if command.ends_requests:
            approvals.end_writes(ledger, table.created_seq, command.key)
        document.erased.update(fresh)
        if document.payload is not None and document.version in fresh:
            table.changes.append(Change(ledger.size, command.key, (document.version, -1)))
        document.erased_at |= dict.fromkeys(fresh, ledger.size)
        made = {document.seqs[version] for version in fresh}
        for key, (_, first) in ledger.answers.items():
            if first.seq in made:
                ledger.answers[key] = b"", first
        if table.active and document.payload is not None and document.version in fresh:
            self._show(
                (command.ledger, command.table.partition("@")[0], command.key), Shown(document.version, b"")
            )
        if document.payload is not None and document.version in fresh:
            document.erased_seq = ledger.size
        table.last_seq = ledger.size
        if any(each.created_seq in ledger.roots for each in table.indexes.values()):
            self._to_seal[ledger.id] = ledger
        return self._next_block(ledger, fresh)


def _known_answer(ledger: Ledger, command: Transact) -> Answer | None:
    """The answer to an idempotency key that was used before, or may have been."""
    key = command.idempotency_key
    if key is not None and key in ledger.answers:
        digest, first = ledger.answers[key]
        if digest != command.request_digest:
            return Answer("idempotency-key-reused")
        known = [ledger.tables.get(operation.table) for operation in command.operations]
        if any(table is not None and table.created_seq > first.seq for table in known):
            return Answer("idempotency-key-reused")
        return first._replace(repeated=True)
    expired_at = None if key is None else expires_at(key)
    if expired_at is not None and expired_at <= ledger.forgotten_until:
        return Answer("idempotency-key-expired")
    return None


def _continue_build(ledger: Ledger, command: BuildIndex) -> Answer:
    table = ledger.tables.get(command.table, Table(0))
    for index in table.indexes.values():
        if index.created_seq == command.created_seq:
            if index.built_to is not None:
                _build(table, index, index.built_to, ledger.size - 1)
            return Answer("unchanged")
    return Answer("index-unknown")


def _build(table: Table, index: Index, after: str, seq: int) -> None:
    """One step of a build. A unique index must need only one."""
    left, live = sorted(key for key in table.documents if key > after), table.live()
    seen = left[: limits.INDEX_BUILD_DOCUMENTS]
    is_unfit = any(lacks_amount(index, live[key]) for key in seen if key in live)
    index.failed = is_unfit or _is_violated(table, index, live)
    index.built_to = None if index.failed or seen == left else seen[-1]
    index.ready_seq = seq


def _move(ledger: Ledger, command: MoveLedger) -> Answer:
    is_allowed = {
        "live": ledger.move == "paused",
        "paused": ledger.move == "live",
        "committed": ledger.move == "paused" and command.size == ledger.size == ledger.sealed_size,
        "moved": ledger.move == "committed",
    }[command.state]
    is_of_target = ledger.move == "live" or ledger.move_target == command.target
    if not is_of_target or not (is_allowed or command.state == ledger.move):
        return Answer("move-refused")
    if command.state == "committed":
        ledger.moved_at = ledger.last_at
    ledger.move, ledger.move_target = command.state, command.target
    return Answer("unchanged")


def _is_stopped(ledger: Ledger, command: Command, *, erases_after_moves: bool) -> bool:
    """Whether a move keeps the ledger from taking the command."""
    if ledger.move == "live" or isinstance(
        command, SetLedger | DropLedger | BuildIndex | EndApproval | ForgetRequests
    ):
        return False
    if erases_after_moves and ledger.move == "moved" and isinstance(command, Erase | ReleaseHold | Seal):
        return False
    if isinstance(command, Seal | CloseTime):
        return ledger.move != "paused"
    return not (isinstance(command, Transact) and command.idempotency_key in ledger.answers)


def _is_obsolete(command: Command) -> bool:
    """Whether the command has a successor that is checked more strictly."""
    if isinstance(command, RequestApproval) and type(command.wanted) is SetApprovals:
        return True
    return type(command) in (ReleaseHold, RequestApproval, SetApprovals)


def _refusal(ledger: Ledger, command: Transact) -> str:
    """Why the tables or the conditions refuse the transaction; empty when they do not."""
    for operation in command.operations:
        refused = table_refusal(ledger, operation.table)
        if refused:
            return refused
    read_at = -1 if command.read_seq is None else command.read_seq
    if read_at >= ledger.size:
        return "condition-failed"
    for condition in command.conditions:
        refused = table_refusal(ledger, condition.table) or _condition_refusal(
            ledger.tables[condition.table], condition, read_at
        )
        if refused:
            return refused
    return ""


def _without_updates(ledger: Ledger, operations: Sequence[Operation]) -> tuple[Operation, ...] | str:
    """The operations with a put in place of each update, or why one cannot be evaluated."""
    found = list(operations)
    for at, operation in enumerate(operations):
        if operation.op != "update":
            continue
        table = ledger.tables[operation.table]
        documents = table.live() | {
            each.key: each.payload for each in found[:at] if each.table == operation.table
        }
        if not documents.get(operation.key):
            return "document-missing"
        payload = updated(table.declaration, documents[operation.key], operation.payload)
        if payload is None:
            return "constraint-violation"
        found[at] = replace(operation, op="put", payload=payload)
    return tuple(found)


def _condition_refusal(table: Table, condition: Condition, read_at: int) -> str:
    if condition.kind == "unchanged" and table.created_seq > read_at:
        return "condition-failed"
    if condition.index is not None:
        return _index_refusal(table, condition, condition.index, read_at)
    if condition.key is None:
        if condition.prefix:
            under = [each for key, each in table.documents.items() if key.startswith(condition.prefix)]
            changed = any(max(each.seq, each.erased_seq) > read_at for each in under)
        else:
            changed = table.last_seq > read_at
        return "condition-failed" if changed else ""
    found = table.documents.get(condition.key)
    if condition.kind == "unchanged":
        changed = found is not None and max(found.seq, found.erased_seq) > read_at
        return "condition-failed" if changed else ""
    shown = found is not None and found.payload is not None and found.erased_seq < 0
    version = found.version if found is not None and shown else None
    wanted = condition.version if condition.kind == "version" else None
    return "" if version == wanted else "version-mismatch"


def _delete_refusal(ledger: Ledger, operations: Sequence[Operation]) -> str:
    live: dict[tuple[str, str], bool] = {}
    for operation in operations:
        place = operation.table, operation.key
        found = ledger.tables[operation.table].documents.get(operation.key)
        is_live = live.get(place, found is not None and found.payload is not None)
        if operation.op == "delete" and not is_live:
            return "document-missing"
        live[place] = operation.op == "put"
    return ""


def _is_violated(table: Table, index: Index, documents: dict[str, bytes]) -> bool:
    """Whether the index is unique, and two of these documents have the same value in it."""
    if not index.unique:
        return False
    values = [indexed(table.declaration, index.field, payload) for payload in documents.values()]
    known = [each for each in values if each is not None]
    return len(set(known)) < len(known)


def _entries_refusal(ledger: Ledger, operations: Sequence[Operation]) -> str:
    """Checks indexes against what the whole transaction leaves: its own documents first, then all."""
    for name in dict.fromkeys(operation.table for operation in operations):
        table, puts = ledger.tables[name], dict[str, bytes]()
        strict = [each for each in table.indexes.values() if not each.failed and (each.unique or each.sum)]
        if not strict:
            continue
        last = {each.key: each for each in operations if each.table == name}
        for put in (each for each in last.values() if each.op == "put"):
            puts[put.key] = put.payload
            for index in strict:
                if lacks_amount(index, put.payload):
                    return "constraint-violation"
                if _is_violated(table, index, puts):
                    return "unique-violation"
        left = {key: each for key, each in table.live().items() if key not in last} | puts
        if any(_is_violated(table, each, left) for each in strict):
            return "unique-violation"
    return ""


def _index_refusal(table: Table, condition: Condition, name: str, read_at: int) -> str:
    index = table.indexes.get(name)
    if index is None or index.state != "ready":
        return "condition-failed"
    if table.last_seq <= read_at:
        return ""
    if read_at < index.ready_seq:
        return "read-too-old"
    changes = [each for each in table.changes if each.seq > read_at]
    return "condition-failed" if any(_is_in_range(table, index, condition, each) for each in changes) else ""


def _is_in_range(table: Table, index: Index, condition: Condition, change: Change) -> bool:
    """Whether the document was or is in the range, or may have been because its revision was erased since.

    That includes deletions: an erasure takes them, too, and every index then counts as changed.
    """
    document = table.documents[change.key]
    for version in change.versions:
        erased_seq = document.erased_at.get(version)
        if erased_seq is not None and erased_seq >= change.seq:
            return True
        payload = None if version < 0 or erased_seq is not None else document.payloads[version]
        if payload is None:
            continue
        values = encoded(indexed(table.declaration, index.field, payload))
        if condition.low <= values and (not condition.high or values < condition.high):
            return True
    return False
