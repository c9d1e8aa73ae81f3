"""Apply SQL scripts to a ledger, each statement once.

Each file has a progress record in the ledger. A statement commits together with the record's next state, and
only if the record has not changed. CREATE INDEX and UNDROP run outside a transaction, so their expected
effects are first stored in the record. The leader executes them only while the record has that version
(stele.wire.schema_claims).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

import msgspec
from msgspec.structs import replace

from stele.client.documents.open_transaction import Transaction
from stele.client.errors import Conflict, Gone, Invalid, NotFound, SteleError, VersionMismatch
from stele.client.models import Document, QueryRows
from stele.client.queries.batches import TOO_LARGE, BatchSize
from stele.client.queries.postgres import PostgresStatements, Statement
from stele.client.queries.script import Step
from stele.client.schema.effects import Effect, Tables, effects_of, runs_alone
from stele.client.schema.files import Script, placed, read_folder
from stele.client.schema.fills import Fill
from stele.client.schema.records import Begun, Record, check_unchanged, compare, record_of
from stele.client.schema.report import SchemaReport
from stele.common.errors import InputError
from stele.query.syntax.schema import CreateIndex, quoted
from stele.query.syntax.tokens import DEFINING, first_word
from stele.wire.ledgers import IndexInfo, TableInfo
from stele.wire.postgres import TextRows
from stele.wire.schema_claims import RECORDS, with_claim

BATCH_DOCUMENTS_MAX = 500
QUIET_S = 2.0
"""A deployment takes over a script from another deployment that has made no progress for this long.

Safety does not depend on the time.
"""
INDEX_POLL_S = 0.1

_logger = logging.getLogger("stele.client")

_CREATE_RECORDS = f"CREATE TABLE IF NOT EXISTS {RECORDS}"
_TOO_MUCH = (*TOO_LARGE, "condition-failed")


class Target(Protocol):
    """The calls of Ledger that a deployment uses."""

    async def tables(self) -> Sequence[TableInfo]: ...
    async def index(self, table: str, name: str, /) -> IndexInfo: ...
    async def get(self, table: str, key: str, /, *, as_of_seq: int = ..., verify: bool = ...) -> Document: ...
    def scan(self, table: str, /, *, after: str | None = None) -> AsyncGenerator[Document, None]: ...
    async def transact(self, work: Callable[[Transaction], Awaitable[Transaction]], /) -> Transaction: ...
    def postgres(self) -> PostgresStatements: ...
    async def _run_definition(self, statement: str) -> QueryRows: ...


async def apply_folder(ledger: Target, folder: Path, *, preview: bool, continue_fill: bool) -> SchemaReport:
    """Run a folder's SQL scripts that the ledger has not applied yet. See Ledger.apply_schema."""
    deployment = Deployment(ledger, continue_fill)
    try:
        scripts = await asyncio.to_thread(read_folder, folder)
    except (InputError, OSError) as error:
        raise Invalid(str(error)) from error
    if preview:
        deployment.report.pending = await deployment.preview(scripts)
    else:
        deployment.report.applied = [name async for name in deployment.apply(scripts)]
    return deployment.report


