"""Apply SQL scripts to a ledger, each statement once.

Each file has a progress record in the ledger. A write commits together with the record's next state, and only
if the record has not changed. DDL cannot join a transaction, so its expected effects are first stored in the
record. The leader executes the DDL only while the record has that version (stele.wire.schema_claims).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any

import msgspec
from msgspec.structs import replace

from stele.cli.exits import complain
from stele.cli.queries import showing_warnings
from stele.cli.schema.effects import Effect, Tables, effects_of, has_happened
from stele.cli.schema.files import Script
from stele.cli.schema.fills import Fill
from stele.cli.schema.printing import index_text
from stele.cli.shell.script import Step
from stele.client import Conflict, Document, Gone, Ledger, NotFound, SteleError, Transaction, VersionMismatch
from stele.client.queries.postgres import Statement
from stele.query.postgres.key_names import noted_names
from stele.query.postgres.schema_steps import Redeclare
from stele.query.syntax.schema import CreateIndex, DropIndex, DropTable, quoted
from stele.query.syntax.tokens import DEFINING, first_word
from stele.wire.postgres import TextRows
from stele.wire.schema_claims import RECORDS, with_claim

BATCH_DOCUMENTS_MAX = 500
QUIET_S = 2.0
"""A run takes over a file whose progress record has not changed for this long.

