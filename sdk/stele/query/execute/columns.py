"""Compile the columns of a query: the value that it yields for each row."""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
from functools import partial

from stele.query.bind import checks
from stele.query.bind.binder import Role
from stele.query.bind.scope import Scope, with_fields
from stele.query.errors import EvaluationFailed
from stele.query.execute.compiler import Compiler
from stele.query.execute.run import Evaluate, Row
from stele.query.syntax.tree import (
    Column,
    Each,
    Field,
    Index,
    Literal_,
    Name,
    Node,
    OnlyValue,
    Path,
    Pivot,
    Star,
    column_names,
)
from stele.query.values.ion_types import ION, of_fields
from stele.query.values.model import MISSING, Exact, Fields, Value, object_of, plain


def output(
    compiler: Compiler, columns: tuple[Column, ...] | Star | OnlyValue | Pivot, scope: Scope
) -> Evaluate:
    match columns:
        case Star():
            return _all_variables(compiler, scope, columns)
        case OnlyValue():
            return compiler.compile(columns.expression, scope, Role.ELEMENT)
        case Pivot():
            name, value = [compiler.compile(each, scope) for each in (columns.name, columns.value)]
            return lambda row: (name(row), value(row))
        case _:
            return _columns(compiler, columns, scope)


def excluding(compiler: Compiler, paths: Sequence[Path], value: Evaluate, scope: Scope) -> Evaluate:
    """Compile EXCLUDE: wrap `value` to evaluate on a copy of the row from which `paths` are removed."""
    parts: list[tuple[int, Path]] = []
    for each in paths:
        variable = scope.variable(each.root)
        if variable is None:
            raise compiler.binder.wrong(
                "EXCLUDE takes paths that begin with a variable of FROM, as in t.a", each
            )
        parts.append((variable.slot, each))

    def excluded(row: Row) -> Value:
        seen = [*row]
        for slot, path in parts:
            seen[slot] = without(seen[slot], path.steps)
        return value(tuple(seen))

    return excluded


def _all_variables(compiler: Compiler, scope: Scope, star: Node) -> Evaluate:
    """Compile `SELECT *`: documents expand to their fields; other variables become one column each."""
    parts = [(each.name, each.slot, each.has_fields) for each in scope.levels[0] if each.is_in_star]
    if len(parts) == 1 and parts[0][2]:
        slot = parts[0][1]
        if compiler.dialect.has_exact_values:
            return lambda row: value if type(plain(value := row[slot])) is dict else _spread(value, 1)
        return lambda row: value if type(value := row[slot]) is dict else _spread(value, 1)

    keys = {each.name for each in scope.levels[0] if each.is_key}
    merged = _repeated if compiler.dialect.keeps_repeated_fields else partial(_merged, keys=keys)

    def joined(row: Row) -> Value:
        return merged(
            _spread(row[slot], number) if spread else object_of([(name, row[slot])])
            for number, (name, slot, spread) in enumerate(parts, start=1)
        )

    return compiler.located(joined, star, scope)


def _columns(compiler: Compiler, columns: tuple[Column, ...], scope: Scope) -> Evaluate:
    made: list[tuple[str | int, Evaluate]] = []
    fields: dict[str, Node] = {}
    keys: set[str] = set()
    for number, (column, name) in enumerate(zip(columns, column_names(columns), strict=True), start=1):
        if column.spread and isinstance(column.expression, Name):
            checks.check_prefix(compiler.binder, column.expression, "*", scope)
        value = compiler.compile(column.expression, scope, Role.PREFIX if column.spread else Role.COLUMN)
        if name is None:
            made.append((number, value))
            continue
        field = _without_prefix(column.expression, scope)
        if name in fields:
            if field == fields[name]:
                continue
            raise compiler.binder.wrong(
                f"two columns are named {name!r}: give one another name with AS", column
            )
        fields[name] = field
        made.append((name, value))
        if scope.is_key(column.expression):
            keys.add(name)
    if any(isinstance(name, int) for name, _ in made):
        merged = _repeated if compiler.dialect.keeps_repeated_fields else partial(_merged, keys=keys)
        return lambda row: merged(
            _spread(value(row), name) if isinstance(name, int) else object_of([(name, value(row))])
            for name, value in made
        )
    return lambda row: {name: found for name, value in made if (found := value(row)) is not MISSING}


def _without_prefix(node: Node, scope: Scope) -> Node:
    """Simplify `x.z` to `z` if an unqualified `z` could only be a field of `x`."""
    match node:
        case Path(root, (Field(name), *steps)) if scope.variable(name) is None:
            if with_fields(scope.levels[0]) == (scope.variable(root),):
                return Path(name, tuple(steps)) if steps else name
    return node


def _spread(value: Value, number: int) -> dict[str, Value]:
    """Expand `value.*` to columns: an object's fields, or one column `_<number>` for any other value."""
    if type(value) is dict:
        return value
    return {} if value is MISSING else {f"_{number}": value}


def _repeated(parts: Iterable[dict[str, Value]]) -> Value:
    """Merge objects into an Ion struct, keeping repeated field names."""
    fields = [field for part in parts for field in part.items()]
    merged = dict(fields)
    return merged if len(merged) == len(fields) else Exact(merged, Fields(fields))


def _merged(parts: Iterable[dict[str, Value]], keys: Container[str]) -> dict[str, Value]:
    """Merge objects. Raises EvaluationFailed for a repeated name, because one value would be lost.

    A name in `keys`, the document key columns, may repeat if both values have the same text. Many documents
    repeat their key in a field of that name, possibly as a number.
    """
    merged: dict[str, Value] = {}
    for part in parts:
        if ION in part and ION in merged:
            types = of_fields(merged) | of_fields(part)
            del merged[ION]
            part = {**part, ION: types}
        for name in sorted(merged.keys() & part.keys()):
            if name not in keys:
                raise EvaluationFailed(
                    f"two columns of * are named {name!r}: name the columns, and one of these with AS"
                )
            if str(merged[name]) != str(part[name]):
                raise EvaluationFailed(
                    f"a document has a field {name!r} that differs from its key: give the key another name, "
                    "as in BY key, or leave it out with SELECT t.*"
                )
            if type(merged[name]) is str:
                part = {**part, name: merged[name]}  # The key itself, not the number.
        merged |= part
    return merged


def without(value: Value, steps: Sequence[Node]) -> Value:
    """A copy of a value without the parts at this path. Values that do not have it stay the same."""
    step, *rest = steps
    whole = plain(value)
    if type(whole) is dict:
        parts = [(name, each, _names(step, name)) for name, each in whole.items()]
        if not any(is_meant for *_, is_meant in parts):
            return value
        return {
            name: without(each, rest) if is_meant else each
            for name, each, is_meant in parts
            if rest or not is_meant
        }
    if isinstance(whole, list):
        elements = [(each, _is_at(step, place)) for place, each in enumerate(whole)]
        return type(whole)(
            without(each, rest) if is_meant else each for each, is_meant in elements if rest or not is_meant
        )
    return value


def _names(step: Node, name: str) -> bool:
    """Whether a step of the path leads to the field with this name."""
    match step:
        case Field(name=wanted):
            return wanted.matches(name)
        case Index(key=Literal_(value=wanted)):
            return bool(plain(wanted) == name)
    return isinstance(step, Each) and step.of_object


def _is_at(step: Node, place: int) -> bool:
    """Whether a path step, such as `[2]` or `[*]`, selects the array element at index `place`."""
    if isinstance(step, Index) and isinstance(step.key, Literal_):
        return type(step.key.value) is int and step.key.value == place
    return isinstance(step, Each) and not step.of_object
