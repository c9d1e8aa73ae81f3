"""Rerun a query, fetching proofs until all its reads are covered.

Nodes have only the newest tree of an index, so every rerun fetches all its index ranges again, concurrently.
The result is accepted only if all proofs have the same checkpoint. A query of one range needs one fetch.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

import msgspec

from stele.client.documents.single import Documents, ReadConsistency
from stele.client.errors import Conflict, Invalid, NotFound, NotProvable, Unavailable
from stele.client.limits import PROOFS_AT_ONCE
from stele.client.proofs.index_ranges import IndexProofs, ProvedRanges
from stele.client.queries.complete.requests import Requests, Wanted
from stele.client.queries.complete.streaming import ROWS_AT_ONCE, stream
from stele.client.queries.evaluation import parameter_values, result_row
from stele.client.results.rows import Rows, rows_with
from stele.client.session import LedgerSession
from stele.client.tables.definitions import Tables
from stele.complete.advice import CANNOT, lacking_index, scan_warnings
from stele.complete.needed_tables import needed_tables
from stele.complete.parts import Entry, Part, entries_of
from stele.complete.statement import IndexName, Statement, outline_of, statement_of
from stele.complete.trial import Proved, Trial
from stele.query.errors import QueryError
from stele.query.syntax.schema import quoted
from stele.query.values.model import Value
from stele.rules.initial_values import with_unseen
from stele.rules.table import TableEntry
from stele.verify.entry import Moment
from stele.verify.limits import RECEIPT_SIZE_BYTES_MAX

T = TypeVar("T")
Emit = Callable[[Rows], Awaitable[None]]
PLANS_MAX = 20
ROUNDS_MAX = 40
NARROW_ROUNDS_MAX = 12
"""After this many rounds of fetching proofs that still miss data, a query reads whole indexes.

Concurrent writes can keep changing what a join looks up.
"""

KEYS_MAX = 1_000
"""The most documents that a complete query may read by key, each with its own proof."""

HELD_SIZE_BYTES_MAX = 128 << 20
"""The most bytes of documents held in memory for a query that cannot be streamed."""

_ENTRY_SIZE_BYTES = 300
_NO_TABLE = ("table-unknown", "table-dropped")
_NO_ROOT = ("index-unknown", "index-building", "index-not-provable")


@dataclass(frozen=True)
class Asked:
    """A query, and the options of `Ledger.query`."""

    text: str
    parameters: tuple[object, ...]
    consistency: ReadConsistency = "strong"
    min_seq: int | None = None
    strict: bool = False


class NodeReadsLess(Exception):
    """Proving that no row is missing needs a table scan, whereas the server could use an index or keys."""


class Unsettled(Unavailable):
    """The ledger changed too often to fetch all of a query's proofs at the same checkpoint."""


class _Outdated(Exception):
    """The plan does not fit the tables any more."""


class _BrokenOff(Exception):
    """A proof had to restart after some of its rows were already emitted."""


