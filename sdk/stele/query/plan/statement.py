"""Plan a statement: the entry point of the package."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Protocol

from msgspec import structs

from stele.common.sized_cache import size_of
from stele.format.wording import plural
from stele.query.bind.binder import Binder
from stele.query.bind.dialect import REWRITES, Dialect, Rewrite
from stele.query.bind.mistakes import Mistakes
from stele.query.bind.scope import Scope
from stele.query.bind.statement import bind
from stele.query.errors import QueryError
from stele.query.execute.run import Evaluate, Row, Run, RunContext
from stele.query.plan.changes import Change, ChangeCompiler, Changes
from stele.query.plan.explain import Reading, Steps
from stele.query.plan.past import Past, Snapshot, past_of, with_committed
from stele.query.plan.selection import Query, QueryPlanner, collected
from stele.query.syntax.parser import parse
from stele.query.syntax.schema import CreateTable, DropTable, Index, SchemaChange
from stele.query.syntax.tokens import is_permissive
from stele.query.syntax.tree import (
    Define,
    Delete,
    Explain,
    Insert,
    Node,
    PastTable,
    Pivot,
    Select,
    SetOperation,
    Update,
    sources_in,
)
from stele.query.values.answers import undeclared_decimals
from stele.query.values.model import Literals, Value, may_equal_key, written
from stele.query.values.static_types import ANY, Type
from stele.rules.declaration import Declaration
from stele.rules.initial_values import WithUnseen

Tables = Mapping[Any, Value]
"""The tables that a plan reads, keyed by name, or by a Snapshot, History or JournalRange for past data."""

PLAN_SIZE_BYTES_MIN = 24 << 10
_PLAN_SIZE_PER_TREE_BYTE = 4
"""A plan's closures grow with its tree, and may hold converted copies of its constants."""


class CompoundChange(Protocol):
    """Several changes of tables and indexes that one statement makes."""

    @property
    def steps(self) -> Sequence[object]: ...


@dataclass(frozen=True, slots=True)
class Plan:
    """A compiled statement, which can be run repeatedly."""

    parameters: int
    evaluate: Evaluate
    query: Query | None = None
    """The planned query; None if the statement is a bare expression or a write."""

    past_tables: Mapping[str, Callable[[Row], Past]] = field(default_factory=dict)
    """Maps the internal name of each AS OF, history() or similar FROM item to a function.

    At run time, the function returns the table and the point or range of history to read.
    """

    changes: Changes | None = None
    schema_change: SchemaChange | CompoundChange | None = None
    readings: Sequence[Reading] = ()
    """How the plan reads tables."""

    collection_tables: frozenset[str] = frozenset()
    """The tables named in FROM, or elsewhere as a collection."""

    key_parameters: Mapping[int, bool] = field(default_factory=dict)
    """The parameters that are compared with the key of a document; True for a list of keys."""

    is_explained: bool = False
    """Whether the statement is an EXPLAIN, for which parameter values may be omitted."""

    tree: Node | None = None
    """The syntax tree before binding; None for EXPLAIN."""

    from_tables: frozenset[str] = frozenset()
    """The plan's names for all tables in FROM, including AS OF and history() sources."""

    row_type: Type = field(default_factory=lambda: ANY)
    parameter_types: tuple[Type, ...] = ()
    mistakes: Mistakes | None = None
    ignored: CreateTable | None = None
    """A CREATE TABLE IF NOT EXISTS whose table exists."""

    @property
    def size_bytes(self) -> int:
        """An estimate of the plan's memory, with its folded constants and without the tables' schemas."""
        return PLAN_SIZE_BYTES_MIN + _PLAN_SIZE_PER_TREE_BYTE * size_of(self.tree, self.schema_change)

    def sources(self, parameters: Sequence[Value], context: RunContext) -> tuple[Past, ...]:
        """The tables, current or historical, on which the result of a finished execution depends.

        Includes tables in which a lookup found no document. `context` is that execution's context.
        """
        row, past = (Run({}, parameters, context),), self.past_tables
        names = self.from_tables | context.whole_tables
        return tuple([past[name](row) if name in past else Snapshot(name) for name in names])

    def check_parameters(self, count: int) -> None:
        """Raise QueryError unless the statement takes `count` parameters."""
        if count != self.parameters and not (self.is_explained and count == 0):
            raise QueryError(f"the statement has {plural(self.parameters, 'parameter')}, but got {count}")

    def check_keys(self, parameters: Sequence[Value]) -> None:
        """Raise QueryError if a key is compared with a value that is not text."""
        for index, is_list in sorted(self.key_parameters.items()):
            given = parameters[index]
            for each in given if is_list and isinstance(given, list) else (given,):
                if not may_equal_key(each):
                    text = written(each)
                    raise QueryError(
                        f'parameter {index + 1} is compared with a key, and keys are text: pass "{text}" in '
                        f"quotes instead of {text}; in a shell, write '\"{text}\"'"
                    )

    def run(self, tables: Tables, parameters: Sequence[Value] = ()) -> Value:
        """Run the plan and return the whole answer. Raises EvaluationFailed."""
        return self.evaluate(self._begin(tables, parameters))

    def rows(
        self, tables: Tables, parameters: Sequence[Value] = (), context: RunContext | None = None
    ) -> Iterable[Value]:
        """Run the plan and yield its rows; an expression has one.

        Raises EvaluationFailed at any time.
        """
        row = self._begin(tables, parameters, context)
        return [self.evaluate(row)] if self.query is None else self.query.values(row)

    def changed(
        self, tables: Tables, parameters: Sequence[Value] = (), context: RunContext | None = None
    ) -> Iterator[Change]:
        """Run the plan and yield the changed documents; none for a query.

        Raises EvaluationFailed at any time, so write nothing before all of them have arrived.
        """
        return iter(()) if self.changes is None else self.changes(self._begin(tables, parameters, context))

    def _begin(self, tables: Tables, parameters: Sequence[Value], context: RunContext | None = None) -> Row:
        self.check_keys(parameters)
        context = context or RunContext()
        if self.mistakes is not None:
            self.mistakes.report(parameters, context.warn)
        past = {
            name: tables[past((Run({}, parameters, context),))] for name, past in self.past_tables.items()
        }
        return (Run({**tables, **past} if past else tables, parameters, context),)


