"""Read a join's partners first, and look up only the rows of the first table that they can match.

This serves the joins whose order is fixed: with VALUES, a subquery, a LEFT JOIN, or the target of a write. It
also lets EXISTS lead. The partners (join_partners.py) give values as the list of an IN does, and a key or an
index finds the documents. These are sorted as the planned access path reads them, and then joined as planned.
So rows keep their order, and a transaction's read set has the partners and the lookups instead of a scan.

An attempt has a budget of documents, and the planned path goes on if the budget ends or a value fails. If
that path may end early, the budget grows with the documents that it has read.

The rewrite does not apply if a skipped row could fail in ON or in a lateral source.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import chain, islice

from stele.format.limits import TRANSACTION_ROWS_ASSURED
from stele.query.bind.dialect import Rewrite
from stele.query.bind.scope import Scope, Variable
from stele.query.errors import EvaluationFailed
from stele.query.execute.compiler import of_parts
from stele.query.execute.run import LOOKUP_DOCUMENTS, Evaluate, Row, Rows, Table, once_a_run
from stele.query.plan.access_path import RANGES_MAX, Access
from stele.query.plan.index_reading import in_order_of
from stele.query.plan.join_order import Chain, chain_of
from stele.query.plan.ordered_reading import GiveUp
from stele.query.plan.rewrites.counted_choice import UNCOUNTED_DOCUMENTS, entries_up_to
from stele.query.plan.rewrites.failures import is_harmless
from stele.query.plan.rewrites.join_partners import Partners, Required, is_closed, tested
from stele.query.plan.sources import Found, Lead, SourcePlanner, Wishes, table_of
from stele.query.syntax.tree import In, Join, Name, Node, Source, outermost
from stele.query.values.order import order_key, unique

BUDGET_DOCUMENTS_MIN = 256
"""The first budget. The last adds one for each LOOKUP_DOCUMENTS of the table. Values count, too."""

BUDGET_GROWTH = 4


@dataclass
class _Run:
    """What a run has `found` by key, or else the largest budget that it has `tried`."""

    found: dict[str, Row] | None = None
    tried: int = 0
    left: int = 0

    def spend(self, documents: int) -> None:
        self.left -= documents
        if self.left < 0:
            raise GiveUp


def narrowed_join(
    planner: SourcePlanner, node: Source | Join, where: Sequence[Node], scope: Scope, *, writes: bool = False
) -> tuple[Lead, ...]:
    """The rewrite for a FROM clause, if it may apply. `writes`: its first source is the target of a join."""
    joins = [node, *[source for source, _ in tested(where)]]
    is_reordered = chain_of(node) and all(table_of(each, scope) for each in outermost(node, Source))
    only_joins = len(joins) == 1 and not writes
    if Rewrite.JOIN_ORDER not in planner.dialect.rewrites or (is_reordered and only_joins):
        return ()
    if not is_harmless(tuple(map(_risky_conditions, joins)), planner.binder):
        return ()
    return (_Narrowing(planner, node, where, writes, needs_filter=only_joins).planned,)


def _risky_conditions(node: Source | Join) -> object:
    """The conditions of ON that skipped rows would meet. A single inner join tests only partners."""
    is_single = isinstance(node, Join) and node.kind == "inner" and len([*outermost(node, Source)]) == 2
    return () if is_single else _conditions(node)


def _conditions(node: Source | Join) -> object:
    return (_conditions(node.left), _conditions(node.right), node.condition) if isinstance(node, Join) else ()


@dataclass(eq=False)
class _Narrowing:
    """`needs_filter`: an unfiltered table is no partner, because it probably matches all rows."""

    planner: SourcePlanner
    node: Source | Join
    where: Sequence[Node]
    writes: bool
    needs_filter: bool
    values: Sequence[Evaluate] = ()
    searches: Sequence[Rows] = ()
    least: int = 0

    def planned(self, found: Found, first: Source, scope: Scope, inner: Scope, wishes: Wishes) -> Found:
        planner, access, table = self.planner, found.access, table_of(first, scope)
        values = [each for each in outermost(self.node, Source) if table_of(each, scope) is None]
        if access is None or table is None or found.slots or not _may_narrow(access):
            return found
        if not all(is_closed(each, inner) for each in values):
            return found
        is_short = bool(access.fields) or wishes.may_stop
        required = Required(self.node, self.where, inner, planner.dialect.rewrites)
        closed, chosen = Scope(scope.tables, width=scope.width), []
        for each in required.partners(first, scope):
            is_filtered = len(each.conditions) >= len(each.sources) or not table_of(each.sources[0], scope)
            if is_filtered or not (is_short or self.needs_filter):
                lookup = self._lookup(first, each, required.on([first]), closed)
                chosen += [(each, *lookup)] if lookup else []
        if not chosen:
            return found
        with planner.steps.inside("OR, IF FEW ROWS MATCH"):
            self.values = [self._shared(each.expression, closed) for each in values]
            for partners, aside, rows in chosen:
                self.searches = [*self.searches, self._search(partners, rows, closed)]
                planner.steps.include(aside.steps)
        # A scan would conflict with every other write, so a write may look up as many rows as it can change.
        is_listed = self.writes and not any(
            table_of(one, scope) for each, *_ in chosen for one in each.sources
        )
        self.least = 2 * TRANSACTION_ROWS_ASSURED if is_listed else BUDGET_DOCUMENTS_MIN
        return found._replace(rows=partial(self._rows, found.rows, access, table, is_short), is_all=False)

    def _shared(self, expression: Node, scope: Scope) -> Evaluate:
        """Compile a source that is no table. The join gets the same rows, without computing them again."""
        value = once_a_run(self.planner.compiler.collection(expression, scope.in_from_clause()), scope.width)
        self.planner.computed[id(expression)] = lambda node, _: value
        return value

    def _lookup(
        self, first: Source, partners: Partners, own: Sequence[Node], scope: Scope
    ) -> tuple[SourcePlanner, Rows] | None:
        """Plan a read of `first` for a row that ends with a list of values for each link."""
        names = [f"link {number}" for number in range(len(partners.links))]
        lists = [Variable(name, slot, has_fields=False) for slot, name in enumerate(names, scope.width)]
        links = [
            In(field, Name(name, is_quoted=True, scoped=True, text=name))
            for (field, _), name in zip(partners.links, names, strict=True)
        ]
        for where in ((*links, *own), (*links,)):  # The table's own conditions may suit another index.
            aside = self.planner.aside(self._metered)
            aside.used_fields = {}  # Sorting needs the fields of the planned index.
            found, _ = aside.ordered_source(first, scope.nested().bound(*lists), where, (), may_stop=False)
            if found.slots:
                return aside, found.rows
        return None

    def _search(self, partners: Partners, lookup: Rows, scope: Scope) -> Rows:
        """Plan a read of the partners. It yields the first table's part of each row that they can match."""
        aside, compiler = self.planner.aside(self._metered), self.planner.compiler
        joined = Chain((*partners.sources,)).joined(range(len(partners.sources)))
        found, inner = aside.ordered_source(
            joined, scope.nested(), (*partners.conditions,), (), may_stop=False
        )
        is_met = of_parts([compiler.condition(each, inner) for each in partners.conditions])
        keys = [compiler.operand(value, inner) for _, value in partners.links]
        self.planner.steps.include(aside.steps)

        def rows(row: Row) -> Iterator[Row]:
            matches = ([key(each) for key in keys] for each in filter(is_met, found.rows(row)))
            values = [*islice(unique(matches, order_key), self._run(row).left + 1)]
            self._run(row).spend(len(values))
            size = RANGES_MAX if len(keys) == 1 else 1  # Lists for several links would be multiplied.
            for start in range(0, len(values), size):
                given = (*row, *map(list, zip(*values[start : start + size], strict=True)))
                yield from (each[len(given) :] for each in lookup(given))

        return rows

    def _metered(self, found: Found, node: Source, scope: Scope, inner: Scope, wishes: Wishes) -> Found:
        """Charge the reads of a table to the budget. A read that is known to exceed it does not begin."""
        name, access = table_of(node, scope) or "", found.access or Access()
        is_joined = any(each.source for each in scope.levels[0])

        def rows(row: Row) -> Iterator[Row]:
            run, table = self._run(row), row[0].tables[name]
            run.spend(LOOKUP_DOCUMENTS * is_joined)
            if not isinstance(table, Table) or (not access.fields and table.size > run.left):
                raise GiveUp
            if not is_joined and entries_up_to(table, access, row, run.left + 1) == run.left + 1:
                raise GiveUp
            for each in found.rows(row):
                run.spend(1)
                yield each

        return found._replace(rows=rows)

    def _run(self, row: Row) -> _Run:
        run: _Run = row[0].built.setdefault(self, _Run())
        return run

    def _attempt(self, row: Row, budget: int) -> dict[str, Row] | None:
        run = self._run(row)
        if run.found is None and budget > run.tried:
            run.tried = budget
            for search in self.searches:
                run.left = budget
                with suppress(GiveUp, EvaluationFailed):  # The planned path raises the error, if it counts.
                    for value in self.values:  # The join would fail with them, even if it gets no row now.
                        value(row)
                    run.found = {each[-1]: each for each in search(row)}
                    break
        return run.found

    def _rows(self, planned: Rows, access: Access, name: str, is_short: bool, row: Row) -> Iterator[Row]:
        table, seen = row[0].tables[name], set[str]()
        most = self.least + table.size // LOOKUP_DOCUMENTS if isinstance(table, Table) else 0
        # The planned path must not enter the read set before it is needed.
        rest: Iterator[Row] = chain.from_iterable(map(planned, [row]))
        if access.fields and not self.writes:
            page = [*islice(rest, UNCOUNTED_DOCUMENTS)]
            rest, most = chain(page, rest), most if len(page) == UNCOUNTED_DOCUMENTS else 0
        budget = min(self.least, most) if is_short else most

        def allowed(budget: int) -> int:
            """An attempt may read half as much as the planned search."""
            is_counted = budget and access.fields and not self.writes
            return (
                (entries_up_to(table, access, row, 2 * budget) or 2 * budget) // 2 if is_counted else budget
            )

        while (found := self._attempt(row, allowed(budget))) is None and budget < most:
            for each in islice(rest, budget - len(seen)):
                seen.add(each[-1])
                yield each
            if len(seen) < budget:
                return
            budget = min(BUDGET_GROWTH * budget, most)
        if found is not None:
            unseen = [(key, each[0]) for key, each in found.items() if key not in seen]
            rest = ((*row, *found[key]) for key, _ in in_order_of(access, unseen))
        yield from rest


def _may_narrow(access: Access) -> bool:
    """Whether the order of an access can be restored, and it may find several documents."""
    index = access.index
    is_unique = index.unique and access.fixed_fields == len(index.fields) if index else access.fixed_fields
    return not (access.arms or is_unique or any(each.is_checked for each in access.order))
