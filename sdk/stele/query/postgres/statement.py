"""Plan a statement in PostgreSQL's dialect: the entry point of the package.

Parameters and the values of rows are texts in PostgreSQL's format, or None.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, fields, replace
from functools import partial
from typing import NamedTuple, cast

from stele.query.bind.binder import Binder
from stele.query.bind.dialect import POSTGRES, REWRITES, Rewrite
from stele.query.bind.scope import Scope as EngineScope
from stele.query.execute.run import Row, Run, RunContext
from stele.query.plan.changes import Change, ChangeCompiler
from stele.query.plan.explain import Steps
from stele.query.plan.past import Past, past_of, with_committed
from stele.query.plan.selection import Query, QueryPlanner, collected
from stele.query.plan.statement import Plan, Tables
from stele.query.postgres import enums, interval_styles, syntax, text_forms, volatile, zones
from stele.query.postgres.compiler import TypedCompiler
from stele.query.postgres.conversions import conversion
from stele.query.postgres.definitions import definition
from stele.query.postgres.key_commands import key_command
from stele.query.postgres.locks import note_locks
from stele.query.postgres.long_names import with_names_cut
from stele.query.postgres.queries import QueryAnalyzer
from stele.query.postgres.relations import all_names
from stele.query.postgres.scopes import Column, Lock, Scope, column_key
from stele.query.postgres.sqlstates import Failed
from stele.query.postgres.tokens import calls
from stele.query.postgres.types import UNKNOWN
from stele.query.postgres.write_parser import Insert, Update, WriteParser
from stele.query.postgres.writes import write
from stele.query.syntax import tree
from stele.query.syntax.schema import Index, Table
from stele.query.values.model import Value
from stele.query.values.names import words
from stele.rules.sql import NO_SQL
from stele.rules.table import TableEntry

Texts = Sequence[str | None]
_Readers = Sequence[Callable[[str], Value]]

_DEFINING = ("CREATE", "ALTER", "DROP", "TRUNCATE", "SET", "COMMENT", "DO")
_OTHER_COMMANDS = words(
    "ABORT ANALYZE BEGIN CALL CHECKPOINT CLOSE CLUSTER COMMIT COPY DEALLOCATE DECLARE DISCARD END "
    "EXECUTE FETCH GRANT IMPORT LISTEN LOAD LOCK MERGE MOVE NOTIFY PREPARE REASSIGN REFRESH REINDEX "
    "RELEASE RESET REVOKE ROLLBACK SAVEPOINT SECURITY SHOW START UNLISTEN VACUUM"
)


class ResultColumn(NamedTuple):
    """A column of a statement's result.

    `type` is a name in pg_type, and `modifier` as in pg_attribute.
    """

    name: str
    type: str
    modifier: int


@dataclass(frozen=True, slots=True)
class PostgresPlan(Plan):
    command: str = "SELECT"
    parameter_names: tuple[str, ...] = ()
    """The names of the parameters' types."""

    columns: tuple[ResultColumn, ...] = ()
    readers: _Readers = ()
    texts: Callable[[Value], Texts] = lambda row: []
    """Converts a row of the engine to PostgreSQL's text format."""

    moments: tuple[tree.Node, ...] = ()
    """The time and block arguments of AS OF, history() and changes()."""

    locks: tuple[Lock, ...] = ()
    """The locks on each row of the result."""

    def check_parameters(self, count: int) -> None:
        _check_count(self.readers, count)

    def rows(
        self, tables: Tables, parameters: Texts = (), context: RunContext | None = None
    ) -> Iterable[Texts]:
        rows = Plan.rows(self, tables, parameters, context)
        return map(partial(self._locked, context) if self.locks and context else self.texts, rows)

    def _locked(self, context: RunContext, row: Value) -> Texts:
        note_locks(self.locks, context, row)
        return self.texts(row)

    def changed(
        self, tables: Tables, parameters: Texts = (), context: RunContext | None = None
    ) -> Iterator[Change]:
        for each in Plan.changed(self, tables, parameters, context):
            yield each._replace(returned=tuple(map(self.texts, each.returned)))

    def _begin(self, tables: Tables, parameters: Texts, context: RunContext | None = None) -> Row:
        values = _values(self.readers, parameters)
        (run,) = Plan._begin(self, tables, parameters, context)
        run.parameters = values
        return (run,)


def plan(
    text: str,
    tables: Sequence[Table],
    *,
    parameter_types: Sequence[str | None] = (),
    time_zone: str = "UTC",
    interval_style: str = "postgres",
    former: Mapping[str, TableEntry | None] | None = None,
    rewrites: frozenset[Rewrite] = REWRITES,
) -> PostgresPlan:
    """Plan a statement in PostgreSQL's dialect.

    A None in `parameter_types` is inferred. `former` has the entries of the `past_sources`.
    """
    known = _knowing_enums(tables, former or {})
    with zones.planning_in(time_zone), interval_styles.planning_in(interval_style), known:
        analyzer = QueryAnalyzer(text, parameter_types, tables, former or {})
        return _plan(analyzer, {each.name: each.readable_indexes for each in tables}, rewrites)