def plan(
    text: str,
    tables: Iterable[str],
    writable: Iterable[str] | None = None,
    indexes: Mapping[str, Sequence[Index]] | None = None,
    literals: Literals | None = None,
    *,
    dropped: Iterable[str] = (),
    strict: bool = False,
    permissive: bool = False,
    declarations: Mapping[str, Declaration | None] | None = None,
    is_draft: bool = False,
    uses_v1_rules: bool = False,
    rewrites: frozenset[Rewrite] = REWRITES,
) -> Plan:
    """Compile a statement. Raises QueryInvalid.

    The statement may read only `tables`, and change only `writable` (default: all). `dropped` tables can be
    read as of the past. `literals` defines how literals are read (default: as JSON). With `strict`, a missing
    field is an error. `permissive` has the effect of the hint in the text. `uses_v1_rules` and `rewrites` are
    as in Dialect.

    `indexes` and `declarations` (schemas) are keyed by table name. Historical schemas use the names that
    `past_sources` returns. Set `is_draft` if the schemas are not known yet; such a plan cannot run.
    """
    tree, parameters, past_tables = parse(text, literals)
    scope = Scope(tuple(tables))
    statement = tree.statement if isinstance(tree, Explain) else tree
    writes = isinstance(statement, (Insert, Update, Delete))
    rules = partial(Dialect.of, literals, strict=strict, permissive=permissive or is_permissive(text))
    dialect = rules(writes=writes, uses_v1_rules=uses_v1_rules, rewrites=rewrites)
    declared = _declared(statement, scope, past_tables, declarations or {})
    unreadable = frozenset(writable or ()).difference(scope.tables)
    with_unseen = frozenset(
        name for name, each in {**(declarations or {}), **declared}.items() if isinstance(each, WithUnseen)
    )
    binder = Binder(text, dialect, unreadable, declared, is_draft=is_draft, tables_with_unseen=with_unseen)
    steps = Steps()
    reader = Binder(text, rules(), binder.unreadable)
    past = _past(past_tables, reader, steps, scope, dropped)
    binder.collection_tables |= reader.collection_tables
    bound = bind(statement, binder, Scope((*scope.tables, *past)), past_tables)
    planner = QueryPlanner(binder, steps, with_committed(indexes or {}, past_tables, scope), past_tables)
    made = _plan(bound.tree, parameters, planner, scope, past, writable)
    if made.changes is not None and declared and dialect.stores_as_texts:
        made = replace(made, changes=_warning_of_texts(made.changes, declarations or {}))
    if not isinstance(tree, Explain):
        return replace(
            made,
            past_tables=past,
            readings=steps.readings,
            collection_tables=frozenset(binder.collection_tables),
            key_parameters=binder.key_parameters,
            tree=tree,
            from_tables=frozenset(planner.sources.used_tables),
            row_type=bound.rows,
            parameter_types=tuple([bound.parameters.get(each, ANY) for each in range(parameters)]),
            mistakes=binder.mistakes,
        )
    rows = steps.rows()
    return Plan(parameters, lambda row: rows, Query(lambda row: rows, True), is_explained=True)


