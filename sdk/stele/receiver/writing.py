"""Commit received log records to the destination table.

The table is write-once, so it refuses duplicate keys, even if the earlier document was erased.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Iterator, Sequence

import msgspec

from stele.client import (
    Committed,
    ConditionFailed,
    Ledger,
    Put,
    SteleError,
    Unauthenticated,
    Unavailable,
    Unchanged,
    VersionIs,
    Write,
    WriteOnceViolation,
    WritesFailed,
)
from stele.format.canonical import encode_parsed
from stele.receiver import limits
from stele.receiver.destination import Destination
from stele.receiver.errors import TryLater
from stele.receiver.json_values import readable_fields
from stele.receiver.metrics import Metrics
from stele.receiver.records import ATTACHMENT_NAME, RESERVED_FIELDS, Record, record_of

_CONTENT_REFUSED = ("constraint-violation", "unique-violation", "index-value-too-large")


class Writing:
    """Commits one request's log records in chunks. Methods raise Refusal and SteleError."""

    def __init__(self, destination: Destination, token: str | None, metrics: Metrics) -> None:
        self._destination, self._table, self._token = destination, destination.table, token
        self._metrics = metrics
        self._pending: dict[str, Record] = {}
        """The records of the present chunk that are not known to be stored, by key."""
        self._created_seq: int | None = None

    async def store(self, records: Iterator[Record]) -> None:
        """Return when all records are committed."""
        size_bytes, former_keys, pause_at_s = 0, 0, time.monotonic() + limits.DECODE_SLICE_S
        for record in records:
            if (
                size_bytes >= limits.CHUNK_SIZE_BYTES
                or len(self._pending) >= limits.CHUNK_RECORDS_MAX
                or former_keys + len(record.former_keys) > limits.CHUNK_FORMER_KEYS_MAX
            ):
                await self._store_chunk()
                size_bytes = former_keys = 0
            if self._pending.setdefault(record.key, record) is not record:
                self._metrics.records.labels("duplicate").inc()
            size_bytes += max(len(record.document), len(record.source))
            former_keys += len(record.former_keys)
            if time.monotonic() > pause_at_s:
                await asyncio.sleep(0)
                pause_at_s = time.monotonic() + limits.DECODE_SLICE_S
        if self._pending:
            await self._store_chunk()

    async def _store_chunk(self) -> None:
        for attempt in range(1, limits.LOOKUPS_MAX + 1):
            try:
                await self._write(await self._destination.ledger(self._token, cached=attempt == 1))
                return
            except (Unavailable, Unauthenticated):
                raise
            except SteleError:
                # The period may have been closed, or the ledger or the table replaced.
                if attempt == limits.LOOKUPS_MAX:
                    raise

    async def _write(self, ledger: Ledger) -> None:
        if any(record.former_keys for record in self._pending.values()):
            self._created_seq = (await ledger.table(self._table)).created_seq
        if together := [record for record in self._pending.values() if record.form != "attachment"]:
            try:
                await ledger.write_json(_encoded(self._transaction(together)))
            except SteleError as error:
                if not _is_duplicate(error) and error.slug not in _CONTENT_REFUSED:
                    raise
                await self._write_each(ledger, together)
            else:
                for form, count in Counter(self._pending.pop(record.key).form for record in together).items():
                    self._metrics.records.labels(form).inc(count)
        # A refused document becomes raw text, whose escapes take more space, so it may need several requests.
        while self._pending:
            if raw := self._next_raw():
                await self._write_each(ledger, raw)
            else:
                await self._attach(ledger, next(iter(self._pending.values())))

    async def _attach(self, ledger: Ledger, record: Record) -> None:
        if record.former_keys:
            # An upload takes no conditions, and a writer may not read. One of these conditions fails.
            write = self._transaction([record])
            conditions = [*write.conditions, VersionIs(self._table, record.former_keys[0], 1)]
            try:
                await ledger.write(write.operations, conditions=conditions, read_seq=write.read_seq)
            except SteleError as error:
                if _is_duplicate(error) or not isinstance(error, ConditionFailed):
                    self._settle(record, error)
                    return
        try:
            data = msgspec.Raw(record.document)
            await ledger.attach(self._table, record.key, record.source, name=ATTACHMENT_NAME, data=data)
        except SteleError as error:
            self._settle(record, error)
        else:
            self._settle(record, None)

    def _next_raw(self) -> list[Record]:
        records, size_bytes = [], 0
        for record in self._pending.values():
            if record.form != "attachment" and size_bytes < limits.CHUNK_SIZE_BYTES:
                records.append(record)
                size_bytes += len(record.document)
        return records

    async def _write_each(self, ledger: Ledger, records: list[Record]) -> None:
        """Write the records in one request, each in a transaction of its own."""
        outcomes: Sequence[Committed | SteleError]
        try:
            outcomes = await ledger.write_many([self._transaction([record]) for record in records])
        except WritesFailed as failed:
            outcomes = failed.outcomes
        failure = None
        for record, outcome in zip(records, outcomes, strict=True):
            try:
                self._settle(record, outcome if isinstance(outcome, SteleError) else None)
            except SteleError as error:
                failure = error  # The remaining records may be committed, and must not be written again.
        if failure is not None:
            raise failure

    def _settle(self, record: Record, error: SteleError | None) -> None:
        """Handle the outcome of writing one record.

        A success or a duplicate counts as stored. Refused content is queued again as raw text. Other errors
        are raised.
        """
        if error is None or _is_duplicate(error):
            del self._pending[record.key]
            self._metrics.records.labels(record.form if error is None else "duplicate").inc()
        elif error.slug not in _CONTENT_REFUSED:
            raise error
        elif record.form == "document" or not RESERVED_FIELDS.issuperset(
            msgspec.json.decode(record.document)
        ):
            fields = _without_refused(record.document, error) if record.form == "document" else None
            self._pending[record.key] = record_of(record.key, None, record.source, fields)
            self._pending[record.key].former_keys = record.former_keys
        else:
            raise TryLater(
                f"the rules of table {self._table!r} refuse a record even in its raw form ({error.slug}): "
                "let the table accept documents that have only the field _raw, _raw_base64 or _attachment"
            )

    def _transaction(self, records: list[Record]) -> Write:
        """Build a transaction that stores the records.

        To prevent duplicates, the transaction fails if one of the records' former keys was written at any
        time since the table's creation, even if it was erased.
        """
        puts = [Put(self._table, record.key, msgspec.Raw(record.document)) for record in records]
        unused = [Unchanged(self._table, key) for record in records for key in record.former_keys]
        return Write(puts, unused, self._created_seq if unused else None)


def _encoded(write: Write) -> bytes:
    """The request's body. `Ledger.write` would check the type of every value, at a tenth of all work."""
    conditions = {"conditions": write.conditions, "read_seq": write.read_seq} if write.conditions else {}
    return msgspec.json.encode({"operations": write.operations, **conditions})


def _is_duplicate(error: SteleError) -> bool:
    if isinstance(error, ConditionFailed):  # Without a version, the table was replaced.
        return error.problem is not None and error.problem.current_version is not None
    return isinstance(error, WriteOnceViolation)


def _without_refused(document: bytes, error: SteleError) -> dict[str, object]:
    """Return the fields of a refused document, without those that caused `error`.

    After an index size error, drop all long fields. Otherwise drop the field that the error names, or
    return {} if no such field is found.
    """
    fields = readable_fields(document)
    if error.slug == "index-value-too-large":
        return {
            name: value
            for name, value in fields.items()
            if len(encode_parsed(value)) <= limits.INDEXED_SIZE_BYTES_MAX
        }
    path = (error.problem and error.problem.field) or ""
    kept = {
        name: value for name, value in fields.items() if name not in (path.strip('"'), path.split(".")[0])
    }
    return kept if len(kept) < len(fields) else {}