@dataclass
class Deployment:
    """Applies SQL scripts to a ledger. After an error, `place` names the script and line that failed."""

    ledger: Target
    continues_fill: bool = False
    place: str = ""
    on_warning: Callable[[str], None] = _logger.warning
    on_progress: Callable[[str], None] = _logger.info
    report: SchemaReport = field(default_factory=SchemaReport)

    def warn(self, text: str) -> None:
        if text not in self.report.warnings:
            self.report.warnings.append(text)
            self.on_warning(text)

    async def preview(self, scripts: Sequence[Script]) -> list[str]:
        """Return the names of the scripts still to be applied. Writes nothing. Raises SteleError."""
        pending = await self._pending(scripts) if await self._has_records() else scripts
        return [each.name for each in pending]

    async def apply(self, scripts: Sequence[Script]) -> AsyncIterator[str]:
        """Yield the name of each new file when it is applied. Raises SteleError."""
        if not await self._has_records():
            await self.ledger._run_definition(_CREATE_RECORDS)
        await self._resolve_doubts(scripts)
        for script in await self._pending(scripts):
            run = _FileRun(self, script, [each.key for each in scripts if int(each.key) < int(script.key)])
            try:
                await run.finish()
            except SteleError as error:
                run.warn_if_filling()
                self.place = run.placed("").removesuffix(": ")
                position = error.problem.position if error.problem else None
                error.args = (run.placed(str(error), (position or 1) - 1),)
                raise
            yield script.name

    async def _has_records(self) -> bool:
        table = next((each for each in await self.ledger.tables() if each.name == RECORDS), None)
        if table is not None and table.state == "dropped":
            raise Conflict(f"the record of applied files was dropped: run UNDROP TABLE {RECORDS}")
        return table is not None

    async def _resolve_doubts(self, scripts: Sequence[Script]) -> None:
        """Settle scripts whose first DDL statement has an unknown outcome, before a different script runs.

        If the statement has had no effect, it is cancelled, so that a delayed request cannot execute it,
        and the next script's changes cannot be mistaken for its effect.
        """
        records = await _records(self.ledger)
        pending, _ = compare(scripts, {key: each for key, each in records.items() if each.has_progress})
        for key, record in records.items():
            if record.is_in_doubt and pending and key != pending[0].key:
                await _FileRun(self, Script(key, record.file, "", [], [])).resolve_doubt()

    async def _pending(self, scripts: Sequence[Script]) -> list[Script]:
        records = await _records(self.ledger)
        tables, _ = await _tables(self.ledger)
        ran = {
            key: each
            for key, each in records.items()
            if each.has_progress or (each.begun and each.begun.is_shown_by(tables))
        }
        pending, later = compare(scripts, ran)
        self.report.later = [each.file for each in later]
        if later:
            names = ", ".join(each.file if each.sha256 else f"{each.file} (partly)" for each in later)
            self.warn(f"the ledger has run later files that the folder lacks: {names}. Their changes stay")
        return pending


async def _records(source: Target | Transaction) -> dict[str, Record]:
    return {each.key: record_of(each.data) async for each in source.scan(RECORDS)}


async def _tables(ledger: Target) -> tuple[Tables, int]:
    """Fetch the active tables, and the block as of which they were read."""
    found = await ledger.tables()
    return {each.name: each for each in found if each.state == "active"}, found[-1].read_seq


