"""Import an exported journal into a cluster, and prove the result."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterator
from itertools import groupby
from typing import Any

import msgspec

from stele.client import (
    BlockingClient,
    BlockingLedger,
    Conflict,
    IndexInfo,
    LedgerInfo,
    NotFound,
    Unavailable,
    VerificationFailed,
)
from stele.client.journal.export import ExportHead
from stele.client.times import is_future
from stele.client.trust.policy import name_of
from stele.common.copies import warning_of_copies
from stele.common.errors import InputError, UsageError
from stele.common.observer import LOGGING, Observer
from stele.format.errors import InvalidTime
from stele.format.names import table_name
from stele.format.times import parse_time
from stele.format.wording import plural
from stele.journal.early_end import EarlyEnd
from stele.journal.verifying import VerifiedExport
from stele.rules.system import ATTACHMENTS_TABLE, is_roots_name

_POLL_S = 0.1
_STALLED_S = 300.0
_COMPARED_SIZE_BYTES = 64 << 10
"""About how much of an interrupted import one request reads back."""

CHUNK_SIZE_BYTES = 1 << 20
"""The size of the export lines that one request sends."""


class _Header(msgspec.Struct):
    seq: int
    at: str
    kind: str
    tx: str


class _Revision(msgspec.Struct):
    erased: int = -1


class _Block(msgspec.Struct):
    header: _Header
    revisions: list[_Revision]


_decode = msgspec.json.Decoder(_Block).decode


class ImportedLedger(msgspec.Struct, frozen=True):
    """The result of an import. Unless it is `proved`, it relies on one node's word."""

    ledger: str
    ledger_id: str
    size: int
    proved: bool
    later_erasures: int = 0
    """How many erasures from after the requested last block were also imported.

    They are needed because the file lacks the erased contents.
    """


class Until:
    """The last block to import, by its number or by a time (RFC 3339). Raises UsageError."""

    def __init__(self, seq: int | None = None, at: str | None = None) -> None:
        if seq is not None and at is not None:
            raise UsageError("give either --until-seq or --until-time")
        if seq is not None and seq < 0:
            raise UsageError("--until-seq must be a block number, 0 or greater")
        try:
            self.at_us = None if at is None else parse_time(at)
        except InvalidTime as error:
            raise UsageError(f"--until-time: {error}") from error
        self.seq = seq


@warning_of_copies(None)
def import_export(
    client: BlockingClient,
    export: VerifiedExport,
    until: Until | None = None,
    *,
    observer: Observer = LOGGING,
) -> ImportedLedger:
    """Import or resume as `stele import` does. The client's trust policy, if any, proves the result.

    Raises InputError, Conflict, Unavailable, VerificationFailed.
    """
    file, end = export.path, _early_end(export, until or Until(), observer)
    with export.open() as source:
        lines = export.reread(source)
        head = ExportHead.parse(next(lines))
        ledger = client.ledger(head.name)
        try:
            info = ledger.info()
        except NotFound:
            size, is_resumed = 0, False
        else:
            size, is_resumed = info.size, info.importing
            _check_not_original(ledger, info, head, lines)
        if head.from_seq > size:
            raise InputError(f"{file} begins with block {head.from_seq}, and the cluster has {size}")
        lines = _resumable(ledger, lines if end is None else end.lines(lines), size if is_resumed else 0)
        last_line = b""
        with observer.progress(f"Importing {head.name}", "blocks", total=source.size_bytes) as bar:
            for chunk, seq in chunks(lines, size, None):
                ledger.import_blocks(chunk)
                last_line = chunk.rpartition(b"\n")[2]
                bar.update(seq, completed=source.position_bytes())
            if not last_line:
                raise InputError(f"{file} has no blocks")
        if _has_provable_indexes(ledger):
            # The cluster finishes an import only after it has recomputed the roots.
            ledger.import_blocks(b"", index=True)
            wait_for_indexes(ledger, observer, only_unique=False)
        # The last block once more: the cluster finishes the ledger only if it ends with this block.
        size = ledger.import_blocks(last_line, finish=True)
        last = msgspec.json.decode(last_line)["header"]
        for warning in () if end is None else end.warnings:
            observer.warn(warning)
        if ledger.verifies:
            _prove_result(ledger, last)
        else:
            _check_only_seals(ledger, last["seq"], size)
        wait_for_indexes(ledger, observer)
    return ImportedLedger(head.name, head.ledger, size, ledger.verifies, 0 if end is None else end.erasures)


