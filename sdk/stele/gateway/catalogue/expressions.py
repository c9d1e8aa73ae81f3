"""Gives the expressions of a catalogue query PostgreSQL's types, and writes them in DuckDB's SQL.

DuckDB sees no name or function from the client: only what this package writes, and quoted constants.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from sqlglot import exp

from stele.gateway.catalogue.functions import AGGREGATES, RANKS, SIZES, aggregate, call
from stele.gateway.catalogue.messages import CatalogueError
from stele.gateway.catalogue.rows import Rows
from stele.gateway.catalogue.system_types import (
    INTEGERS,
    RECORD,
    REFERENCES,
    STRINGS,
    VECTORS,
    element_of,
    stored_as,
)
from stele.gateway.catalogue.values import (
    UNKNOWN,
    Value,
    as_character,
    common_type,
    converted,
    type_named,
    unsupported,
    untyped,
)
from stele.rules.declaration import folded

PARAMETERS_MAX = 65_535
_COMPARISONS: dict[type, str] = {
    exp.EQ: "=", exp.NEQ: "<>", exp.LT: "<", exp.LTE: "<=", exp.GT: ">", exp.GTE: ">=",
    exp.NullSafeEQ: "IS NOT DISTINCT FROM", exp.NullSafeNEQ: "IS DISTINCT FROM",
}  # fmt: skip
_ARITHMETIC: dict[type, str] = {
    exp.Add: "+", exp.Sub: "-", exp.Mul: "*", exp.Div: "//", exp.Mod: "%",
    exp.BitwiseAnd: "&", exp.BitwiseOr: "|",
}  # fmt: skip
_KEYWORD_FUNCTIONS: dict[type, str] = {
    exp.CurrentCatalog: "current_catalog", exp.CurrentRole: "current_role",
    exp.CurrentSchema: "current_schema", exp.CurrentUser: "current_user", exp.SessionUser: "session_user",
}  # fmt: skip


class Query(NamedTuple):
    """A translated query, whose columns are c0, c1 and so on. `columns` has their names and types."""

    sql: str
    columns: list[tuple[str, str]]


class Visible(NamedTuple):
    """A column in scope. If JOIN … USING has hidden it, only a qualified name finds it."""

    source: str
    name: str
    value: Value
    is_hidden: bool = False


@dataclass
class Names:
    """What one level of a query can refer to."""

    outer: Names | None = None
    columns: list[Visible] = field(default_factory=list)
    common_tables: dict[str, Query] = field(default_factory=dict)

    def nested(self) -> Names:
        return Names(self, [], dict(self.common_tables))

    def column(self, source: str, name: str) -> Value:
        found = [
            each.value
            for each in self.columns
            if each.name == name and (each.source == source if source else not each.is_hidden)
        ]
        if len(found) > 1:
            raise CatalogueError("42702", f'column reference "{name}" is ambiguous')
        if found:
            return found[0]
        match [each for each in self.columns if each.source == name and not source]:
            case [Visible(name="x", value=x), Visible(name="n", value=Value(type="int4") as n)]:
                # The whole row of _pg_expandarray, as in `(k).n`.
                pair = f"{{'x': {x.sql}, 'n': {n.sql}}}"
                return Value(
                    f"(CASE WHEN {x.sql} IS NOT NULL OR {n.sql} IS NOT NULL THEN {pair} END)", RECORD + x.type
                )
        if self.outer is None or any(each.source == source for each in self.columns):
            raise CatalogueError("42703", f'column "{name}" does not exist')
        return self.outer.column(source, name)


def name_of(node: exp.Expr | str | None) -> str:
    """An identifier or the name of a function, folded unless it is quoted."""
    if node is None:
        return ""
    if not isinstance(node, exp.Expr):
        raise unsupported(f"the name {node}")
    return node.name if node.args.get("quoted") else folded(node.name)


def only(node: exp.Expr, *known: str) -> None:
    """Refuse a node with arguments other than `known`, which the translation would ignore."""
    for name, part in node.args.items():
        if part and name not in known:
            raise unsupported(f"{name.strip('_').upper()} in {node.key.upper()}")


def heading(node: exp.Expr) -> str:
    """The output column name that PostgreSQL derives from an expression: "max" for `max(a)`, or ""."""
    match node:
        case exp.Column() | exp.Dot():
            return heading(node.args.get("expression") or node.this)
        case exp.Identifier() | exp.Anonymous():
            return name_of(node)
        case exp.Paren() | exp.Cast() | exp.Bracket() | exp.Collate() | exp.Window() | exp.Filter():
            return heading(node.this)
        case exp.Case() if node.args.get("default"):
            return heading(node.args["default"])
        case exp.Subquery() if isinstance(query := node.unnest(), exp.Select):
            first = query.expressions[0]
            return name_of(first.args.get("alias")) or title(first)
        case exp.Array() | exp.Exists() | exp.Substring() | exp.Unnest():
            return node.key
        case exp.Trim():
            return {"LEADING": "ltrim", "TRAILING": "rtrim"}.get(node.args.get("position") or "", "btrim")
    return _KEYWORD_FUNCTIONS.get(type(node), "")


def title(node: exp.Expr) -> str:
    """The name of an output column without an alias."""
    bare = node.unnest()
    if isinstance(bare, exp.Cast):
        return heading(node) or (type_named(bare.to.args["kind"]) or "").lstrip("_")
    return heading(node) or ("case" if isinstance(bare, exp.Case) else "?column?")


class Expressions(ABC):
    """Translates the expressions of a catalogue query to DuckDB's SQL.

    Each UNKNOWN in `parameter_types` is replaced once the type is inferred. If `parameters` is empty, all
    parameters are null.
    """

    def __init__(self, rows: Rows, parameter_types: Sequence[str], parameters: Sequence[str | None]) -> None:
        self.rows = rows
        self.parameter_types = list(parameter_types)
        self._parameters = parameters

    @abstractmethod
    def query(self, node: exp.Expr, outer: Names) -> Query: ...

    def typed(self, node: exp.Expr, names: Names, kind: str) -> str:
        return converted(self.rows, self.value(node, names), kind).sql

    def value(self, node: exp.Expr, names: Names) -> Value:
        match node:
            case exp.Paren():
                return self.value(node.this, names)
            case exp.Column(table="") if (
                name_of(node.this) in ("user", "current_role") and not node.this.quoted
            ):
                return call(self.rows, "current_user", [])
            case exp.Column() if isinstance(node.this, exp.Identifier):
                return names.column(name_of(node.args.get("table")), name_of(node.this))
            case exp.Null():
                return untyped(None)
            case exp.Boolean():
                return Value("true" if node.this else "false", "bool")
            case exp.Literal() if not node.is_string and re.fullmatch("[0-9]{1,18}", node.name):
                return Value(f"({node.name})", "int4" if int(node.name) < 1 << 31 else "int8")
            case exp.Literal(is_string=True) | exp.ByteString() | exp.RawString():
                return untyped(node.name)
            case exp.Parameter() if re.fullmatch("[1-9][0-9]{0,4}", node.name):
                return self._parameter(int(node.name) - 1)
            case exp.Cast() if node.to.args["kind"] in ("char", "character"):
                text = converted(self.rows, self.value(node.this, names), "text", explicit=True)
                return as_character(f"left({text.sql}, 1)")
            case exp.Cast():
                if (kind := type_named(node.to.args["kind"])) is None:
                    raise unsupported(f"the type {node.to.args['kind']}")
                return converted(self.rows, self.value(node.this, names), kind, explicit=True)
            case exp.Collate() if node.expression.name in ("default", "DEFAULT", "C", "POSIX"):
                return self.value(node.this, names)
            case exp.Case():
                return self._case(node, names)
            case exp.Subquery():
                sql, kind = self._one_column(node, names)
                return Value(f"({sql})", kind)
            case exp.Array():
                return self._array([self.value(each, names) for each in node.expressions])
            case exp.Bracket() if len(node.expressions) == 1 and not isinstance(node.this, exp.Bracket):
                return self._subscripted(self.value(node.this, names), node.expressions[0], names)
            case exp.Dot(this=exp.Paren()) if (part := name_of(node.expression)) in ("x", "n"):
                if (pair := self.value(node.this, names)).type.startswith(RECORD):
                    kind = pair.type.removeprefix(RECORD) if part == "x" else "int4"
                    return Value(f"struct_extract({pair.sql}, '{part}')", kind)
            case exp.Dot(expression=exp.Anonymous()) if name_of(node.this) == "information_schema":
                return self.value(node.expression, names)
            case exp.DPipe():
                return self._joined(self.value(node.this, names), self.value(node.expression, names))
            case exp.Neg():
                return self._arithmetic("-", Value("0::SMALLINT", "int2"), self.value(node.this, names))
            case exp.Binary() if type(node) in _ARITHMETIC:
                left, right = self.value(node.this, names), self.value(node.expression, names)
                return self._arithmetic(_ARITHMETIC[type(node)], left, right)
        if (found := self._call(node, names)) is not None:
            return found
        return Value(f"({'NOT ' * bool(node.args.get('negate'))}({self._condition(node, names)}))", "bool")

    def ordering(self, node: exp.Expr, key: str) -> str:
        only(node, "this", "desc", "nulls_first")
        nulls = "FIRST" if node.args.get("nulls_first") else "LAST"
        return f"{key} {'DESC' if node.args.get('desc') else 'ASC'} NULLS {nulls}"

    def compared(self, operator: str, left: Value, right: Value) -> str:
        kind = common_type([left, right])
        kind = "oid" if kind in REFERENCES else kind
        return f"{converted(self.rows, left, kind).sql} {operator} {converted(self.rows, right, kind).sql}"

    def _parameter(self, place: int) -> Value:
        if place >= PARAMETERS_MAX:
            raise CatalogueError("42P02", f"there is no parameter ${place + 1}")
        types = self.parameter_types
        types += [UNKNOWN] * (place + 1 - len(types))
        value = untyped(self._parameters[place] if place < len(self._parameters) else None)
        if types[place] == UNKNOWN:
            return value._replace(settle=partial(types.__setitem__, place))
        return converted(self.rows, value, types[place])

    def _one_column(self, node: exp.Expr, names: Names) -> tuple[str, str]:
        query = self.query(node, names)
        if len(query.columns) != 1:
            raise CatalogueError("42601", "subquery must return only one column")
        return query.sql, query.columns[0][1]

    def _array(self, items: list[Value]) -> Value:
        kind = common_type(items)
        if not items or stored_as(f"_{kind}") is None:
            raise unsupported("an empty or nested ARRAY")
        return Value(f"[{', '.join(converted(self.rows, each, kind).sql for each in items)}]", f"_{kind}")

    def _subscripted(self, array: Value, node: exp.Expr, names: Names) -> Value:
        if (element := element_of(array.type)) is None:
            raise CatalogueError("42804", f"cannot subscript type {array.type}")

        def place(bound: exp.Expr) -> str:
            """SQL for a 1-based subscript. It is never negative, which DuckDB would count from the end."""
            number = f"{self.typed(bound, names, 'int4')} + {int(array.type in VECTORS)}"
            return f"if({number} < 0, 0, {number})"

        if not isinstance(node, exp.Slice):
            return Value(f"list_extract({array.sql}, {place(node)})", element)
        only(node, "this", "expression")
        first = place(node.this) if node.this else "1"
        last = place(node.expression) if node.expression else f"len({array.sql})"
        return Value(f"list_slice({array.sql}, {first}, {last})", f"_{element}")

    def _case(self, node: exp.Case, names: Names) -> Value:
        branches = node.args["ifs"]
        if node.this is None:
            tests = [self.typed(each.this, names, "bool") for each in branches]
        else:
            subject = self.value(node.this, names)
            tests = [self.compared("=", subject, self.value(each.this, names)) for each in branches]
        results = [self.value(each.args["true"], names) for each in branches]
        results.insert(0, self.value(node.args.get("default") or exp.Null(), names))
        kind = common_type(results)
        default, *texts = [converted(self.rows, each, kind).sql for each in results]
        whens = " ".join(f"WHEN {test} THEN {text}" for test, text in zip(tests, texts, strict=True))
        return Value(f"(CASE {whens} ELSE {default} END)", kind)

    def _joined(self, left: Value, right: Value) -> Value:
        if element_of(left.type) or element_of(right.type):
            kind = common_type([left, right])
            a, b = (converted(self.rows, each, kind).sql for each in (left, right))
            return Value(f"coalesce({a} || {b}, {a}, {b})", kind)
        if not {left.type, right.type} & {UNKNOWN, *STRINGS}:
            raise CatalogueError("42883", f"operator does not exist: {left.type} || {right.type}")
        a, b = (converted(self.rows, each, "text", explicit=True).sql for each in (left, right))
        return Value(f"({a} || {b})", "text")

    def _arithmetic(self, operator: str, left: Value, right: Value) -> Value:
        if (kind := common_type([left, right])) not in INTEGERS[:3]:
            raise unsupported(f"arithmetic on the type {kind}")
        a, b = (
            f"CAST({converted(self.rows, each, kind).sql} AS {stored_as(kind)})" for each in (left, right)
        )
        if operator in ("//", "%"):
            b = f"if({b} = 0, error('division by zero'), {b})"
        return Value(f"({a} {operator} {b})", kind)

    def _call(self, node: exp.Expr, names: Names) -> Value | None:
        match node:
            case exp.Filter():
                found = self.value(node.this, names)
                return Value(
                    f"{found.sql} FILTER ({self.typed(node.expression.this, names, 'bool')})", found.type
                )
            case exp.Window():
                only(node, "this", "partition_by", "order", "over")
                found = self.value(node.this, names)
                keys = ", ".join(self.value(each, names).sql for each in node.args.get("partition_by") or ())
                order = self._order(node.args.get("order"), names)
                return Value(f"{found.sql} OVER ({keys and 'PARTITION BY '}{keys}{order})", found.type)
            case exp.Anonymous() if name_of(node) in (*AGGREGATES, *RANKS):
                return self._aggregate(node, names)
            case exp.Anonymous(expressions=[exp.Query() as query]) if name_of(node) == "array":
                sql, kind = self._one_column(query, names)
                return Value(f"ARRAY({sql})", f"_{kind}")
            case exp.Anonymous(expressions=[exp.Anonymous() as size]) if (
                name_of(node) == "pg_size_pretty" and name_of(size) in SIZES
            ):
                self.value(size, names)
                return Value("NULL::VARCHAR", "text")  # psql's \dt+ lists tables with this column.
            case exp.Anonymous() | exp.Unnest():
                arguments = node.expressions
            case exp.Substring():
                arguments = [node.this, node.args["start"], node.args.get("length")]
            case exp.Trim():
                arguments = [node.this, node.expression]
            case _ if type(node) in _KEYWORD_FUNCTIONS:
                arguments = []
            case _:
                return None
        return call(self.rows, heading(node), [self.value(each, names) for each in arguments if each])

    def _aggregate(self, node: exp.Anonymous, names: Names) -> Value:
        arguments, order, distinct = list(node.expressions), "", ""
        if arguments and isinstance(arguments[-1], exp.Order):
            order, arguments[-1] = self._order(arguments[-1], names), arguments[-1].this
        if arguments and isinstance(arguments[0], exp.Distinct):
            distinct, arguments[:1] = "DISTINCT ", arguments[0].expressions
        values = [self.value(each, names) for each in arguments if not isinstance(each, exp.Star)]
        if distinct and not order and values:
            order = f" ORDER BY {values[0].sql}"  # PostgreSQL sorts to remove duplicates.
        return aggregate(self.rows, name_of(node), values, distinct, order)

    def _order(self, node: exp.Expr | None, names: Names) -> str:
        if node is None:
            return ""
        keys = [self.ordering(each, self.value(each.this, names).sql) for each in node.expressions]
        return f" ORDER BY {', '.join(keys)}"

    def _condition(self, node: exp.Expr, names: Names) -> str:
        match node:
            case exp.And() | exp.Or():
                return f" {node.key} ".join(
                    self.typed(each, names, "bool") for each in node.flatten(unnest=False)
                )
            case exp.Not():
                return f"NOT {self.typed(node.this, names, 'bool')}"
            case exp.Exists():
                return f"EXISTS ({self.query(node.this, names).sql})"
            # sqlglot binds IS more tightly than a comparison, unlike PostgreSQL.
            case exp.Is() if type(node.parent) in _COMPARISONS:
                raise unsupported("IS next to a comparison without parentheses")
            case exp.Is(expression=exp.Null()):
                return f"{self.value(node.this, names).sql} IS NULL"
            case exp.Is(expression=exp.Boolean()):
                return f"{self.typed(node.this, names, 'bool')} IS {self.value(node.expression, names).sql}"
            case exp.Between():
                only(node, "this", "low", "high")
                value, low, high = (self.value(node.args[each], names) for each in ("this", "low", "high"))
                return f"{self.compared('>=', value, low)} AND {self.compared('<=', value, high)}"
            case exp.In() if node.args.get("query"):
                return self._among(self.value(node.this, names), node.args["query"], names)
            case exp.In(expressions=[_, *_]):
                values = [self.value(each, names) for each in (node.this, *node.expressions)]
                kind = common_type(values)
                first, *others = [converted(self.rows, each, kind).sql for each in values]
                return f"{first} IN ({', '.join(others)})"
            case exp.EQ(expression=exp.Any() as among):
                return self._among(self.value(node.this, names), among.this, names)
            case exp.NEQ(expression=exp.Anonymous(expressions=[among])) if name_of(node.expression) == "all":
                return f"NOT ({self._among(self.value(node.this, names), among, names)})"
            case exp.Binary() if type(node) in _COMPARISONS:
                left, right = self.value(node.this, names), self.value(node.expression, names)
                return self.compared(_COMPARISONS[type(node)], left, right)
            case exp.Escape(this=exp.Like() | exp.ILike() as like):
                negation = "NOT " * bool(like.args.get("negate"))
                return negation + self._like(like, self.typed(node.expression, names, "text"), names)
            case exp.Like() | exp.ILike():
                return self._like(node, "'\\'", names)
            case exp.RegexpLike() | exp.RegexpILike():
                pattern = converted(self.rows, self.value(node.expression, names), "text")
                if re.search(r"\\[^\WdswDSW]", (pattern.text or "").replace("\\\\", "")):
                    raise unsupported("this escape in a regular expression")
                flags = "si" if isinstance(node, exp.RegexpILike) else "s"
                return f"regexp_matches({self.typed(node.this, names, 'text')}, {pattern.sql}, '{flags}')"
        raise unsupported(f"the expression {node.sql('postgres')[:80]}")

    def _like(self, node: exp.Expr, escape: str, names: Names) -> str:
        sides = [self.value(each, names) for each in (node.this, node.expression)]
        if isinstance(node, exp.ILike):
            sides = [call(self.rows, "lower", [each]) for each in sides]
        text, pattern = (converted(self.rows, each, "text").sql for each in sides)
        return f"like_escape({text}, {pattern}, {escape})"

    def _among(self, value: Value, node: exp.Expr, names: Names) -> str:
        """SQL that tests whether the value is in a subquery or an array."""
        if isinstance(node, exp.Query):
            sql, kind = self._one_column(node, names)
            return f"{converted(self.rows, value, common_type([value, Value('', kind)])).sql} IN ({sql})"
        array = self.value(node, names)
        if array.type == UNKNOWN:
            array = converted(self.rows, array, f"_{common_type([value])}")
        if (element := element_of(array.type)) is None:
            raise CatalogueError("42809", "ANY and ALL need an array")
        item, items = converted(self.rows, value, common_type([value, Value("", element)])).sql, array.sql
        return (
            f"CASE WHEN len({items}) = 0 THEN false WHEN list_contains({items}, {item}) THEN true "
            f"WHEN {item} IS NOT NULL AND list_count({items}) = len({items}) THEN false END"
        )