class Answering:
    """Evaluates one query in the client, on proved ranges of indexes.

    Batches of rows go to `emit`, except for the last batch, which `rows` returns. With `for_receipt`,
    `proofs` keep their Merkle tree nodes. `ask_node` runs an unverified query on the server as of a block.
    For tables that are read without a provable index, it counts erased documents and checks if fields exist.
    """

    def __init__(
        self,
        session: LedgerSession,
        ranges: IndexProofs,
        documents: Documents,
        tables: Tables,
        asked: Asked,
        emit: Emit | None = None,
        *,
        for_receipt: bool = False,
        ask_node: Callable[[str, int], Awaitable[Rows]] | None = None,
    ) -> None:
        self.has_emitted = False
        self.parts: list[Part] = []
        self.proofs: list[ProvedRanges] = []
        self._session, self._ranges, self._documents, self._tables = session, ranges, documents, tables
        self._asked = asked
        self._emit = emit
        self._ask_node = ask_node
        self._unproved_erased: list[int] = []
        self._for_receipt = for_receipt
        self._unusable: set[IndexName] = set()
        self._has_subtotals = True
        self._held_size_bytes: dict[Wanted, int] = {}

    async def rows(self, *, may_scan: bool = True) -> Rows:
        """Plan and evaluate the query. Return the verified rows not already passed to the `emit` callback.

        Raises QueryError, NotProvable, Unsettled, and unless it `may_scan`, NodeReadsLess.
        """
        asked = self._asked
        parameters = parameter_values(asked.parameters)
        outline = outline_of(asked.text)
        if outline.may_be_ambiguous:
            await self._check_names()
        fresh = not any(each in self._session.table_entries for each in outline.tables)
        for _ in range(PLANS_MAX):
            entries = tuple([await self._entry(each, fresh=fresh) for each in outline.tables])
            try:
                statement = statement_of(asked.text, entries, frozenset(self._unusable), strict=asked.strict)
                statement.plan.check_parameters(len(parameters))
                return await self._planned(statement, parameters, may_scan=may_scan)
            except (QueryError, NotProvable, NodeReadsLess):
                if fresh or self.has_emitted:
                    raise
                if entries == tuple([await self._entry(each, fresh=True) for each in outline.tables]):
                    raise
            except _Outdated:
                fresh = True
        raise Unsettled("the tables of the query keep changing their definitions; try again")

    async def _check_names(self) -> None:
        """Raise QueryError for an unknown table, or if a node would resolve a name differently."""
        needed_tables(self._asked.text, [each.name for each in await self._tables.tables()])

    async def _entry(self, table: str, *, fresh: bool) -> TableEntry:
        try:
            entry = await self._ranges.table_guess(
                table, self._asked.consistency, self._asked.min_seq, fresh=fresh
            )
        except (NotFound, Invalid) as error:
            if isinstance(error, NotFound) and error.slug not in _NO_TABLE:
                raise
        else:
            if entry is not None and entry.state == "active":
                return entry
            if not fresh:
                return await self._entry(table, fresh=True)
        await self._check_names()
        raise QueryError(f"there is no table {table!r}")

    async def _planned(self, statement: Statement, parameters: Sequence[Value], *, may_scan: bool) -> Rows:
        signed = [each for each in statement.entries if await self._ranges.demands_signers(each)]
        tried = partial(
            Trial, statement, parameters, has_subtotals=self._has_subtotals, for_receipt=self._for_receipt
        )
        trial = tried(Proved(), signed)
        trial.run()
        self._refuse_keys_in_receipt(trial)  # An index would not help.
        lacking = [name for name, each in statement.indexes.items() if not each]
        if lacking and (self._for_receipt or len(lacking) == len(statement.entries)):
            raise lacking_index(statement.entries[lacking[0]], statement.plan.readings)
        requests, gaps = Requests(), 0
        for _ in range(ROUNDS_MAX):
            if not may_scan and trial.scanned and (statement.scans_more_than_node or _seeks_keys(trial)):
                raise NodeReadsLess
            wanted = requests.after(trial, whole=gaps > NARROW_ROUNDS_MAX)
            if not wanted:
                raise NotProvable(f"{CANNOT}: the statement reads no table")
            is_long = len(wanted) == 1 and wanted[0].request.limit is None and gaps <= NARROW_ROUNDS_MAX
            if is_long and trial.reads_once and not self._for_receipt:
                return await self._streamed(trial, wanted[0])
            proved, now = await self._fetch(trial, wanted), trial.context.now
            trial = tried(proved, signed, now)
            is_short = (
                sum(len(each.entries) + sum(map(len, each.groups)) for each in self.parts) <= ROWS_AT_ONCE
            )
            rows = self._run(trial) if is_short else await asyncio.to_thread(self._run, trial)
            gaps += trial.has_gaps
            if not trial.has_gaps and len({each.index.checkpoint for each in self.proofs}) == 1:
                if trial.failure is not None:
                    raise trial.failure
                await self._check_absent(trial.assumed_absent)
                await self._count_unproved(statement)
                return self._marked(rows_with(rows, trial.context.warnings))
        if trial.has_gaps and trial.keys:
            raise NotProvable(
                f"{CANNOT}: it follows a chain of {ROUNDS_MAX} keys or more; limit its depth, or join on the "
                "fields of a provable index",
                code="too-large",
            )
        raise Unsettled("the proofs of the query's indexes keep having different checkpoints; try again")

    async def _check_absent(self, fields: set[tuple[str, str]]) -> None:
        """Raise NotProvable if a (table, field) exists that the evaluation assumed to be absent."""
        for table, name in sorted(fields):
            text = f"SELECT VALUE 1 FROM {quoted(table)} AS d WHERE d.{name} IS NOT MISSING LIMIT 1"  # noqa: S608
            if self._ask_node is None:
                search = Answering(
                    self._session, self._ranges, self._documents, self._tables, Asked(text, ())
                )
                found = await search.rows()
            else:  # The table has no provable index, and a warning says that this is not proved.
                found = await self._ask_node(text, self.proofs[0].index.checkpoint.size - 1)
            if found:
                raise NotProvable(
                    f"{name} means a field of table {table!r}, and the proof would not show that: "
                    "write its table before the name"
                )

    def _run(self, trial: Trial) -> list[Any]:
        return [result_row(each, typed=self._session.typed) for each in trial.run()]

    async def _count_unproved(self, statement: Statement) -> None:
        if self._ask_node is not None:
            seq = self.proofs[0].index.checkpoint.size - 1
            tables = statement.entries.keys() - {each.index.entry.name for each in self.proofs}
            texts = [f"SELECT 1 FROM {quoted(table)} LIMIT 0" for table in tables]  # noqa: S608
            self._unproved_erased = [(await self._ask_node(each, seq)).erased or 0 for each in texts]

    def _marked(self, rows: Rows) -> Rows:
        rows.complete = True
        rows.read_seq = self.proofs[0].index.checkpoint.size - 1
        rows.erased = sum({each.index.table: each.index.erased for each in self.proofs}.values())
        # A node must not lower the proved part.
        rows.erased += sum(max(0, each) for each in self._unproved_erased)
        rows.erased_proved = not self._unproved_erased
        return rows

    def _refuse_keys_in_receipt(self, trial: Trial) -> None:
        if trial.keys and self._for_receipt:
            raise NotProvable(
                "the receipt of a statement reads only provable indexes, and this one reads documents by "
                "key: get receipts of those documents, or a cosigned receipt"
            )

    async def _fetch(self, trial: Trial, wanted: list[Wanted]) -> Proved:
        self._refuse_keys_in_receipt(trial)
        if len(trial.keys) > KEYS_MAX:
            raise NotProvable(f"{CANNOT}: it reads more than {KEYS_MAX} documents by key", code="too-large")
        statement, self._held_size_bytes = trial.statement, {}
        found = await _together(
            [self._read(statement, each, partial(self._buffer_ranges, each)) for each in wanted]
        )
        self.parts, self.proofs = [part for part, _ in found], [proof for _, proof in found]
        keys, payloads = [*trial.keys], []
        for begin in range(0, len(keys), PROOFS_AT_ONCE):
            some = keys[begin : begin + PROOFS_AT_ONCE]
            payloads += await _together([self._document(statement, *each) for each in some])
        return Proved(self.parts, dict(zip(keys, payloads, strict=True)))

    async def _document(self, statement: Statement, table: str, key: str) -> bytes | None:
        moment = Moment(seq=self.proofs[0].index.checkpoint.size - 1)
        exists, data, declaration = await self._documents.look(table, key, moment, "snapshot")
        entry = statement.entries[table]
        if not exists or declaration != with_unseen(entry.declaration, entry.sql):
            raise _Outdated
        return None if data is None else msgspec.json.encode(data)

    async def _read(
        self, statement: Statement, wanted: Wanted, read: Callable[[ProvedRanges], Awaitable[T]]
    ) -> T:
        async def read_if_planned(proof: ProvedRanges) -> T:
            if self.has_emitted:
                raise _BrokenOff
            if proof.index.entry != statement.entries[wanted.table]:
                raise _Outdated
            return await read(proof)

        try:
            return await self._ranges.read_ranges(
                *wanted,
                read_if_planned,
                consistency=self._asked.consistency,
                min_seq=self._asked.min_seq,
                keep=self._for_receipt,
            )
        except Invalid as error:
            if not wanted.request.group_fields or error.problem is None:
                raise
            self._has_subtotals = False  # The node refuses these groups, so prove their rows.
            raise _Outdated from error
        except (NotFound, Conflict) as error:
            if self.has_emitted or error.slug not in (*_NO_ROOT, *_NO_TABLE):
                raise
            if error.slug in _NO_ROOT:
                self._unusable.add((wanted.table, wanted.index_name))
            raise _Outdated from error

    async def _buffer_ranges(self, wanted: Wanted, proof: ProvedRanges) -> tuple[Part, ProvedRanges]:
        size_bytes_max = RECEIPT_SIZE_BYTES_MAX if self._for_receipt else HELD_SIZE_BYTES_MAX
        sizes = self._held_size_bytes
        sizes[wanted] = 0
        entries: list[Entry] = []
        while some := entries_of(await proof.next_rows() or ()):
            entries += some
            sizes[wanted] += sum(len(each.payload) + _ENTRY_SIZE_BYTES for each in some)
            if sum(sizes.values()) > size_bytes_max:
                raise NotProvable(
                    f"{CANNOT}: it needs more than {size_bytes_max >> 20} MiB of documents at once; read a "
                    f"narrower range of table {wanted.table!r}",
                    code="too-large",
                )
        return Part(*wanted, entries, await proof.totals(), proof.is_cut_short, proof.groups), proof

    async def _streamed(self, trial: Trial, wanted: Wanted) -> Rows:
        async def read(proof: ProvedRanges) -> Rows:
            self.proofs = [proof]
            await self._count_unproved(trial.statement)
            kept: list[Any] = []

            async def take(rows: list[Any]) -> None:
                if self._emit is None:
                    kept.extend(rows)
                else:
                    self.has_emitted = True
                    await self._emit(self._marked(Rows(rows)))

            warnings = await stream(trial, proof, take, typed=self._session.typed)
            if trial.scanned:
                warnings += scan_warnings(proof.index.entry, trial.statement.plan.readings)
            return self._marked(rows_with(kept, warnings))

        try:
            return await self._read(trial.statement, wanted, read)
        except _BrokenOff:
            raise Unavailable("the proof broke off, so the rows are incomplete; query again") from None


def _seeks_keys(trial: Trial) -> bool:
    """Whether the client scanned a whole table where the server would need only a key range or a page."""
    statement = trial.statement
    return any(
        each.access.fields or (each.access.order and statement.is_page)
        for each in statement.plan.readings
        if each.access.index is None and each.table in trial.scanned
    )


async def _together(calls: Sequence[Coroutine[Any, Any, T]]) -> list[T]:
    """As `gather`, but an error ends the other calls."""
    if len(calls) == 1:
        return [await calls[0]]
    tasks = [*map(asyncio.create_task, calls)]
    try:
        return await asyncio.gather(*tasks)
    finally:
        for each in tasks:
            each.cancel()
        await asyncio.wait(tasks)