def _early_end(export: VerifiedExport, until: Until, observer: Observer) -> EarlyEnd | None:
    """Prepare to cut the export off at the block or time `until`. Returns None if neither is set.

    Raises InputError and Conflict unless the file can be imported that far.
    """
    file, report = export.path, export.report
    end_seq = report.first_seq + report.blocks - 1
    if until.seq is not None and until.seq > end_seq:
        raise InputError(f"{file} ends with block {end_seq}, before --until-seq {until.seq}: export again")
    if until.at_us is not None and report.last_at and until.at_us > parse_time(report.last_at):
        raise InputError(
            f"{file} ends at {report.last_at}, and lacks any later writes up to --until-time: export again, "
            "or omit --until-time to import the whole file"
        )
    with export.open() as source:
        if not source.rewindable:
            raise InputError("the export must be read twice: give a regular file")
        last_seq = until.seq if until.at_us is None else _seq_at(export.reread(source), until.at_us)
        if until.seq is not None:
            _check_between_transactions(export.reread(source), until.seq)
    places = report.withheld_places
    withheld = sum(
        last_seq is None or seq <= last_seq for table in places.tables for seq, _ in places.of(table)
    )
    if withheld:
        raise InputError(
            f"{file} lacks the contents of {plural(withheld, 'revision')}: export again to a file, with the "
            "permission to read all tables. Nothing was imported"
        )
    if last_seq is not None and last_seq < report.first_seq:
        raise InputError(f"{file} has no block from before that end")
    return None if last_seq is None else EarlyEnd(export, last_seq, observer)


def _check_between_transactions(lines: Iterator[bytes], last_seq: int) -> None:
    """Raise InputError if the transaction of block `last_seq` goes on in the next block."""
    next(lines)
    headers = (_decode(each).header for each in lines)
    for _, run in groupby(headers, key=lambda each: (each.tx, each.at)):
        seqs = [each.seq for each in run]
        if seqs[0] <= last_seq < seqs[-1]:
            raise InputError(
                f"blocks {seqs[0]} to {seqs[-1]} are one transaction, and an import cannot end within it: "
                f"give --until-seq {seqs[0] - 1} or --until-seq {seqs[-1]}. Nothing was imported"
            )
        if seqs[-1] >= last_seq:
            return