def _knowing_enums(
    tables: Sequence[Table], former: Mapping[str, TableEntry | None]
) -> AbstractContextManager[None]:
    """Resolve the names of enums. Those of past tables hide today's, so that AS OF keeps its answer."""
    present = enums.enums_in([each.sql for each in tables if not each.is_dropped])
    others = [*[each.converted for each in tables], *former.values()]
    return enums.knowing(present + enums.enums_in([each.sql or NO_SQL for each in others if each]))


def _plan(
    analyzer: QueryAnalyzer, indexes: Mapping[str, Sequence[Index]], rewrites: frozenset[Rewrite]
) -> PostgresPlan:
    text, tables, writable = analyzer.text, analyzer.tables, analyzer.writable
    parser = _parser(text)
    parser.tokens = with_names_cut(parser.tokens, partial(all_names, analyzer.schemas.values()))
    if parser.next_is(*_DEFINING):
        steps, tag = key_command(parser, analyzer.schemas) or definition(
            text, analyzer.schemas.values(), analyzer.declarations
        )
        made = PostgresPlan(0, _no_rows, schema_change=steps, command=tag)
        return _described(made, (), analyzer, _planner(analyzer, {}))
    is_explained = parser.next_is("EXPLAIN")
    query = _statement(parser)
    if calls(text, volatile.NAMES):
        volatile.check_calls(query, [*nodes_of(query)])
    if not isinstance(query, syntax.Query):
        node, columns = conversion(analyzer, query) or write(analyzer, query)
        planner = _planner(analyzer, indexes, rewrites)
        changes = ChangeCompiler(planner.sources, writable).compile(
            cast("tree.Insert | tree.Update | tree.Delete", node),
            EngineScope((*tables, *analyzer.past_tables)),
        )
        made = PostgresPlan(0, _no_rows, changes=changes, tree=node, command=query.command)
    else:
        (node, columns), locks = analyzer.query_with_keys(query, Scope())
        planner = _planner(analyzer, indexes, rewrites)
        found = planner.statement(
            cast("tree.Select | tree.SetOperation", node), EngineScope((*tables, *analyzer.past_tables))
        )
        made = PostgresPlan(0, collected(found), found, tree=node, locks=tuple(locks))
    made = _described(made, columns, analyzer, planner)
    return _explained(made, planner.steps) if is_explained else made


def past_sources(
    text: str,
    tables: Iterable[Table],
    *,
    parameter_types: Sequence[str | None] = (),
    time_zone: str = "UTC",
) -> Mapping[str, Callable[[Row], Past]]:
    """Find the historical table states that a statement reads. Raises QueryInvalid.

    Maps each state's name to a function that resolves it from the parameters. `plan` needs their schemas.
    """
    parser = _parser(text)
    if not parser.next_is(*_DEFINING):
        _statement(parser)
    readable = [each for each in tables if each.may_read]
    # The types of the past are still unknown, and no moment has one.
    types = [None if enums.oid_of(each or "") else each for each in parameter_types]
    analyzer = QueryAnalyzer(text, types, readable, None)
    with zones.planning_in(time_zone):
        for each in parser.past_tables.values():
            analyzer.note_past(each)
        return _past(analyzer)


def parse(text: str) -> syntax.Query | Insert | Update:
    """The syntax of a query, INSERT, UPDATE or DELETE. Raises QueryInvalid."""
    return _statement(_parser(text))


def reads_table(node: object) -> bool:
    """Whether a statement, or a part of one, may read stored rows."""
    if isinstance(node, Insert) and not (node.on_conflict and node.on_conflict.assignments):
        node = node.named, node.rows, node.returning
    return any(isinstance(each, syntax.Table | syntax.PastTable) for each in nodes_of(node))


def locks_table(node: object) -> bool:
    """Whether a statement has FOR UPDATE or FOR SHARE of a table's rows."""
    parts = [*nodes_of(node)]
    named = {each.name for each in parts if isinstance(each, syntax.NamedQuery)}
    return any(
        isinstance(table, syntax.Table) and (table.is_qualified or table.name not in named)
        for query in parts
        if isinstance(query, syntax.Query) and query.locked and isinstance(query.body, syntax.Select)
        for table in nodes_of(query.body.sources)
    )


def nodes_of(node: object) -> Iterator[object]:
    """A node of the syntax, and everything within it."""
    rest = [node]
    while rest:
        yield (each := rest.pop())
        if isinstance(each, tuple):
            rest += each
        elif isinstance(each, syntax.Node):
            rest += [getattr(each, part.name) for part in fields(each)]


def _parser(text: str) -> WriteParser:
    parser = WriteParser(text)
    if parser.next_is(*_OTHER_COMMANDS):
        raise parser.unsupported(parser.token.word)
    return parser


def _statement(parser: WriteParser) -> syntax.Query | Insert | Update:
    if parser.take("EXPLAIN"):
        _skip_explain_options(parser)
    named = parser.with_clause()
    found = parser.write(named) if parser.next_is("INSERT", "UPDATE", "DELETE") else parser.query(named)
    parser.finish()
    return found


