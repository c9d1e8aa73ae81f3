"""The events that match a search, as a CSV file with a column for each field."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from aiohttp import web

from node.api.edge.answers import begin_stream
from node.api.edge.route import Call
from node.background import on_thread
from node.config import Config
from node.console.csv_files import CSV, add_columns, header_line, typed_rows
from node.console.event_fields import check_field
from node.console.event_search import EventSearch, Found, newest
from node.console.own_api import OwnApi, Refused
from node.console.pages import download_headers
from node.problems import Problem
from stele.client.results.rows import decode_exactly
from stele.common.cells import csv_line
from stele.rules.value_types import with_types
from stele.wire.problem_rules import is_answer_too_large

CONSOLE_CSV_PART_EVENTS = 2_000


@dataclass
class EventFile:
    """The matches in each of `ledgers`, newest first. The file is complete, or its download fails.

    The header needs the names in all events. Reading them twice, as of one block, keeps one part in memory.
    """

    call: Call
    api: OwnApi
    ledgers: Sequence[str]
    table: str
    search: EventSearch
    seqs: dict[str, int]
    """The block to read in each ledger. Without an entry, it is the last block."""
    _notes: dict[str, None] = field(default_factory=dict)

    async def send(
        self, config: Config, name: str, searched: str, gaps: Iterable[str] = ()
    ) -> web.StreamResponse:
        """Stream the file; `searched` is the filter's field. Raises Refused, Problem.

        The last lines have `gaps` and the API's warnings, if there are any, in the column _note.
        """
        columns: dict[str, None] = {}
        has_matches = False
        async for _, rows in self._parts():
            add_columns(columns, (row["data"] for row in rows))
            has_matches |= bool(rows)
        notes = [*gaps, *self._notes]
        if self.search.doubts_field(has_matches=has_matches):
            notes += await check_field(self.call, self.api, self.ledgers, self.table, searched)
        response = await begin_stream(self.call, config.node_id, CSV, download_headers(f"{name}.csv"))
        names = ["_key", "_version", "_ledger", *columns]
        await response.write(header_line([*names, "_note"] if notes else names).encode())
        async for ledger, rows in self._parts():
            await response.write(
                await on_thread(partial(_lines, ledger, rows, columns, has_notes=bool(notes)))
            )
        if self._notes and not notes:  # The header has no column to say so.
            raise Problem("erased", "an event was erased during the download")
        for note in dict.fromkeys([*notes, *self._notes]):
            await response.write(csv_line([*[None] * len(names), note]).encode())
        await response.write_eof()
        return response

    async def _parts(self) -> AsyncIterator[tuple[str, list[dict[str, Any]]]]:
        for ledger in self.ledgers:
            before, count = "", CONSOLE_CSV_PART_EVENTS
            find = partial(newest, self.call, self.api, ledger, self.table, self.search)
            while True:
                try:
                    found = await find(before=before, seq=self.seqs.get(ledger), count=count)
                except Refused as refused:
                    if not is_answer_too_large(refused.problem) or count == 1:
                        raise
                    count = max(1, count // 16)
                    continue
                self.seqs[ledger] = found.read_seq
                erased = ["some events were erased, and are not listed."] if found.erased else []
                self._notes |= dict.fromkeys(f"{ledger}: {each}" for each in [*found.notes, *erased])
                yield ledger, await on_thread(partial(_typed, found))
                if not (before := found.end):
                    break


def _typed(found: Found) -> list[dict[str, Any]]:
    """The events as rows with exact numbers and times."""
    if found.listed is None:
        return typed_rows(found.body)[: len(found.documents)]
    listed = decode_exactly(found.body, dict)
    rows, types = listed["documents"][: len(found.documents)], listed.get("types", {})
    return [row | {"data": with_types(row["data"], types)} for row in rows]


def _lines(
    ledger: str, rows: Iterable[Mapping[str, Any]], columns: Iterable[str], *, has_notes: bool
) -> bytes:
    note = [None] if has_notes else []
    cells = ([row["key"], row["version"], ledger, *map(row["data"].get, columns), *note] for row in rows)
    return "".join(map(csv_line, cells)).encode()
