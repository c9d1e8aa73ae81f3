"""stele document revert"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from typing import NamedTuple

import msgspec

from stele.cli.connection import SESSION, Flag, Session
from stele.cli.context import Context, context_of
from stele.cli.exits import Exit, UsageError, complain
from stele.cli.progress import progress_bar
from stele.cli.signing_keys import AUTHOR, Author
from stele.client import (
    BlockingLedger,
    ConditionFailed,
    ConstraintViolation,
    Delete,
    Forbidden,
    Put,
    Unchanged,
    UniqueViolation,
)

_READS_AT_ONCE = 16
_WRITES_MAX = 1_000
_WRITES_SIZE_BYTES_MAX = 2 << 20
"""Leaves room in a transaction for one more document, and for keys and conditions."""

_blocks_match = re.compile("([0-9]{1,18})(?:-([0-9]{1,18}))?").fullmatch


class _Undo(NamedTuple):
    """The write that reverts a document, if the document has not changed since block `read_seq`.

    `files` are the names of a deleted document's files, which the write does not bring back.
    """

    operation: Put | Delete
    read_seq: int
    size_bytes: int
    files: list[str]


class _Left(NamedTuple):
    """A document that is not written. `why` is None if it already is as before the blocks."""

    key: str
    why: str | None


def revert(
    ledger: str,
    table: str,
    /,
    *blocks: str,
    dry_run: Flag = False,
    context: Context = (),
    author: Author = AUTHOR,
    session: Session = SESSION,
) -> int:
    """Undo the writes of some blocks to a table, such as a mistaken DELETE or UPDATE.

    Each document gets its earlier content as a new revision, under the same key; a document that the blocks
    created is deleted. Documents that were written since, or whose contents are erased, stay as they are: the
    command names them, and exits with 4. It does the same for a deleted document that comes back without its
    files. It writes up to 1,000 documents in a transaction. Repeat it after an interruption.

    Parameters
    ----------
    blocks
        Numbers of blocks, or ranges such as 12-20, which include both ends.
    dry_run
        Count the documents, and write nothing.
    """
    spans = _spans(blocks)
    counts: Counter[str] = Counter(reverted=0, unchanged=0, skipped=0, without_files=0)
    with session.open() as client:
        target = client.ledger(ledger, signer=author.key()).with_context(context_of(context))
        written = _versions_written(target, table, spans)
        with progress_bar("Reverting", "documents", total=len(written)) as bar:
            for batch in _batches(_plan(target, table, written)):
                undos = [each for each in batch if isinstance(each, _Undo)]
                refused = [] if dry_run or not undos else list(_commit(target, undos))
                counts["reverted"] += len(undos) - len(refused)
                for left in (*(each for each in batch if isinstance(each, _Left)), *refused):
                    counts["unchanged" if left.why is None else "skipped"] += 1
                    if left.why is not None:
                        complain(f"skipped {left.key!r}: {left.why}")
                left_keys = {each.key for each in refused}
                for undo in (each for each in undos if each.files and each.operation.key not in left_keys):
                    counts["without_files"] += 1
                    complain(
                        f"{undo.operation.key!r} comes back without its files {undo.files}: attach them "
                        "again; stele attachment list --superseded has their ids"
                    )
                done = counts.total() - counts["without_files"]
                bar.update(done, completed=done)
    session.printer().item({**counts, "dry_run": dry_run})
    return Exit.REFUSED if counts["skipped"] or counts["without_files"] else Exit.OK


def _spans(blocks: Sequence[str]) -> list[range]:
    """The blocks in order, each once. Raises UsageError."""
    if not blocks:
        raise UsageError("name the blocks to revert, such as 12 or 12-20")
    named = []
    for text in blocks:
        found = _blocks_match(text)
        if found is None or int(found[1]) > int(found[2] or found[1]):
            raise UsageError(f"{text!r} is not a block such as 12, or a range such as 12-20")
        named.append((int(found[1]), int(found[2] or found[1]) + 1))
    spans: list[range] = []
    for start, stop in sorted(named):
        if spans and start <= spans[-1].stop:
            last = spans.pop()
            spans.append(range(last.start, max(last.stop, stop)))
        else:
            spans.append(range(start, stop))
    return spans


def _versions_written(ledger: BlockingLedger, table: str, spans: Sequence[range]) -> dict[str, range]:
    """By key, the last consecutive versions in the blocks. A write between two of the blocks thus stays."""
    info, size = ledger.table(table), ledger.info().size
    if info.state == "dropped":
        raise UsageError(f"table {table!r} is dropped: restore it with UNDROP TABLE")
    if spans[-1].stop > size:
        raise UsageError(f"there is no block {spans[-1].stop - 1}: the journal has blocks 0 to {size - 1}")
    written: dict[str, range] = {}
    for key, version in _revisions(ledger, info.id, spans):
        is_next = key in written and written[key].stop == version
        written[key] = range(written[key].start if is_next else version, version + 1)
    if not written:
        raise UsageError(f"these blocks have written no document of {info.id}: see stele block show")
    return written


def _revisions(ledger: BlockingLedger, table_id: str, spans: Sequence[range]) -> Iterator[tuple[str, int]]:
    """The keys and versions that the blocks have written to the table, each key's oldest first."""
    try:
        ledger.block(spans[0].start)
    except (
        Forbidden
    ):  # A reader of one table cannot read blocks. The history is slower, because it is a scan.
        literal = table_id.replace("'", "''")
        statement = (
            "SELECT VALUE [k, h.metadata.version, h.blockAddress.sequenceNo] "  # noqa: S608
            f"FROM history('{literal}') AS h BY k WHERE h.blockAddress.sequenceNo BETWEEN ? AND ?"
        )
        for key, version, seq in ledger.rows(statement, spans[0].start, spans[-1][-1]):
            if any(seq in span for span in spans):
                yield key, version
        return
    for span in spans:
        for block in ledger.blocks(span.start, limit=len(span)):
            leaves = (each["leaf"] for each in block["revisions"])
            yield from ((each["key"], each["version"]) for each in leaves if each["table"] == table_id)


