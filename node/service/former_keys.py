"""Keeps an erasure of all versions of a row from missing those under its former primary key.

A change of primary key is a delete and an insert in one block. The journal does not link the two keys, so the
deleted row may be unrelated, and is named instead of erased.
"""

from __future__ import annotations

from collections.abc import AsyncIterator

from node.ledger.reads import Reads
from node.problems import Problem
from stele.rules.contexts import SOURCE_TABLE
from storage.commands import Erase
from storage.store import Store
from storage.view import Revision, View

_NAMED_MAX = 20


async def check_former_keys(store: Store, reads: Reads, command: Erase) -> None:
    """Raise Problem if `command` asks for all versions, and a former key may keep some of the row's."""
    if command.versions is not None:
        return
    await reads.strong()
    if command.ledger_id:
        store.check_identity(command.ledger, command.ledger_id)
    view, table, repeat_key = store.view(command.ledger), command.table, command.idempotency_key
    if repeat_key is not None and store.repeated(view.ledger, repeat_key, command.request_digest) is not None:
        return
    is_mirrored = view.table(SOURCE_TABLE) is not None  # Such a table is declared without its primary key.
    if not any(each and (each.primary_key or is_mirrored) for each in view.declarations(table).declared):
        return
    named: list[str] = []
    async for key, version in _former_keys(store, reads, view, table, command.key):
        # The key may have been filled again, as by `SET id = id - 1`, so later versions are another row's.
        named.append(f"{key!r} up to version {version - 1}")
        if len(named) == _NAMED_MAX:
            break
    if named:
        raise Problem(
            "invalid-field",
            f"nothing was erased: row {command.key!r} of {table} may have had another primary key, whose "
            f"history still has contents: {', '.join(named)}. If it was this row, first erase those versions "
            "by their numbers. Otherwise name the versions instead of all",
            field="versions",
        )


async def _former_keys(
    store: Store, reads: Reads, view: View, table: str, key: str
) -> AsyncIterator[tuple[str, int]]:
    """Yield the key and version of each delete in a block that inserted `key`, if contents precede it."""
    journal, table_id = store.journal(view.ledger), view.id_of(table)
    is_absent = True
    async for revision in _revisions(reads, view, table, key):
        is_insert, is_absent = is_absent, revision.op == "delete"
        if not is_insert:
            continue
        async with reads.slice():
            leaves = journal.own_leaves(journal.block(revision.seq))
        for leaf in leaves:
            is_candidate = (leaf.table, leaf.op) == (table_id, "delete") and leaf.key != key
            if is_candidate and await _has_contents(reads, view, table, leaf.key, revision.seq):
                yield leaf.key, leaf.version


async def _has_contents(reads: Reads, view: View, table: str, key: str, before_seq: int) -> bool:
    async for each in _revisions(reads, view, table, key):
        if each.op == "put" and each.erased_by is None:
            return each.seq < before_seq
    return False


async def _revisions(reads: Reads, view: View, table: str, key: str) -> AsyncIterator[Revision]:
    after = None
    while True:
        async with reads.slice():
            revisions, after = view.revisions(table, 0, after, key=key)
        for each in revisions:
            yield each
        if after is None:
            return
