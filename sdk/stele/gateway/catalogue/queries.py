"""Resolves the relations and columns of a catalogue query, and writes it in DuckDB's SQL."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count

from sqlglot import exp

from stele.gateway.catalogue.expressions import (
    Expressions,
    Names,
    Query,
    Visible,
    heading,
    name_of,
    only,
    title,
)
from stele.gateway.catalogue.functions import SETS, call
from stele.gateway.catalogue.messages import CatalogueError
from stele.gateway.catalogue.relations import RELATIONS
from stele.gateway.catalogue.rows import Rows
from stele.gateway.catalogue.system_types import RECORD
from stele.gateway.catalogue.values import UNKNOWN, Value, common_type, converted, unsupported
from stele.query.postgres.system_relations import is_lacking

COLUMNS = {name: each.columns for name, each in RELATIONS.items()}
COLUMNS["pg_get_keywords"] = {"word": "text", "catcode": "char"}
_ENDING = ("with_", "order", "limit", "offset")

Outputs = list[tuple[str, Value]]


class Queries(Expressions):
    """Translates one statement, and collects the relations that it reads in `relations`."""

    def __init__(self, rows: Rows, parameter_types: Sequence[str], parameters: Sequence[str | None]) -> None:
        super().__init__(rows, parameter_types, parameters)
        self.relations: set[str] = set()
        self._aliases = (f"t{number}" for number in count())

    def query(self, node: exp.Expr, outer: Names, kinds: Sequence[str] | None = ()) -> Query:
        """Translate a SELECT, VALUES or set operation.

        `kinds` are the types for untyped constants, from the other side of a UNION. None leaves them untyped.
        """
        names = outer.nested()
        start = self._with(node.args.get("with_"), names)
        match node:
            case exp.Subquery() | exp.Paren():
                only(node, "this", "alias", "joins")
                return self.query(node.this, outer, kinds)
            case exp.Select():
                sql, outputs = self._select(node, names, kinds)
            case exp.SetOperation():
                only(node, "this", "expression", "distinct", *_ENDING)
                left = self.query(node.this, names, None)
                sql, outputs = self._combined(node, left, names)
                sql += self._order_by(node, outputs, Names())
            case exp.Values():
                sql, outputs = self._values(node, names)
            case _:
                raise unsupported(node.key.upper())
        for clause in ("limit", "offset"):
            if part := node.args.get(clause):
                only(part, "expression")
                sql += f" {clause} {self.typed(part.expression, outer, 'int8')}"
        return Query(start + sql, [(name, value.type) for name, value in outputs])

    def _with(self, node: exp.Expr | None, names: Names) -> str:
        if node is None:
            return ""
        only(node, "expressions", "recursive")
        parts = []
        for each in node.expressions:
            alias, body = next(self._aliases), each.this
            is_recursive = node.args.get("recursive") and isinstance(body, exp.Union)
            query = self.query(body.this if is_recursive else body, names)
            name, columns = _renamed(each, "", query.columns)
            names.common_tables[name] = Query(alias, columns)
            if is_recursive:
                only(body, "this", "expression", "distinct")
                query = query._replace(sql=self._combined(body, query, names)[0])
            parts.append(f"{alias} AS ({query.sql})")
        return f"WITH RECURSIVE {', '.join(parts)} "

    def _combined(self, node: exp.Expr, left: Query, names: Names) -> tuple[str, Outputs]:
        kinds = [kind for _, kind in left.columns]
        right = self.query(node.expression, names, ["text" if each == UNKNOWN else each for each in kinds])
        if UNKNOWN in kinds:
            left = self.query(node.this, names, [kind for _, kind in right.columns])
        if len(left.columns) != len(right.columns):
            raise CatalogueError(
                "42601", f"each {node.key.upper()} query must have the same number of columns"
            )
        # sqlglot gives INTERSECT the precedence of UNION.
        if isinstance(node, exp.Intersect) and isinstance(node.this, exp.Union | exp.Except):
            raise unsupported("INTERSECT after UNION or EXCEPT without parentheses")
        outputs = [
            (name, Value("", common_type([Value("", kind), Value("", other)])))
            for (name, kind), (_, other) in zip(left.columns, right.columns, strict=True)
        ]
        return f"({left.sql}) {node.key} {'' if node.args.get('distinct') else 'ALL '}({right.sql})", outputs

    def _values(self, node: exp.Values, names: Names) -> tuple[str, Outputs]:
        only(node, "expressions", "alias", "joins")
        rows = [[self.value(each, names) for each in row.expressions] for row in node.expressions]
        if len({len(row) for row in rows}) != 1:
            raise CatalogueError("42601", "VALUES lists must all be the same length")
        kinds = [common_type(column) for column in zip(*rows, strict=True)]
        selects = [
            _projection([converted(self.rows, each, kind) for each, kind in zip(row, kinds, strict=True)])
            for row in rows
        ]
        outputs = [(f"column{number}", Value("", kind)) for number, kind in enumerate(kinds, 1)]
        return " UNION ALL ".join(f"SELECT {each}" for each in selects), outputs

    def _select(self, node: exp.Select, names: Names, kinds: Sequence[str] | None) -> tuple[str, Outputs]:
        only(node, "expressions", "distinct", "from_", "joins", "where", "group", "having", *_ENDING)
        rest = ""
        if source := node.args.get("from_"):
            rest = f" FROM {self._source(source.this, names)}{self._joins(node, names, 0)}"
        outputs = [output for each in node.expressions for output in self._outputs(each, names)]
        if where := node.args.get("where"):
            rest += f" WHERE {self.typed(where.this, names, 'bool')}"
        if group := node.args.get("group"):
            only(group, "expressions")
            rest += (
                f" GROUP BY {', '.join(self._group_key(each, outputs, names) for each in group.expressions)}"
            )
        if having := node.args.get("having"):
            rest += f" HAVING {self.typed(having.this, names, 'bool')}"
        for place, (name, value) in enumerate(outputs):
            if value.type == UNKNOWN and kinds is not None:
                outputs[place] = name, converted(self.rows, value, kinds[place] if kinds[place:] else "text")
        start = "SELECT DISTINCT" if (distinct := node.args.get("distinct")) else "SELECT"
        if distinct and (keys := distinct.args.get("on")):
            start += f" ON ({', '.join(self._key(each, outputs, names) for each in keys.expressions)})"
        columns = _projection([value for _, value in outputs])
        return f"{start} {columns}{rest}{self._order_by(node, outputs, names)}", outputs

    def _outputs(self, node: exp.Expr, names: Names) -> Outputs:
        if isinstance(node, exp.Alias):
            return [(name_of(node.args["alias"]), self.value(node.this, names))]
        if isinstance(star := node.this if isinstance(node, exp.Column) else node, exp.Star):
            only(star)
            source = name_of(node.args.get("table"))
            found = [each for each in names.columns if not source or each.source == source]
            if not found or (not source and any(each.is_hidden for each in found)):
                raise unsupported("* without a relation, or with USING,")
            return [(each.name, each.value) for each in found]
        value = self.value(node, names)
        return [(title(node), value)]

    def _order_by(self, node: exp.Expr, outputs: Outputs, names: Names) -> str:
        if (order := node.args.get("order")) is None:
            return ""
        keys = [self.ordering(each, self._key(each.this, outputs, names)) for each in order.expressions]
        return f" ORDER BY {', '.join(keys)}"

    def _group_key(self, node: exp.Expr, outputs: Outputs, names: Names) -> str:
        """Translate a GROUP BY key. Unlike in ORDER BY, an input column hides an output of the same name."""
        if isinstance(node, exp.Column) and any(each.name == name_of(node.this) for each in names.columns):
            return self.value(node, names).sql
        return self._key(node, outputs, names)

    def _key(self, node: exp.Expr, outputs: Outputs, names: Names) -> str:
        """Translate a sort or group key to an output column's position, or else to an expression."""
        if isinstance(node, exp.Literal):
            if not node.is_int or node.name not in map(str, range(1, len(outputs) + 1)):
                raise CatalogueError("42P10", f"position {node.name} is not in the select list")
            return node.name
        if isinstance(node, exp.Column) and not node.table:
            named = {
                value: place for place, (name, value) in enumerate(outputs, 1) if name == name_of(node.this)
            }
            if len(named) > 1:
                raise CatalogueError("42702", f'"{node.name}" is ambiguous')
            if named:
                return str(*named.values())
        return self.value(node, names).sql

    def _joins(self, node: exp.Expr, names: Names, start: int) -> str:
        """Translate the joins after a FROM item whose columns begin at `names.columns[start]`."""
        sql = ""
        for join in node.args.get("joins") or ():
            only(join, "this", "on", "using", "side", "kind")
            middle = len(names.columns)
            source = self._source(join.this, names)
            if join.kind not in ("", "INNER", "OUTER", "CROSS"):
                raise unsupported(f"{join.kind} JOIN")
            if join.args.get("on"):
                sql += f" {join.side} JOIN {source} ON {self.typed(join.args['on'], names, 'bool')}"
            elif join.args.get("using") and join.side in ("", "LEFT"):
                tests = [self._using(name_of(each), names, start, middle) for each in join.args["using"]]
                sql += f" {join.side} JOIN {source} ON {' AND '.join(tests)}"
            elif join.side:
                raise unsupported(f"{join.side} JOIN without ON")
            elif join.kind == "CROSS":
                sql += f" CROSS JOIN {source}"
            else:
                sql, start = f"{sql}, {source}", middle
        return sql

    def _using(self, name: str, names: Names, start: int, middle: int) -> str:
        left, right = names.columns[start:middle], names.columns[middle:]
        test = self.compared("=", Names(None, left).column("", name), Names(None, right).column("", name))
        names.columns[middle:] = [
            each._replace(is_hidden=True) if each.name == name else each for each in right
        ]
        return test

    def _source(self, node: exp.Expr, names: Names) -> str:
        """Translate one FROM item, and add its columns to `names`."""
        start = len(names.columns)
        if isinstance(node, exp.Subquery) and not node.alias:
            only(node, "this", "joins")
            sql = self._source(node.this, names)
            sql = f"({sql})" if node.this.args.get("joins") else sql
        else:
            name, query = self._relation(node, names)
            name, columns = _renamed(node, name, query.columns)
            alias = next(self._aliases)
            names.columns += [
                Visible(name, column, Value(f"{alias}.c{place}", kind))
                for place, (column, kind) in enumerate(columns)
            ]
            sql = f"{query.sql} AS {alias}"
        return sql + self._joins(node, names, start)

    def _relation(self, node: exp.Expr, names: Names) -> tuple[str, Query]:
        if isinstance(node, exp.Unnest) or isinstance(node.this, exp.Anonymous | exp.Unnest):
            return self._function(node, names)
        if not isinstance(node, exp.Table):
            is_lateral = isinstance(node, exp.Lateral)
            visible = names if is_lateral else Names(names.outer, [], names.common_tables)
            query = self.query(node.this if is_lateral else node, visible)
            return "", query._replace(sql=f"({query.sql})")
        only(node, "this", "db", "alias", "joins", "only")
        name, schema = name_of(node.this), name_of(node.args.get("db"))
        if not schema and name in names.common_tables:
            return name, names.common_tables[name]
        if name not in RELATIONS or RELATIONS[name].schema != (schema or "pg_catalog"):
            if schema == "information_schema" or is_lacking(name):
                raise unsupported(f"the relation {name}")
            raise CatalogueError("42P01", f'relation "{name}" does not exist in the system catalogue')
        return name, self._stored(name)

    def _stored(self, name: str) -> Query:
        self.relations.add(name)
        return Query(f'"{name}"', list(COLUMNS[name].items()))

    def _function(self, node: exp.Expr, names: Names) -> tuple[str, Query]:
        function = node if isinstance(node, exp.Unnest) else node.this
        name = heading(function)
        if name == "pg_get_keywords":
            return name, self._stored(name)
        if name == "unnest" and len(function.expressions) > 1:
            # DuckDB, too, pads the shorter arrays with nulls.
            values = [call(self.rows, name, [self.value(each, names)]) for each in function.expressions]
            columns = [(name, each.type) for each in values]
        else:
            values, alias = [self.value(function, names)], node.args.get("alias")
            columns = [(name_of(alias and alias.this) or name, values[0].type)]
        sql = f"(SELECT {_projection(values)})"
        if values[0].type.startswith(RECORD):
            sql = f"(SELECT pairs.c0.x AS c0, pairs.c0.n::INTEGER AS c1 FROM {sql} AS pairs)"  # noqa: S608
            columns = [("x", values[0].type.removeprefix(RECORD)), ("n", "int4")]
        if counter := function.args.get("offset") or node.args.get("ordinality"):
            if name not in SETS:
                raise unsupported(f"{name} WITH ORDINALITY")
            lengths = ", ".join(f"len{each.sql.removeprefix('unnest')}" for each in values)
            numbers = Value(f"unnest(range(1, greatest({lengths}) + 1))", "int8")
            sql = f"(SELECT {_projection([*values, numbers])})"
            columns.append(("ordinality" if counter is True else name_of(counter), "int8"))
        return name, Query(sql, columns)


def _projection(values: Sequence[Value]) -> str:
    return ", ".join(f"{each.sql} AS c{place}" for place, each in enumerate(values))


def _renamed(node: exp.Expr, name: str, columns: list[tuple[str, str]]) -> tuple[str, list[tuple[str, str]]]:
    """The name and columns of a FROM item, with its alias applied."""
    if (alias := node.args.get("alias")) is None:
        return name, columns
    given = [name_of(each) for each in alias.columns]
    if len(given) > len(columns):
        raise CatalogueError("42P10", f'"{alias.name}" has only {len(columns)} columns')
    renamed = [(new, kind) for new, (_, kind) in zip(given, columns, strict=False)]
    return name_of(alias.this), renamed + columns[len(given) :]