def _skip_explain_options(parser: WriteParser) -> None:
    """Skip the EXPLAIN options that do not affect the output here, and reject the others."""

    def option() -> None:
        if parser.take("ANALYZE", "ANALYSE", "BUFFERS", "TIMING", "WAL", "SUMMARY", "SETTINGS"):
            if not parser.take("FALSE", "OFF"):
                raise parser.unsupported("EXPLAIN with measurements")
        elif parser.take("FORMAT"):
            if not parser.take("TEXT"):
                raise parser.unsupported("EXPLAIN in another format than TEXT")
        else:
            parser.need("COSTS", "VERBOSE")
            parser.take("TRUE", "ON", "FALSE", "OFF")

    if parser.next_is("(") and not parser.next_is("(", "SELECT", "VALUES", "WITH", "TABLE", ahead=1):
        parser.enclosed(option)
    elif parser.next_is("ANALYZE", "ANALYSE", "VERBOSE"):
        option()
    if parser.next_is(*_DEFINING, *_OTHER_COMMANDS):
        raise parser.unsupported(f"EXPLAIN {parser.token.word}")


def _explained(planned: PostgresPlan, steps: Steps) -> PostgresPlan:
    """Build the plan of EXPLAIN, whose rows describe `planned` without running it."""
    lines: list[Value] = []
    for each in steps.rows():
        lines.append(each["step"])
        if "missing_index" in each:
            lines.append(f"  Missing index: {each['missing_index']}")
    lines = lines or ["Result"]
    return PostgresPlan(
        planned.parameters,
        lambda row: lines,
        Query(lambda row: lines, True),
        is_explained=True,
        command="EXPLAIN",
        parameter_names=planned.parameter_names,
        columns=(ResultColumn("QUERY PLAN", "text", -1),),
        readers=planned.readers,
        texts=lambda line: [line],
    )


def _no_rows(row: Row) -> Value:
    raise TypeError("the statement has no answer of its own: it changes documents, tables or indexes")


def _planner(
    analyzer: QueryAnalyzer,
    indexes: Mapping[str, Sequence[Index]],
    rewrites: frozenset[Rewrite] = frozenset(),
) -> QueryPlanner:
    declared = {name: each for name, each in analyzer.declarations.items() if each is not None}
    unreadable = frozenset(analyzer.writable).difference(analyzer.tables)
    past, scope = analyzer.past_tables, EngineScope(analyzer.tables)
    binder = Binder(analyzer.text, replace(POSTGRES, rewrites=rewrites), unreadable, declared)
    return QueryPlanner(
        binder, Steps(), with_committed(indexes, past, scope), past, compiler_type=TypedCompiler
    )


def _described(
    made: PostgresPlan, columns: Sequence[Column], analyzer: QueryAnalyzer, planner: QueryPlanner
) -> PostgresPlan:
    """The plan with its parameters, its columns, and the tables that it reads."""
    types = analyzer.parameter_types()
    writers = [(column_key(place), text_forms.writer(each.value.type)) for place, each in enumerate(columns)]
    return replace(
        made,
        parameters=len(types),
        parameter_names=tuple([each.name for each in types]),
        readers=[*map(text_forms.reader, types)],
        columns=tuple([ResultColumn(each.name, *each.value.type[:2]) for each in columns]),
        texts=lambda row: [write(row.get(key)) for key, write in writers],
        past_tables=_past(analyzer),
        moments=tuple([moment for each in analyzer.past_tables.values() for moment in each.moments]),
        readings=planner.steps.readings,
        collection_tables=frozenset(planner.binder.collection_tables),
        from_tables=frozenset(planner.sources.used_tables),
    )


def _past(analyzer: QueryAnalyzer) -> dict[str, Callable[[Row], Past]]:
    """Map each historical FROM item, such as AS OF, to a function that returns the table and time to read.

    The function first parses the statement's parameters, which arrive as text.
    """
    if not analyzer.past_tables:
        return {}
    compiler, scope = _planner(analyzer, {}).compiler, EngineScope(analyzer.tables)
    known = {index: text_forms.reader(each) for index, each in analyzer.parameters.items() if each != UNKNOWN}

    def past(source: Callable[[Row], Past], node: tree.PastTable, row: Row) -> Past:
        given = row[0].parameters
        if not given and any(tree.outermost(node.moments, tree.Parameter)):
            # A request to describe has no parameter values, so assume the current declaration.
            return past_of(replace(node, moments=()), compiler, scope, analyzer.dropped)(row)
        values = [each if each is None else known.get(index, str)(each) for index, each in enumerate(given)]
        return source((Run({}, values, row[0].context),))

    return {
        name: partial(past, past_of(each, compiler, scope, analyzer.dropped), each)
        for name, each in analyzer.past_tables.items()
    }


def _check_count(readers: _Readers, count: int) -> None:
    if count != len(readers):
        raise Failed("08P01", f"the statement requires {len(readers)} parameters, and got {count}")


def _values(readers: _Readers, texts: Texts) -> list[Value]:
    _check_count(readers, len(texts))
    return [None if text is None else read(text) for read, text in zip(readers, texts, strict=True)]
