"""fsck, third pass: auxiliary rows such as idempotency records, refusals, table statistics, checkpoints."""

from __future__ import annotations

import base64
import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import msgspec

from storage import keys, rows
from storage.approval_requests import decode_request
from storage.check.findings import PROGRESS_EVERY_ROWS, FsckReport, Progress, with_progress
from storage.check.fsck.journal import CheckedJournal
from storage.database.engine import Engine
from storage.errors import InvariantBroken, StorageFailed
from storage.ledger_state import idempotency_key_of, stored_block


def check_records(
    engine: Engine, report: FsckReport, progress: Progress, name: str, number: int, journal: CheckedJournal
) -> None:
    """Checks a ledger's idempotency records, transaction ids, checkpoints and other bookkeeping rows."""
    _check_first_answers(engine, report, progress, name, number)
    _check_transactions(engine, report, name, number, journal)
    _check_checkpoints(engine, report, progress, name, number, journal)
    _check_cosignatures(engine, report, progress, name, number, journal)
    check_sent_records(engine, report, name, number, journal)


def check_sent_records(
    engine: Engine,
    report: FsckReport,
    name: str,
    number: int,
    journal: CheckedJournal,
    own: Engine | None = None,
) -> None:
    """Checks that the bookkeeping rows that a node adopts from a snapshot are readable and consistent.

    Covers table statistics, bulk load progress, transactions without a block and approval requests, but not
    idempotency records. `own` is that node's database.
    """
    _check_use(engine, report, name, number, journal)
    _check_line_runs(engine, report, name, number, own)
    _check_ring(engine, report, name, number)
    _check_decodes(engine, report, name, number, b"F", "transaction without a block", rows.decode_unwritten)
    _check_decodes(engine, report, name, number, b"A", "request for approvals", decode_request)


def _check_use(engine: Engine, report: FsckReport, name: str, number: int, journal: CheckedJournal) -> None:
    for table, use in journal.uses.items():
        where = f"ledger {name!r} use of table {table}"
        report.compare(where, engine.get(keys.table_use(number, table)), rows.encode_table_use(*use))
    prefix = keys.of_ledger(b"U", number)
    for key, _ in engine.walk(prefix, keys.end_of(prefix)):
        table = int.from_bytes(key[len(prefix) :], "big")
        if table not in journal.uses or key != keys.table_use(number, table):
            report.add(f"ledger {name!r} use of table {table}", "no block has written to that table")


def stored_uses(engine: Engine, prefix: bytes) -> Iterator[rows.TableUse]:
    """The unchecked statistics of the tables under a key prefix, to estimate the work of a pass."""
    with suppress(struct.error, StorageFailed):  # `_check_use` meets the damage again.
        for _, row in engine.walk(prefix, keys.end_of(prefix)):
            yield rows.decode_table_use(row)


def _check_first_answers(
    engine: Engine, report: FsckReport, progress: Progress, name: str, number: int
) -> None:
    prefix = keys.of_ledger(b"I", number)
    for done, (key, value) in enumerate(engine.walk(prefix, keys.end_of(prefix)), 1):
        check_first_answer(engine, report, name, key, value)
        if done % PROGRESS_EVERY_ROWS == 0:
            # The rows are in the order of hashes, so a hash tells which share of them is done.
            key_hash = key[len(prefix) :]
            expected = done * 256 ** len(key_hash) // (int.from_bytes(key_hash) + 1)
            progress(f"{name}: idempotency keys", done, min(expected, max(done, engine.rows_estimated)))


def check_first_answer(engine: Engine, report: FsckReport, name: str, key: bytes, value: bytes) -> None:
    """Checks an idempotency record: its encoding, and that its key made the block that it names."""
    number = keys.ledger_of(key)
    key_hash = key.removeprefix(keys.of_ledger(b"I", number))
    where = f"ledger {name!r} first answer {key_hash.hex()}"
    try:
        answer = rows.decode_first_answer(value)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        report.add(where, f"the row is unreadable: {error}")
        return
    report.compare(where, value, rows.encode(answer))
    if answer.seq is not None:
        _check_made_by(engine, report, number, where, key_hash, answer.seq)


def _check_line_runs(engine: Engine, report: FsckReport, name: str, number: int, own: Engine | None) -> None:
    """Checks that a bulk load's committed line ranges do not overlap, and point into blocks that it made."""
    prefix = keys.of_ledger(b"N", number)
    free_from = b"", 0
    for key, value in engine.walk(prefix, keys.end_of(prefix)):
        key_hash = key[len(prefix) : -8]
        where = f"ledger {name!r} bulk stream {key_hash.hex()} line {keys.first_line_of(key)}"
        try:
            run = rows.decode_line_run(keys.first_line_of(key), value)
        except struct.error as error:
            report.add(where, f"the row is unreadable: {error}")
            continue
        if free_from[0] == key_hash and run.first_line < free_from[1]:
            report.add(where, "the line is also in the previous run")
        free_from = key_hash, run.first_line + run.line_count
        if own is not None and own.get(key) == value:
            continue
        block = _check_made_by(engine, report, number, where, key_hash, run.seq)
        if block is not None and run.leaf_index + run.line_count > len(block.leaves):
            report.add(where, f"it names more revisions than block {run.seq} has")