def past_sources(
    text: str, tables: Iterable[str], literals: Literals | None = None, *, dropped: Iterable[str] = ()
) -> Mapping[str, Callable[[Row], Past]]:
    """Find a statement's AS OF, history() and similar FROM items, whose schemas `plan` needs.

    Maps each item's internal name to a function that returns the table and time to read. Raises QueryInvalid.
    """
    reader = Binder(text, Dialect.of(literals, permissive=is_permissive(text)))
    return _past(parse(text, literals).past_tables, reader, Steps(), Scope(tuple(tables)), dropped)


def _past(
    past_tables: Mapping[str, PastTable], reader: Binder, steps: Steps, scope: Scope, dropped: Iterable[str]
) -> dict[str, Callable[[Row], Past]]:
    """Compile AS OF, history() and similar sources. Their arguments use read-only rules, even in a write."""
    return {
        name: past_of(each, QueryPlanner(reader, steps, {}, {}).compiler, scope, dropped)
        for name, each in past_tables.items()
    }


def _declared(
    tree: Node, scope: Scope, past_tables: Mapping[str, PastTable], given: Mapping[str, Declaration | None]
) -> dict[str, Declaration]:
    """The declarations of the tables that a statement uses. Past tables have separate entries."""
    if not given:
        return {}
    names = [each.expression for each in sources_in(tree)]
    named = {scope.table(scope.unscoped(each)) for each in names}
    named.add(scope.table(tree.table) if isinstance(tree, Insert) else None)
    found = {table: each for table, each in given.items() if table in named or table in past_tables}
    if isinstance(tree, Insert):  # A writer who cannot read the table needs its primary key, too.
        found |= {
            name: each
            for name, each in given.items()
            if each and each.primary_key and tree.table.matches(name)
        }
    for name, past in past_tables.items():
        if past.is_committed and not past.moments:
            found[name] = given.get(scope.table(past.table) or "")
    return {table: each for table, each in found.items() if each is not None}


def _plan(
    tree: Node,
    parameters: int,
    planner: QueryPlanner,
    scope: Scope,
    past: Iterable[str],
    writable: Iterable[str] | None,
) -> Plan:
    changes = ChangeCompiler(planner.sources, scope.tables if writable is None else writable)
    scope = Scope((*scope.tables, *past))
    if isinstance(tree, Define):
        change = tree.change
        if isinstance(change, (CreateTable, DropTable)) and change.is_optional:
            # Tables whose names differ only in case are different ones.
            if isinstance(change, CreateTable):
                is_done = change.table in scope.tables
            else:
                is_done = tree.table is None or scope.table(tree.table) is None
            if is_done:
                ignored = change if isinstance(change, CreateTable) else None
                return Plan(parameters, lambda row: [], Query(lambda row: [], False), ignored=ignored)
        if tree.table is not None:
            change = structs.replace(change, table=changes.target(tree.table, scope))
        return Plan(parameters, _changing, schema_change=change)
    if isinstance(tree, (Insert, Update, Delete)):
        return Plan(parameters, _changing, changes=changes.compile(tree, scope))
    is_object = isinstance(tree, Select) and isinstance(tree.columns, Pivot)
    if is_object or not isinstance(tree, (Select, SetOperation)):
        return Plan(parameters, planner.compiler.collection(tree, scope))
    query = planner.statement(tree, scope)
    return Plan(parameters, collected(query), query)


def _warning_of_texts(changes: Changes, declarations: Mapping[str, Declaration | None]) -> Changes:
    """Wrap `changes` to warn when a decimal is written to an undeclared field, and so stored as text."""

    def changed(row: Row) -> Iterator[Change]:
        for each in changes(row):
            declaration = declarations.get(each.table)
            for path in undeclared_decimals(each.document, () if declaration is None else declaration.fields):
                row[0].context.warn(
                    f"field {path} of table {each.table!r} is not declared, so a decimal is stored in it as "
                    "a text: declare it as DECIMAL, or write CAST(… AS FLOAT) for a number"
                )
            yield each

    return changed


def _changing(row: Row) -> Value:
    raise TypeError("the statement has no answer of its own: it changes documents, tables or indexes")
