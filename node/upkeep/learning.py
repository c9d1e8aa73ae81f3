"""Finishes the surveys of indexes, keys and fields, and saves the results of long scans (storage/learned.py).

Followers do both too, so that a new leader has nothing left to scan.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from functools import partial

import structlog

from consensus.state_machine import Backlog
from node import limits
from node.ledger.applied import Idle
from node.ledger.pacing import RECENT_S, backlog_of
from node.upkeep.attachment_cleanup import paced
from storage.index.definition import Index
from storage.learned import UNREADABLE, kept_indexes, save_learned
from storage.ledger_state import LedgerState, TableState
from storage.store import Store
from storage.view import View

SAVE_INTERVAL_S = 2.0
"""The pause between two saves. After a crash, a start reads the blocks of about this long."""

SAVE_INTERVAL_S_PER_INDEX = 0.005
"""Lengthens that pause on a node with very many indexes."""

SURVEY_SHARE_BUSY = 0.05
SURVEY_SHARE_IDLE = 0.5
"""The share of the event loop's time for surveys while nothing is written."""

_log = structlog.get_logger("node.learning")


async def keep_learned(store: Store, idle: Idle) -> None:
    """Save each ledger's results from time to time, and when the task is cancelled."""
    ledgers = store.machine.ledgers
    try:
        while True:
            indexes = sum(len(kept_indexes(each)) for each in ledgers.values())
            await asyncio.sleep(max(SAVE_INTERVAL_S, indexes * SAVE_INTERVAL_S_PER_INDEX))
            # During a stall, a write would block the event loop.
            if backlog_of(store.engine) is not Backlog.STALLING:
                async for state in paced([*ledgers.values()]):
                    if not state.deleted:
                        save_learned(store.engine, state)
            await idle()
    except asyncio.CancelledError:
        for state in ledgers.values():
            save_learned(store.engine, state)
        raise


async def finish_surveys(store: Store) -> None:
    """Finish the surveys that were not saved whole. Later indexes and tables need no scan."""
    for state in [*store.machine.ledgers.values()]:
        for table, index in kept_indexes(state):
            try:
                await _paced(store, _steps_of_index(store, state, table, index))
            except UNREADABLE as error:
                name = index.definition.name
                _log.warning("cannot survey an index", ledger=state.name, index=name, reason=str(error))
        for table in [*state.tables.values()]:
            try:
                await _paced(store, _steps_of_keys(store, state, table))
                await _paced(store, _steps_of_fields(store, state, table))
            except UNREADABLE as error:
                _log.warning("cannot survey a table", ledger=state.name, table=table.name, reason=str(error))


def _steps_of_index(
    store: Store, state: LedgerState, table: TableState, index: Index
) -> Iterator[Callable[[], None]]:
    while index.survey.after is not None and not state.deleted and index in table.kept_indexes:
        page = limits.QUERY_PAGE_ROWS, limits.QUERY_PAGE_SIZE_BYTES
        yield partial(store.view(state.name).continue_survey, table.name, index, *page)


def _steps_of_keys(store: Store, state: LedgerState, table: TableState) -> Iterator[Callable[[], None]]:
    while table.active and table.key_survey.after is not None and not state.deleted:
        yield partial(table.key_survey.advance, store.engine, table.current_prefix)


def _steps_of_fields(store: Store, state: LedgerState, table: TableState) -> Iterator[Callable[[], None]]:
    while table.active and (after := table.field_survey.after) is not None and not state.deleted:
        yield partial(_survey_fields, store.view(state.name), table, after)


def _survey_fields(view: View, table: TableState, after: str) -> None:
    page = limits.QUERY_PAGE_ROWS, limits.QUERY_PAGE_SIZE_BYTES
    table.field_survey.note_page(*view.contents(table.name, "", after, *page))


async def _paced(store: Store, steps: Iterator[Callable[[], None]]) -> None:
    busy_until_s = 0.0
    for step in steps:
        began_s, applied_index = time.perf_counter(), store.machine.applied_index
        step()
        share = SURVEY_SHARE_BUSY if began_s < busy_until_s else SURVEY_SHARE_IDLE
        await asyncio.sleep((time.perf_counter() - began_s) * (1 / share - 1))
        if store.machine.applied_index != applied_index:
            busy_until_s = time.perf_counter() + RECENT_S
