"""`stele document revert`: undo the writes of chosen blocks by writing new revisions."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from typing import Any, Literal, NamedTuple

import msgspec

from stele.cli.options.connection import SESSION, Flag, Session
from stele.cli.options.context import Context, context_of
from stele.cli.options.signing_keys import AUTHOR, Author
from stele.cli.process.exits import Exit, UsageError, complain
from stele.cli.terminal.progress import progress_bar
from stele.client import (
    Attachment,
    BlockingLedger,
    ConditionFailed,
    ConstraintViolation,
    Delete,
    Forbidden,
    Put,
    Revision,
    Unchanged,
    UniqueViolation,
)
from stele.format.names import table_name
from stele.rules.sql import NO_SQL
from stele.rules.system import ATTACHMENTS_TABLE
from stele.wire.query_time import LONGEST

_READS_AT_ONCE = 16
_WRITES_MAX = 1_000
_WRITES_SIZE_BYTES_MAX = 2 << 20
"""The size at which a batch of reverting writes ends.

Leaves room in a transaction for one more document, and for keys and conditions.
"""

_blocks_match = re.compile("([0-9]{1,18})(?:-([0-9]{1,18}))?").fullmatch


class _Write(NamedTuple):
    """A revision written by block `seq`. `may_attach` is False if that block added no attachment."""

    version: int
    seq: int
    may_attach: bool


class _Shortfall(NamedTuple):
    """A warning about something that a revert cannot undo.

    `counted_as` names the field of the command's summary that counts such cases.
    """

    counted_as: Literal["without_files", "partly"]
    text: str


class _Undo(NamedTuple):
    """The write that reverts a document, if the document has not changed since block `read_seq`."""

    operation: Put | Delete
    read_seq: int
    size_bytes: int
    shortfalls: Sequence[_Shortfall]

    @property
    def key(self) -> str:
        return str(self.operation.key)


class _Left(NamedTuple):
    """A document that the revert skips. `why` is the reason, or None if it already has the wanted content."""

    key: str
    why: str | None
    shortfalls: Sequence[_Shortfall] = ()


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
    command names them, and exits with 4. It does the same if a document is only partly reverted: another
    write lies between the chosen blocks, files attached later remain, or earlier files are not restored.
    It writes up to 1,000 documents in a transaction. Repeat it after an interruption.

    Parameters
    ----------
    blocks
        Numbers of blocks, or ranges such as 12-20, which include both ends.
    dry_run
        Count the documents, and write nothing.
    """
    spans = _spans(blocks)
    counts: Counter[str] = Counter(reverted=0, unchanged=0, skipped=0)
    short: Counter[str] = Counter()
    with session.open() as client:
        target = client.ledger(ledger, signer=author.key()).with_context(context_of(context))
        written = _versions_written(target, table, spans)
        with progress_bar("Reverting", "documents", total=len(written)) as bar:
            for batch in _batches(_plan(target, table, written)):
                undos = [each for each in batch if isinstance(each, _Undo)]
                refused = {} if dry_run or not undos else {each.key: each for each in _commit(target, undos)}
                for planned in batch:
                    _report(refused.get(planned.key, planned), counts, short)
                bar.update(counts.total(), completed=counts.total())
    session.printer().item(
        {**counts, "without_files": short["without_files"], "dry_run": dry_run, "partly": short["partly"]}
    )
    return Exit.REFUSED if counts["skipped"] or short else Exit.OK


def _report(outcome: _Undo | _Left, counts: Counter[str], short: Counter[str]) -> None:
    """Count a document as reverted, unchanged or skipped, and print what was not undone."""
    if isinstance(outcome, _Undo):
        counts["reverted"] += 1
    elif outcome.why is None:
        counts["unchanged"] += 1
    else:
        counts["skipped"] += 1
        complain(f"skipped {outcome.key!r}: {outcome.why}")
    short.update({each.counted_as for each in outcome.shortfalls})
    for each in outcome.shortfalls:
        complain(f"{outcome.key!r} {each.text}")


def _spans(blocks: Sequence[str]) -> list[range]:
    """Parse block numbers and ranges, such as "12-20", into sorted, merged ranges. Raises UsageError."""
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


def _versions_written(ledger: BlockingLedger, table: str, spans: Sequence[range]) -> dict[str, list[_Write]]:
    """Map each document key to the revisions that the blocks in `spans` wrote for it, oldest first."""
    info, size = ledger.table(table), ledger.info().size
    if info.state == "dropped":
        raise UsageError(f"table {table!r} is dropped: restore it with UNDROP TABLE")
    if spans[-1].stop > size:
        raise UsageError(f"there is no block {spans[-1].stop - 1}: the journal has blocks 0 to {size - 1}")
    written: dict[str, list[_Write]] = {}
    for key, write in _revisions(ledger, info.id, spans):
        written.setdefault(key, []).append(write)
    if not written:
        raise UsageError(f"these blocks have written no document of {info.id}: see stele block show")
    return written


