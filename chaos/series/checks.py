"""Compares the ledgers and the exports with the model."""

from __future__ import annotations

import gzip

from chaos.checkers.traces import search_bytes
from chaos.series.model import FIRST_TABLE, Event, Period, is_retained
from chaos.series.world import SERIES, World

_CLOSED_QUOTA_SIZE_BYTES = 1


def content_of(key: str) -> str:
    return f"the content of {key}."


def may_go(world: World, period: Period, events: list[Event]) -> None:
    """Judges an erasure or a deletion that has happened."""
    for event in events:
        detail = f"{event} in {period.name}"
        world.expect(not is_retained(period, event, world.day), "a retention keeps its events", detail)
        world.expect(not world.model.is_held(period, event), "a hold keeps its events", detail)


def after_rotation(world: World) -> None:
    """Judges what a rotation has deleted, and notes the period that it has opened."""
    periods, settings = world.model.periods, world.settings
    ledgers = {info.name: info for info in world.client.ledgers() if info.name.startswith(f"{SERIES}-2")}
    if not settings.life_days:
        world.model.protected.update(ledgers)
    _exports(world)
    for name in sorted(periods.keys() - ledgers.keys()):
        period = periods.pop(name)
        may_go(world, period, period.events)
        is_over = settings.life_days and world.day >= period.open_day + settings.life_days
        world.expect(is_over, "no period goes early", name)
        if settings.exports:
            lost = ({event.key for event in period.events} & world.written) - world.exported
            world.expect(not lost, "a deleted period is exported", f"{name} with {sorted(lost)}")
    for name, info in sorted(ledgers.items()):
        if info.quota_size_bytes != _CLOSED_QUOTA_SIZE_BYTES and name not in periods:
            periods[name] = Period(name, {FIRST_TABLE: 0}, open_day=world.day, changed_day=world.day)
    is_open = any(info.quota_size_bytes != _CLOSED_QUOTA_SIZE_BYTES for info in ledgers.values())
    world.expect(is_open, "a period is always open", sorted(ledgers))


def _exports(world: World) -> None:
    text = b"".join(gzip.decompress(file.read_bytes()) for file in world.exports.glob("[!.]*.gz"))
    found = {key for key in world.written if search_bytes(text, [content_of(key).encode()])}
    lost = (world.exported & world.written) - found
    world.expect(not lost, "an export with events of its own stays", sorted(lost))
    world.exported = found


def due_periods(world: World) -> None:
    periods = world.model.periods.values()
    due = [period.name for period in periods if world.model.is_due(period, world.settings, world.day)]
    world.expect(not due, "a due period goes", due)


def contents(world: World) -> None:
    for period in world.model.periods.values():
        for event in period.events:
            data = world.client.ledger(period.name).get(event.table, event.key).data
            world.expect(data == {"text": content_of(event.key)}, "an event stays as it was written", event)


def verification(world: World) -> None:
    options = ["--exports", world.exports] if world.exports.exists() else []
    code, _, errors = world.attempt("period", "verify", SERIES, *options)
    expected = 6 if world.model.has_missing_period else 0
    world.expect(code == expected, "a series verifies unless a period is missing", f"exit {code}: {errors}")
