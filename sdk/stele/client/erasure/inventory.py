"""Find revisions by key, prefix or condition, also those of deleted documents and dropped tables."""

from __future__ import annotations

import asyncio
import re
import sys
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Collection,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import aclosing
from itertools import groupby
from typing import Any, NamedTuple, TypeVar

from stele.client.errors import Forbidden, Invalid, ServerFailed, Unavailable, counted
from stele.client.models import QueryRows
from stele.client.queries.statements import Queries
from stele.client.results.rows import decode_exactly
from stele.client.session import LedgerSession, name_and_id
from stele.format.event_keys import is_event_key
from stele.query.errors import QueryInvalid
from stele.query.syntax.tokens import PERMISSIVE, tokenize
from stele.wire.inventory import (
    ErasureBlocks,
    Inventory,
    StoredRevision,
    StoredRevisions,
    UnfinishedUpload,
    UnfinishedUploads,
)
from stele.wire.query_time import stream_headers

T = TypeVar("T")
R = TypeVar("R")

REQUESTS_AT_ONCE = 32

_position = re.compile(r"^line \d+, column \d+: ")

# The line breaks end a comment in the condition. The outer names have spaces, so that they hide no field.
_MATCHES = "EXISTS (SELECT 1 FROM << {document} >> AS doc WHERE (\n{condition}\n))"
# No range of keys: `<` compares keys that spell times by their instants, and not as the node stores them.
_KEYS = (
    'SELECT VALUE ["its key", "a revision".metadata.version] '
    'FROM history(\'{table}\', {start}, {end}) AS "a revision" BY "its key" '
    'WHERE {selection} "a revision".data IS NOT MISSING AND {matches}'
)
# A document has none of the fields that the condition names, but one of its arrays has a matching object.
_WRAPS_MATCH = (
    'NOT EXISTS (SELECT 1 FROM UNPIVOT doc AS "a value" AT "its name" WHERE LOWER("its name") IN ?) AND '
    'EXISTS (SELECT 1 FROM UNPIVOT doc AS "a batch" WHERE "a batch" IS LIST AND '
    'EXISTS (SELECT 1 FROM "a batch" AS doc WHERE doc IS STRUCT AND (\n{condition}\n)))'
)
# The document has the initial values of the columns that it lacks.
_FILLED_MATCH = (
    'EXISTS (SELECT 1 FROM (SELECT doc.*, {members} FROM << 1 >> AS "a row") AS doc WHERE (\n{condition}\n))'
)
_FILLED_MEMBER = "CASE WHEN doc.{name} IS MISSING THEN ? ELSE MISSING END AS {name}"
_HAS_PREFIX = """"its key" LIKE ? ESCAPE '!' AND"""
_IS_LISTED = '"its key" IN ? AND'
_OF_NO_FIELDS = 'SELECT VALUE 1 FROM << 1 >> AS "a row" WHERE '
_LOSSLESS_ADVICE = (
    "In an erasure, leave out no documents, and do not compare numbers as texts, which misses 17.00. "
    "If the field has several types or is an array, write EXISTS (SELECT 1 FROM doc.patient AS x WHERE "
    "CAST(x AS TEXT) = ? OR x IS NOT DISTINCT FROM ?), and give the value as a text and then as a number, "
    """if it is one: --parameter '"17"' --parameter 17. If the field is JSON in a text, search it with LIKE"""
)
_is_table_id = re.compile("[A-Za-z0-9_-]+@[0-9]+").fullmatch


async def concurrently(work: Callable[[T], Awaitable[R]], items: Iterable[T]) -> list[R]:
    """The results of `work` in the order of `items`. The first error cancels the rest."""
    waiting = enumerate(items)
    results: dict[int, R] = {}

    async def worker() -> None:
        for index, item in waiting:
            results[index] = await work(item)

    workers = [asyncio.ensure_future(worker()) for _ in range(REQUESTS_AT_ONCE)]
    try:
        await asyncio.gather(*workers)
    finally:
        for each in workers:
            each.cancel()
        await asyncio.gather(*workers, return_exceptions=True)
    return [results[index] for index in range(len(results))]


def check_condition(condition: str, parameters: Sequence[object]) -> None:
    """Raise Invalid unless `condition` is one expression, safe to parenthesize, with a `?` per parameter."""
    try:
        words = [each.word for each in tokenize(condition)[:-1]]
    except QueryInvalid as error:
        raise Invalid(f"the condition: {error}") from error
    depth = 0
    for word in words:
        depth += (word == "(") - (word == ")")
        if depth < 0:
            break
    if depth or not words or ";" in words or words[0] in ("SELECT", "WHERE"):
        raise Invalid("the condition must be one expression with balanced parentheses, such as patient = ?")
    if words.count("?") != len(parameters):
        raise Invalid(
            f"the condition has {counted(words.count('?'), 'question mark')}, "
            f"and {counted(len(parameters), 'parameter')}"
        )


