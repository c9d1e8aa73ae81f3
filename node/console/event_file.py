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
from node.console.csv_files import CSV, add_columns, ask_typed, header_line
from node.console.event_fields import check_field
from node.console.event_search import EventSearch
from node.console.own_api import OwnApi, Refused
from node.console.pages import download_headers
from stele.common.cells import csv_line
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
    _seqs: dict[str, int] = field(default_factory=dict)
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
        for note in notes:
            await response.write(csv_line([*[None] * len(names), note]).encode())
        await response.write_eof()
        return response

    async def _parts(self) -> AsyncIterator[tuple[str, list[dict[str, Any]]]]:
        for ledger in self.ledgers:
            before, count = "", CONSOLE_CSV_PART_EVENTS
            while True:
                statement, seq = self.search.statement(self.table, before, count), self._seqs.get(ledger)
                try:
                    answer = await ask_typed(self.call, self.api, *statement, ledger=ledger, as_of_seq=seq)
                except Refused as refused:
                    if not is_answer_too_large(refused.problem) or count == 1:
                        raise
                    count = max(1, count // 16)
                    continue
                self._seqs[ledger] = answer.read_seq
                erased = ["some events were erased, and are not listed."] if answer.erased else []
                self._notes |= dict.fromkeys(f"{ledger}: {each}" for each in [*answer.notes, *erased])
                yield ledger, answer.rows
                if len(answer.rows) < count:
                    break
                before = answer.rows[-1]["key"]


def _lines(
    ledger: str, rows: Iterable[Mapping[str, Any]], columns: Iterable[str], *, has_notes: bool
) -> bytes:
    note = [None] if has_notes else []
    cells = ([row["key"], row["version"], ledger, *map(row["data"].get, columns), *note] for row in rows)
    return "".join(map(csv_line, cells)).encode()
