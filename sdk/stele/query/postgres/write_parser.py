"""Parse INSERT, UPDATE and DELETE with PostgreSQL's grammar."""

from __future__ import annotations

from dataclasses import dataclass

from stele.query.postgres import syntax
from stele.query.postgres.index_elements import Element, element
from stele.query.postgres.query_parser import QueryParser
from stele.query.postgres.syntax import Identifier, Node, Target

Assignment = tuple[Identifier, Node | None]
"""A column and its value; None for DEFAULT."""


@dataclass(frozen=True, slots=True)
class OnConflict(Node):
    """An ON CONFLICT clause: DO UPDATE, or DO NOTHING if it has no `assignments`."""

    elements: tuple[Element, ...]
    predicate: Node | None
    constraint: Identifier | None
    assignments: tuple[Assignment, ...] = ()
    where: Node | None = None


@dataclass(frozen=True, slots=True)
class Write(Node):
    table: syntax.Table
    named: syntax.With | None
    returning: tuple[Target, ...]


@dataclass(frozen=True, slots=True)
class Insert(Write):
    """An INSERT statement. In the rows of VALUES, None is DEFAULT."""

    columns: tuple[Identifier, ...]
    rows: syntax.Query | tuple[tuple[Node | None, ...], ...]
    on_conflict: OnConflict | None
    overriding: str = ""
    """"SYSTEM" or "USER" from OVERRIDING … VALUE; empty without that clause."""

    command = "INSERT"


@dataclass(frozen=True, slots=True)
class Update(Write):
    """An UPDATE statement, or a DELETE if it has no `assignments`."""

    assignments: tuple[Assignment, ...]
    sources: tuple[Node, ...]
    where: Node | None

    @property
    def command(self) -> str:
        return "UPDATE" if self.assignments else "DELETE"


class WriteParser(QueryParser):
    def write(self, named: syntax.With | None = None) -> Insert | Update:
        """Parse INSERT, UPDATE or DELETE. `named` is the WITH clause that the caller has parsed."""
        _, _, at, verb = self.need("INSERT", "UPDATE", "DELETE")
        if verb == "INSERT":
            return self._insert(named, at)
        if verb == "DELETE":
            self.need("FROM")
        self.take("ONLY")
        name = self.table_name()
        has_alias = self.take("AS") or (self.next_is_name() and not self.next_is("SET"))
        table = self._changed(name, bool(has_alias))
        assignments = self._assignments() if verb == "UPDATE" else ()
        sources = self.from_list() if self.take("FROM" if assignments else "USING") else ()
        where = self._where()
        return Update(table, named, self._returning(), assignments, sources, where, at=at)

    def _changed(self, name: Identifier, has_alias: bool) -> syntax.Table:
        alias = syntax.Alias(self.name().text, at=name.at) if has_alias else None
        return syntax.Table(name, alias, True, at=name.at)

    def _insert(self, named: syntax.With | None, at: int) -> Insert:
        self.need("INTO")
        table = self._changed(self.table_name(), self.take("AS") is not None)
        columns = () if self.begins_query() or not self.next_is("(") else self.enclosed(self._column)
        overriding = self.need("SYSTEM", "USER").word if self.take("OVERRIDING") else ""
        if overriding:
            self.need("VALUE")
        rows = ((),) if not (columns or overriding) and self.take_all("DEFAULT", "VALUES") else self._rows()
        on_conflict = self._on_conflict() if self.take_all("ON", "CONFLICT") else None
        return Insert(table, named, self._returning(), columns, rows, on_conflict, overriding, at=at)

    def _rows(self) -> syntax.Query | tuple[tuple[Node | None, ...], ...]:
        """Parse an INSERT's rows. Plain VALUES is not a query: each value is cast to its column alone."""
        begin = self.place
        if self.take("VALUES"):
            rows = self.listed(lambda: self.enclosed(self._value))
            if self.token.kind == "end" or self.next_is("ON", "RETURNING", ";"):
                return rows
        self.place = begin
        return self.query()

    def _on_conflict(self) -> OnConflict:
        at, elements = self.token.at, self.enclosed(lambda: element(self)) if self.next_is("(") else ()
        predicate = self._where() if elements else None
        constraint = self.name() if not elements and self.take_all("ON", "CONSTRAINT") else None
        self.need("DO")
        if self.need("NOTHING", "UPDATE").word == "NOTHING":
            return OnConflict(elements, predicate, constraint, at=at)
        if not elements and constraint is None:
            message = "ON CONFLICT DO UPDATE requires inference specification or constraint name"
            raise self.error("42601", message, at)
        return OnConflict(elements, predicate, constraint, self._assignments(), self._where(), at=at)

    def _assignments(self) -> tuple[Assignment, ...]:
        self.need("SET")
        return tuple([each for some in self.listed(self._assignment) for each in some])

    def _assignment(self) -> list[Assignment]:
        if not self.next_is("("):
            column = self._column()
            self.need("=")
            return [(column, self._value())]
        columns = self.enclosed(self._column)
        at = self.need("=").at
        if self.begins_query():
            raise self.unsupported("one subquery for several columns")
        is_row, values = self.take("ROW"), self.enclosed(self._value)
        if len(values) != len(columns) or not (is_row or len(values) > 1):
            raise self.error("42601", "number of columns does not match number of values", at)
        return [*zip(columns, values, strict=True)]

    def _column(self) -> Identifier:
        name = self.name()
        if self.next_is(".", "["):
            raise self.unsupported("a prefix, field or subscript in the column to set")
        return name

    def _value(self) -> Node | None:
        return None if self.take("DEFAULT") else self.expression()

    def _where(self) -> Node | None:
        if self.take_all("WHERE", "CURRENT", "OF"):
            raise self.unsupported("WHERE CURRENT OF")
        return self.expression() if self.take("WHERE") else None

    def _returning(self) -> tuple[Target, ...]:
        return self.targets() if self.take("RETURNING") else ()
