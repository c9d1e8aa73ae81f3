"""A synchronous fast path for a SELECT of one document by its key.

The plan is the one that `execute` would run. If the run fails or needs more than that document, it has no
effect. The statement then takes the general path, which alone reports errors.

This path saves 31 % of the node's instructions for such a statement, as counted by valgrind.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple, NoReturn

from msgspec.json import encode

from node.query.codec import Codec
from node.query.cost_limits import TooCostly, are_small
from node.query.execution import Prepared, context_of, observed
from node.query.messages import StatementRequest
from node.query.missed import MissedFieldCheck
from node.query.pages import ByKey, Page
from node.query.table_reader import is_key
from stele.query.execute import run
from stele.query.plan.observed import Observed
from stele.query.plan.statement import Plan
from stele.query.syntax.schema import Table
from stele.query.values.answers import portable, types_of
from stele.rules.initial_values import filled
from stele.wire.postgres import command_tag

ReadDocument = Callable[[str, str], bytes | None]
"""The content of a document, by table and key."""


class LookupResult(NamedTuple):
    """The result of a SELECT by key. `keys` lists the documents read; see also `messages.Answer`."""

    lines: bytes
    warnings: tuple[str, ...]
    tag: str
    keys: list[str]
    observed: Observed


def is_lookup(cheap: Plan) -> bool:
    """Whether a cheap plan is a read-only lookup by document key."""
    return cheap.changes is None and cheap.readings[0].access.index is None


def look_up(
    ask: StatementRequest, prepared: Prepared, tables: Sequence[Table], values: Codec, read: ReadDocument
) -> LookupResult:
    """Run a plan for which `is_lookup` holds. Raises TooCostly, REFUSED, and what `read` raises."""
    planned, _, postgres, paths = prepared
    (reading,) = planned.readings
    entry = {each.name: each.entry for each in tables}[reading.table]
    if postgres is None and entry.sql is not None and entry.sql.dropped:
        raise TooCostly  # The general path hides their old values.
    declaration, sql = entry.declaration, None if postgres is None else entry.sql
    context = context_of(ask)
    keys: list[str] = []

    def get(key: str) -> run.Documents:
        if keys:
            raise TooCostly
        payload = read(reading.table, key) if is_key(key) else None
        if payload is None:
            return ()
        page = Page([(key, payload)])
        if not are_small([page], ask.codec):
            raise TooCostly
        keys.append(key)
        MissedFieldCheck(paths, context.warn).examine(ByKey(reading.table, key), page)
        return [(key, values.document(filled(sql, payload), declaration))]

    planned.check_parameters(len(ask.parameters))
    parameters = values.parameters(ask.parameters, ask.types)
    for warning in () if postgres is None else postgres.warnings:
        context.warn(warning)
    readers = {
        each.name: run.Table(_refuse, get if each.name == reading.table else _refuse) for each in tables
    }
    rows = [*planned.rows(readers, parameters, context)]
    lines = b"" if postgres is None else postgres.columns_line
    for row in rows if postgres or ask.reads_all_digits else map(portable, rows):  # There is at most one.
        lines += values.row(row)
        if postgres is None and (types := types_of(row)) is not None:
            if declaration is None:  # Whether the answer names types then depends on the other tables.
                raise TooCostly
            lines += b"\t" + encode(types)
        lines += b"\n"
    tag = "" if postgres is None else command_tag(postgres.description.command, len(rows))
    return LookupResult(lines, tuple(context.warnings), tag, keys, observed(reading, None, len(keys)))


def _refuse(key: str = "") -> NoReturn:
    raise TooCostly
