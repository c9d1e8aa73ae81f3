"""Answer COUNT from the entries of an ordinary index, without documents.

The conditions must select exact ranges of the index (exact_ranges.py). For a field without a declared type,
that also depends on the kinds of values in the index. Otherwise the query reads the documents. It also reads
them, mainly if:

- it has `GROUP BY`, `AS OF` or a nested field;
- its transaction has written to the table, or the table has a read log;
- it compares strings that are numbers, or times in different formats;
- it counts the rows of a subquery, as SQLAlchemy's `Query.count()` does, except in PostgreSQL's dialect.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from stele.format.index_keys import Range
from stele.query.bind.scope import Scope
from stele.query.execute.run import Evaluate, Row, Rows
from stele.query.plan.access_path import Access
from stele.query.plan.exact_ranges import Column, ExactRanges, IndexMatch, Inexact, Keys, Predicate, keys_for
from stele.query.plan.index_entries import disjoint
from stele.query.plan.index_reading import IndexedTable, watch_all
from stele.query.plan.terms import is_quoted
from stele.query.plan.totals import is_summarized
from stele.query.syntax.schema import path_of
from stele.query.syntax.tree import Aggregate, Node
from stele.query.values.indexed import Contents, IndexField
from stele.query.values.model import Value, is_known, is_number
from stele.query.values.number_texts import is_number_text
from stele.query.values.order import sort_text
from stele.rules.declaration import Field, field_at

_UNDECLARED = Field("OBJECT")
"""Stands for a field of any type. No value fits it, so LIKE has no exact range."""


class EntryCount(NamedTuple):
    """The ranges of an index whose number of entries gives all aggregates of a query."""

    table: str
    index_name: str
    access: Access
    ranges: ExactRanges

    def instead_of(self, rows: Rows, width: int) -> Rows:
        """Fill a row of `width` slots with the count, falling back to `rows` at run time."""

        def counted(row: Row) -> Iterable[Row]:
            table = row[0].tables[self.table]
            if not isinstance(table, IndexedTable) or table.count_entries is None:
                return rows(row)
            ranges = self.ranges(row)
            count = None if ranges is None else table.count_entries(self.index_name, ranges)
            if count is None:
                return rows(row)
            watch_all(table, self.index_name, self.access, row)
            return [(*row, *[count] * (width - len(row)))]

        return counted


class EntryMatch(IndexMatch):
    """Matches the expressions of a query over one table with an ordinary index of it."""

    _table = ""
    _has_quoted_names = False

    def count(
        self, table: str, access: Access, aggregates: Sequence[Aggregate], where: Sequence[Node]
    ) -> EntryCount | None:
        """Plan the count; None unless the index covers all aggregates and conditions."""
        self._table = table
        are_counts = all(each.function == "COUNT" and is_summarized(each, self) for each in aggregates)
        ranges = self.ranges(where) if are_counts else None
        return None if ranges is None else EntryCount(table, self.index.name, access, ranges)

    def column(self, node: Node) -> Column | None:
        named = self._terms.field(node, self._scope)
        # The warning that `a.b` misses a field named "a.b" needs the documents.
        if named is None or len(named.names) != 1 or "." in named.names[0]:
            return None
        if field_at(self._declaration, named.names) is not None:
            return super().column(node)
        if not named.is_exact or self._compiler.dialect.refuses_missing:
            return None
        self._has_quoted_names |= is_quoted(named.steps)
        return Column(named.names, _UNDECLARED, is_required=False)

    def _indexed(self, field: str) -> Column:
        if field_at(self._declaration, path_of(field)) is None:
            return Column(path_of(field), _UNDECLARED, is_required=False)
        return super()._indexed(field)

    def _operand(self, node: Node, compile_: Callable[[Node, Scope], Evaluate] | None = None) -> Evaluate:
        found = self._terms.operand(node, self._scope, compile_ or self._compiler.operand)
        if found is None or found[1]:
            raise Inexact  # A request for each outer row can cost more than a hash join.
        return found[0]

    def _merged(self, ranges: Sequence[Range]) -> list[Range]:
        return disjoint(ranges)

    def _keys(self, test: Predicate, value: Value, row: Row) -> Keys:
        if self._has_quoted_names and self._contents(test.place, row).has_other_case:
            raise Inexact  # An index ignores the case of names.
        return super()._keys(test, value, row)

    def _compared(self, place: int, operator: str, value: Value, row: Row) -> Keys:
        field = self.field(place)
        if field is _UNDECLARED and is_known(value):
            field = self._field_like(place, operator, value, row)
        if field.type != "STRING" or type(value) is not str:
            return self._compared_as(field, operator, value)
        if operator not in ("=", "<>") and "+" <= value < ":" and self._compiler.dialect.converts_texts:
            value = _text_bound(self._contents(place, row), operator, value)
        return keys_for(operator, value)

    def _field_like(self, place: int, operator: str, value: Value, row: Row) -> Field:
        """The type of `value`. Raises Inexact if values of another type could match it, or fail."""
        contents = self._contents(place, row)
        if self._compiler.dialect.refuses_wrong_types and contents.others([value]):
            raise Inexact
        if operator == "<>" or is_number_text(value):
            raise Inexact
        if type(value) is bool:
            return Field("BOOL")
        if type(value) is str and operator == "=" and not "+" <= value < ":":
            return Field("STRING")
        if contents.has_ion_numbers or (is_number(value) and contents.has_number_texts):
            raise Inexact
        return Field("FLOAT" if is_number(value) else "STRING")

    def _contents(self, place: int, row: Row) -> Contents:
        field: IndexField = row[0].tables[self._table].indexes.fields(self.index.name)[place]
        return field.contents(False)


def _text_bound(contents: Contents, operator: str, text: str) -> str:
    """The bound that selects by characters what `text` selects in a query. Raises Inexact."""
    if is_number_text(text) and contents.has_number_texts:
        raise Inexact
    if contents.times is None:
        return sort_text(text)
    found = None if contents.has_digit_texts else contents.times.exact_bound(operator, text)
    if found is None:
        raise Inexact
    return found