class Matches(NamedTuple):
    """The result of searching a table: `keys` maps each matching document to its newest matching version."""

    keys: dict[str, int]
    warnings: list[str]


class _Search(NamedTuple):
    """The state of a search for revisions of one table that meet the PartiQL expression `matches`."""

    table: str
    matches: str
    parameters: tuple[object, ...]
    read_seq: int
    query: dict[str, str]
    found: Matches
    hint: str

    @property
    def view(self) -> dict[str, str]:
        return {"as_of_seq": str(self.read_seq)}

    @property
    def what(self) -> str:
        return f"the condition, in table {self.table}"

    def statement(self, selection: str, first_seq: int, last_seq: int) -> str:
        # A history begins with the last revision of its first block, so it starts one block earlier.
        start = max(first_seq - 1, 0)
        return self.hint + _KEYS.format(
            table=self.table, start=start, end=last_seq, selection=selection, matches=self.matches
        )

    def warn(self, warnings: Sequence[str]) -> None:
        texts = [_position.sub("", each) for each in warnings]
        self.found.warnings.extend(each for each in dict.fromkeys(texts) if each not in self.found.warnings)


class Inventories:
    """Lists a ledger's tables and revisions, to plan erasures. Unverified: the server can omit documents."""

    def __init__(self, session: LedgerSession, queries: Queries) -> None:
        self._session, self._queries = session, queries

    async def inventory(self, view: dict[str, str] | None = None) -> Inventory:
        try:
            return await self._session.get("/inventory", Inventory, view)
        except Forbidden as error:
            error.args = (
                f"{error}. Without it, tables would be hidden and erasures unproved: ask for the role eraser "
                "or auditor on the whole ledger",
            )
            raise

    async def first_erasure_seq(self) -> int | None:
        """The block of the ledger's oldest erasure; None if it has none."""
        page = await self._session.get("/erasures", ErasureBlocks, {"limit": "1"})
        return page.erasures[0].seq if page.erasures else None

    async def stored_pages(
        self, table: str, read_seq: int | None, query: dict[str, str]
    ) -> AsyncGenerator[list[StoredRevision], None]:
        """Yield a table's revisions page by page, skipping empty pages."""
        name, by_id = name_and_id(table)
        query = query | by_id | ({} if read_seq is None else {"as_of_seq": str(read_seq)})
        while True:
            page = await self._session.get(f"/inventory/{name}", StoredRevisions, query)
            if page.revisions:
                yield page.revisions
            if page.next is None:
                return
            if page.next == query.get("after"):
                raise ServerFailed(f"the server repeats a page of table {table}")
            query["after"] = page.next

    async def stored(self, table: str, key: str, read_seq: int | None = None) -> list[StoredRevision]:
        """All revisions of a document, oldest first."""
        return [each async for page in self.stored_pages(table, read_seq, {"key": key}) for each in page]

    async def unfinished_uploads(self) -> list[UnfinishedUpload]:
        found: list[UnfinishedUpload] = []
        after: str | None = ""
        while after is not None:
            page: UnfinishedUploads = await self._session.get("/uploads", UnfinishedUploads, {"after": after})
            if page.next is not None and page.next <= after:
                raise ServerFailed("the server lists uploads in the wrong order")
            found, after = found + page.uploads, page.next
        return found

    async def matches_data(self, data: object, condition: str, parameters: Sequence[object]) -> bool:
        """Whether a condition is true of a document that is not stored. Raises Invalid."""
        statement = _OF_NO_FIELDS + _MATCHES.format(document="?", condition=condition)
        return bool((await self._evaluated(statement, [data, *parameters], {}, "the condition")).rows)

    async def matches_empty(self, condition: str, parameters: Sequence[object]) -> bool:
        """Whether a condition is true of a document without fields. Raises Invalid for a wrong one."""
        statement = _OF_NO_FIELDS + _MATCHES.format(document="{}", condition=condition)
        return bool((await self._evaluated(statement, parameters, {}, "the condition")).rows)

    async def matches(
        self,
        table: str,
        condition: str,
        parameters: Sequence[object],
        read_seq: int,
        query: dict[str, str],
        keys_max: int = sys.maxsize,
        hint: str = "",
    ) -> Matches:
        """Find the documents with a revision that meets `condition`, within the listing filters `query`.

        Ends early once more than `keys_max` documents match.
        """
        if not _is_table_id(table):
            raise ServerFailed(f"the server names a table {table!r}")
        matches = _MATCHES.format(document='"a revision".data', condition=condition)
        if from_seq := int(query.get("from_seq", 0)):
            matches = f'"a revision".blockAddress.sequenceNo >= {from_seq} AND {matches}'
        search = _Search(table, matches, tuple(parameters), read_seq, query, Matches({}, []), hint)
        async with aclosing(self._matching(search)) as parts:
            async for rows in parts:
                for key, version in rows:
                    search.found.keys[key] = max(version, search.found.keys.get(key, 0))
                if len(search.found.keys) > keys_max:
                    break
        return search.found

    async def wrapping_matches(
        self, table: str, condition: str, parameters: Sequence[object], read_seq: int, query: dict[str, str]
    ) -> set[str]:
        """The keys of log batches that are stored whole, and have a record that meets `condition`.

        Searches only tables whose first keys are those of log records, and no batch that the condition names.
        """
        async with aclosing(self.stored_pages(table, read_seq, {"limit": "100"})) as pages:
            if not any(is_event_key(each.key) for each in await anext(pages, [])):
                return set()
        names = [each.value.lower() for each in tokenize(condition) if each.kind in ("name", "quoted")]
        wraps = _WRAPS_MATCH.format(condition=condition)
        found = await self.matches(table, wraps, (names, *parameters), read_seq, query, hint=PERMISSIVE)
        return set(found.keys)

    async def filled_matches(
        self,
        table: str,
        condition: str,
        parameters: Sequence[object],
        read_seq: int,
        query: dict[str, str],
        initials: Mapping[str, object],
    ) -> set[str]:
        """The keys of the documents that meet `condition` if `initials` stand in for their missing fields."""
        names = ['"{}"'.format(each.replace('"', '""')) for each in initials]
        members = ", ".join([_FILLED_MEMBER.format(name=each) for each in names])
        filled = _FILLED_MATCH.format(members=members, condition=condition)
        values = (*initials.values(), *parameters)
        return set((await self.matches(table, filled, values, read_seq, query, hint=PERMISSIVE)).keys)

    async def _matching(self, search: _Search) -> AsyncGenerator[Sequence[Any], None]:
        """Yield the keys and versions that match the search, in batches.

        Tries one query over the whole table, and queries page by page if the node cannot finish it.
        """
        prefix = search.query.get("prefix", "")
        pattern = [re.sub("[%_!]", r"!\g<0>", prefix) + "%"] if prefix else []
        first_seq = min(int(search.query.get("from_seq", 0)), search.read_seq)
        statement = search.statement(_HAS_PREFIX if prefix else "", first_seq, search.read_seq)
        request = self._queries.query_request(
            statement, (*pattern, *search.parameters), search.view, stream_headers(reports=True), strict=False
        )
        try:
            async with aclosing(self._queries.streamed(request.with_timeout(0), None, search.warn)) as parts:
                async for rows in parts:
                    yield rows
            return
        except (Invalid, Unavailable) as error:
            if isinstance(error, Invalid) and error.slug != "query-too-large":
                _name_condition(error, search.what)
                raise
        async with aclosing(self.stored_pages(search.table, search.read_seq, search.query)) as pages:
            async for page in pages:
                for keys, seqs in _spans_of(page):
                    statement = search.statement(_IS_LISTED, min(seqs), max(seqs))
                    found = await self._evaluated(
                        statement, (keys, *search.parameters), search.view, search.what
                    )
                    search.warn(found.warnings + found.notices)
                    yield found.rows

    async def are_all(self, table: str, keys: Collection[str], read_seq: int) -> bool:
        """Whether `keys` includes every document of the table that has a revision with content."""
        async with aclosing(self.stored_pages(table, read_seq, {})) as pages:
            async for page in pages:
                if any(key not in keys for key, _ in _with_contents(page)):
                    return False
        return True

    async def _evaluated(
        self, statement: str, parameters: Sequence[object], view: dict[str, str], what: str
    ) -> QueryRows:
        request = self._queries.query_request(statement, tuple(parameters), view, strict=False)
        try:
            return decode_exactly((await self._session.call(request)).body, QueryRows)
        except Invalid as error:
            _name_condition(error, what)
            raise


def _name_condition(error: Invalid, what: str) -> None:
    """Prefix the error's message with `what`, and remove the text position from it.

    The position refers to the generated statement, not to the user's condition.
    """
    text = f"{what}: {_position.sub('', str(error))}"
    if error.problem is not None and error.problem.rule == "value":
        text += f". {_LOSSLESS_ADVICE}"
    error.args = (text,)


def _spans_of(page: list[StoredRevision]) -> Iterator[tuple[list[str], Sequence[int]]]:
    """Split a page of revisions into up to three groups; yield each group's (keys, block numbers).

    The groups are the first document, the documents in between, and the last document. The first and last may
    have many revisions on other pages. A separate, narrow range of blocks keeps a search from rereading them.
    """
    outer = page[0].key, page[-1].key
    for _, span in groupby(_with_contents(page), key=lambda each: each[0] if each[0] in outer else None):
        keys, seqs = zip(*span, strict=True)
        yield [*dict.fromkeys(keys)], seqs


def _with_contents(page: list[StoredRevision]) -> list[tuple[str, int]]:
    """Key and block of the revisions that are neither deletes nor erased."""
    return [(each.key, each.seq) for each in page if each.erased is None and not each.is_delete]
