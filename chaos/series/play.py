"""Plays one seed: drawn steps until all periods are due, and in odd seeds again after a restore."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from chaos.lab.clock import Clock
from chaos.lifecycle.outcome import Outcome
from chaos.lifecycle.world import Impossible
from chaos.series import checks, steps
from chaos.series.world import World

_STEPS_PER_ROUND = 6


def play(seed: int, folder: Path, clock: Clock) -> Outcome:
    outcome = Outcome(seed)
    with outcome.recording() as stack:
        _play(World(folder, outcome, stack, clock))
    return outcome


def _play(world: World) -> None:
    if world.rng.random() < 0.85:
        steps.change_settings(world)
    steps.rotate(world)
    steps.write(world)
    _round(world)
    if world.outcome.seed % 2:
        _take(world, steps.back_up)
        world.rng.choice([_round, _outlive, _outlive])(world)
        _take(world, steps.restore)
    _round(world)
    _outlive(world)
    checks.verification(world)


def _round(world: World) -> None:
    for _ in range(_STEPS_PER_ROUND):
        for step in sorted(steps.STEPS, key=lambda each: world.rng.expovariate(steps.STEPS[each])):
            with suppress(Impossible):
                _take(world, step)
                break


def _outlive(world: World) -> None:
    """Ends the open period, and waits until only holds keep a period."""
    steps.rotate_later(world)
    checks.contents(world)
    world.pass_days(world.settings.life_days)
    if world.rng.random() < 0.5:
        _take(world, world.rng.choice([steps.kill_rotation, steps.fill_disk]))
    steps.rotate(world)
    checks.contents(world)


def _take(world: World, step: Callable[[World], None]) -> None:
    step(world)
    world.outcome.steps[step.__name__] += 1
