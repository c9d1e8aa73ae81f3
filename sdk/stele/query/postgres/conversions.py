"""The UPDATE that converts rows for ALTER COLUMN … TYPE: it reads the old types, and writes the new ones."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from stele.query.execute.run import Row
from stele.query.plan.changes import Change, CheckedUpdate
from stele.query.postgres import casts, syntax
from stele.query.postgres.columns import assigned
from stele.query.postgres.constraints import Constraints, Valid
from stele.query.postgres.queries import QueryAnalyzer
from stele.query.postgres.scopes import Relation, Scope, exact, read
from stele.query.postgres.sqlstates import NOT_SUPPORTED, Failed
from stele.query.postgres.type_changes import columns_in, is_stored_alike
from stele.query.postgres.write_parser import Insert, Update
from stele.query.syntax import tree
from stele.query.values.model import MISSING, Value
from stele.query.values.routines import Routine
from stele.rules.keys import document_key

_KEYS_STAY = (
    "the conversion would give rows other primary keys, and keys never change: create a table with the new "
    "type, and copy the rows with INSERT … SELECT"
)


def conversion(analyzer: QueryAnalyzer, node: Insert | Update) -> Relation | None:
    """Translate the UPDATE that converts a table, and skips rows that stay the same. None for others."""
    table = next((each for each in analyzer.schemas.values() if each.converted), None)
    if table is None or (converted := table.converted) is None or isinstance(node, Insert):
        return None
    source, names = analyzer.table(table.entry, node.at, None)
    scope, before, after = Scope().nested(names), columns_in(table.entry), columns_in(converted)
    columns: dict[str, bool] = {}
    values: list[tree.Node] = []
    for name, expression in node.assignments:
        field, own = after[name.text], syntax.ColumnName(None, name.text)
        columns[field.name] = is_stored_alike(before[name.text], field)
        values.append(casts.stored(analyzer.expression(own, scope)))
        values.append(casts.stored(assigned(analyzer.expression(expression or own, scope), field)))
    whole: Any = read(source)
    routine = Routine(f"convert {', '.join(columns)}", partial(_converted, [*columns.items()]), "all")
    edit = tree.Assign(whole, tree.Call.of(routine, (whole, *values)), at=node.at)
    constraints = Constraints(replace(table, entry=converted), analyzer.schemas.values())

    def check(changes: Iterable[Change], row: Row) -> Iterator[Change]:
        changed = (_with_valid(constraints, each) for each in changes if each.document)
        return constraints.checked_further(changed, row, columns)

    related = tuple(map(exact, constraints.related))
    return Relation(CheckedUpdate(source, (edit,), None, check=check, related=related, at=node.at), ())


def _converted(columns: Sequence[tuple[str, bool]], document: Value, *values: Value) -> Value:
    """The new document; empty if the stored one can stay. `values` are each column's old and new value."""
    known = [None if each is MISSING else each for each in values]
    changed = {
        name: new
        for (name, is_alike), old, new in zip(columns, known[::2], known[1::2], strict=True)
        if repr(old) != repr(new) or not (is_alike or new is None)  # Unlike ==, repr tells 1.0 from 1.00.
    }
    return changed and document | changed


def _with_valid(constraints: Constraints, change: Change) -> tuple[Change, Valid]:
    valid = constraints.valid(change.document)
    if document_key(constraints.table.declaration, valid.stored) not in (None, change.key):
        raise Failed(NOT_SUPPORTED, _KEYS_STAY)
    return change, valid
