"""`stele hold … --series`: place, list and release legal holds on all ledgers of a series."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from stele.cli.process.exits import Exit, UsageError, complain
from stele.cli.series.option import Periods
from stele.cli.terminal.output import Printer, item_of
from stele.client import BlockingClient, BlockingLedger, Conflict, Forbidden, Hold, Ledger, NotFound
from stele.client.bridge import blocking
from stele.client.tables.hold_extents import Kind, covers_nothing
from stele.format.names import table_name
from stele.period.holds import copy_mark, holds_in, list_reason, missing_holds, series_holds, table_ids
from stele.period.listing import SeriesList
from stele.period.names import RECORDS_TABLE, list_name, periods_among


def create(
    client: BlockingClient, name: str, table: str, terms: dict[str, Any], printer: Printer, *, future: bool
) -> Exit:
    """Place a legal hold on `table` in every daily, monthly or yearly ledger of the series `name`.

    `terms` go to `place_hold`. If an equal hold exists, it is only copied to the ledgers that lack it.
    """
    SeriesList(client, name).read()
    ledgers = [client.ledger(info.name) for info in reversed(periods_among(name, client.ledgers()))]
    for ledger in ledgers:
        with suppress(NotFound):
            blocking(Ledger._unambiguous_table)(ledger, table)
    table = table_name(table)
    if not any(table == table_name(each) for ledger in ledgers for each in table_ids(ledger)):
        raise NotFound(f"no period of {name} has a table with the name {table!r}")
    listed, terms = client.ledger(list_name(name)), terms | {"reason": list_reason(table, terms["reason"])}
    equal = (
        listed.hold(RECORDS_TABLE, each.id)
        for each in listed.retention(RECORDS_TABLE, verify=False).holds
        if all(getattr(each, term) == value for term, value in terms.items())
    )
    try:
        series_holds(client, name)  # The copies need this reading, so it must not fail after the write.
        if (hold := next(equal, None)) is None:
            for kind in ("key", "prefix"):
                if terms[kind] is not None and not future:
                    _check_covers(ledgers, table, kind, terms[kind])
            hold = listed.place_hold(RECORDS_TABLE, **terms, future=True, warn=lambda _: None)
    except Forbidden as error:
        advice = f"stele grant add {client.whoami().principal} admin --ledger {listed.name}"
        raise Forbidden(
            f"nothing was placed: a hold of a series needs admin on its list: {advice}"
        ) from error
    placed, code = [listed.name], Exit.ERROR
    try:
        code = _copy(client, name, hold, placed.append)
    finally:
        if code:
            complain(f"hold {hold.id} was placed in {', '.join(placed)}: repeat the command to complete it")
    printer.item(hold)
    return code


def _check_covers(ledgers: Sequence[BlockingLedger], table: str, kind: Kind, given: str) -> None:
    """Raise Invalid unless some period has contents under the key or prefix."""
    tables = ((ledger, each) for ledger in ledgers for each in table_ids(ledger) if table_name(each) == table)
    if all(blocking(Ledger._hold_gap)(ledger, each, kind, given) for ledger, each in tables):
        raise covers_nothing(f"no period has contents with the {kind} {given!r} in table {table!r}")


def _copy(client: BlockingClient, name: str, hold: Hold, on_held: Callable[[str], None]) -> Exit:
    wanted = [each for each in series_holds(client, name) if each.hold.id == hold.id]
    if not wanted:
        raise Conflict(f"hold {hold.id} was released meanwhile")
    # A rotation that begins a period after this reading finds the hold on the list.
    periods = Periods(client, name)
    for period in periods.names:
        warnings: list[str] = []
        with periods.attempt(period):
            for each, table_id in missing_holds(client.ledger(period), wanted):
                each.place(client.ledger(period), table_id, warnings.append)
                on_held(period)
        for warning in warnings:
            complain(f"warning: {period}: {warning}")
    return periods.finish()


def show(client: BlockingClient, name: str, table: str, printer: Printer, columns: Sequence[str]) -> Exit:
    """Print the legal holds of a series and of each of its ledgers. Fails if a ledger lacks a series hold."""
    periods = Periods(client, name)
    holds = [each for each in series_holds(client, name) if each.table in (None, table)]
    rows = [{"ledger": list_name(name), **item_of(each.hold)} for each in holds]
    has_table = False
    for period in periods.names:
        with periods.attempt(period):
            ledger = client.ledger(period)
            if table in map(table_name, table_ids(ledger)):
                has_table = True
                rows += [
                    {"ledger": period, **item_of(each)}
                    for each in ledger.retention(table, verify=False).holds
                ]
            if missing := missing_holds(ledger, holds):
                raise Conflict(f"it lacks hold {missing[0][0].hold.id}: run stele period rotate {name}")
    code = periods.finish()
    if not (code or has_table or rows):
        raise NotFound(f"no period of {name} has a table with the name {table!r}")
    printer.items(rows, ("ledger", *columns))
    return code


def release(
    client: BlockingClient,
    name: str,
    table: str,
    hold_id: int,
    notes: Sequence[str],
    is_confirmed: Callable[[Sequence[tuple[BlockingLedger, Hold]]], bool],
) -> Exit:
    """Release a legal hold on a series of ledgers, and the copy of that hold in each ledger.

    The series' own hold is released first, so that `stele period rotate` cannot copy it to a ledger again.
    """
    periods, listed = Periods(client, name), client.ledger(list_name(name))
    own = [each for each in series_holds(client, name) if each.hold.id == hold_id]
    if own and own[0].table not in (None, table):
        raise UsageError(f"hold {hold_id} is on table {own[0].table!r}")
    copies = []
    for period in periods.names:
        with periods.attempt(period):
            ledger = client.ledger(period)
            copies += [
                (ledger, each) for each in holds_in(ledger) if each.reason.startswith(copy_mark(hold_id))
            ]
    if not own and not copies:
        complain(f"found no hold {hold_id} of series {name}: give the id that it has in {listed.name}")
        return periods.finish() or Exit.NOT_FOUND
    if not is_confirmed(copies):
        return Exit.ERROR
    for each in own:
        _release(listed, each.hold, notes)
    for ledger, hold in copies:
        with periods.attempt(ledger.name):
            _release(ledger, hold, notes)
    return periods.finish()


def _release(ledger: BlockingLedger, hold: Hold, notes: Sequence[str]) -> None:
    ledger.release_hold(hold.table_id, hold.id, [each for each in notes if hold.release_text in each])
    complain(f"released hold {hold.id} of {ledger.name}")
