"""Verified queries: the client evaluates them itself, on proved documents."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from types import MappingProxyType
from typing import Any

from stele.client.errors import Invalid, NotProvable
from stele.client.limits import PROOFS_AT_ONCE
from stele.client.queries.evaluation import document_value, parameter_values, result_row
from stele.client.results.rows import Rows, rows_with
from stele.complete.needed_tables import check_unambiguous, needed_tables
from stele.format.errors import InvalidName
from stele.format.names import check_document_key
from stele.query.errors import QueryError
from stele.query.execute.run import RunContext, Table
from stele.query.plan.statement import plan
from stele.rules.declaration import Declaration

Prove = Callable[[str, str], Awaitable[dict[str, Any] | None]]
"""Returns the document of a table with a key, or None for a proved absence."""


async def proved_rows(
    statement: str,
    parameters: Sequence[object],
    reads: Mapping[str, Sequence[str]],
    prove: Prove,
    *,
    strict: bool = False,
    declarations: Mapping[str, Declaration | None] = MappingProxyType({}),
    typed: bool = True,
    complete: bool = False,
) -> Rows:
    """Evaluate a query in the client, fetching and verifying each document with `prove`.

    `reads` maps tables to the keys to read. Keys that the query itself states are read too. The caller must
    have verified `declarations`. With `typed`, rows contain Decimal, date and datetime values. Raises
    Invalid, and the errors of `prove`. If the answer must be `complete`, a scan raises NotProvable.
    """
    documents = _Documents(prove, declarations)
    context = RunContext()
    scanned: set[str] = set()

    def scan(table: str) -> Iterator[tuple[str, Any]]:
        if complete:
            raise NotProvable(f"the query does not state its keys of table {table!r}")
        scanned.add(table)
        return documents.read(table, sorted(set(reads[table])))

    def evaluate() -> list[Any]:
        needed = needed_tables(statement, reads)
        check_unambiguous([name for name, keys in reads.items() if keys], needed)
        tables = {name: Table(partial(scan, name), partial(documents.one, name)) for name in needed}
        prepared = plan(statement, tables, strict=strict, declarations=declarations)
        prepared.check_parameters(len(parameters))
        found = prepared.rows(tables, parameter_values(parameters), context)
        return [result_row(row, typed=typed) for row in found]

    try:
        # In a thread: evaluation is slow, and blocks while documents are proved.
        rows = rows_with(await asyncio.to_thread(evaluate), context.warnings)
    except QueryError as error:
        raise Invalid(str(error)) from error
    finally:
        documents.is_wanted = False
    rows.complete = not scanned
    return rows


class _Documents:
    """Fetches and caches verified documents for a thread that evaluates a query.

    The coroutine `prove` runs on the event loop in which this object was created.
    """

    def __init__(self, prove: Prove, declarations: Mapping[str, Declaration | None]) -> None:
        self.is_wanted = True
        self._prove = prove
        self._declarations = declarations
        self._loop = asyncio.get_running_loop()
        self._known: dict[tuple[str, str], dict[str, Any] | None] = {}

    def read(self, table: str, keys: Sequence[str]) -> Iterator[tuple[str, Any]]:
        """Keys and contents, without documents proved to be absent."""
        for begin in range(0, len(keys), PROOFS_AT_ONCE):
            some = keys[begin : begin + PROOFS_AT_ONCE]
            if not self.is_wanted:
                raise InterruptedError("the query was cancelled")
            asyncio.run_coroutine_threadsafe(self._learn(table, some), self._loop).result()
            found = [(key, self._known[table, key]) for key in some]
            declaration = self._declarations.get(table)
            yield from [(key, document_value(data, declaration)) for key, data in found if data is not None]

    def one(self, table: str, key: str) -> Iterator[tuple[str, Any]]:
        try:
            check_document_key(key)
        except InvalidName:
            return iter(())  # No document can have this key.
        return self.read(table, [key])

    async def _learn(self, table: str, keys: Sequence[str]) -> None:
        new = [key for key in keys if (table, key) not in self._known]
        found = await asyncio.gather(*[self._prove(table, key) for key in new])
        self._known.update({(table, key): document for key, document in zip(new, found, strict=True)})
