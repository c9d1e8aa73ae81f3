"""The rows of `changes()`: the form in which the node sends them, and their decoding in the worker."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Literal

import msgspec

from node.query.pages import Page, Reader, WalkChanges
from node.query.table_reader import Pager
from stele.query.values.documents import read
from stele.query.values.model import Value
from stele.query.values.order import order_key
from stele.query.values.timestamps import Timestamp

OF_CONTENTS = frozenset(("before", "after", "changed"))
OF_CONTEXT = frozenset(("time", "time_from", "claimed_user", "context"))
OF_AUTHOR = OF_CONTEXT | {"principal"}

CONTEXT_ERASED = "the contexts of some changes are erased, and with them any claimed user and commit time"
LEFT_OUT = "changes that were recorded in this period are left out, because their commit times lie outside it"

_time_of = lru_cache(1_024)(Timestamp.at)


class Commit(msgspec.Struct, frozen=True, array_like=True):
    """The metadata that all changes in a block share. Times are microseconds since the epoch."""

    seq: int
    tx: bytes
    recorded_us: int
    time_us: int
    time_from: Literal["ledger", "source", "origin"] = "ledger"
    principal: str = ""
    claimed_user: str | None = None
    context: bytes = b""
    is_context_erased: bool = False


class Side(msgspec.Struct, frozen=True, array_like=True):
    """A document before or after a change. `declared_by` is an index into `Page.declarations`."""

    payload: bytes = b""
    declared_by: int = 0
    is_erased: bool = False


class Change(msgspec.Struct, frozen=True, array_like=True):
    """One change of a document. `before` is None for an insert, and `after` for a delete."""

    commit: Commit
    ordinal: int
    key: str
    version: int
    before: Side | None
    after: Side | None


_decode = msgspec.msgpack.Decoder(Change).decode


def read_changes(
    wanted: WalkChanges, reader: Reader, warn: Callable[[str], None]
) -> Iterator[tuple[str, Value]]:
    """Request the pages of `changes()` from the node, and yield each document key with its row."""
    for _, page in Pager(reader).pages([wanted]):
        for warning in page.warnings:
            warn(warning)
        for table, encoded in page.documents:
            change = _decode(encoded)
            if change.commit.is_context_erased and wanted.columns & OF_CONTEXT:
                warn(CONTEXT_ERASED)
            yield change.key, _row(table, change, page, wanted.columns)


def _row(table: str, change: Change, page: Page, used: frozenset[str]) -> Value:
    commit, sides = change.commit, {"before": change.before, "after": change.after}
    before, after = (
        read(each.payload, page.declarations[each.declared_by]) if each and each.payload else None
        for each in sides.values()
    )
    erased = [name for name, each in sides.items() if each and each.is_erased]
    changed = None
    if "changed" in used and not erased:
        retyped = before
        if (
            before
            and change.before
            and change.after
            and change.before.declared_by != change.after.declared_by
        ):
            retyped = read(change.before.payload, page.declarations[change.after.declared_by])
        changed = _differing(before, after, retyped)
    return {
        "block": commit.seq,
        "ordinal": change.ordinal,
        "tx": commit.tx.hex(),
        "time": _time_of(commit.time_us),
        "time_from": commit.time_from,
        "recorded": _time_of(commit.recorded_us),
        "principal": commit.principal,
        "claimed_user": commit.claimed_user,
        "context": read(commit.context) if commit.context and "context" in used else None,
        "table_name": table,
        "key": change.key,
        "version": change.version,
        "operation": "delete" if change.after is None else "insert" if change.before is None else "update",
        "before": before,
        "after": after,
        "changed": changed,
        "erased": "both" if len(erased) == 2 else erased[0] if erased else None,
    }


def _differing(before: Value, after: Value, retyped: Value) -> list[str]:
    """The fields that only one side has, or whose values differ.

    `retyped` is `before` under the declaration of `after`: a new type alone is not the writer's change.
    """
    old, new = (each if type(each) is dict else {} for each in (before, after))
    unequal = {name for name in old.keys() & new.keys() if order_key(old[name]) != order_key(new[name])}
    if retyped is not before and type(retyped) is dict:
        unequal -= {
            name for name in unequal & retyped.keys() if order_key(retyped[name]) == order_key(new[name])
        }
    return sorted(unequal | (old.keys() ^ new.keys()))
