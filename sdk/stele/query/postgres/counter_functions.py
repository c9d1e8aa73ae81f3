"""nextval, setval, currval, lastval and pg_get_serial_sequence, on the counters of identity columns.

An argument can be a parameter or a column, so a name is resolved when the function runs.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from stele.query.execute.counter_use import ANY_COUNTER, counter_name
from stele.query.execute.run import RunContext
from stele.query.postgres import syntax
from stele.query.postgres.advice import SEQUENCES
from stele.query.postgres.casts import coerce
from stele.query.postgres.identity import check_asked_apart, next_numbers, sequence_name
from stele.query.postgres.names import is_qualified_name, name_parts
from stele.query.postgres.quoting import quote_ident
from stele.query.postgres.relations import Tables, relations_named
from stele.query.postgres.signatures import chosen, signature
from stele.query.postgres.sqlstates import Failed, Invalid
from stele.query.postgres.tokens import CHANGING_COUNTERS
from stele.query.postgres.types import Typed
from stele.query.syntax.schema import Table
from stele.query.syntax.tree import Call, Literal_
from stele.query.values.model import Value
from stele.query.values.routines import Routine
from stele.rules.field_notes import Identity
from stele.rules.labels import columns_by_label, table_labelled


class _Counter(NamedTuple):
    name: str
    table: Table
    column: str
    identity: Identity

    @property
    def key(self) -> str:
        return counter_name(self.table.name, self.column)


def _relation(text: str) -> str:
    """The name of a relation that is given as a text, such as `public."Orders"`."""
    if not is_qualified_name(text):
        raise Failed("42602", "invalid name syntax")
    *schema, name = name_parts(text)
    if schema not in ([], ["public"]):
        raise Failed("3F000", f'schema "{".".join(schema)}" does not exist')
    return name


def _counter(tables: Tables, text: str, *, changes: bool) -> _Counter:
    name = _relation(text)
    if not (named := relations_named(tables, name)):
        raise Failed("42P01", f'relation "{name}" does not exist: {SEQUENCES}')
    found = [
        _Counter(name, each.table, each.name, identity)
        for each in named
        if each.kind == "sequence" and each.table.declaration
        for field in each.table.declaration.fields
        if field.name == each.name and (identity := field.notes.identity)
    ]
    if not found:
        raise Failed("42809", f'"{name}" is not a sequence')
    if len(found) > 1:
        raise Failed("42P09", f'several columns have the sequence "{name}": use ALTER COLUMN with RESTART')
    if changes and not found[0].table.may_write:
        raise Failed("42501", f"permission denied for sequence {name}")
    return found[0]


def _next(tables: Tables, context: RunContext, name: str) -> int:
    counter = _counter(tables, name, changes=True)
    return next_numbers(counter.table.name, counter.column, 1, context)[0]


def _set(tables: Tables, context: RunContext, name: str, number: int, is_called: bool = True) -> int:
    counter = _counter(tables, name, changes=True)
    _, _, step, least, most = counter.identity
    if not least <= number <= most:
        bounds = f'sequence "{counter.name}" ({least}..{most})'
        raise Failed("22003", f"setval: value {number} is out of bounds for {bounds}")
    context.skip_numbers(counter.table.name, counter.column, number + step * is_called)
    if is_called:
        context.counted.current[counter.key] = str(number)
    return number


def _current(tables: Tables, context: RunContext, name: str) -> int:
    counter = _counter(tables, name, changes=False)
    return _asked(context, counter.key, counter.key, f'currval of sequence "{counter.name}"')


def _last(tables: Tables, context: RunContext) -> int:
    return _asked(context, ANY_COUNTER, context.counted.last, "lastval")


def _asked(context: RunContext, asked: str, key: str, what: str) -> int:
    use = context.counted
    use.asked.add(asked)
    check_asked_apart(use)
    if (number := use.current.get(key) or use.earlier.get(key)) is None:
        raise Failed("55000", f"{what} is not yet defined in this session")
    return int(number)


def _serial_sequence(tables: Tables, context: RunContext, text: str, column: str) -> str | None:
    if (table := table_labelled(tables.values(), name := _relation(text))) is None:
        raise Failed("42P01", f'relation "{name}" does not exist')
    if (field := columns_by_label(table.declaration, table.sql).get(column)) is None:
        raise Failed("42703", f'column "{column}" of relation "{name}" does not exist')
    sequence = sequence_name(table.name, field.name, table.sql)
    return None if field.notes.identity is None else f"public.{quote_ident(sequence)}"


FUNCTIONS: dict[str, tuple[Callable[..., Value], list[str]]] = {
    "nextval": (_next, ["text -> int8"]),
    "setval": (_set, ["text int8 -> int8", "text int8 bool -> int8"]),
    "currval": (_current, ["text -> int8"]),
    "lastval": (_last, ["-> int8"]),
    "pg_get_serial_sequence": (_serial_sequence, ["text text -> text"]),
}
"""The computation and the signatures of each function."""


def as_text(argument: syntax.Node) -> syntax.Node:
    """Replace a cast to regclass, which the dialect lacks, by a cast to text."""
    if isinstance(argument, syntax.Cast) and argument.type == syntax.TypeName("regclass"):
        return syntax.Cast(as_text(argument.operand), syntax.TypeName("text"), at=argument.at)
    return argument


def call(tables: Tables, name: str, arguments: Sequence[Typed], at: int) -> Typed:
    """Resolve a call of one of FUNCTIONS. Raises Invalid."""
    compute, texts = FUNCTIONS[name]
    found = chosen(name, [signature(each, None) for each in texts], arguments, at)
    nodes = tuple([each.node for each in map(coerce, arguments, found.parameters)])
    if name.endswith("val") and nodes and isinstance(nodes[0], Literal_) and nodes[0].value is not None:
        try:  # As in PostgreSQL, a wrong name is an error even if no row calls the function.
            _counter(tables, nodes[0].value, changes=name in CHANGING_COUNTERS)
        except Failed as error:
            raise Invalid(error.sqlstate, str(error), at) from None
    routine = Routine(name, partial(_unless_null, partial(compute, tables)), "context")
    return Typed(Call.of(routine, nodes, at=at), found.result)


def _unless_null(compute: partial[Value], context: RunContext, *values: Value) -> Value:
    return None if any(each is None for each in values) else compute(context, *values)
