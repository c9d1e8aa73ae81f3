"""Days pass, and the nodes erase expired contents, unless a hold keeps them or expiry is paused."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from chaos.lifecycle.nodes import wait_until
from chaos.lifecycle.world import KEEP_DAYS, LEDGER, Copy, Impossible, World
from chaos.model.ledgers import Table
from chaos.model.rules import Rules

_DAYS_MAX = KEEP_DAYS - 2

_Document = tuple[Table, str]


def set_expiry(world: World) -> None:
    table, days = world.active_table(), world.pick([1, 1, 2])
    if table.rules.keep_days:
        raise Impossible
    world.say(f"expire {table.id} after {days} days")
    world.live.ledger.set_retention(table.name, keep_days=0, erase_after_days=days)
    table.rules.keep_days, table.rules.erase_after_days = 0, days


def pass_day(world: World) -> None:
    copies = [each for each in (world.live, world.source) if each is not None]
    tables = [table for each in copies for table in each.state.ledger.tables]
    if world.day >= _DAYS_MAX or not any(each.rules.erase_after_days for each in tables):
        raise Impossible
    world.begin_day(world.day + 1)
    world.say(f"begin day {world.day}")
    for each in copies:
        follow(world, each)


def lost_holds(former: Copy, copy: Copy) -> list[tuple[str, dict[str, Any]]]:
    """The holds that a restored copy lacks, on the tables that it has."""
    wanted = [(table.id, each) for table in former.state.ledger.tables for each in table.rules.holds.values()]
    present = {table.id: table.rules.holds.values() for table in copy.state.ledger.tables}
    return [
        (table_id, hold)
        for table_id, hold in wanted + former.lost_holds
        if table_id in present and hold not in present[table_id]
    ]


def resume_expiry(world: World) -> None:
    """Places the lost holds again, and then resumes expiry."""
    copy = world.live
    if not copy.is_expiry_paused:
        raise Impossible
    tables = {each.id: each for each in copy.state.ledger.tables}
    for table_id, hold in copy.lost_holds:
        world.say(f"hold again {table_id} {hold}")
        tables[table_id].rules.holds[copy.place_hold(table_id, hold)] = hold
    world.say("resume expiry")
    if hasattr(copy.client, "resume_expiry"):  # A release may be under test.
        copy.node.stele("retention", "resume", "--yes")
    copy.is_expiry_paused, copy.lost_holds = False, []
    world.expect("the alarm ends when expiry resumes", copy.node.cluster, _has_alarm(copy), False)


def follow(world: World, copy: Copy) -> None:
    """Waits for the erasures that are due, and adds them to the model. In a pause, an alarm replaces them."""
    due = _due(world, copy)
    if not due:
        return
    if copy.is_expiry_paused:
        wait_until(lambda: _has_alarm(copy) or _erased(copy, due) == due, "an alarm says that expiry waits")
        due = _erased(copy, due)
        for table, key in due:
            _report_early_expiry(world, copy, table, key)
        wait_until(lambda: due or _overdue_s(copy) != 0, "the gauge counts the documents that wait")
    else:
        wait_until(lambda: _erased(copy, due) == due, "expired contents are erased")
        wait_until(lambda: not _overdue_s(copy), "nothing is overdue, not even a held document")
    for table, key in due:
        world.say(f"  expired in {copy.node.cluster}: {table.id} {key}")
        copy.state.erase([each for each in table.documents[key] if not each.erased])


def _report_early_expiry(world: World, copy: Copy, table: Table, key: str) -> None:
    where = f"{table.id} {key} has expired in {copy.node.cluster}"
    world.violated("expiry waits until it is resumed", where)
    holds = [hold for table_id, hold in copy.lost_holds if table_id == table.id]
    if Rules(holds=dict(enumerate(holds))).forbid_erasing(key):
        world.violated("a hold outlasts a restore", f"{where}, despite {holds}")


def _due(world: World, copy: Copy) -> list[_Document]:
    """The documents that have been unchanged for long enough, have no hold, and are not wholly erased."""
    due = []
    for table, key in copy.state.documents():
        revisions, days = table.documents[key], table.rules.erase_after_days
        is_old = days is not None and copy.state.transactions[revisions[-1].seq].day + days <= world.day
        if is_old and not table.rules.forbid_erasing(key) and not all(each.erased for each in revisions):
            due.append((table, key))
    return due


def _erased(copy: Copy, documents: list[_Document]) -> list[_Document]:
    """The documents of which the node has erased all revisions."""
    statement = "SELECT VALUE h.metadata.id FROM history('{}') AS h WHERE h.erased IS MISSING"
    table_ids = {table.id for table, _ in documents}
    seq = copy.ledger.info().size - 1  # The source of a move answers only as of a block.
    left = {each: [*copy.ledger.query(statement.format(each), as_of_seq=seq)] for each in table_ids}
    return [(table, key) for table, key in documents if key not in left[table.id]]


def _overdue_s(copy: Copy) -> float | None:
    """None if the node has no such gauge: a release may be under test."""
    pattern = rf'^stele_expiry_overdue_seconds{{ledger="{LEDGER}"}} (.+)$'
    found = re.search(pattern, copy.node.ask("GET", "/metrics").body.decode(), re.MULTILINE)
    return None if found is None else float(found[1])


def _has_alarm(copy: Copy) -> bool:
    return "expiry-paused" in copy.node.ask("GET", "/readyz").json.get("alarm_codes", ())


STEPS: dict[Callable[[World], None], float] = {set_expiry: 1.5, pass_day: 2.5, resume_expiry: 8}
"""Further steps of users and operators, with their weights."""
