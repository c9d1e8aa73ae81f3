"""Bulk streams: each line is committed once, however often it is sent.

A stream is what one Idempotency-Key covers. For every run of lines that were committed in one block, a row
has the numbers of the lines and the place of their revisions. So lines that were refused or never arrived are
evaluated again when they are repeated. Such a line never replaces what a later line of its stream has
written.
"""

from __future__ import annotations

import msgspec

from stele.format.names import table_name
from stele.format.signed_write import Signed
from storage import keys, rows
from storage.apply.request_expiry import key_forgotten
from storage.apply.transact import commit, key_reused
from storage.apply.transition import Transition
from storage.commands import Load, Operation, StreamPart, Transact
from storage.errors import TableDropped
from storage.journal.blocks import decode_leaf
from storage.ledger_state import LedgerState
from storage.outcomes import Committed, Refused


def load_lines(
    state: LedgerState, transition: Transition, command: Transact, part: StreamPart, key: str
) -> Committed | Refused:
    """Commits the lines of `part` that are new to the stream `key`, or refuses all of them.

    A part is refused when the one before it on the same connection was not applied, so that a stream has no
    gaps, and when a line was committed with other content.
    """
    key_hash = keys.request_hash(key)
    answer = transition.first_answer(state, key_hash)
    refused = key_forgotten(state.row, key) if answer is None else key_reused(answer, command.request_digest)
    if refused is not None:
        return refused
    if part.after and (answer is None or answer.stream_tx != part.after):
        return Refused("stream-gap", f"the lines before line {part.first_line} were not applied")
    found = [] if answer is None else _committed_lines(state, transition, key_hash, part, command)
    if isinstance(found, Refused):
        return found
    duplicates = frozenset(found)
    fresh = [index for index in range(len(command.operations)) if index not in duplicates]
    overtaken = _overtaken(state, transition, key_hash, part.first_line, command.operations, fresh)
    if overtaken:
        fresh = [index for index in fresh if index not in overtaken]
    table_ids = () if answer is None else answer.table_ids
    outcome = _replaced(command, table_ids) or commit(state, transition, command, fresh)
    is_final = not transition.legacy.streams_past_quota
    if isinstance(outcome, Refused) and (
        outcome.reason == "overloaded" or (is_final and outcome.reason == "quota-exceeded")
    ):
        return outcome  # Refuse the next parts, too: the sender resumes with this one.
    if isinstance(outcome, Committed) and not outcome.repeated:
        transition.record_commit(state, outcome)
        left_out = {each.index for each in outcome.missing} | {index for index, _ in outcome.forbidden}
        written = [index for index in fresh if index not in left_out]
        for start, count, leaf_index in _runs(written):
            run = rows.LineRun(part.first_line + start, count, outcome.seq, leaf_index)
            transition.set_line_run(state, key_hash, run)
        names = dict.fromkeys([command.operations[index].table for index in written])
        table_ids = tuple(dict.fromkeys((*table_ids, *(state.tables[name].id for name in names))))
    stream = rows.FirstAnswer(command.request_digest, None, command.tx, table_ids)
    transition.set_first_answer(state, key_hash, stream)
    if isinstance(outcome, Committed) and (found or overtaken):
        return msgspec.structs.replace(outcome, duplicates=tuple(found), overtaken=tuple(overtaken))
    return outcome


def _replaced(command: Transact, written: tuple[str, ...]) -> Refused | None:
    """Refuses part of a bulk load if a table that earlier parts wrote to was dropped and recreated."""
    if not isinstance(command, Load):
        return None
    known = {table_name(each): each for each in written}
    for table_id in command.table_ids:
        name = table_name(table_id)
        if known.get(name, table_id) != table_id:
            return Refused("table-dropped", str(TableDropped(name, replaced=True)))
    return None


def _runs(indexes: list[int]) -> list[tuple[int, int, int]]:
    """(first index, count, position of the first in `indexes`) of each run of consecutive indexes."""
    starts = [at for at, index in enumerate(indexes) if at == 0 or indexes[at - 1] != index - 1]
    ends = [*starts[1:], len(indexes)]
    return [(indexes[start], end - start, start) for start, end in zip(starts, ends, strict=True)]


def _overtaken(
    state: LedgerState,
    transition: Transition,
    key_hash: bytes,
    first_line: int,
    operations: tuple[Operation, ...],
    fresh: list[int],
) -> dict[int, int]:
    """Find retried lines that would overwrite a later line of the same bulk stream.

    `fresh` has the indexes of the uncommitted `operations`. The result maps such an index to the number of
    the later line that wrote the document's current revision.
    """
    if not transition.has_lines_behind(state, key_hash, first_line):
        return {}
    found: dict[int, int] = {}
    for index in fresh:
        table = state.tables.get(operations[index].table)
        key = b"" if table is None else table.current_prefix + operations[index].key.encode()
        current = None if table is None else transition.current(table, key)
        if current is None:
            continue
        line = transition.line_of(state, key_hash, current.seq, current.leaf_index)
        if line is not None and line > first_line + index:
            found[index] = line
    return found


def _committed_lines(
    state: LedgerState,
    transition: Transition,
    key_hash: bytes,
    part: StreamPart,
    command: Transact,
) -> list[int] | Refused:
    """The ascending positions of the operations that an earlier attempt of this bulk load has committed.

    Each operation is one input line. Refuses if a line was committed with different content or signers.
    """
    operations, signed = command.operations, command.signed
    first, end = part.first_line, part.first_line + len(operations)
    found: list[int] = []
    for run in transition.line_runs(state, key_hash, first, end):
        block = transition.block(state, run.seq) if signed else None
        for line in range(max(run.first_line, first), min(run.first_line + run.line_count, end)):
            leaf_index = run.leaf_index + line - run.first_line
            revision = _revision(state, transition, operations[line - first], run.seq, leaf_index)
            sent = signed[line - first] if signed else None
            is_same = revision is not None and revision.is_signed == (sent is not None)
            if is_same and sent is not None and block is not None:
                made = decode_leaf(block.leaves[leaf_index]).signed
                is_same = made is not None and _signers(made) == _signers(sent.signed)
            if not is_same:
                detail = (
                    f"line {line} was committed in block {run.seq} with other content or signatures, or in a "
                    "table that was dropped; send changed lines under another key"
                )
                return Refused("idempotency-key-reused", detail)
            found.append(line - first)
    return found


def _revision(
    state: LedgerState, transition: Transition, operation: Operation, seq: int, leaf_index: int
) -> rows.RevisionRow | None:
    """The revision at leaf `leaf_index` of block `seq` if it matches `operation`, or None.

    Erased content is not compared.
    """
    table = state.tables.get(operation.table)
    if table is None:
        return None
    key = table.revisions_prefix + operation.key.encode() + b"\0" + keys.revision_suffix(seq, leaf_index)
    row = transition.revision(key)
    if row is None:
        return None
    revision = rows.decode_revision(row)
    if rows.OPS[revision.op] != operation.op:
        return None
    return revision if revision.erased_by is not None or revision.payload == operation.payload else None


def _signers(signed: Signed) -> list[str]:
    return [each.key for each in signed.signatures]
