"""Answer COUNT, SUM, AVG and GROUP BY from the summaries of a provable index, without documents.

A query whose plan shows `TOTAL` sometimes has to read documents too, mainly if:

- a value does not have its field's type;
- a bound of a `STRING` field begins with a digit, because such a string could be a time, and times are
  compared by instant and not by their characters. Declare such a field as `DATE`, `TIMESTAMP` or a number;
- the table has had more than 4,096 changes since the block that the query reads;
- the query has `GROUP BY`, and runs for QLDB's drivers or in a transaction that has written to the table.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from decimal import Decimal
from typing import NamedTuple

from stele.format.index_keys import Range
from stele.query.bind.dialect import Dialect
from stele.query.bind.scope import Scope
from stele.query.execute.run import Row, Rows, Table
from stele.query.plan.exact_ranges import ExactRanges, IndexMatch
from stele.query.plan.group_values import encoded_values, values_of
from stele.query.plan.terms import Terms
from stele.query.syntax.schema import quoted
from stele.query.syntax.tree import Aggregate, Literal_, Node
from stele.query.values.arithmetic import mean
from stele.query.values.decimals import DeclaredDecimal
from stele.query.values.model import Value, is_known, plain

_SUMMING = ("SUM", "AVG")

_Groups = Iterable[tuple[Sequence[Value], int, int]]
"""Each group's keys, count, and sum as a scaled integer."""


class Totals(NamedTuple):
    """The ranges of an index whose count and sum give all aggregates of a query.

    `grouped` gives each GROUP BY key's position among the index's fields.
    """

    table: str
    match: IndexMatch
    ranges: ExactRanges
    grouped: tuple[int, ...] = ()

    def instead_of(self, rows: Rows, aggregates: Iterable[Aggregate], dialect: Dialect) -> Rows:
        """Answer the aggregates from the index's totals, falling back to `rows` at run time."""
        functions = [each.function for each in aggregates]

        def totalled(row: Row) -> Iterable[Row]:
            table = row[0].tables[self.table]
            ranges = self.ranges(row) if isinstance(table, Table) else None
            found = None if ranges is None else self._groups(table, ranges)
            if found is None:
                return rows(row)
            return (
                (*row, *keys, *[self._value(each, count, units, dialect) for each in functions])
                for keys, count, units in found
            )

        return totalled

    def _groups(self, table: Table, ranges: list[Range]) -> _Groups | None:
        index, places = self.match.index.name, self.grouped
        if not places:
            total = table.total(index, ranges)
            return None if total is None else [((), *total)]
        addends = table.subtotals(index, ranges, max(places) + 1)
        if addends is None:
            return None
        sums: dict[tuple[bytes, ...], tuple[int, int]] = {}
        for group, count, units in addends:
            values = encoded_values(group) if any(places) else [group]
            keys = tuple([values[each] for each in places])
            before = sums.get(keys, (0, 0))
            sums[keys] = before[0] + count, before[1] + units
        fields = [*map(self.match.field, places)]
        # Sorted, so that the order does not depend on which writes are sealed.
        return ((values_of(fields, keys), *sums[keys]) for keys in sorted(sums) if sums[keys][0])

    def _value(self, function: str, count: int, units: int, dialect: Dialect) -> Value:
        if function == "COUNT":
            return count
        if not count:
            return None
        total: Value = units
        if (
            (summed := self.match.summed) is not None
            and summed.field.type == "DECIMAL"
            and summed.field.subtype != "int8"
        ):
            total = (DeclaredDecimal if dialect.stores_as_texts else Decimal)(
                f"{units}e-{summed.field.scale}"
            )
        return total if function == "SUM" else mean(dialect.dividend(total), count)


def totals_of(
    table: str,
    matches: Iterable[IndexMatch],
    aggregates: Sequence[Aggregate],
    where: Sequence[Node],
    group: Sequence[Node] = (),
) -> Totals | None:
    """Find the first provable index that can answer the aggregates, if any."""
    for match in matches if aggregates or group else ():
        places = match.group_places(group)
        if places is None or not all(is_summarized(each, match) for each in aggregates):
            continue
        if ranges := match.ranges(where, places):
            return Totals(table, match, ranges, places)
    return None


def summed_field(aggregates: Sequence[Aggregate], terms: Terms, scope: Scope) -> str | None:
    """The path of the field in SUM and AVG, if there is just one."""
    summed = [each.argument for each in aggregates if each.function in _SUMMING]
    fields = [None if each is None else terms.field(each, scope) for each in summed]
    paths = {".".join(map(quoted, each.names)) if each and each.names else None for each in fields}
    return paths.pop() if len(paths) == 1 else None


def is_summarized(node: Aggregate, match: IndexMatch) -> bool:
    """Whether an aggregate follows from the count and the sum of the index's entries."""
    if node.distinct or node.function not in ("COUNT", *_SUMMING):
        return False
    if node.argument is None:
        return True
    is_count = node.function == "COUNT"
    if isinstance(node.argument, Literal_):
        return is_count and is_known(plain(node.argument.value))
    column = match.column(node.argument)
    return column is not None and (column == match.summed or (is_count and column.is_required))
