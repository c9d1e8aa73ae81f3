"""Plays one seed: rounds of users' steps, each followed by an operation and all checks."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from chaos.lab.clock import Clock
from chaos.lifecycle import archiving, checks, expiry, migrating, numbering
from chaos.lifecycle.alterations import ALTERATIONS, refer
from chaos.lifecycle.operations import CHORES, OPERATIONS
from chaos.lifecycle.outcome import Outcome
from chaos.lifecycle.primary_keys import CREATIONS
from chaos.lifecycle.reverts import REVERTS
from chaos.lifecycle.steps import STEPS, add_reference, create_table
from chaos.lifecycle.world import IS_0_3_OR_LATER, LEDGER, REFERENCED_TABLE, TABLES, Impossible, World

ROUNDS = 3
STEPS_PER_ROUND = 24

ROUND_STEPS = STEPS | ALTERATIONS | CHORES | (expiry.STEPS | CREATIONS | REVERTS if IS_0_3_OR_LATER else {})
"""The steps within a round, with their weights."""


def play(seed: int, folder: Path, clock: Clock) -> Outcome:
    outcome = Outcome(seed)
    with outcome.recording() as stack:
        _play(World(folder, outcome, stack, clock))
    return outcome


def _play(world: World) -> None:
    world.live.client.create_ledger(LEDGER)
    for name in TABLES:
        create_table(world, name)
    if IS_0_3_OR_LATER:
        create_table(world, REFERENCED_TABLE)
        add_reference(world)
        expiry.set_expiry(world)
        expiry.set_expiry(world)
    numbering.insert(world)
    migrating.migrate(world)
    world.live.remember()
    for number in range(ROUNDS):
        if is_archived := archiving.is_archived(world.outcome.seed, number):
            archiving.follow(world)
        for step in range(STEPS_PER_ROUND):
            _take_one(world, ROUND_STEPS)
            if is_archived:
                archiving.after_step(world, step)
        if is_archived:  # The restore must replay a migration. It joins the last step, to keep the draws.
            migrating.migrate(world)
            world.live.past.pop()
            world.live.remember()
        _take_one(world, {archiving.restore_archive: 1} if is_archived else OPERATIONS)
        world.say("check")
        checks.run(world, world.live, checks.CHECKS)
        numbering.insert(world)
        migrating.migrate(world)
        world.live.remember()
    with suppress(Impossible):
        expiry.resume_expiry(world)
        expiry.follow(world, world.live)
        checks.run(world, world.live, [checks.records])
    refer(world)
    world.live.remember()
    checks.run(world, world.live, checks.FINAL_CHECKS)


def _take_one(world: World, weights: Mapping[Callable[[World], None], float]) -> None:
    """Takes one of the steps that are possible now."""
    for step in sorted(weights, key=lambda each: world.rng.expovariate(weights[each])):
        with suppress(Impossible):
            step(world)
            expiry.follow(world, world.live)
            world.outcome.steps[step.__name__] += 1
            world.live.remember()
            return