def _resumable(ledger: BlockingLedger, lines: Iterator[bytes], size: int) -> Iterator[bytes]:
    """Yield the lines; raise Conflict if the import being resumed had a different cut-off point.

    Replayed erasures are numbered from the cut-off point. So the check compares the `erased` block numbers in
    the lines with those in the `size` blocks already imported.
    """
    marks: dict[int, list[int | None]] = {}
    for line in lines:
        block = _decode(line)
        if block.header.seq >= size:
            yield line
            break
        if any(each.erased >= size for each in block.revisions):
            seq = block.header.seq
            if seq not in marks:
                # Expiry marks long runs of blocks, and a request for each block would take hours.
                marks = _erasure_marks(ledger, seq, min(size - seq, 1 + _COMPARED_SIZE_BYTES // len(line)))
            pairs = zip(marks.get(seq, ()), block.revisions, strict=False)
            if any(there not in (None, here.erased) for there, here in pairs):
                raise Conflict(
                    f"ledger {ledger.name!r} has blocks of an interrupted import with another end: repeat "
                    "that import, or use another cluster"
                )
        yield line
    yield from lines


def _erasure_marks(ledger: BlockingLedger, from_seq: int, count: int) -> dict[int, list[int | None]]:
    """For each of `count` blocks, the blocks that have erased its revisions, or None."""
    return {
        block["header"]["seq"]: [each.get("erased") for each in block["revisions"]]
        for block in ledger.blocks(from_seq, limit=count, verify=False)
    }


def _check_not_original(
    ledger: BlockingLedger, info: LedgerInfo, head: ExportHead, lines: Iterator[bytes]
) -> None:
    """Raise Conflict if the import's target is the very ledger that the export was made from.

    Otherwise the import would seem to succeed, and the owner might delete the only copy. An original that
    was restored from a backup may lack blocks of the export, so this reads the `lines` before it raises.
    """
    origin = (head.checkpoint or "").partition("\n")[0]
    if info.id != head.ledger or info.importing or info.copy_id or origin != name_of(info.verifier_key):
        return
    original = f"ledger {head.name!r} of this cluster is the original of the export"
    if head.to_seq > info.size:
        difference = (
            f"has only {plural(info.size, 'block')}, and the export ends with block {head.to_seq - 1}"
        )
    elif not _has_last_block(ledger, lines):
        difference = f"its block {head.to_seq - 1} differs from the export's"
    else:
        raise Conflict(
            f"{original}, so there is nothing to import: give the other cluster's addresses with --endpoints"
        )
    raise Conflict(
        f"{original}, but {difference}. It was probably restored from a backup. Keep the export, which may "
        "be the only copy of the lost blocks. An import cannot add them to the original: import into another "
        "cluster with --endpoints, or into a new folder after `stele ledger create OTHER --local FOLDER`"
    )


def _has_last_block(ledger: BlockingLedger, lines: Iterator[bytes]) -> bool:
    """Whether the ledger has the last block of `lines`, and so, by the hash chain, all earlier blocks."""
    for line in deque(lines, maxlen=1):
        header = msgspec.json.decode(line)["header"]
        return bool(ledger.block(header["seq"], verify=False)["header"] == header)
    return True


def _prove_result(ledger: BlockingLedger, last: dict[str, Any]) -> None:
    """Verify that the imported ledger equals the export, whose final block has the header `last`.

    Blocks are hash-chained, so one header confirms all earlier blocks. Only seals, which write no data, may
    follow it. Replicas cosign only a finished import, so a node cannot conceal blocks or contents by showing
    an old checkpoint. Raises VerificationFailed, Conflict, Unavailable.
    """
    seq, advice = last["seq"], "Keep the original ledger"
    try:
        if ledger.block(seq)["header"] != last:
            raise VerificationFailed(f"the cluster has another block {seq} than the file")
        _check_only_seals(ledger, seq, None)
    except (VerificationFailed, NotFound) as error:
        raise VerificationFailed(
            f"the import is not proved: {error}. {advice}. If --target-policy is of this cluster, the node "
            "that took the import may be compromised"
        ) from error
    except Unavailable as error:
        raise Unavailable(
            f"the import is not proved yet: {error}. {advice}, check that --target-policy is of this "
            "cluster, and repeat the command"
        ) from error


def _check_only_seals(ledger: BlockingLedger, last_seq: int, size: int | None) -> None:
    """Raise Conflict if unexpected blocks follow `last_seq`, the last imported block.

    Only seals, index roots and erasures of attachments may follow, and they must not move the time into the
    future. `size`, if given, limits the check to the journal's first `size` blocks.

    This detects an administrator who imported the file first, with forged blocks added. Imports do not
    enforce approvals and legal holds as writes do, and the journal does not show where an import ended.
    """
    last_us = 0
    for block in ledger.blocks(last_seq, limit=None if size is None else size - last_seq):
        header = block["header"]
        at_us = parse_time(header["at"])
        # A seal with a later time would make signatures expire, and prolong retentions.
        is_ahead = is_future(header["at"]) and at_us > last_us + 1
        # Other information could pose as a block of QLDB, or use up an idempotency key.
        is_of_seal = header["kind"] == "seal" or _has_only_roots(ledger, block)
        is_plain_seal = is_of_seal and block["info"].keys() == {"by"}
        is_expected = is_plain_seal or _erases_file(ledger, block["info"])
        if header["seq"] > last_seq and (not is_expected or is_ahead):
            raise Conflict(
                f"ledger {ledger.name!r} has the blocks up to {last_seq}, but also later ones, and none can "
                f"be removed: see `stele block list {ledger.name} --from {header['seq']}`. Unless you expect "
                "them, keep the original ledger, and import into another cluster"
            )
        last_us = at_us


def _erases_file(ledger: BlockingLedger, information: dict[str, Any]) -> bool:
    """Whether a block's metadata describes the erasure of a part of an attachment.

    Nodes allow that only as cleanup, once the attachment's revision or upload is gone.
    """
    if information.keys() != {"by", "erasure"}:
        return False
    table_id = information["erasure"]["table"]
    name = table_name(table_id)
    if name != ATTACHMENTS_TABLE or any(each.name == name for each in ledger.tables()):
        return False  # System tables are not listed.
    return bool(ledger.table(name).id == table_id)


def _has_only_roots(ledger: BlockingLedger, block: dict[str, Any]) -> bool:
    """Whether a block writes only root hashes of provable indexes, as nodes do before sealing the state."""
    tables = {table_name(each["leaf"]["table"]) for each in block["revisions"]}
    if not tables or not all(map(is_roots_name, tables)):
        return False
    return tables.isdisjoint(each.name for each in ledger.tables())  # System tables are not listed.


def _has_provable_indexes(ledger: BlockingLedger) -> bool:
    try:
        return any(each.provable for found in _indexes_of(ledger).values() for each in found)
    except NotFound:
        return False  # The check of the result reports a node that has only pretended to import.


def _indexes_of(ledger: BlockingLedger) -> dict[str, list[IndexInfo]]:
    return {each.name: ledger.indexes(each.name) for each in ledger.tables() if each.state == "active"}


def wait_for_indexes(ledger: BlockingLedger, observer: Observer, *, only_unique: bool = True) -> None:
    """Wait for the rebuild of indexes. Raises Unavailable if it stalls.

    A table accepts writes once its unique indexes are rebuilt.
    """
    indexes = _indexes_of(ledger)
    with observer.progress(f"Indexing {ledger.name}", "documents") as bar:
        done, progress_s = 0, time.monotonic()
        while waiting := [
            table
            for table, found in indexes.items()
            if any(each.unique or not only_unique for each in _building(found))
        ]:
            # Indexes are built one after another, so progress of any counts.
            before, done = done, sum(each.documents_done for found in indexes.values() for each in found)
            if done != before:
                progress_s = time.monotonic()
            elif time.monotonic() > progress_s + _STALLED_S:
                raise Unavailable(
                    f"all blocks are imported, but the indexes made no progress for {_STALLED_S:.0f} s. "
                    f"Table {waiting[0]} takes writes once its unique indexes are ready: see stele index list"
                )
            bar.update(done)
            for table in [table for table, found in indexes.items() if _building(found)]:
                time.sleep(_POLL_S)
                indexes[table] = ledger.indexes(table)
    for table, found in indexes.items():
        for each in found:
            if each.unique and each.state == "failed":
                observer.warn(f"warning: unique index {each.name} of {table} is not in force: {each.detail}")


def _building(indexes: list[IndexInfo]) -> list[IndexInfo]:
    return [each for each in indexes if each.state == "building"]


def _seq_at(lines: Iterator[bytes], until_us: int) -> int:
    """The last block up to a time in microseconds since the epoch; -1 if there is none."""
    next(lines)
    last_seq, is_within = -1, True
    for block in map(_decode, lines):
        header = block.header
        # Blocks that a wrong clock has dated later count as committed at the time of their correction.
        is_within = parse_time(header.at) <= until_us and (is_within or header.kind == "correction")
        if is_within:
            last_seq = header.seq
    return last_seq


def chunks(lines: Iterator[bytes], size: int, last_seq: int | None) -> Iterator[tuple[bytes, int]]:
    """Batch the blocks that the cluster lacks. Yields each request body and its last block's number.

    The cluster already has `size` blocks. The last of them is sent again, so that the cluster can check that
    the export continues its journal. If no block is lacking, only the import's final block is sent.
    """
    pending: list[bytes] = []
    known = b""
    size_bytes, last = 0, 0
    for line in lines:
        header = _decode(line).header
        if last_seq is not None and header.seq > last_seq:
            break
        if header.seq < size - 1:
            known, last = line, header.seq
            continue
        if pending and size_bytes + len(line) > CHUNK_SIZE_BYTES:
            yield b"\n".join(pending), last
            pending, size_bytes = [], 0
        pending.append(line)
        size_bytes += len(line)
        last = header.seq
    if pending or known:
        yield b"\n".join(pending) or known, last