def _revisions(ledger: BlockingLedger, table_id: str, spans: Sequence[range]) -> Iterator[tuple[str, _Write]]:
    """The keys and revisions that the blocks have written to the table, each key's oldest first."""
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
        for key, version, seq in ledger.rows(statement, spans[0].start, spans[-1][-1], timeout_s=LONGEST):
            if any(seq in span for span in spans):
                yield key, _Write(version, seq, may_attach=True)
        return
    for span in spans:
        for block in ledger.blocks(span.start, limit=len(span)):
            leaves = [each["leaf"] for each in block["revisions"]]
            may_attach = any(table_name(each["table"]) == ATTACHMENTS_TABLE for each in leaves)
            for each in leaves:
                if each["table"] == table_id:
                    yield each["key"], _Write(each["version"], block["header"]["seq"], may_attach)


def _plan(ledger: BlockingLedger, table: str, written: dict[str, list[_Write]]) -> Iterator[_Undo | _Left]:
    documents, sql = iter(written.items()), ledger.table(table).sql or NO_SQL
    # A put cannot store the old value of a dropped column whose name is now the label of another column.
    omitted = {each.label for each in sql.columns} & {*sql.dropped}
    with ThreadPoolExecutor(_READS_AT_ONCE) as pool:
        while some := list(islice(documents, 4 * _READS_AT_ONCE)):
            yield from pool.map(partial(_undo_of, ledger, table, omitted), *zip(*some, strict=True))


def _undo_of(
    ledger: BlockingLedger, table: str, omitted: set[str], key: str, writes: Sequence[_Write]
) -> _Undo | _Left:
    """Plan the write that reverts one document, or say why the document stays.

    Only the last consecutive versions in `writes` are undone, so that an unselected write between them stays.
    """
    first = len(writes) - 1
    while first and writes[first - 1].version == writes[first].version - 1:
        first -= 1
    versions = range(writes[first].version, writes[-1].version + 1)
    # One more for the version before, and one for that of an earlier run of this command.
    history = ledger.history(table, key, limit=len(versions) + 2)
    revisions = [each for each in history if each.version >= versions.start - 1]
    current, before = revisions[0], revisions[-1]
    written_since = _Left(key, f"it was written again in block {current.seq}")
    if before.version > max(versions.start - 1, 0):
        return written_since
    if any(each.erased is not None for each in revisions):
        # An older content must not take the place of an erased one, either.
        return _Left(key, "it has erased contents")
    data = _without(before.data, omitted) if versions.start else None
    text = msgspec.json.encode(data)
    # As texts, because True == 1.
    is_unchanged = text == msgspec.json.encode(_without(current.data, omitted))
    if current.version != versions[-1] and not is_unchanged:
        return written_since
    shortfalls = []
    if first:
        blocks = ", ".join(str(each.seq) for each in writes[:first])
        fact = f"is not reverted for block{'s' * (first > 1)} {blocks}, because another write has followed"
        shortfalls.append(_Shortfall("partly", f"{fact}: correct it with stele document history"))
    has_delete = any(each.op == "delete" for each in revisions)
    if data is not None and (has_delete or any(each.may_attach for each in writes[first:])):
        shortfalls += _file_shortfalls(ledger, table, key, before, current)
    if is_unchanged:
        return _Left(key, None, shortfalls)
    operation = Delete(table, key) if data is None else Put(table, key, data)
    return _Undo(operation, current.read_seq, len(text) + 2 * len(msgspec.json.encode(key)), shortfalls)


def _without(data: dict[str, Any] | None, names: set[str]) -> dict[str, Any] | None:
    return data and {name: value for name, value in data.items() if name not in names}


def _file_shortfalls(
    ledger: BlockingLedger, table: str, key: str, before: Revision, current: Revision
) -> Iterator[_Shortfall]:
    """How the files after a revert differ from those of the revision `before`."""
    stored = ledger.attachments(table, key, superseded=True, verify=False)
    # A deleted document that is written again inherits no files.
    after = [] if current.op == "delete" else [each for each in stored if not each.superseded]
    former = [each for each in stored if each.version <= before.version]
    if former:
        former = ledger.attachments(table, key, as_of_seq=before.seq, verify=False)
    if missing := _lacking(former, after):
        yield _Shortfall("without_files", f"is without its files {missing}: download and attach them again")
    if staying := _lacking(after, former):
        yield _Shortfall("partly", f"keeps the later files {staying}: supersede or erase them")


def _lacking(files: Sequence[Attachment], others: Sequence[Attachment]) -> str:
    """The names and ids of the files that are not among `others` with the same name and content."""
    known = {(each.name, each.sha256) for each in others}
    return ", ".join(f"{each.name!r} ({each.id})" for each in files if (each.name, each.sha256) not in known)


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
            yield _Left(undos[0].key, str(error))
        else:
            yield from _commit(ledger, undos[: len(undos) // 2])
            yield from _commit(ledger, undos[len(undos) // 2 :])