def _check_made_by(
    engine: Engine, report: FsckReport, number: int, where: str, key_hash: bytes, seq: int
) -> rows.StoredBlock | None:
    """Block `seq`, which must be readable and made under the idempotency key with this hash."""
    try:
        block = stored_block(engine, number, seq)
        idempotency_key = idempotency_key_of(block.information) or ""
    except (InvariantBroken, msgspec.MsgspecError, UnicodeDecodeError) as error:
        report.add(where, f"it names block {seq}, which is unreadable: {error}")
        return None
    if keys.request_hash(idempotency_key) != key_hash:
        report.add(where, f"it names block {seq}, which was made under another idempotency key")
    return block


def _check_transactions(
    engine: Engine, report: FsckReport, name: str, number: int, journal: CheckedJournal
) -> None:
    prefix = keys.of_ledger(b"X", number)
    count = sum(1 for _ in engine.walk(prefix, keys.end_of(prefix)))
    if count != journal.transactions:
        report.add(
            f"ledger {name!r} transaction rows",
            f"{count} are stored, but the journal has {journal.transactions} transactions",
        )


def _check_ring(engine: Engine, report: FsckReport, name: str, number: int) -> None:
    """Checks the ring buffer of refused transactions against the range that `JournalEnd` records."""
    where = f"ledger {name!r} refusal ring"
    try:
        end = rows.decode_journal_end(engine.get(keys.journal_end(number)) or b"")
    except msgspec.MsgspecError:
        # The walk over the journal has already reported that its end is unreadable.
        return
    prefix = keys.of_ledger(b"R", number)
    stored: list[int] = []
    for key, tx in engine.walk(prefix, keys.end_of(prefix)):
        stored.append(int.from_bytes(key[len(prefix) :], "big"))
        # Two refusals can have one id. Evicting the older one from the ring deletes the outcome of both.
        if not end.refusals_from and engine.get(keys.unwritten(number, tx)) is None:
            report.add(where, f"refusal {stored[-1]} names a transaction that is not kept")
    first, last = (stored[0], stored[-1] + 1) if stored else (end.refusals_to, end.refusals_to)
    if (first, last) != (end.refusals_from, end.refusals_to) or last - first != len(stored):
        report.add(
            where,
            f"it holds {len(stored)} refusals from {first} to {last}, but the journal's end counts them"
            f" from {end.refusals_from} to {end.refusals_to}",
        )


def _check_decodes(
    engine: Engine,
    report: FsckReport,
    name: str,
    number: int,
    kind: bytes,
    what: str,
    decode: Callable[[bytes], Any],
) -> None:
    prefix = keys.of_ledger(kind, number)
    for key, value in engine.walk(prefix, keys.end_of(prefix)):
        try:
            decode(value)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            report.add(f"ledger {name!r} {what} {key[len(prefix) :].hex()}", f"unreadable: {error}")


def _check_checkpoints(
    engine: Engine, report: FsckReport, progress: Progress, name: str, number: int, journal: CheckedJournal
) -> None:
    """A kept checkpoint must state the size it is kept under and the root recomputed for it."""
    prefix = keys.of_ledger(b"K", number)
    stored = engine.walk(prefix, keys.end_of(prefix))
    for key, value in with_progress(stored, progress, f"{name}: checkpoints", journal.seals):
        size = int.from_bytes(key[len(prefix) :], "big")
        where = f"ledger {name!r} checkpoint of size {size}"
        if not 0 < size <= journal.tree.size:
            report.add(where, f"the journal has only {journal.tree.size} blocks")
            continue
        if not states_root(value, size, journal.tree.root(size)):
            report.add(where, "its size or root is not the one recomputed from the journal")


def states_root(note: bytes, size: int, root: bytes) -> bool:
    return note.split(b"\n")[1:3] == [str(size).encode(), base64.b64encode(root)]


def _check_cosignatures(
    engine: Engine, report: FsckReport, progress: Progress, name: str, number: int, journal: CheckedJournal
) -> None:
    """A cosignature must be on a stored checkpoint, and by the cosigner that its key names."""
    prefix = keys.of_ledger(b"Q", number)
    for done, (key, value) in enumerate(engine.walk(prefix, keys.end_of(prefix)), 1):
        size = keys.size_of(key)
        if done % PROGRESS_EVERY_ROWS == 0:
            progress(f"{name}: cosignatures", min(size, journal.tree.size), journal.tree.size)
        where = f"ledger {name!r} cosignature of size {size}"
        if engine.get(keys.checkpoint(number, size)) is None:
            report.add(where, "there is no checkpoint of that size")
        if not is_line_of(key, value):
            report.add(where, "it is not a signature line of the key that its row names")


def is_line_of(key: bytes, line: bytes) -> bool:
    """Whether a cosignature's line is by the cosigner that the key of its row names."""
    try:
        key_id, cosigner = keys.cosigner_of(key)
        encoded = line.decode().removeprefix(f"\u2014 {cosigner} ").removesuffix("\n")
        return base64.b64decode(encoded, validate=True)[: len(key_id)] == key_id
    except ValueError:
        return False
