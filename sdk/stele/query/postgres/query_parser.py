"""Parse queries with PostgreSQL's grammar: SELECT with its clauses, joins, and set operators."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from stele.query.postgres import syntax
from stele.query.postgres.expression_parser import ExpressionParser
from stele.query.postgres.long_names import cut
from stele.query.postgres.syntax import Alias, Identifier, Node, Query, Target
from stele.query.values.names import words

_NEED_AS = words(
    "ARRAY AS CHAR CHARACTER CREATE DAY EXCEPT FETCH FILTER FOR FROM GRANT GROUP HAVING HOUR INTERSECT INTO "
    "ISNULL LIMIT MINUTE MONTH NOTNULL OFFSET ON ORDER OVER OVERLAPS PRECISION RETURNING SECOND TO UNION "
    "VARYING WHERE WINDOW WITH WITHIN WITHOUT YEAR"
)
"""Words that name a column only after AS."""


class QueryParser(ExpressionParser):
    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.past_tables: dict[str, syntax.PastTable] = {}
        """The AS OF, history() and changes() sources parsed so far, by their names in the plan."""

    def query(self, named: syntax.With | None = None) -> Query:
        """Parse a query. `named` is its WITH clause, if the caller has already parsed that."""
        self.enter()
        named = named or self.with_clause()
        found = self._combined(("UNION", "EXCEPT"), lambda: self._combined(("INTERSECT",), self._term))
        clauses: dict[str, Any] = {"named": named, "order": self.order(), **self._bounds()}
        for name, value in clauses.items():
            if value and getattr(found, name) and name != "locked":
                raise self.error("42601", "multiple WITH, ORDER BY, LIMIT or OFFSET clauses not allowed")
        self.depth -= 1
        return replace(found, **{name: value for name, value in clauses.items() if value})

    def with_clause(self) -> syntax.With | None:
        begin = self.take("WITH")
        if begin is None:
            return None
        is_recursive = not self.next_is("AS", "(", ahead=1) and self.take("RECURSIVE") is not None
        return syntax.With(self.listed(self._named_query), is_recursive, at=begin.at)

    def _named_query(self) -> syntax.NamedQuery:
        name, columns = self.name(), self.names()
        self.need("AS")
        if not self.take_all("NOT", "MATERIALIZED"):
            self.take("MATERIALIZED")
        if self.next_is("INSERT", "UPDATE", "DELETE", ahead=1):
            raise self.unsupported("a statement that writes within WITH")
        query = self.subquery()
        if self.next_is("SEARCH", "CYCLE"):
            raise self.unsupported(self.token.word)
        return syntax.NamedQuery(name, columns, query, at=name.at)

    def _combined(self, operators: tuple[str, ...], side: Callable[[], Query]) -> Query:
        left = side()
        while (token := self.take(*operators)) is not None:
            which = self.take("ALL", "DISTINCT")
            keep_all = which is not None and which.word == "ALL"
            operator: Any = token.value
            left = Query(syntax.SetOperation(operator, left, side(), keep_all, at=token.at), at=left.at)
        return left

    def _term(self) -> Query:
        at = self.token.at
        if self.next_is("("):
            return self.subquery()
        if self.take("VALUES"):
            return Query(syntax.Values(self.listed(lambda: self.enclosed(self.expression)), at=at), at=at)
        if self.take("TABLE"):
            star = Target(syntax.ColumnName(None, None, at=at), at=at)
            return Query(syntax.Select((star,), (self._table(),), at=at), at=at)
        return Query(self._select(), at=at)

    def _select(self) -> syntax.Select:
        at = self.need("SELECT").at
        which = self.take("DISTINCT", "ALL")
        distinct = which is not None and which.word == "DISTINCT"
        on = self.enclosed(self.expression) if distinct and self.take("ON") else ()
        if self.next_is("FROM", ";") or self.token.kind == "end":
            raise self.unsupported("SELECT without columns")
        targets = self.targets()
        if self.next_is("INTO"):
            raise self.unsupported("SELECT INTO")
        sources = self.from_list() if self.take("FROM") else ()
        where = self.expression() if self.take("WHERE") else None
        group = self._group() if self.take_all("GROUP", "BY") else None
        having = self.expression() if self.take("HAVING") else None
        windows = self.listed(self._named_window) if self.take("WINDOW") else ()
        return syntax.Select(targets, sources, where, group, having, distinct and not on, on, windows, at=at)

    def targets(self) -> tuple[Target, ...]:
        """Parse a select list."""
        return self.listed(self._target)

    def _target(self) -> Target:
        at = self.token.at
        if self.take("*"):
            return Target(syntax.ColumnName(None, None, at=at), at=at)
        expression = self.expression()
        has_name = self.take("AS") or (
            self.token.kind in ("name", "quoted") and self.token.word not in _NEED_AS
        )
        name = cut(self.label().text) if has_name else None
        return Target(expression, name, at=at)

    def _group(self) -> tuple[Node, ...]:
        self.take("ALL", "DISTINCT")
        found: list[Node] = []
        for each in self.listed(self._group_key):
            found += each.items if isinstance(each, syntax.Row) else (each,)
        return tuple(found)

    def _group_key(self) -> Node:
        if self.next_is("ROLLUP", "CUBE", "GROUPING") and self.next_is("(", "SETS", ahead=1):
            raise self.unsupported(f"GROUP BY {self.token.word}")
        return syntax.Row(()) if self.take_all("(", ")") else self.expression()

    def _named_window(self) -> tuple[Identifier, syntax.Window]:
        name = self.name()
        self.need("AS")
        return name, self.window()

    def _bounds(self) -> dict[str, Any]:
        """Parse LIMIT, FETCH, OFFSET and FOR UPDATE, in any order."""
        found: dict[str, Any] = {}
        while True:
            at = self.token.at
            if "limit" not in found and self.take("LIMIT"):
                found["limit"] = syntax.Constant(None, at=at) if self.take("ALL") else self.expression()
            elif "limit" not in found and self.take("FETCH"):
                self.need("FIRST", "NEXT")
                found["limit"] = syntax.Number("1", at=at) if self.next_is("ROW", "ROWS") else self.operand()
                self.need("ROW", "ROWS")
                if self.need("ONLY", "WITH").word == "WITH":
                    raise self.unsupported("FETCH FIRST WITH TIES", at)
            elif "offset" not in found and self.take("OFFSET"):
                found["offset"] = self.expression()
                self.take("ROW", "ROWS")
            elif self.take("FOR"):
                found["locked"] = (*found.get("locked", ()), *self._locked())
            else:
                return found

    def _locked(self) -> tuple[syntax.Locking, ...]:
        if self.take_all("READ", "ONLY"):
            return ()
        if self.take_all("NO", "KEY", "UPDATE"):
            strength = "UPDATE"
        else:
            strength = "KEY SHARE" if self.take_all("KEY", "SHARE") else self.need("UPDATE", "SHARE").word
        found = self.listed(self.name) if self.take("OF") else (None,)
        if self.next_is("SKIP"):
            raise self.unsupported("SKIP LOCKED")
        may_wait = not self.take("NOWAIT")
        return tuple([syntax.Locking(each, strength, may_wait) for each in found])

    # FROM.

    def from_list(self) -> tuple[Node, ...]:
        return self.listed(self._joined)

    def _joined(self) -> Node:
        self.enter()
        left = self._source()
        while self.next_is("JOIN", "CROSS", "NATURAL", "INNER", "LEFT", "RIGHT", "FULL"):
            left = self._join(left)
        self.depth -= 1
        return left

    def _join(self, left: Node) -> Node:
        at = self.token.at
        if self.take_all("CROSS", "JOIN"):
            return syntax.Join("inner", left, self._source(), at=at)
        is_natural = self.take("NATURAL")
        side = self.take("INNER", "LEFT", "RIGHT", "FULL")
        kind: Any = "inner" if side is None else side.value
        if kind != "inner":
            self.take("OUTER")
        self.need("JOIN")
        if is_natural:
            return syntax.Join(kind, left, self._source(), is_natural=True, at=at)
        right = self._joined()
        if self.need("ON", "USING").word == "ON":
            return syntax.Join(kind, left, right, self.expression(), at=at)
        return syntax.Join(kind, left, right, using=self.enclosed(self.name), at=at)

    def _source(self) -> Node:
        at = self.token.at
        is_lateral = self.take("LATERAL") is not None
        if self.next_is("(") and self.begins_query(ahead=1):
            query, alias = self.subquery(), self.alias()
            if alias is None:
                raise self.error("42601", "subquery in FROM must have an alias", at)
            return syntax.Derived(query, alias, is_lateral, at=at)
        if not is_lateral and self.take("("):
            found = self._joined()
            if not isinstance(found, syntax.Join):
                raise self.wrong()
            self.need(")")
            if self.alias() is not None:
                raise self.unsupported("an alias for a join", at)
            return found
        if self.take_all("HISTORY", "("):
            name = self.table_name()
            moments = self.listed(self.expression) if self.take(",") else ()
            if len(moments) > 2:
                raise self.error("42883", "history takes a table, and optionally a start and an end", at)
            self.need(")")
            return self._past(name, "HISTORY", moments, at)
        if self.take_all("CHANGES", "("):
            moments = () if self.next_is(")") else self.listed(self.expression)
            if len(moments) > 2:
                raise self.error("42883", "changes takes optionally a start and an end", at)
            self.need(")")
            return self._past(Identifier("changes", at=at), "CHANGES", moments, at)
        if self.next_is("(", ahead=1) or (self.next_is("PG_CATALOG") and self.next_is("(", ahead=3)):
            call = self.primary()
            if not isinstance(call, syntax.Call) or self.next_is("ORDINALITY", ahead=1):
                raise self.unsupported("this function in FROM", at)
            return syntax.FunctionTable(call, self.alias(), at=at)
        return self._table()

    def _table(self) -> Node:
        self.take("ONLY")
        at, is_qualified = self.token.at, self.next_is(".", ahead=1)
        name = self.table_name()
        if self.next_is("SEQ", "TIME", ahead=2) and self.take_all("AS", "OF"):
            return self._past(name, self.advance().word, (self.operand(),), at)
        if self.take_all("AS", "OF", "SOURCE", "TIME"):
            return self._past(name, "SOURCE", (self.operand(),), at)
        return syntax.Table(name, self.alias(), is_qualified, at=at)

    def _past(self, name: Identifier, kind: Any, moments: tuple[Node, ...], at: int) -> Node:
        text = " ".join(self.text[at : self.token.at].split())
        found = syntax.PastTable(name, kind, moments, text, at=at)
        if self.past_tables.get(text, found) != found:
            found = replace(found, text=f"{text} {len(self.past_tables)}")
        self.past_tables[found.text] = found
        return replace(found, alias=self.alias())

    def alias(self) -> Alias | None:
        """Parse `[AS] name [(columns)]`, if it follows."""
        if not (self.take("AS") or self.next_is_name()):
            return None
        name = self.name()
        return Alias(name.text, self.names(), at=name.at)
