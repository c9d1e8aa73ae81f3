"""Sources in FROM other than the present documents of a table.

`cars AS OF SEQ 5`, `_ql_committed_cars`, `history(cars, …)` and those of `information_schema` are tables
of their own in the tree. The keys defined below identify them among a run's tables.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence

import msgspec

from stele.format.limits import INTEGER_MAX
from stele.query.bind.scope import Scope
from stele.query.errors import suggestion
from stele.query.execute.compiler import Compiler
from stele.query.execute.run import Row
from stele.query.syntax.schema import Index
from stele.query.syntax.tree import Literal_, Name, Node, PastTable
from stele.query.values.model import plain
from stele.query.values.names import COLUMNS
from stele.query.values.timestamps import Timestamp

USER_TABLES = "information_schema.user_tables"
"""The table of tables. No other table has a dot in its name."""

INFORMATION_SCHEMA = (USER_TABLES, COLUMNS)

_EPOCH_NS = Timestamp(1970).instant_ns


class Moment(msgspec.Struct, frozen=True):
    """A block, or a time in microseconds since the epoch."""

    seq: int | None = None
    time_us: int | None = None


class Snapshot(msgspec.Struct, frozen=True, tag=True):
    """A table's documents at a moment, None for now.

    `committed`: as revisions, with metadata.
    """

    table: str
    moment: Moment | None = None
    committed: bool = False


class History(msgspec.Struct, frozen=True, tag=True):
    """The revisions that were current at any time from `start` to `end`, inclusive.

    `table` is a name, or an id, which also means a dropped table.
    """

    table: str
    start: Moment | None = None
    end: Moment | None = None


Past = Snapshot | History


def with_committed(
    indexes: Mapping[str, Sequence[Index]], past_tables: Mapping[str, PastTable], scope: Scope
) -> Mapping[str, Sequence[Index]]:
    """The indexes of each table, also for its documents as revisions or as of a moment."""
    found = dict(indexes)
    for name, each in past_tables.items():
        table = scope.table(each.table)
        if table is not None and not each.is_history:
            found[name] = indexes.get(table, ())
    return found


def past_of(
    node: PastTable, compiler: Compiler, scope: Scope, dropped: Iterable[str] = ()
) -> Callable[[Row], Past]:
    """Returns the source to read, given a run's parameters. Raises QueryInvalid.

    In AS OF, a name means the table that had it at that moment; in history(), the last one that had it. Both
    may be `dropped`.
    """
    if node.moments or node.is_history:
        scope = Scope((*scope.tables, *dropped))
    table = USER_TABLES if node.table is None else _table(node.table, compiler, scope)
    moments = [_moment(each, compiler) for each in node.moments]
    if node.is_history:
        return lambda row: History(table, *[each(row) for each in moments])
    moment = moments[0] if moments else lambda row: None
    return lambda row: Snapshot(table, moment(row), node.is_committed)


def _table(node: Node, compiler: Compiler, scope: Scope) -> str:
    if isinstance(node, Literal_) and isinstance(node.value, str):
        return node.value
    if isinstance(node, Name):
        compiler.binder.check_table(node, scope.tables)
    found = scope.table(node)
    if found is None:
        name = node.text if isinstance(node, Name) else ""
        raise compiler.binder.wrong(f"there is no table {name!r}{suggestion(name, scope.tables)}", node)
    return found


def _moment(node: Node, compiler: Compiler) -> Callable[[Row], Moment]:
    evaluate = compiler.compile(node, Scope(()))

    def moment(row: Row) -> Moment:
        value = plain(evaluate(row))
        if type(value) is int and 0 <= value <= INTEGER_MAX:
            return Moment(seq=value)
        try:
            found = Timestamp.parse(value) if isinstance(value, str) else value
        except ValueError:
            found = None
        if not isinstance(found, Timestamp):
            message = "expected the number of a block, or a time such as '2026-12-22T18:00:00Z'"
            raise compiler.binder.failed(message, node)
        return Moment(time_us=(found.instant_ns - _EPOCH_NS) // 1000)

    return moment