Safety does not depend on the time.
"""
INDEX_POLL_S = 0.1

_CREATE_RECORDS = f"CREATE TABLE IF NOT EXISTS {RECORDS}"
_TOO_MUCH = ("query-too-large", "transaction-too-large", "condition-failed")


class Begun(msgspec.Struct, frozen=True):
    """An unfinished statement that began at block `seq`.

    It is DDL with the expected `effects`, or a batched UPDATE or DELETE of `table_id`.
    """

    hash: str
    seq: int
    effects: str = "[]"
    """The expected schema changes.

    As JSON text, because declarations may nest more deeply than documents.
    """
    table_id: str = ""
    after_key: str | None = None
    later_hash: str = ""
    """The hash of the statements that follow a batched UPDATE or DELETE.

    If they are unchanged, an edit of the batched statement counts as a correction.
    """


class Record(msgspec.Struct, frozen=True):
    """The progress of one SQL file, as stored in the ledger.

    `sha256` is set once the file is applied. `turn` is a counter that makes each revision differ.
    """

    file: str
    turn: int = 0
    sha256: str = ""
    done: int = 0
    done_hash: str = ""
    begun: Begun | None = None


@dataclass
class Deployment:
    """One run of `stele schema apply`. `place` names the present file and line."""

    ledger: Ledger
    continues_fill: bool = False
    place: str = ""

    async def apply(self, scripts: Sequence[Script]) -> AsyncIterator[str]:
        """Yield the name of each new file when it is applied. Raises SteleError."""
        records = next((each for each in await self.ledger.tables() if each.name == RECORDS), None)
        if records is None:
            await self.ledger.query(_CREATE_RECORDS)
        elif records.state == "dropped":
            raise Conflict(f"the record of applied files was dropped: run UNDROP TABLE {RECORDS}")
        for script in await self._pending(scripts):
            run = _FileRun(self, script)
            await run.finish()
            yield script.name

    async def _pending(self, scripts: Sequence[Script]) -> list[Script]:
        records = {each.key: _record_of(each.data) async for each in self.ledger.scan(RECORDS)}
        if missing := records.keys() - {each.key for each in scripts}:
            names = ", ".join(sorted(records[key].file for key in missing))
            raise Conflict(
                f"the ledger has run files that the folder lacks: {names}. Restore them; "
                "to give up a failed file, delete only its unapplied statements"
            )
        last = max(map(int, records), default=0)
        for script in scripts:
            if script.key in records:
                _check_unchanged(script, records[script.key])
            elif int(script.key) < last:
                raise Conflict(f"{script.name} is new, but file {last} has run: give it a higher number")
        return [each for each in scripts if each.key not in records or not records[each.key].sha256]


class _FileRun:
    """Applies one file. VersionMismatch means that another run has changed its record."""

    def __init__(self, deployment: Deployment, script: Script) -> None:
        self._deployment, self._ledger, self._script = deployment, deployment.ledger, script
        self._record = Record(script.name)
        self._version = 0

    async def finish(self) -> None:
        self._deployment.place = self._script.name
        self._record = await self._read(self._ledger)
        if self._record.begun is not None:
            await self._follow()
        while True:
            _check_unchanged(self._script, self._record)
            if self._record.sha256:
                return
            try:
                await self._advance()
            except VersionMismatch:
                if await self._read(self._ledger) == self._record:
                    raise
                complain(f"another run is applying {self._script.name}; waiting for it")
                await self._follow()

    async def _follow(self) -> None:
        """Wait while another run makes progress."""
        before = None
        while before != self._record and not self._record.sha256:
            await asyncio.sleep(QUIET_S)
            before, self._record = self._record, await self._read(self._ledger)

    async def _read(self, source: Ledger | Transaction) -> Record:
        try:
            return _record_of((await source.get(RECORDS, self._script.key)).data)
        except Gone:
            raise  # The file of an erased record must not run again.
        except NotFound:
            return Record(self._script.name)

    async def _commit(self, record: Record, steps: Sequence[Step] = ()) -> None:
        """Run statements and replace the file's progress record, in one transaction."""
        record = replace(record, turn=self._record.turn + 1)

        async def work(transaction: Transaction) -> Transaction:
            if await self._read(transaction) != self._record:
                raise VersionMismatch("another run has changed the file's record")
            await transaction.put(RECORDS, self._script.key, msgspec.to_builtins(record))
            for step in steps:
                self._at(step)
                if step.is_postgres:
                    _warn(
                        (await transaction.run_statement(Statement(step.text).members(), TextRows)).warnings
                    )
                else:
                    await transaction.query(step.text)
            return transaction

        committed = (await self._ledger.transact(work)).committed
        self._record = record
        if committed is not None and not steps:
            self._version = committed.revisions[0].version

    def _at(self, step: Step) -> None:
        self._deployment.place = f"{self._script.name}, line {step.line}"

    async def _advance(self) -> None:
        """Apply the next statement or BEGIN … COMMIT group, or mark the file as applied."""
        script, done, begun = self._script, self._record.done, self._record.begun
        next_hash = script.hashes[done + 1] if done < len(script.units) else ""
        following = Record(script.name, done=done + 1, done_hash=next_hash)
        is_filling = begun is not None and begun.after_key is not None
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
        self._at(step)
        with showing_warnings(f"{self._deployment.place}: "):
            if is_filling:
                await self._fill(step, following, begun)
            elif first_word(step.text) in DEFINING:
                await self._define(step, following)
            elif first_word(step.text) in ("BEGIN", "START"):
                await self._commit(following, enclosed)
            elif not await self._commit_if_small(following, step):
                await self._fill(step, following, None)

    def _check_correction(self, begun: Begun, *, is_removed: bool) -> None:
        """Raise Conflict unless an edited statement may resume a half-done UPDATE or DELETE.

        If moved within the file, the statement would change the finished rows again. Another statement in its
        place would skip them.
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
                "remaining rows only"
            )

    async def _tables(self) -> tuple[Tables, int]:
        """Fetch the active tables, and the block as of which they were read."""
        found = await self._ledger.tables()
        return {each.name: each for each in found if each.state == "active"}, found[-1].read_seq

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
        tables, seq = await self._tables()
        fill = Fill(step, tables)
        later_hash = self._script.hash_after(following.done)
        begun = begun or Begun(following.done_hash, seq, table_id=fill.table.id, later_hash=later_hash)
        if begun.table_id != fill.table.id:
            raise Conflict(f"the statement began on table {begun.table_id}, and must end on that table")
        if begun.later_hash != later_hash:  # The next batch may fail again, and record nothing.
            await self._commit(replace(self._record, begun=replace(begun, later_hash=later_hash)))
        begun = replace(begun, hash=following.done_hash, later_hash=later_hash)
        complain(f"{self._deployment.place}: changing {fill.table.name} in batches, each of which commits")
        size = BATCH_DOCUMENTS_MAX
        while batch := await self._next_batch(fill.table.name, begun, size):
            advanced = replace(begun, after_key=batch[-1].key)
            record = replace(self._record, begun=advanced)
            if len(batch) == 1:
                await self._commit(record, [fill.restricted(batch)])
            elif not await self._commit_if_small(record, fill.restricted(batch)):
                size = len(batch) // 2
                continue
            begun, size = advanced, min(size + 1 + size // 8, BATCH_DOCUMENTS_MAX)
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

    # Definitions.

    async def _define(self, step: Step, following: Record) -> None:
        tables, seq = await self._tables()
        effects = effects_of(step, tables, seq)
        begun = Begun(following.done_hash, seq, msgspec.json.encode(effects).decode())
        await self._commit(replace(self._record, begun=begun))
        await self._send(step.text, is_postgres=step.is_postgres)
        await self._complete(effects, seq)
        await self._commit(following)

    async def _send(self, text: str, *, is_postgres: bool = False) -> None:
        text = with_claim(text, self._script.key, self._version)
        try:
            if is_postgres:
                async for part in self._ledger.postgres().run(Statement(text)):
                    _warn(part.warnings)
            else:
                await self._ledger.query(text)
        except SteleError as error:
            if error.slug != "index-building":  # The caller waits for the index.
                raise

    async def _recover(self, begun: Begun, next_hash: str) -> bool:
        """Complete a DDL statement that another run began. Returns False if it has had no effect."""
        await self._commit(self._record)  # This ends the other run's claim.
        await self._send(_CREATE_RECORDS)  # The leader answers after any claimed definition in progress.
        tables, _ = await self._tables()
        effects = msgspec.json.decode(begun.effects, type=list[Effect])
        if not effects or not has_happened(effects[0], tables, begun.seq):
            return False
        if begun.hash != next_hash:
            raise Conflict(f"statement {self._record.done + 1} has changed since it was applied: restore it")
        await self._complete(effects, begun.seq)
        return True

    async def _complete(self, effects: Sequence[Effect], seq: int) -> None:
        """Apply the remaining changes of an interrupted DDL statement, and wait for its indexes."""
        tables, _ = await self._tables()
        for each in effects[1:]:
            if isinstance(each, Redeclare):
                noted = noted_names(tables[each.table].declaration, "unique")
                for name in noted_names(each.after, "unique") - noted:
                    complain(
                        f"warning: PostgreSQL's clients will see {name} as a unique index, not a constraint"
                    )
            match None if has_happened(each, tables, seq) else each:
                case CreateIndex() as index:
                    await self._send(index_text(index.table, index))
                case DropIndex(table, name):
                    await self._send(f"DROP INDEX {quoted(name)} ON {quoted(table)}")
                case DropTable(table):
                    await self._send(f"DROP TABLE {quoted(table)}")
        await self._wait_for_indexes(effects)

    async def _wait_for_indexes(self, effects: Sequence[Effect]) -> None:
        for each in effects:
            if isinstance(each, CreateIndex):
                while (index := await self._ledger.index(each.table, each.name)).state == "building":  # noqa: ASYNC110
                    await asyncio.sleep(INDEX_POLL_S)
                if index.state == "failed":
                    await self._send(f"DROP INDEX {quoted(each.name)} ON {quoted(each.table)}")
                    raise Conflict(f"index {each.name!r} was not created: {index.detail}")


def _record_of(data: Any) -> Record:
    try:
        return msgspec.convert(data, Record)
    except msgspec.ValidationError as error:
        raise Conflict(f"table {RECORDS} has a document that is not a file's record: {error}") from error


def _check_unchanged(script: Script, record: Record) -> None:
    """Raise Conflict if the applied part of a file has changed."""
    if record.sha256 not in ("", script.sha256):
        raise Conflict(f"{script.name} has changed since it was applied: restore it, and add a new file")
    if record.done > len(script.units) or script.hashes[record.done] != record.done_hash:
        raise Conflict(
            f"{script.name} is applied up to statement {record.done}, and that part has changed: restore it"
        )


def _warn(warnings: Sequence[str]) -> None:
    for each in warnings:
        complain(f"warning: {each}")
