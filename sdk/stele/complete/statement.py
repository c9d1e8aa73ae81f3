"""Plan a query for the provable indexes of its tables. Plans are cached."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache, partial
from typing import NamedTuple

from stele.complete.needed_tables import needed_tables, provable_names, resolving_tables
from stele.query.errors import QueryInvalid
from stele.query.plan.explain import Reading
from stele.query.plan.statement import Plan, plan
from stele.query.syntax import tree
from stele.query.syntax.schema import Index
from stele.query.values.model import Value
from stele.rules.initial_values import with_unseen
from stele.rules.table import IndexDefinition, TableEntry

STATEMENTS_CACHED_MAX = 64

IndexName = tuple[str, str]
"""The names of a table and of its index."""


class Outline(NamedTuple):
    """Facts about a query that follow from its text alone, without table definitions.

    `may_be_ambiguous`: the server may resolve a name to a table where the client sees a field.
    """

    tables: tuple[str, ...]
    is_by_keys: bool
    may_be_ambiguous: bool


@lru_cache(STATEMENTS_CACHED_MAX)
def outline_of(text: str) -> Outline:
    """Find a query's tables from its text alone. Raises Invalid and QueryError."""
    names = {each.text for each in provable_names(text)}
    tables = resolving_tables(text, names)
    draft = plan(text, tables, is_draft=True, rewrites=frozenset())
    is_by_keys = all(each.access.fields for each in draft.readings)
    try:
        needed_tables(text, names)
    except QueryInvalid:
        return Outline(tuple(tables), is_by_keys, may_be_ambiguous=True)
    return Outline(tuple(tables), is_by_keys, may_be_ambiguous=False)


class Statement:
    """A planned query, valid only for the table definitions in `entries`. Get one from `statement_of`."""

    def __init__(
        self,
        text: str,
        entries: tuple[TableEntry, ...],
        unusable: frozenset[IndexName],
        *,
        strict: bool,
        permissive: bool = False,
        uses_v1_rules: bool = False,
    ) -> None:
        """Plan the query `text` with the provable indexes that are not `unusable`. Raises QueryError."""
        self.entries = {each.name: each for each in entries}
        self.indexes = {
            name: [each for each in entry.indexes if each.provable and (name, each.name) not in unusable]
            for name, entry in self.entries.items()
        }
        # A receipt has permissive rules, and its rows are those of the stored documents.
        declarations = {
            each.name: with_unseen(each.declaration, None if permissive else each.sql) for each in entries
        }
        self._plan = partial(
            plan,
            text,
            declarations=declarations,
            strict=strict,
            permissive=permissive,
            uses_v1_rules=uses_v1_rules,
            rewrites=frozenset(),
        )
        self.plan = self._planned(self.indexes)
        readings = self.plan.readings
        self.in_key_order = {each.table for each in readings if each.access.order and not each.access.index}
        """The tables that must be scanned in key order, because the plan omits the sort."""
        of_node = self._planned({each.name: [*each.indexes] for each in entries}).readings
        self.scans_more_than_node = bool(_scanned(readings) - _scanned(of_node))
        """Whether this plan scans a table for which a node would use a non-provable index."""

        top = self.plan.tree
        select = top if isinstance(top, tree.Select) else None
        self.has_one_source = len(readings) == 1 or (
            select is not None
            and isinstance(select.source, tree.Source)
            and not any(tree.outermost((select.source, select.columns, select.where), tree.Select))
        )
        self._bounds = () if select is None or select.limit is None else (select.limit, select.offset)
        self.is_page = (
            select is not None
            and select.limit is not None
            and select.group is None
            and not any(tree.outermost(select.columns, (tree.Aggregate, tree.Window)))
            and (not select.order or any(each.access.is_ordered for each in readings))
        )
        """Whether the query can stop reading rows once it reaches its LIMIT."""

    def page_end(self, parameters: Sequence[Value]) -> int:
        """An estimate of LIMIT + OFFSET."""
        values = [parameters[each.index] for each in self._bounds if isinstance(each, tree.Parameter)]
        values += [each.value for each in self._bounds if isinstance(each, tree.Literal_)]
        return sum(each for each in values if type(each) is int and each > 0)

    def _planned(self, definitions: dict[str, list[IndexDefinition]]) -> Plan:
        indexes = {
            table: [
                Index(each.name, each.fields, each.unique, provable=each.provable, sum=each.sum)
                for each in found
            ]
            for table, found in definitions.items()
        }
        return self._plan(self.entries, indexes=indexes)


statement_of = lru_cache(STATEMENTS_CACHED_MAX)(Statement)


def _scanned(readings: Sequence[Reading]) -> set[str]:
    return {each.table for each in readings if not (each.access.fields or each.access.is_ordered)}