class _FileRun:
    """Applies one SQL file. Raises VersionMismatch if a concurrent run changes its stored progress."""

    def __init__(self, deployment: Deployment, script: Script, earlier_keys: Sequence[str] = ()) -> None:
        self._deployment, self._ledger, self._script = deployment, deployment.ledger, script
        self._earlier_keys = set(earlier_keys)
        self._record = Record(script.name)
        self._version = 0
        self._step: Step | None = None

    def placed(self, message: str, at: int = 0) -> str:
        """Begin a message with the present file and line."""
        name = self._script.name
        return f"{name}: {message}" if self._step is None else f"{name}, {placed(message, self._step, at)}"

    def _warn(self, *warnings: str) -> None:
        for each in warnings:
            self._deployment.warn(self.placed(each))

    def warn_if_filling(self) -> None:
        if self._record.is_filling:
            self._warn("the statement is partly applied: its earlier batches are committed")

    async def resolve_doubt(self) -> None:
        """Reset the file's stored progress if its first DDL statement was started but had no effect."""
        self._record = await self._read(self._ledger)
        while self._record.is_in_doubt and (begun := self._record.begun):
            try:
                await self._take_over(begun)
            except VersionMismatch:
                await self._follow()
            else:
                return

    async def finish(self) -> None:
        self._record = await self._read(self._ledger)
        if self._record.begun is not None:
            await self._follow()
        while True:
            check_unchanged(self._script, self._record)
            if self._record.sha256:
                return
            try:
                await self._advance()
            except VersionMismatch:
                if await self._read(self._ledger) == self._record:
                    raise
                self._deployment.on_progress(f"another run is applying {self._script.name}; waiting for it")
                await self._follow()

    async def _follow(self) -> None:
        """Wait until a concurrent deployment finishes this file or stops making progress."""
        before = None
        while before != self._record and not self._record.sha256:
            await asyncio.sleep(QUIET_S)
            before, self._record = self._record, await self._read(self._ledger)

    async def _read(self, source: Target | Transaction) -> Record:
        try:
            return record_of((await source.get(RECORDS, self._script.key)).data)
        except Gone:
            raise  # The file of an erased record must not run again.
        except NotFound:
            return Record(self._script.name)

    async def _commit(self, record: Record, steps: Sequence[Step] = ()) -> None:
        """Run statements and replace the file's progress record, in one transaction."""
        record = replace(record, turn=self._record.turn + 1)
        if self._record.is_blank:  # The record may be left from a failed file with the same number.
            record = replace(record, file=self._script.name)

        async def work(transaction: Transaction) -> Transaction:
            if await self._read(transaction) != self._record:
                raise VersionMismatch("another run has changed the file's record")
            if self._record.is_blank:
                await self._check_is_next(transaction)
            for step in steps:
                self._step = step
                if step.is_postgres:
                    rows = await transaction.run_statement(Statement(step.text).members(), TextRows)
                    self._warn(*rows.warnings)
                else:
                    found = (await transaction.send_statement({"statement": step.text})).decode_exactly(
                        QueryRows
                    )
                    self._warn(*found.warnings, *found.notices)
            # A signed write must follow the definitions.
            await transaction.put(RECORDS, self._script.key, msgspec.to_builtins(record))
            return transaction

        committed = (await self._ledger.transact(work)).committed
        self._record = record
        if committed is not None and not steps:
            self._version = committed.revisions[0].version

    async def _check_is_next(self, transaction: Transaction) -> None:
        """Raise Conflict if another deployment has started scripts other than this script's predecessors.

        Such a script may be this script under another number.
        """
        records = await _records(transaction)
        if others := [
            each.file for key, each in records.items() if not each.is_blank and key not in self._earlier_keys
        ]:
            raise Conflict(
                f"a run with another folder has begun {', '.join(others)}: repeat this run after it has ended"
            )

    async def _advance(self) -> None:
        """Apply the next statement or BEGIN … COMMIT group, or mark the file as applied."""
        script, done, begun = self._script, self._record.done, self._record.begun
        next_hash = script.hashes[done + 1] if done < len(script.units) else ""
        following = Record(script.name, done=done + 1, done_hash=next_hash)
        is_filling = self._record.is_filling
        if begun is not None and is_filling:
            if begun.hash != next_hash:
                self._check_correction(begun, is_removed=not next_hash)
        elif begun is not None and await self._recover(begun, next_hash):
            await self._commit(following)
            return
        if not next_hash:
            await self._commit(replace(self._record, sha256=script.sha256, begun=None))
            return
        step, *enclosed = script.units[done]
        self._step = step
        if is_filling:
            await self._fill(step, following, begun)
        elif runs_alone(step):
            await self._define(step, following)
        elif first_word(step.text) in DEFINING:
            await self._commit(following, [step])
        elif first_word(step.text) in ("BEGIN", "START"):
            await self._commit(following, enclosed)
        elif not await self._commit_if_small(following, step):
            await self._fill(step, following, None)

    def _check_correction(self, begun: Begun, *, is_removed: bool) -> None:
        """Raise Conflict unless an edited statement may resume a half-done UPDATE or DELETE.

        Progress is recorded by position in the script. A moved statement would change the finished rows
        twice, and the statement that took its position would skip those rows.
        """
        number = self._record.done + 1
        fill = f"statement {number} is applied up to key {begun.after_key!r}"
        if is_removed or self._script.hash_after(number) != begun.later_hash:
            raise Conflict(
                f"{fill}, and was moved, removed, or changed together with later statements: restore it in "
                "its place, and repeat the command. If it still fails, change only that statement; the "
                "condition WHERE FALSE leaves the remaining rows as they are"
            )
        if not self._deployment.continues_fill:
            raise Conflict(
                f"{fill}, and has changed: restore it, or give --continue-fill to apply the new text to the "
                "remaining rows only (in Python, continue_fill=True). Do not also put the statement into a "
                "later file, which would change the finished rows twice"
            )

    # Writes.

    async def _commit_if_small(self, record: Record, step: Step) -> bool:
        try:
            await self._commit(record, [step])
        except SteleError as error:
            if error.slug not in _TOO_MUCH:
                raise
            return False
        return True

    async def _fill(self, step: Step, following: Record, begun: Begun | None) -> None:
        """Run a statement in batches, on the documents that existed when it began."""
        tables, seq = await _tables(self._ledger)
        fill = Fill(step, tables)
        later_hash = self._script.hash_after(following.done)
        begun = begun or Begun(following.done_hash, seq, table_id=fill.table.id, later_hash=later_hash)
        if begun.table_id != fill.table.id:
            raise Conflict(f"the statement began on table {begun.table_id}, and must end on that table")
        if begun.later_hash != later_hash:  # The next batch may fail again, and record nothing.
            await self._commit(replace(self._record, begun=replace(begun, later_hash=later_hash)))
        begun = replace(begun, hash=following.done_hash, later_hash=later_hash)
        self._deployment.on_progress(
            self.placed(f"changing {fill.table.name} in batches, each of which commits")
        )
        size = BatchSize(BATCH_DOCUMENTS_MAX)
        while batch := await self._next_batch(fill.table.name, begun, size.rows):
            with size.trying(len(batch)):
                advanced = replace(begun, after_key=batch[-1].key)
                await self._commit(replace(self._record, begun=advanced), [fill.restricted(batch)])
                begun = advanced
        await self._commit(following)

    async def _next_batch(self, table: str, begun: Begun, size: int) -> list[Document]:
        """The next `size` documents that existed when the batched statement began.

        This scans the present, because a scan of the past omits rows whose earlier version is erased.
        """
        batch: list[Document] = []
        async with aclosing(self._ledger.scan(table, after=begun.after_key)) as documents:
            async for each in documents:
                if each.seq <= begun.seq or (each.version and await self._existed(table, each.key, begun)):
                    batch.append(each)
                if len(batch) == size:
                    break
        return batch

    async def _existed(self, table: str, key: str, begun: Begun) -> bool:
        try:
            await self._ledger.get(table, key, as_of_seq=begun.seq, verify=False)
        except NotFound as error:
            return error.slug == "erased"
        return True

    # Statements outside a transaction.

    async def _define(self, step: Step, following: Record) -> None:
        tables, seq = await _tables(self._ledger)
        effects = effects_of(step, tables, seq)
        begun = Begun(following.done_hash, seq, msgspec.json.encode(effects).decode())
        await self._commit(replace(self._record, begun=begun))
        await self._send(step.text, is_postgres=step.is_postgres)
        await self._wait_for_indexes(effects)
        await self._commit(following)

    async def _send(self, text: str, *, is_postgres: bool = False) -> None:
        text = with_claim(text, self._script.key, self._version)
        try:
            if is_postgres:
                async for part in self._ledger.postgres().run(Statement(text)):
                    self._warn(*part.warnings)
            else:
                found = await self._ledger._run_definition(text)
                self._warn(*found.warnings, *found.notices)
        except SteleError as error:
            if error.slug != "index-building":  # The caller waits for the index.
                raise

    async def _take_over(self, begun: Begun) -> bool:
        """Return whether another deployment's DDL statement took effect. If not, record it as not started."""
        await self._commit(self._record)  # This ends the other run's claim.
        await self._send(_CREATE_RECORDS)  # The leader answers after any claimed definition in progress.
        if begun.is_shown_by((await _tables(self._ledger))[0]):
            first = begun.expected()[0]
            if not isinstance(first, CreateIndex) or (await self._built(first)).state != "failed":
                return True
        await self._commit(replace(self._record, begun=None))
        return False

    async def _recover(self, begun: Begun, next_hash: str) -> bool:
        """Wait for a DDL statement that another run began. Returns False if it has had no effect."""
        if not await self._take_over(begun):
            return False
        if begun.hash != next_hash:
            raise Conflict(f"statement {self._record.done + 1} has changed since it was applied: restore it")
        await self._wait_for_indexes(begun.expected())
        return True

    async def _wait_for_indexes(self, effects: Sequence[Effect]) -> None:
        for each in effects:
            if isinstance(each, CreateIndex) and (index := await self._built(each)).state == "failed":
                raise Conflict(f"index {each.name!r} was not created: {index.detail}")

    async def _built(self, created: CreateIndex) -> IndexInfo:
        """Wait until an index is built, and drop it if it has failed."""
        while (index := await self._ledger.index(created.table, created.name)).state == "building":  # noqa: ASYNC110
            await asyncio.sleep(INDEX_POLL_S)
        if index.state == "failed":
            await self._send(f"DROP INDEX {quoted(created.name)} ON {quoted(created.table)}")
        return index
