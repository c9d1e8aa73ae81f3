"""What the timer, the writers and the administrators of a series do."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from copy import deepcopy
from typing import TypeVar

from chaos.lifecycle.nodes import stele
from chaos.lifecycle.world import Impossible
from chaos.series import checks
from chaos.series.faults import full_disk, killed_at
from chaos.series.model import FIRST_TABLE, Event, Hold, Period, is_retained
from chaos.series.world import SERIES, World, has_option

_T = TypeVar("_T")
_REASON = ("--reason", "a test")
_REFUSED = 4
_MOMENTS = 20


def _one_of(world: World, choices: Sequence[_T]) -> _T:
    if not choices:
        raise Impossible
    return world.rng.choice(choices)


def _events(world: World) -> list[tuple[Period, Event]]:
    return [(each, event) for each in world.model.periods.values() for event in each.events]


def _newest(world: World) -> Period:
    return world.model.periods[max(world.model.periods)]


def _timer_command(world: World) -> list[object]:
    command: list[object] = ["period", "rotate", SERIES, "--by", "day"]
    if world.settings.keep_days:
        command += ["--keep-days", world.settings.keep_days]
    if world.settings.delete_after_days:
        command += ["--delete-after-days", world.settings.delete_after_days]
    if world.settings.exports:
        command += ["--export-to", world.exports]
    return command


def rotate(world: World) -> None:
    world.run(*_timer_command(world))
    checks.after_rotation(world)
    erasable = [each for each in _events(world) if not is_retained(*each, world.day)]
    world.model.rotated(world.settings, world.day)
    for period, event in erasable:
        if is_retained(period, event, world.day):  # This rotation must have protected it.
            _erase(world, period, event)
    checks.due_periods(world)
    world.expect(
        _newest(world).name == world.present_period, "the present period opens", world.present_period
    )


def _pass_days(world: World) -> None:
    world.pass_days(world.rng.choice([1, 1, 2, 3]))
    _newest(world).open_day = world.day


def rotate_later(world: World) -> None:
    _pass_days(world)
    rotate(world)
    write(world)


def kill_rotation(world: World) -> None:
    _pass_days(world)
    moment = world.rng.randrange(_MOMENTS)
    world.say(f"kill the next command at its moment {moment}")
    with killed_at(moment):
        world.run(*_timer_command(world))
    checks.after_rotation(world)
    write(world)


def fill_disk(world: World) -> None:
    """The rotation may fail to begin a period, but must delete."""
    _pass_days(world)
    world.say("the disk is full during the next command")
    with full_disk(world.node.folder):
        world.attempt(*_timer_command(world))
    checks.after_rotation(world)
    checks.due_periods(world)


def change_settings(world: World) -> None:
    settings, days = world.settings, world.rng.randint(1, 3)
    if world.rng.random() < 0.4 and has_option("period rotate", "--delete-after-days"):
        settings.delete_after_days = settings.life_days + days
    else:
        settings.keep_days += days
        if settings.delete_after_days:
            settings.delete_after_days = settings.life_days
    settings.exports |= world.rng.random() < 0.7


def write(world: World, table: str | None = None) -> None:
    period = _newest(world)
    event = Event(f"e{next(world.numbers)}", table or _one_of(world, list(period.keep_days)), world.day)
    world.say(f"write {event} to {period.name}")
    world.client.ledger(period.name).put(event.table, event.key, {"text": checks.content_of(event.key)})
    period.events.append(event)
    world.written.add(event.key)


def create_table(world: World) -> None:
    period, table = _newest(world), f"t{next(world.numbers)}"
    world.run("table", "create", period.name, table)
    period.keep_days[table] = 0
    write(world, table)


def hold_period(world: World) -> None:
    period, event = _one_of(world, _events(world))
    _place(world, period.name, event.table, world.rng.choice([None, event.key]))


def hold_series(world: World) -> None:
    if not has_option("hold create", "--series"):
        raise Impossible
    _place(world, None, FIRST_TABLE, None)


def _target(period: str | None, table: str) -> list[str]:
    return [period, table] if period else ["--series", SERIES, table]


def _run_hold(world: World, action: str, period: str | None, table: str, *options: object) -> str:
    """A missing period fails a command for the series, which must still act on all other periods."""
    code, output, errors = world.attempt("hold", action, *_target(period, table), *options)
    may_fail = period is None and world.model.has_missing_period
    world.expect(code == 0 or may_fail, "only a missing period fails a hold", errors)
    return output


def _place(world: World, period: str | None, table: str, key: str | None) -> None:
    options = ["--reason", f"case {next(world.numbers)}", *(["--key", key] if key else [])]
    if key and has_option("hold create", "--future"):
        options.append("--future")  # The event may be erased.
    placed = json.loads(_run_hold(world, "create", period, table, *options, "-o", "json"))
    world.model.holds.append(Hold(placed["id"], period, table, key))


def release_hold(world: World) -> None:
    hold = _one_of(world, world.model.holds)
    _run_hold(world, "release", hold.period, hold.table, hold.id, "--yes")
    world.model.holds.remove(hold)
    for period in world.model.periods.values():
        if hold.period in (None, period.name):
            period.changed_day = world.day


def erase(world: World) -> None:
    _erase(world, *_one_of(world, _events(world)))


def _erase(world: World, period: Period, event: Event) -> None:
    code, _, errors = world.attempt(
        "erasure", "create", period.name, event.table, event.key, "--all", *_REASON
    )
    if code:
        is_covered = world.model.is_held(period, event) or world.day < event.day + world.settings.keep_days
        world.expect(code == _REFUSED and is_covered, "only a retention or hold forbids an erasure", errors)
    else:
        checks.may_go(world, period, [event])
        period.events.remove(event)
        world.written.discard(event.key)


def delete_early(world: World) -> None:
    ended = [each for each in world.model.periods.values() if each.ended_day is not None]
    period = _one_of(world, [each for each in ended if world.day < each.open_day + world.settings.life_days])
    code, _, errors = world.attempt("ledger", "delete", period.name)
    world.expect(code in (0, _REFUSED), "a deletion succeeds or is refused", errors)
    if not code:
        checks.may_go(world, period, period.events)
        del world.model.periods[period.name]
        world.model.has_missing_period = True


def lift_protection(world: World) -> None:
    if not world.settings.life_days:
        raise Impossible
    name = _one_of(world, sorted(world.model.protected & world.model.periods.keys()))
    world.run("ledger", "create", name, "--no-deletion-protection")
    world.model.protected.remove(name)


def back_up(world: World) -> None:
    """The open period then gets events that a restore loses."""
    folder = world.folder / f"backup{next(world.numbers)}"
    world.run("backup", "create", folder)
    world.backup = folder, deepcopy(world.model)
    for _ in range(world.rng.randint(1, 4)):
        write(world)


def restore(world: World) -> None:
    """The timer's arguments and the exports outlast the cluster."""
    if world.backup is None:
        raise Impossible
    checks.contents(world)
    world.say("restore the backup")
    (folder, world.model), world.backup = world.backup, None
    world.node.kill()
    node = world.new_node(world.node.log_key_file.read_bytes())
    stele("backup", "restore", folder, node.data)
    node.steled("recover", *_REASON)
    world.start(node)
    world.run("retention", "resume")
    for _ in range(world.rng.randrange(3)):
        write(world)


STEPS: dict[Callable[[World], None], float] = {
    rotate: 1,
    rotate_later: 3,
    kill_rotation: 2,
    fill_disk: 1,
    change_settings: 1.5,
    create_table: 1,
    hold_period: 1,
    hold_series: 0.7,
    release_hold: 2.5,
    lift_protection: 3,
    erase: 4,
    delete_early: 1.5,
}
"""The steps that a seed draws, with their weights."""
