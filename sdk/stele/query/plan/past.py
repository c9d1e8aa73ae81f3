"""Sources in FROM other than the present documents of a table.

The syntax tree treats `cars AS OF SEQ 5`, `_ql_committed_cars`, `history(cars, …)`, `changes(…)` and
`information_schema.*` as separate tables. The structs below are their keys in the mapping given to a plan.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import ClassVar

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
from stele.query.values.timestamps import EPOCH_NS, Timestamp

USER_TABLES = "information_schema.user_tables"
"""The table of tables. No other table has a dot in its name."""

INFORMATION_SCHEMA = (USER_TABLES, COLUMNS)


class Moment(msgspec.Struct, frozen=True):
    """A point in history: a block number, or microseconds since the epoch.

    The time is the ledger's, or with `is_source` the commit time in the source database.
    """

    seq: int | None = None
    time_us: int | None = None
    is_source: bool = False

    @property
    def source_time_us(self) -> int | None:
        return self.time_us if self.is_source else None


class Snapshot(msgspec.Struct, frozen=True, tag=True):
    """Identifies a table's state at `moment`, or its current state if `moment` is None.

    With `committed`, each row is a revision with its metadata, instead of a bare document.
    """

    table: str
    moment: Moment | None = None
    committed: bool = False


class History(msgspec.Struct, frozen=True, tag=True):
    """The revisions that were current at any time from `start` to `end`, inclusive.

    `table` is a name or a table id. An id can refer to a dropped table.
    """

    table: str
    start: Moment | None = None
    end: Moment | None = None


class Period(msgspec.Struct, frozen=True):
    """Inclusive bounds on the blocks and times in which revisions were written.

    With `newest`, only so many of the newest are needed, and those that tie with them in block or time.
    """

    first_seq: int
    last_seq: int
    first_us: int
    last_us: int
    newest: int | None


class JournalRange(msgspec.Struct, frozen=True, tag=True):
    """The changes of all readable tables from `start` to `end`, inclusive."""

    table: ClassVar[str] = "changes()"
    start: Moment | None = None
    end: Moment | None = None


Past = Snapshot | History | JournalRange


def with_committed(
    indexes: Mapping[str, Sequence[Index]], past_tables: Mapping[str, PastTable], scope: Scope
) -> Mapping[str, Sequence[Index]]:
    """Extend `indexes` to the `_ql_committed_` and AS OF views of each table."""
    found = dict(indexes)
    for name, each in past_tables.items():
        table = scope.table(each.table)
        if table is not None and not each.is_history:
            found[name] = indexes.get(table, ())
    return found


def past_of(
    node: PastTable, compiler: Compiler, scope: Scope, dropped: Iterable[str] = ()
) -> Callable[[Row], Past]:
    """Compile AS OF, history() or changes() to a function that tells what to read. Raises QueryInvalid.

    The function evaluates the time or block arguments. In AS OF, a name means the table that had it at that
    time; in history(), the last table that had it. Either may name one of the `dropped` tables.
    """
    if node.is_changes:
        bounds = [_bound(each, compiler) for each in node.moments]
        return lambda row: JournalRange(*[each(row) for each in bounds])
    if node.moments or node.is_history:
        scope = Scope((*scope.tables, *dropped))
    table = USER_TABLES if node.table is None else _table(node.table, compiler, scope)
    moments = [_moment(each, compiler, is_source_time=node.is_source_time) for each in node.moments]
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


def _bound(node: Node, compiler: Compiler) -> Callable[[Row], Moment | None]:
    """Compile a bound of `changes()`, where null means unbounded."""
    evaluate, moment = compiler.compile(node, Scope(())), _moment(node, compiler)
    return lambda row: None if plain(evaluate(row)) is None else moment(row)


def _moment(node: Node, compiler: Compiler, *, is_source_time: bool = False) -> Callable[[Row], Moment]:
    evaluate = compiler.compile(node, Scope(()))

    def moment(row: Row) -> Moment:
        value = plain(evaluate(row))
        if type(value) is int and 0 <= value <= INTEGER_MAX and not is_source_time:
            return Moment(seq=value)
        try:
            found = Timestamp.parse(value) if isinstance(value, str) else value
        except ValueError:
            found = None
        if not isinstance(found, Timestamp):
            expected = "a time" if is_source_time else "the number of a block, or a time"
            raise compiler.binder.failed(f"expected {expected} such as '2026-12-22T18:00:00Z'", node)
        return Moment(time_us=(found.instant_ns - EPOCH_NS) // 1000, is_source=is_source_time)

    return moment
