"""Writes that ask for a new key in a referenced table. A key that was ever used is not new."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from chaos.lifecycle import steps
from chaos.lifecycle.world import KEYS, REFERENCED_TABLE, World
from stele.client import Conflict, Invalid, Put, VersionIs


def create(world: World) -> None:
    """Asks for a key in one of the ways that must not replace a document. Prefers an erased key."""
    ledger, name = world.live.ledger, REFERENCED_TABLE
    table = world.pick([each for each in world.live.state.ledger.tables if each.name == name])
    erased = [key for key, revisions in table.documents.items() if revisions[-1].erased]
    key = world.pick(erased if erased and world.chance(0.8) else KEYS)
    data, is_new = steps.document(world, table, key), key not in table.documents
    writes: dict[str, Callable[[], object]] = {
        "INSERT": partial(ledger.query, f"INSERT INTO {name} VALUE ?", data),
        "DO NOTHING": partial(ledger.query, f"INSERT INTO {name} VALUE ? ON CONFLICT DO NOTHING", data),
        "add": partial(ledger.add, name, data),
        "if_absent": partial(ledger.put, name, key, data, if_absent=True),
        "a condition": partial(ledger.write, [Put(name, key, data)], conditions=[VersionIs(name, key, None)]),
    }
    way, is_refused = world.pick([*writes]), False
    world.say(f"create {table.id} {key} by {way} with {data}")
    try:
        writes[way]()
    except (Conflict, Invalid) as error:
        world.say(f"  refused: {error}")
        is_refused = True
    where = f"{table.id} {key} by {way}"
    if is_new and is_refused:
        world.violated("an unused key is free", where)
        return
    newest = next(ledger.history(name, key, limit=1))
    if newest.version == len(table.documents.get(key, [])):
        if not is_new:
            world.violated("a referenced key is given only once", where)
        steps.record(world, newest.seq, [(table, key, data)])
    elif not is_refused and way != "DO NOTHING":
        world.violated("a write that gets no key is refused", where)


CREATIONS: dict[Callable[[World], None], float] = {create: 7}
"""Further steps of users, with their weights."""
