"""Migrations between the rounds. Their results must outlast crashes, restores, imports and moves."""

from __future__ import annotations

import json
from importlib.util import find_spec

from chaos.lifecycle.migration_story import MIGRATIONS, Post, commit, wrong_answers
from chaos.lifecycle.world import LEDGER, Copy, World

_HAS_RUNS = find_spec("storage.apply.steps") is not None
"""A release may be under test."""


def migrate(world: World) -> None:
    """Commits the next one or two migrations. A drawn number would change the steps of every seed."""
    if not _HAS_RUNS:
        return
    seqs = world.live.state.migrated_seqs
    for each in MIGRATIONS[len(seqs) :][: 1 + world.outcome.seed % 2]:
        seqs.append(commit(_post(world.live), each.statements))
        world.say(f"commit migration {len(seqs)} up to block {seqs[-1]}")
    migrations(world, world.live)


def migrations(world: World, copy: Copy) -> None:
    """The migrated tables have their rows, also as of earlier migrations, and enforce their constraints."""
    if seqs := copy.state.migrated_seqs:
        for each in wrong_answers(_post(copy), seqs):
            world.violated("a migration keeps its results", each)


def _post(copy: Copy) -> Post:
    return lambda path, body: (
        copy.node.ask("POST", f"/v1/ledgers/{LEDGER}/{path}", json.dumps(body).encode()).json
    )