def _plan(ledger: BlockingLedger, table: str, written: dict[str, range]) -> Iterator[_Undo | _Left]:
    documents = iter(written.items())
    with ThreadPoolExecutor(_READS_AT_ONCE) as pool:
        while some := list(islice(documents, 4 * _READS_AT_ONCE)):
            yield from pool.map(partial(_undo_of, ledger, table), *zip(*some, strict=True))


def _undo_of(ledger: BlockingLedger, table: str, key: str, versions: range) -> _Undo | _Left:
    # One more for the version before, and one for that of an earlier run of this command.
    history = ledger.history(table, key, limit=len(versions) + 2)
    current = before = next(history)
    is_erased = current.erased is not None
    for revision in history:
        if revision.version >= versions.start - 1:
            before, is_erased = revision, is_erased or revision.erased is not None
    written_since = _Left(key, f"it was written again in block {current.seq}")
    if before.version > max(versions.start - 1, 0):
        return written_since
    if is_erased:  # An older content must not take the place of an erased one, either.
        return _Left(key, "it has erased contents")
    data = before.data if versions.start else None
    text = msgspec.json.encode(data)
    if text == msgspec.json.encode(current.data):  # As texts, because True == 1.
        return _Left(key, None)
    if current.version != versions[-1]:
        return written_since
    operation = Delete(table, key) if data is None else Put(table, key, data)
    files = _file_names(ledger, table, key) if current.data is None else []
    return _Undo(operation, current.read_seq, len(text) + 2 * len(msgspec.json.encode(key)), files)


def _file_names(ledger: BlockingLedger, table: str, key: str) -> list[str]:
    return [each.name for each in ledger.attachments(table, key, verify=False)]


def _batches(planned: Iterable[_Undo | _Left]) -> Iterator[list[_Undo | _Left]]:
    batch: list[_Undo | _Left] = []
    size_bytes = 0
    for each in planned:
        batch.append(each)
        size_bytes += each.size_bytes if isinstance(each, _Undo) else 0
        if len(batch) == _WRITES_MAX or size_bytes >= _WRITES_SIZE_BYTES_MAX:
            yield batch
            batch, size_bytes = [], 0
    yield batch


def _commit(ledger: BlockingLedger, undos: Sequence[_Undo]) -> Iterator[_Left]:
    """Write in one transaction. After a refusal, bisect to find and yield the documents that cause it."""
    operations = [each.operation for each in undos]
    try:
        ledger.write(
            operations,
            conditions=[Unchanged(each.table, each.key) for each in operations],
            read_seq=min(each.read_seq for each in undos),
        )
    except (ConditionFailed, UniqueViolation, ConstraintViolation) as error:
        if len(undos) == 1:
            yield _Left(operations[0].key, str(error))
        else:
            yield from _commit(ledger, undos[: len(undos) // 2])
            yield from _commit(ledger, undos[len(undos) // 2 :])
