"""Rows with a serial column. Its counter must outlast crashes, restores, imports and moves."""

from __future__ import annotations

import json
from importlib.util import find_spec

from chaos.lifecycle.world import LEDGER, World
from chaos.model.exchange import Wrong

_HAS_COUNTERS = find_spec("node.service.counters") is not None
"""The test also runs with earlier releases."""


def insert(world: World) -> None:
    """Takes numbers, and deletes their rows, so that only the counter remembers them."""
    if not _HAS_COUNTERS:
        return
    state = world.live.state
    _run(world, "CREATE TABLE IF NOT EXISTS tickets (id serial PRIMARY KEY)")
    rows = _run(world, "INSERT INTO tickets VALUES (DEFAULT), (DEFAULT) RETURNING id")
    numbers = [int(each) for (each,) in rows]
    world.say(f"take the numbers {numbers}")
    if min(numbers) <= state.last_number:
        world.violated("a number is given only once", f"{numbers} after {state.last_number}")
    state.last_number = max(numbers)
    _run(world, "DELETE FROM tickets")


def _run(world: World, statement: str) -> list[list[str]]:
    body = json.dumps({"statement": statement, "dialect": "postgres"}).encode()
    answer = world.live.node.ask("POST", f"/v1/ledgers/{LEDGER}/query", body)
    if answer.problem:
        raise Wrong(answer.shown())
    rows: list[list[str]] = answer.json["rows"]
    return rows
