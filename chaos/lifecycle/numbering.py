"""Rows with a serial column. Its counter must outlast crashes, restores, imports and moves."""

from __future__ import annotations

import json
from importlib.util import find_spec

from chaos.lifecycle.world import LEDGER, World
from chaos.model.exchange import Answer, Wrong

_HAS_COUNTERS = any(map(find_spec, ("node.service.schema", "node.service.counters")))
"""The test also runs with earlier releases."""
_HAS_SAVEPOINTS = find_spec("node.ledger.savepoints") is not None
_INSERT = "INSERT INTO tickets VALUES (DEFAULT), (DEFAULT) RETURNING id"


def insert(world: World) -> None:
    """Takes numbers, and deletes their rows, so that only the counter remembers them."""
    if not _HAS_COUNTERS:
        return
    state = world.live.state
    _run(world, "CREATE TABLE IF NOT EXISTS tickets (id serial PRIMARY KEY)")
    rows = _insert_and_undo(world) if _HAS_SAVEPOINTS else _run(world, _INSERT)
    numbers = [int(each) for (each,) in rows]
    world.say(f"take the numbers {numbers}")
    if min(numbers) <= state.last_number:
        world.violated("a number is given only once", f"{numbers} after {state.last_number}")
    state.last_number = max(numbers)
    _run(world, "DELETE FROM tickets")


def _insert_and_undo(world: World) -> list[list[str]]:
    """Inserts rows in a transaction, and undoes the later ones. Their numbers are used up, too."""
    session = f"sessions/{_post(world, 'sessions').json['session']}/"
    kept, undone = _run(world, _INSERT, session), _run(world, _INSERT, session, savepoint=0)
    _post(world, f"{session}rollback", savepoint=0)
    _post(world, f"{session}commit")
    if (stored := _run(world, "SELECT id FROM tickets ORDER BY id")) != kept:
        world.violated("a rollback undoes exactly the writes since its savepoint", f"{stored}, not {kept}")
    return kept + undone


def _run(world: World, statement: str, session: str = "", **members: object) -> list[list[str]]:
    answer = _post(world, f"{session}query", statement=statement, dialect="postgres", **members)
    rows: list[list[str]] = answer.json["rows"]
    return rows


def _post(world: World, path: str, **members: object) -> Answer:
    answer = world.live.node.ask("POST", f"/v1/ledgers/{LEDGER}/{path}", json.dumps(members).encode())
    if answer.problem:
        raise Wrong(answer.shown())
    return answer
