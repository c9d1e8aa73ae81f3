"""Apply Raft entries of store formats 5 and 6, which have no time of their own ("undated").

Replicas stop for an upgrade at different entries. One that applies an old entry afterwards must make the
block that the others made before, so the decisions of those formats are frozen here. Rows are written in the
current format. The clients of these entries are gone, so the reason for a refusal does not matter.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from hashlib import sha256
from itertools import chain, islice, takewhile

from stele.format.erasure import Erasure, version_ranges
from storage import keys, rows
from storage.apply.appending import append_block
from storage.apply.erasure import commit_erasure, find_table
from storage.apply.machine import ApplyCommand
from storage.apply.transact import missing_documents
from storage.apply.transition import Transition
from storage.apply.well_formed import malformed
from storage.commands import Command, Condition, Erase, Operation, Transact, UndatedGroup
from storage.journal.blocks import decode_leaf
from storage.ledger_state import LedgerState, TableState
from storage.outcomes import Committed, Outcome, Refused

_CONDITION_SCAN_ROWS_MAX = 10_000
_ERASURE_REVISIONS_MAX = 10_000
_ERASURE_WALK_ROWS_MAX = 100_000

_REFUSED = Refused("condition-failed", "the request was refused during an upgrade; nothing was written")
_KEY_USED = Refused("idempotency-key-reused", "the idempotency key was used before")


def apply_undated(
    transition: Transition,
    group: UndatedGroup,
    index: int,
    ledgers: Mapping[str, LedgerState],
    apply_current: ApplyCommand,
) -> list[Outcome]:
    """Apply one Raft entry of store format 5 or 6. `apply_current` is the normal command handler."""
    entry = _UndatedEntry(transition, index, apply_current)
    return [entry.apply(ledgers.get(each.ledger), each) for each in group.commands]


class _UndatedEntry:
    def __init__(self, transition: Transition, index: int, apply_current: ApplyCommand) -> None:
        self._transition = transition
        self._index = index
        self._apply_current = apply_current
        self._is_format_5 = transition.disk.get(keys.WAS_FORMAT_6) is None
        self._refused: set[bytes] = set()

    def apply(self, state: LedgerState | None, command: Command) -> Outcome:
        """Apply a command to the ledger that it names, if that exists."""
        transition = self._transition
        transition.at = getattr(command, "at", 0)
        if state is None:
            return self._apply_current(transition, command, self._index)
        if state.has_rules or state.indexed or state.phase != "live":
            return _REFUSED  # These are newer, and the entry would get around them.
        # A block could have the time of the previous one, and `next_at` is after `last_at`.
        size = state.size
        state.last_at -= 1
        outcome = malformed(command, transition.legacy) or self._apply(state, command)
        if state.size == size:
            state.last_at += 1
        return outcome

    def _apply(self, state: LedgerState, command: Command) -> Outcome:
        if isinstance(command, Transact) and command.stream is not None:
            if self._is_format_5:
                return self._load(state, command, command.stream.first_line)
        elif isinstance(command, Transact | Erase):
            return self._request(state, command)
        return self._apply_current(self._transition, command, self._index)

    def _request(self, state: LedgerState, command: Transact | Erase) -> Outcome:
        transition, key = self._transition, command.idempotency_key
        key_hash = b"" if key is None else keys.request_hash(key)
        if key is not None and (transition.first_answer(state, key_hash) or self._was_refused(state, key)):
            return _KEY_USED
        if isinstance(command, Erase):
            outcome = self._erase(state, command)
        else:
            outcome = self._write(state, command, command.operations)
        if outcome is not None:
            transition.record_commit(state, outcome, key_hash, command.request_digest)
            return outcome
        if key is not None and self._is_format_5:
            self._refused.add(command.tx)
            transition.set_first_answer(state, sha256(key.encode()).digest(), rows.legacy_refusal(command.tx))
        transition.record_unwritten(state, command.tx, _REFUSED)
        return _REFUSED

    def _was_refused(self, state: LedgerState, key: str) -> bool:
        """Whether a request with this idempotency key was refused, and the refusal is still stored."""
        answer = self._transition.first_answer(state, sha256(key.encode()).digest())
        return answer is not None and (
            answer.stream_tx in self._refused
            or self._transition.disk.get(keys.unwritten(state.number, answer.stream_tx)) is not None
        )

    def _load(self, state: LedgerState, command: Transact, first_line: int) -> Outcome:
        """Write the lines of a bulk load that follow its last committed one."""
        transition, key = self._transition, command.idempotency_key or ""
        answer = transition.first_answer(state, keys.request_hash(key))
        done = 0 if answer is None else int.from_bytes(answer.stream_tx, "big")
        operations = command.operations[max(done + 1 - first_line, 0) :]
        is_other = answer is not None and answer.request_digest != command.request_digest
        if is_other or not operations or self._was_refused(state, key):
            return _KEY_USED
        outcome = self._write(state, command, operations)
        if outcome is None:
            transition.record_unwritten(state, command.tx, _REFUSED)
            return _REFUSED
        transition.record_commit(state, outcome)
        load = rows.legacy_load(command.request_digest, first_line + len(command.operations) - 1)
        transition.set_first_answer(state, keys.request_hash(key), load)
        return outcome

    def _write(
        self, state: LedgerState, command: Transact, operations: Sequence[Operation]
    ) -> Committed | None:
        names = {each.table for each in operations} | {each.table for each in command.conditions}
        if not all(name in state.tables and state.tables[name].active for name in names):
            return None
        read_seq = -1 if command.read_seq is None else command.read_seq
        if not all(self._holds(state, each, read_seq) for each in command.conditions):
            return None
        if missing_documents(state, self._transition, operations):
            return None
        return append_block(
            state, self._transition, command.tx, command.by, command.idempotency_key, operations
        )

    def _holds(self, state: LedgerState, condition: Condition, read_seq: int) -> bool:
        """Whether a transaction's precondition holds. Erasing a document does not count as changing it."""
        table = state.tables[condition.table]
        if condition.key is None:
            if not self._was_written(state, table, read_seq):
                return True
            prefix = table.current_prefix + (condition.prefix or "").encode()
            return bool(condition.prefix) and self._is_unchanged(prefix, read_seq)
        current = self._transition.current(table, table.current_prefix + condition.key.encode())
        if condition.kind == "unchanged":
            return current is None or current.seq <= read_seq
        version = None if current is None or current.op == rows.OP_NUMBERS["delete"] else current.version
        return version == (condition.version if condition.kind == "version" else None)

    def _was_written(self, state: LedgerState, table: TableState, read_seq: int) -> bool:
        """Whether a table has revisions after block `read_seq`.

        Reads the blocks, because erasures also advance `table.last_seq`.
        """
        blocks = (self._transition.block(state, seq) for seq in range(table.last_seq, read_seq, -1))
        return any(decode_leaf(leaf).table == table.id for block in blocks for leaf in block.leaves)

    def _is_unchanged(self, prefix: bytes, read_seq: int) -> bool:
        stored = list(
            islice(self._transition.disk.scan(prefix, keys.end_of(prefix)), _CONDITION_SCAN_ROWS_MAX + 1)
        )
        return len(stored) <= _CONDITION_SCAN_ROWS_MAX and all(
            rows.decode_current(row).seq <= read_seq
            for key, row in chain(stored, self._transition.current_rows.items())
            if key.startswith(prefix)
        )

    def _erase(self, state: LedgerState, command: Erase) -> Committed | None:
        transition = self._transition
        table = find_table(state, transition, command.table)
        if table is None:
            return None
        table_id, number = table
        stem = keys.revisions_of_table(state.number, number) + command.key.encode() + b"\0"
        wanted = frozenset(command.versions or ())
        oldest, known, chosen = min(wanted, default=0), 0, []
        revisions = takewhile(
            lambda each: rows.version_of(each[1]) >= oldest, transition.revisions(stem, stem)
        )
        for walked, (key, row) in enumerate(revisions, 1):
            if command.versions is None or rows.version_of(row) in wanted:
                known += 1
                if rows.decode_revision(row).erased_by is None:
                    chosen.append((key, row))
            if walked > _ERASURE_WALK_ROWS_MAX or len(chosen) > _ERASURE_REVISIONS_MAX:
                return None
        if known < len(wanted) or not chosen:
            return None
        versions = version_ranges(sorted(rows.version_of(row) for _, row in chosen))
        erasure = Erasure(command.key, command.reason, table_id, versions)
        seqs = sorted({keys.place_of(key[len(stem) :])[0] for key, _ in chosen})
        requests = [found for seq in seqs if (found := transition.request_key(state, seq)[0])]
        return commit_erasure(state, transition, command, self._index, erasure, number, chosen, requests)
