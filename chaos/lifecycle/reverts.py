"""`stele document revert`, and the checks of what it writes and of what its success means."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from chaos.lifecycle import steps
from chaos.lifecycle.field_types import TYPES, value_of
from chaos.lifecycle.state import Change, File, State
from chaos.lifecycle.world import LEDGER, REFERENCED_TABLE, World
from chaos.model.exchange import Wrong
from chaos.model.ledgers import Revision, Table

_NOT_ALL_UNDONE = 4


def revert(world: World) -> None:
    """Reverts some of the latest blocks of a document. They may have written other documents, too."""
    state = world.live.state
    written = [each for tx in state.transactions.values() for each in tx.revisions if not each.erased]
    one = world.pick([r for r in written if not (r.table.dropped or r.table.declared.write_once)])
    table, latest = one.table, one.table.documents[one.key][::-1]
    positions = world.pick([(0,), (0, 1), (0, 1), (0, 2), (0, 2), (0, 1, 2), (1,)])
    blocks = sorted(latest[each].seq for each in positions if each < len(latest)) or [one.seq]
    named = {
        key: found
        for key in table.documents
        if (found := [r for r in table.documents[key] if r.seq in blocks])
    }
    newest = [key for key, revisions in named.items() if revisions[-1] is table.documents[key][-1]]
    is_plain = all(_is_plain(state, each) for each in named.values())

    world.say(f"revert {table.id} {blocks}")
    code, _, errors = world.live.node.try_stele("document", "revert", LEDGER, table.name, *blocks)
    world.say(f"  exits with {code:d}: {errors.strip()}")
    if code not in (0, _NOT_ALL_UNDONE):
        raise Wrong(f"`document revert` exits with {code}: {errors}")
    _record_writes(world, table, named)

    if code and is_plain:
        world.violated("a revert succeeds if nothing prevents it", errors)
    if code == 0:
        for key, revisions in named.items():
            _check_undone(world, revisions[0], compares_files=key in newest)


def _is_plain(state: State, named: list[Revision]) -> bool:
    """Whether these are a document's newest revisions, and no erasure, file or rule prevents their revert."""
    first, table = named[0], named[0].table
    revisions, content = table.documents[first.key], _content_before(state, first)
    if content is None:
        fits = table.name != REFERENCED_TABLE
    else:
        fits = all(value_of(state.types[table.id].get(name), content[name]) for name in TYPES)
    is_newest = len(named) == len(revisions) - first.version
    return fits and is_newest and not any(r.erased or state.transactions[r.seq].file for r in revisions)


def _content_before(state: State, revision: Revision) -> Any:
    """The content that a revision has replaced, with the values that its types gave it; None if absent."""
    before = revision.table.documents[revision.key][revision.version - 1] if revision.version else None
    if before is None or before.data is None:
        return None
    types = state.transactions[before.seq].types[before.table.id]
    return before.data | {name: str(value_of(types.get(name), before.data[name])) for name in TYPES}


def _note(content: Any) -> str | None:
    return None if content is None else str(content["note"])


def _record_writes(world: World, table: Table, named: dict[str, list[Revision]]) -> None:
    """Adds the revert's revisions to the model. Raises Wrong if one has a content that it must not have."""
    state, changes = world.live.state, dict[int, list[Change]]()
    for key, revisions in named.items():
        found = next(world.live.ledger.history(table.name, key, limit=1))
        if found.version < len(table.documents[key]):
            continue
        allowed = {_note(each): each for each in _allowed_contents(state, revisions)}
        if _note(found.data) not in allowed:
            raise Wrong(f"a revert gives {table.id} {key} the content {found.data}, not one of {[*allowed]}")
        changes.setdefault(found.seq, []).append((table, key, allowed[_note(found.data)]))
    for seq in sorted(changes):
        steps.record(world, seq, changes[seq])


def _allowed_contents(state: State, named: list[Revision]) -> list[Any]:
    """A revert loses no write of another block, and puts nothing older in the place of an erased content."""
    revisions, versions = named[0].table.documents[named[0].key], {each.version for each in named}
    return [
        _content_before(state, first)
        for first in named
        if all(each.version in versions for each in revisions[first.version :])
        and not any(each.erased for each in revisions[max(first.version - 1, 0) :])
    ]


def _check_undone(world: World, first: Revision, *, compares_files: bool) -> None:
    """A document is as before its revision `first`. The files of later, other blocks may stay."""
    state, table, key = world.live.state, first.table, first.key
    where, content = f"{table.id} {key} before block {first.seq}", table.documents[key][-1].data
    world.expect(
        "a successful revert undoes all its blocks",
        where,
        _note(content),
        _note(_content_before(state, first)),
    )
    if content is not None and compares_files:
        found, wanted = state.files(table, key), state.files(table, key, first.version)
        world.expect("a successful revert restores the files", where, _readable(found), _readable(wanted))


def _readable(files: dict[str, File | None]) -> set[File]:
    return {each for each in files.values() if each is not None}


REVERTS: dict[Callable[[World], None], float] = {revert: 7}
"""Further steps of users, with their weights."""
