"""Plan FROM: sources and joins.

Rows are tuples to which each source appends its variables.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import replace
from functools import partial, reduce
from itertools import repeat
from operator import add, itemgetter
from typing import NamedTuple

from stele.query.bind.dialect import Rewrite
from stele.query.bind.scope import Scope, Variable, bound
from stele.query.errors import EvaluationFailed
from stele.query.execute import joins
from stele.query.execute.compiler import Compiler, of_parts
from stele.query.execute.resolution import Ranged
from stele.query.execute.run import Documents, Evaluate, Holds, Row, Rows, Table, Values
from stele.query.execute.type_checks import may_misorder
from stele.query.plan.access_path import Access, Order, by_each, choose, order_of, wanted_index
from stele.query.plan.choices import Choices, Chooser
from stele.query.plan.exact_ranges import IndexMatch
from stele.query.plan.explain import Reading, Steps
from stele.query.plan.history_periods import PeriodReading
from stele.query.plan.index_counts import EntryCount, EntryMatch
from stele.query.plan.index_reading import IndexedTable, documents_of
from stele.query.plan.join_order import (
    Chain,
    Rank,
    best_order,
    chain_of,
    is_independent,
    is_recursion,
    reads_working_table,
)
from stele.query.plan.journal import JournalTable, is_descending, walk_of
from stele.query.plan.journal_authors import authors_of
from stele.query.plan.key_prefixes import prefix_terms
from stele.query.plan.key_reading import KeyReading
from stele.query.plan.ordered_reading import Ends, OrderedReading
from stele.query.plan.primary_key import with_key_term
from stele.query.plan.provable_table import FirstRows, ProvableTable
from stele.query.plan.required_text import required_text
from stele.query.plan.revision_order import FirstRevisions, leading_sort, uses_only_metadata
from stele.query.plan.rewrites.counted_choice import CountedChoice
from stele.query.plan.rewrites.failures import is_harmless
from stele.query.plan.terms import Condition, Term, Terms
from stele.query.plan.totals import Totals, summed_field, totals_of
from stele.query.plan.used_fields import used_by
from stele.query.syntax.schema import Index
from stele.query.syntax.tree import (
    Aggregate,
    Join,
    Name,
    Node,
    Operation,
    PastTable,
    Path,
    Sort,
    Source,
    has_query,
    name_of,
    outermost,
    terms_of,
)
from stele.query.values.model import MISSING, Bag, Value
from stele.query.values.needles import Needle
from stele.query.values.order import MIRRORED
from stele.query.values.projection import WHOLE, Paths, Projection
from stele.rules.declaration import Declaration

Element = tuple[Value, Value, Value]
"""An element, its position, and its document key."""


UNNAMED = Name("", is_quoted=True)
"""The variable for a document's key in statements that do not name one."""


class Needs(NamedTuple):
    """The parts of a single-table query that can be pushed down to an index or a history.

    These are `aggregates` over all rows or each `group`, or the first rows up to a `limit`.
    `only_reads`: the query's columns are fields, and compute nothing.
    """

    aggregates: tuple[Aggregate, ...] = ()
    limit: Callable[[Row], int | None] | None = None
    group: tuple[Node, ...] = ()
    only_reads: bool = False


class Wishes(NamedTuple):
    """The conditions, order and hints that a query pushes down to a FROM item.

    `may_stop`: the query can stop early if the rows arrive sorted by `order`.
    `is_kept`: the rows are cached, so they must not depend on other FROM items.
    `is_for_all`: the item is read again for each row of a full scan.
    `first`: the expressions that filter or sort a single table. The fields that they use are decoded first,
    and the remaining fields only for the selected rows (stele.query.values.projection).
    `leads` change the plan of the first item, one after the other.
    `lookup`: the rows must have the order of this access, by which a join finds them for its first rows.
    """

    where: tuple[Condition, ...] = ()
    order: tuple[Sort, ...] = ()
    may_stop: bool = False
    is_kept: bool = False
    is_for_all: bool = False
    needs: Needs = Needs()
    first: object = None
    ends: Ends = Ends()
    leads: tuple[Lead, ...] = ()
    lookup: Access | None = None


class Found(NamedTuple):
    """A planned source or join. It depends on the `slots` of earlier sources.

    `is_ordered`: the rows arrive in the required order. `is_all`: no condition filters them.
    `access` is set for a table in which a key has one row.
    """

    rows: Rows
    slots: frozenset[int]
    is_ordered: bool = False
    is_all: bool = False
    totals: Totals | None = None
    entry_count: EntryCount | None = None
    first_revisions: FirstRevisions | None = None
    in_order: OrderedReading | None = None
    access: Access | None = None


Lead = Callable[[Found, Source, Scope, Scope, Wishes], Found]
"""Changes the plan of a source. It also gets the scopes before that source and after all sources."""


class _Shortcuts(NamedTuple):
    """Ways to read fewer documents than the access path has: by `choices`, `text`, `limit` or `period`."""

    choices: Choices
    text: Callable[[Row], Needle | None] | None
    limit: Callable[[Row], int | None] | None
    period: PeriodReading | None

    def documents(self, table: Table, row: Row, *, may_filter: bool) -> Documents | None:
        """The documents to read instead of those of the access path; None if there is no shortcut."""
        by_key = self.choices.by_key
        if by_key and (found := by_key.documents(table, row)) is not None:
            return found
        if not isinstance(table, IndexedTable):
            return None
        if self.period and table.in_period:
            return table.in_period(self.period.period(row))
        if self.limit and table.expect and (count := self.limit(row)):
            table.expect(count)
        if may_filter and self.text and table.containing and (text := self.text(row)) is not None:
            return table.containing(text)
        return None


class SourcePlanner:
    def __init__(
        self,
        compiler: Compiler,
        steps: Steps,
        indexes: Mapping[str, Sequence[Index]],
        past_tables: Mapping[str, PastTable],
        streamed: Callable[[Node, Scope], Values],
    ) -> None:
        """`indexes` are those of each table. `streamed` plans a query whose rows are computed on demand."""
        self._streamed = streamed
        self.compiler = compiler
        self.binder = compiler.binder
        self.dialect = compiler.dialect
        self.steps = steps
        self._past_tables = past_tables
        self._indexes = indexes
        self._readings: dict[str, int] = {}
        """The planned full scans of each table. A table with only one need not be cached."""
        self.used_fields: Mapping[str, Paths] = {}
        """The paths that the statement uses, by table. A table that is not listed is read whole."""
        self.used_tables: set[str] = set()
        self.used_indexes: dict[tuple[str, str], None] = {}
        """The (table, index) pairs that a run may read, as an ordered set."""
        self.computed: dict[int, Callable[[Node, Scope], Evaluate]] = {}
        """Returns the compiled expression of a source that a rewrite shares, by the expression's id."""
        self._meter: Lead | None = None

    def aside(self, meter: Lead) -> SourcePlanner:
        """A planner for further reads, which has its own steps, and passes each table to `meter`."""
        found = copy(self)
        found.steps, found._readings, found._meter = Steps(), {}, meter
        return found

    def ordered_source(
        self,
        node: Source | Join,
        scope: Scope,
        where: tuple[Node, ...],
        order: tuple[Sort, ...],
        *,
        may_stop: bool,
        is_fixed: bool = False,
        needs: Needs | None = None,
        first: object = None,
        ends: Ends | None = None,
        leads: tuple[Lead, ...] = (),
    ) -> tuple[Found, Scope]:
        """Plan a FROM clause. Return the plan and the scope after FROM.

        `where` are conditions that all rows must finally meet. They are used to find rows; the caller must
        still evaluate them. Rows are sorted if an index allows it. `is_fixed`: the first source stays the
        outer one. With `leads`, each table's part of a row ends with its key.
        """
        node = self.keyed(node, scope) if self.dialect.refuses_wrong_types or leads else node
        chain = chain_of(node)
        if is_fixed or chain is None or not (chain.leader is not None or _are_tables(chain.sources, scope)):
            if isinstance(node, Join) and reads_working_table(node):
                node = self._from_working_table(node, scope)
            inner = bound(node, scope)
            conditions = tuple([Condition(each, inner) for each in where])
            wishes = Wishes(conditions, order, may_stop, first=first, ends=ends or Ends(), leads=leads)
            return self._counted(self._plan_source(node, scope, inner, wishes), node), inner
        places = self._order(chain, scope, where, order, may_stop=may_stop)
        if ends and ends.may_skip and self._may_lead_by_first_sort(chain, places, scope, order):
            places = self._order(chain, scope, where, (replace(order[0], nulls_first=None),), may_stop=True)
        inner = chain.scope(places, scope)
        on = chain.conditions_within(inner, scope)
        wishes = Wishes(
            (*[Condition(each, inner) for each in where], *on),
            order,
            may_stop,
            needs=needs or Needs(),
            first=first,
            ends=ends or Ends(),
            leads=leads,
        )
        joined = chain.joined(places)
        found = self._counted(self._plan_source(joined, scope, inner, wishes), joined)
        if not on:
            return found, inner
        is_met = of_parts([self.compiler.condition(*each) for each in on])
        if where and self.dialect.refuses_wrong_types:
            is_met = _unless_excluded(
                is_met, of_parts([self.compiler.condition(each, inner) for each in where])
            )
        return found._replace(rows=lambda row: filter(is_met, found.rows(row))), inner

    def _from_working_table(self, node: Source | Join, scope: Scope) -> Source | Join:
        """Reorder joins, including outer joins, to read a recursion's working table first."""
        if isinstance(node, Source):
            return node
        chain = chain_of(node)
        if chain is not None and chain.leader is not None:
            joined = chain.joined(self._order(chain, scope, (), (), may_stop=False))
            terms = [each for each, _ in chain.conditions]
            on = reduce(lambda *both: Operation("AND", both, at=node.at), terms) if terms else None
            return replace(joined, condition=on) if isinstance(joined, Join) else joined
        if not reads_working_table(node.right):
            return replace(node, left=self._from_working_table(node.left, scope))
        earlier = [*outermost(node.left, Source)]
        if not all(is_independent(each, earlier) for each in outermost(node.right, Source)):
            return node
        first = self._from_working_table(node.right, scope)
        return replace(node, kind="left" if node.kind == "right" else node.kind, left=first, right=node.left)

    def keyed(self, node: Source | Join, scope: Scope) -> Source | Join:
        """Give each table a variable for its document key, which error messages and row ordering need."""
        if isinstance(node, Join):
            return replace(node, left=self.keyed(node.left, scope), right=self.keyed(node.right, scope))
        is_keyed = node.key is not None or table_of(node, scope) is None
        return node if is_keyed else replace(node, key=UNNAMED)

    def _order(
        self,
        chain: Chain,
        scope: Scope,
        where: tuple[Node, ...],
        order: tuple[Sort, ...],
        *,
        may_stop: bool,
    ) -> list[int]:
        """The order in which to read the sources of a join."""
        if len(chain.sources) == 1:
            return [0]
        leader = chain.leader
        rest = [each for each in range(len(chain.sources)) if each != leader]
        if leader is not None and not _are_tables([chain.sources[each] for each in rest], scope):
            return [leader, *rest]

        def score(read: Sequence[int], place: int) -> Rank:
            others = [each for each in range(len(chain.sources)) if each != place and each not in read]
            inner = chain.scope([*read, place, *others], scope)
            source = chain.sources[place]
            table = table_of(source, scope) or ""
            terms = self._terms(source, table, chain.own(place, inner))
            on = [each for each in chain.conditions_within(inner, scope) if not has_query(each.node)]
            conditions = [*[Condition(each, inner) for each in simple], *on]
            fields = self._order_of(table, terms, () if read else order, inner, may_stop=may_stop)
            found = self._with_key(table, terms.of(conditions))
            _, selectivity = choose(self._indexes.get(table, ()), found, fields)
            is_joined = any(each.values and max(each.slots, default=0) >= scope.width for each in found)
            return Rank(selectivity.is_unique, is_joined and not self.dialect.uses_v1_rules, selectivity)

        # Each score compiles the conditions again, which would take exponential time with nested queries.
        simple = [each for each in where if not has_query(each)]
        return best_order(len(chain.sources), score, leader)

    def _may_lead_by_first_sort(
        self, chain: Chain, places: Sequence[int], scope: Scope, order: Sequence[Sort]
    ) -> bool:
        """Whether `order` has the primary key of the outer table, so that another table may lead."""
        if len(places) == 1 or Rewrite.INCREMENTAL_SORT not in self.dialect.rewrites:
            return False
        source, inner = chain.sources[places[0]], chain.scope(places, scope)
        table = table_of(source, scope) or ""
        terms = self._terms(source, table, chain.own(places[0], inner))
        paths = {field.names for each in order[1:] if (field := terms.field(each.expression, inner))}
        key = self.binder.declarations.get(table, Declaration()).primary_key
        return bool(key) and all((name,) in paths for name in key)

    def _counted(self, found: Found, node: Source | Join) -> Found:
        """Wrap a source to count rows read, a statistic for QLDB's clients. Joins are returned as is."""
        is_needed = self.dialect.counts_reads and isinstance(node, Source)
        return found._replace(rows=_counting(found.rows)) if is_needed else found

    def _plan_source(self, node: Source | Join, scope: Scope, inner: Scope, wishes: Wishes) -> Found:
        """Plan how to read a FROM item or join. `inner` is the scope with all variables of the FROM."""
        if isinstance(node, Join):
            return self._join(node, scope, inner, wishes)
        found = self._source(node, scope, inner, wishes)
        for lead in wishes.leads:
            found = lead(found, node, scope, inner, wishes)
        is_first_inside = len(scope.levels) > 1 and not scope.levels[0]
        return self._matching_outer_row(found, node, scope, inner, wishes) if is_first_inside else found

    def _matching_outer_row(
        self, found: Found, node: Source, scope: Scope, inner: Scope, wishes: Wishes
    ) -> Found:
        """Join the first source of a subquery with the row of the outer query, if an equality allows it."""
        both = bound(node, scope)
        early = self._early(wishes.where, scope.width, both.width, scope.width)
        places = 0, scope.width, both.width
        has_sides = any(self._sides(each, *places) for each in wishes.where)
        if not (has_sides or self._bounds_of(wishes.where, *places)) or (found.slots and found.is_ordered):
            return found
        rights = found._replace(rows=_only(found.rows, early))
        matches = self._matches(node, rights, scope, both, inner, wishes.where, 0)
        return found._replace(
            rows=lambda row: ((*row, *each) for each in matches.of(row)),
            slots=frozenset(range(scope.width)),
            is_ordered=False,
            in_order=None,
        )

    def _source(self, node: Source, scope: Scope, inner: Scope, wishes: Wishes) -> Found:
        node = replace(node, expression=scope.unscoped(node.expression))
        table = table_of(node, scope)
        if table is not None:
            if isinstance(node.expression, Name):
                self.binder.check_table(node.expression, scope.tables)
            self.compiler.sources[node.at, scope.width] = Ranged(
                lambda row: row[0].tables[table], frozenset()
            )
            found = self._table(node, table, scope, inner, wishes)
            return found if self._meter is None else self._meter(found, node, scope, inner, wishes)
        around = scope.for_source(node)
        if is_recursion(node) and scope.width == 1 and not node.unpivot:  # It is read only once.
            values = self._streamed(node.expression, around)
            rows = _binding(node, lambda row: ((each, MISSING, MISSING) for each in values(row)))
            return Found(rows, frozenset())
        compile_ = self.computed.get(id(node.expression), self.compiler.collection)
        value, uses = self.compiler.tracked(node.expression, around, compile_)
        range_over = _unpivoted if node.unpivot else _ranged
        slots = frozenset(slot for slot in uses.possible if slot < scope.width)
        self.compiler.sources[node.at, scope.width] = Ranged(value, slots)
        return Found(_binding(node, lambda row: range_over(self._checked_source(value(row), node))), slots)

    def _checked_source(self, value: Value, node: Source) -> Value:
        """Check a source's value. Raises EvaluationFailed in strict mode if FROM cannot iterate over it."""
        if self.compiler.strict is not None:
            self.compiler.strict.check_source(value, node)
        return value

    def _table(self, node: Source, table: str, scope: Scope, inner: Scope, wishes: Wishes) -> Found:
        self.used_tables.add(table)
        own = bound(node, scope).levels[0][len(scope.levels[0]) :]
        terms = self._terms(node, table, own)
        found = self._with_key(table, _usable(terms.of(wishes.where), wishes.is_kept))
        past = self._past_tables.get(table)
        if past is not None and past.is_changes:
            return self._journal(node, table, terms, inner, wishes)
        # The documents of several sides of an OR are merged by key, which is not unique in a history.
        ors = [] if past is not None and past.is_history else terms.alternatives(wishes.where)
        order = self._order_of(table, terms, wishes.order, inner, may_stop=wishes.may_stop)
        indexes = self._indexes.get(table, ())
        alternatives = [[self._with_key(table, _usable(arm, wishes.is_kept)) for arm in arms] for arms in ors]
        matches = self._index_matches(table, terms, inner) if any(wishes.needs) else []
        needs, where = wishes.needs, [each.node for each in wishes.where]
        totals = totals_of(table, matches, needs.aggregates, where, needs.group)
        access, score = choose(indexes, found, order, alternatives)
        for each in (access, *access.arms):
            if each.index is not None:
                self.used_indexes[table, each.index.name] = None
                if past is not None and (present := scope.table(past.table)) is not None:
                    # Record the read, so that the index advice does not report the index as unused.
                    self.steps.readings.append(Reading(present, each, each.text, ()))
        lacking = _usable(found, wishes.is_for_all)
        ors = [[_usable(arm, wishes.is_for_all) for arm in arms] for arms in alternatives]
        wanted = () if past is not None else wanted_index(indexes, lacking, order, access, ors)
        conditions = " AND ".join([each.text for each in found])
        if wanted and ors and not conditions:
            conditions = " OR ".join(" AND ".join(each.text for each in arm) or "…" for arm in ors[0])
        by_key = self._by_key(table, access, terms, found, inner, wishes)
        is_open = past is None and not (access.slots or score.is_unique or self.dialect.refuses_missing)
        rewrites = self.dialect.rewrites if is_open and not access.arms else frozenset()
        chooser = Chooser(access, indexes, terms, _usable(found, True), inner, rewrites)
        choices = chooser.choices(by_key, wishes.ends, wishes.order)
        if wishes.lookup and not (wishes.lookup.is_in_key_order and access.is_in_key_order):
            choices = choices._replace(lookup=wishes.lookup)
        summed = summed_field(needs.aggregates, terms, inner)
        period = None if access.fields or scope.width > 1 else self._period(node, past, own, inner, wishes)
        if period is not None:
            self.steps.readings.append(Reading(table, access, conditions, ()))
            self.steps.add(f"SEARCH {table} AS {own[0].name} USING {period.text}")
        elif totals is not None:
            index = totals.match.index
            grouped = tuple([index.fields[each] for each in totals.grouped])
            self.steps.read(Reading(table, access, conditions, (), index, summed, grouped), own[0].name)
        elif access.arms:
            with self.steps.inside("MULTI-INDEX OR"):
                for arm in access.arms:
                    self.steps.read(Reading(table, arm, arm.text, ()), own[0].name)
        else:
            reading = Reading(table, access, conditions, wanted, None, summed, (), choices, indexes)
            self.steps.read(reading, own[0].name)
        projection = None
        if (used := self.used_fields.get(table)) is not None:
            # Correcting an index's order needs the fields, so they cannot be converted late.
            is_late = wishes.first is not None and not access.order
            projection = Projection(used, used_by(wishes.first, node, scope) if is_late else used)
            projection = choices.projection(access, projection)
        # A scan in the middle of a search would give other ties than a rewrite, which sorts as the index.
        is_page = wishes.may_stop and not any(each.is_implied for each in wishes.order)
        has_rivals = wishes.order or len(found) > len(access.conditions) or len(inner.levels[0]) > len(own)
        keeps_order = access.slots or (is_page and has_rivals)
        rows = self._documents(
            node,
            table,
            access,
            _first_rows(matches, access, wishes),
            projection,
            _Shortcuts(
                choices,
                self._required_text(table, terms, wishes) if scope.width == 1 else None,
                _expected(access, wishes),
                period,
            ),
            is_repeated=len(scope.levels) > 1 or any(scope.levels),
            may_scan=not access.is_ordered and (access.is_in_key_order or not keeps_order),
        )
        planned = Found(rows, access.slots, access.is_ordered, not found, totals, in_order=choices.in_order)
        if past is None or not past.is_history:
            planned = planned._replace(access=access)
        if past is None and totals is None:
            return planned._replace(entry_count=self._entry_count(table, access, terms, inner, wishes))
        if past is not None and past.is_history and access.fields:
            first = self._first_revisions(node, table, own, access, projection, inner, wishes)
            return planned._replace(first_revisions=first)
        return planned

    def _by_key(
        self,
        table: str,
        access: Access,
        terms: Terms,
        found: Sequence[Term],
        scope: Scope,
        wishes: Wishes,
    ) -> KeyReading | None:
        """Plan how the table's key narrows its reading, unless a skipped document could have a wrong type."""
        past, declaration = self._past_tables.get(table), self.binder.declarations.get(table)
        is_plain = past is None or (past.moments and not past.is_history and not past.is_committed)
        if access.arms or not is_plain or self.dialect.has_exact_values:
            return None

        def is_declared(expressions: object) -> bool:
            if not self.dialect.converts_texts:  # PostgreSQL's dialect has only declared columns.
                return True
            references = outermost(expressions, (Name, Path))
            return all(scope.is_key(each) or each.inferred.is_declared for each in references)

        if self.binder.mistakes.suspects or not is_declared(tuple([each.node for each in wishes.where])):
            return None
        may_end = not self.dialect.refuses_missing and is_declared(wishes.ends.computed)
        sorts = wishes.ends.sorts if may_end and not access.is_ordered else ()
        return KeyReading.of(
            access, declaration, terms, found, sorts, scope, sorts_times=self.dialect.converts_texts
        )

    def _required_text(
        self, table: str, terms: Terms, wishes: Wishes
    ) -> Callable[[Row], Needle | None] | None:
        # LET would be evaluated for the skipped documents, and missing fields would fail.
        is_first = isinstance(wishes.first, tuple) and not wishes.first[0] and bool(wishes.where)
        if not is_first or self.dialect.refuses_missing or table in self._past_tables:
            return None
        return required_text(terms, wishes.where[0], self.binder.declarations.get(table, Declaration()))

    def _entry_count(
        self, table: str, access: Access, terms: Terms, scope: Scope, wishes: Wishes
    ) -> EntryCount | None:
        """Plan a count of the entries of the index that `access` reads, if that answers the query."""
        needs = wishes.needs
        if access.index is None or not needs.aggregates or needs.group or self.dialect.counts_reads:
            return None
        declaration = self.binder.declarations.get(table, Declaration())
        match = EntryMatch(access.index, declaration, self.compiler, terms, scope)
        return match.count(table, access, needs.aggregates, [each.node for each in wishes.where])

    def _period(
        self, node: Source, past: PastTable | None, own: Sequence[Variable], scope: Scope, wishes: Wishes
    ) -> PeriodReading | None:
        """Plan a read of only some blocks of a history, if its arguments or the query bound them."""
        if past is None or not past.is_history or Rewrite.HISTORY_RANGE not in self.dialect.rewrites:
            return None
        if self.dialect.refuses_missing or self.binder.mistakes.suspects:  # As for `_first_revisions`.
            return None
        terms = Terms(self.compiler, own[0].slot, None if node.key is None else own[-1])
        limit = wishes.needs.limit if wishes.needs.only_reads else None
        found = PeriodReading.of(terms, wishes.where, wishes.order, scope, limit)
        return found if found.terms or found.limit or len(past.moments) > 1 else None

    def _first_revisions(
        self,
        node: Source,
        table: str,
        own: Sequence[Variable],
        access: Access,
        projection: Projection | None,
        scope: Scope,
        wishes: Wishes,
    ) -> FirstRevisions | None:
        """Plan a read of a history that ends at LIMIT, if the query's order allows it."""
        limit = wishes.needs.limit
        # Any revision may lack a field, or show that a field is not misspelt.
        if limit is None or self.dialect.refuses_missing or self.binder.mistakes.suspects:
            return None
        terms = Terms(self.compiler, own[0].slot, None if node.key is None else own[-1])
        leading = leading_sort(terms, wishes.order, scope, is_qldb=self.dialect.has_exact_values)
        if leading is None or not wishes.needs.only_reads:
            return None
        if not uses_only_metadata(terms, wishes.where, wishes.order, scope):
            return None
        sort, path = leading

        def bind(row: Row, revisions: Documents) -> Iterable[Row]:
            rows = partial(_with_documents, node, pairs=revisions)
            return _counting(rows)(row) if self.dialect.counts_reads else rows(row)

        found, value = terms.of(wishes.where), self.compiler.compile(sort.expression, scope)
        return FirstRevisions(table, access, projection, found, path, value, sort.descending, limit, bind)

    def _journal(self, node: Source, table: str, terms: Terms, inner: Scope, wishes: Wishes) -> Found:
        """Plan `FROM changes()` as a journal scan whose range and direction follow WHERE and ORDER BY."""
        found, alternatives = terms.of(wishes.where), terms.alternatives(wishes.where)
        descending = is_descending(order_of(terms, wishes.order, inner, may_stop=wishes.may_stop))
        used = self.used_fields.get(table, WHOLE)
        authors = authors_of(terms, wishes.where, is_strict=self.dialect.refuses_missing)
        self.steps.add(f"WALK {table} BACKWARDS" if descending else f"WALK {table}")

        def rows(row: Row) -> Iterable[Row]:
            journal: JournalTable = row[0].tables[table]
            walk = walk_of(found, alternatives, row, descending=bool(descending), authors=authors(row))
            return _with_documents(node, row, journal.walked(walk, used))

        return Found(rows, frozenset(), descending is not None, not found)

    def _with_key(self, table: str, terms: Sequence[Term]) -> list[Term]:
        """Add a lookup by document key if the conditions `terms` fix the whole primary key.

        Skipped for history(), whose revisions may have been written before the primary key was declared.
        """
        past = self._past_tables.get(table)
        declaration = None if past and past.is_history else self.binder.declarations.get(table)
        if Rewrite.KEY_PREFIX in self.dialect.rewrites:
            terms = [*terms, *prefix_terms(terms, declaration, self._indexes.get(table, ()))]
        return with_key_term(terms, declaration)

    def _index_matches(self, table: str, terms: Terms, scope: Scope) -> list[IndexMatch]:
        """A matcher for each provable index of a table. Empty for past states, which these indexes lack."""
        declaration = self.binder.declarations.get(table)
        if declaration is None or table in self._past_tables:
            return []
        provable = [each for each in self._indexes.get(table, ()) if each.provable]
        return [IndexMatch(each, declaration, self.compiler, terms, scope) for each in provable]

    def _terms(self, node: Source, table: str, own: Sequence[Variable]) -> Terms:
        """Create the object that finds indexable conditions on a FROM item. `own` are its variables."""
        past = self._past_tables.get(table)
        of_revisions = past is not None and (past.is_history or past.is_committed)
        return Terms(
            self.compiler,
            own[0].slot,
            None if node.key is None else own[-1],
            of_revisions=of_revisions,
        )

    def _order_of(
        self, table: str, terms: Terms, sorts: Sequence[Sort], scope: Scope, *, may_stop: bool
    ) -> Order | None:
        past = self._past_tables.get(table)
        # An index sorts Exact values differently, and a history has many revisions per key.
        is_other = self.dialect.has_exact_values or (past is not None and past.is_history)
        return None if is_other else order_of(terms, sorts, scope, may_stop=may_stop)

    def _documents(
        self,
        node: Source,
        table: str,
        access: Access,
        first: Callable[[Row], FirstRows | None],
        projection: Projection | None,
        shortcuts: _Shortcuts,
        *,
        is_repeated: bool,
        may_scan: bool,
    ) -> Rows:
        reads_all = access.index is None and access.ranges is None and not access.arms
        if reads_all:
            self._readings[table] = self._readings.get(table, 0) + 1 + is_repeated
        readings = self._readings
        of_value = _binding(node, lambda row: _ranged(row[0].tables[table]))

        def planned(found: Table, row: Row, *, keeps: bool) -> Documents:
            if (fewer := shortcuts.documents(found, row, may_filter=reads_all and not keeps)) is not None:
                return fewer
            if keeps and Rewrite.EARLY_STOP in self.dialect.rewrites:
                return found.shared_documents()
            if reads_all:
                return found.documents(keep=keeps)
            if isinstance(found, ProvableTable):
                return found.accessed(access, row, first(row))
            return documents_of(found, access, row, in_any_order=may_scan)

        def documents(row: Row) -> Iterable[Row]:
            found = self._checked_source(row[0].tables[table], node)
            if not isinstance(found, Table):
                return of_value(row)
            keeps = reads_all and readings[table] > 1 and found.is_worth_keeping()
            if projection is not None and found.projected is not None:
                found = found.projected(projection._replace(first=projection.used) if keeps else projection)
            pairs = shortcuts.choices.documents(found, row, partial(planned, found, row, keeps=keeps))
            return _with_documents(node, row, pairs)

        return documents

    def _join(self, node: Join, scope: Scope, inner: Scope, wishes: Wishes) -> Found:
        left = bound(node.left, scope)
        both = bound(node.right, left)
        on = tuple([Condition(each, both) for each in terms_of(node.condition)])
        of_left, of_right = {
            "inner": ((*wishes.where, *on), (*wishes.where, *on)),
            "left": (wishes.where, on),
            "right": (on, ()),
            "full": ((), ()),
        }[node.kind]
        keeps_order = node.kind in ("inner", "left")
        lefts = self._plan_source(
            node.left, scope, inner, wishes._replace(where=of_left) if keeps_order else Wishes(of_left)
        )
        lefts = self._counted(lefts, node.left)
        rights = self._plan_source(
            node.right,
            left.for_sibling(),
            inner,
            Wishes(of_right, (), wishes.may_stop, is_for_all=lefts.is_all),
        )
        if node.kind in ("right", "full") and max(rights.slots, default=0) >= scope.width:
            raise self.binder.wrong(
                f"the right side of a {node.kind} join cannot depend on its left side", node
            )
        # Sources after the first may be cached for all rows of the others, so they must not depend on them.
        low = scope.width if scope.levels[0] else 0
        if isinstance(node.left, Source):
            early = self._early(of_left, scope.width, left.width, low)
            lefts = lefts._replace(rows=_only(lefts.rows, early))
        if isinstance(node.right, Source):
            early = self._early(of_right, left.width, both.width, left.width)
            rights = rights._replace(rows=_only(rights.rows, early))
        matches = self._matches(node.right, rights, left, both, inner, of_right, low)
        if isinstance(matches, joins.Kept) and isinstance(node.right, Source) and rights.access:
            matches.looked_up = self._counted_join(node.right, rights.access, left, both, of_right, low)
        condition, used = None, lefts.slots | rights.slots
        if node.condition is not None:
            condition, uses = self.compiler.tracked(node.condition, both, self.compiler.condition)
            used |= uses.possible
        widths = left.width - scope.width, both.width - left.width
        rows = joins.joined(node.kind, lefts.rows, matches, condition, widths)
        if node.kind == "inner" and both.width < inner.width:
            rows = _only(rows, self._early(wishes.where, left.width, both.width, low))
        before = frozenset(slot for slot in used if slot < scope.width)
        rows = _counting(rows) if self.dialect.counts_reads else rows
        in_order = lefts.in_order if keeps_order else None
        return Found(rows, before, keeps_order and lefts.is_ordered, lefts.is_all, in_order=in_order)

    def _matches(
        self,
        node: Source | Join,
        rights: Found,
        left: Scope,
        both: Scope,
        inner: Scope,
        where: tuple[Condition, ...],
        low: int,
    ) -> joins.Matches:
        """Choose the join method: nested loop, index lookup, hash table or sorted copy.

        Join keys may use only the variables at row positions from `low` on.
        """
        possible = [self._sides(each, low, left.width, both.width) for each in where]
        sides = [each for each in possible if each is not None]
        kept = partial(joins.Kept, finds_other_types=self.dialect.refuses_wrong_types)
        if not rights.slots:
            bounds = [] if sides else self._bounds_of(where, low, left.width, both.width)
            if sides or bounds:
                name = both.levels[0][len(left.levels[0])].name
                fields = " AND ".join(f"{each.name}{each.operator}?" for each in sides or bounds)
                self.steps.add(f"SEARCH {name} USING {'HASH TABLE' if sides else 'SORTED COPY'} ({fields})")
            return kept(rights.rows, sides, bounds)
        lookups = joins.Computed(rights.rows)
        table = table_of(node, left)
        if not sides or table is None or isinstance(node, Join):
            return lookups
        # A sort would read past the budget of a meter, whose rows need no order.
        lookup = None if self._meter or self.dialect.has_exact_values else rights.access
        read = partial(self._source, node, left.for_sibling(), inner)
        with self.steps.left_out():
            whole = read(Wishes(where, is_kept=True, lookup=lookup))
            if lookup and lookup.arms:  # No sort gives the order of an OR's sides, so both go by key.
                lookups = joins.Computed(read(Wishes(where, lookup=lookup)).rows)
        return joins.LookedUp(lookups, kept(whole.rows, sides), table)

    def _counted_join(
        self, node: Source, planned: Access, left: Scope, both: Scope, where: Sequence[Condition], low: int
    ) -> Callable[[Row], Iterable[Row] | None] | None:
        """Plan lookups that may replace the hash table of a search. Their reads would escape a meter."""
        table, own = table_of(node, left) or "", both.levels[0][len(left.levels[0]) :]
        may_count = Rewrite.COUNTED_CHOICE in self.dialect.rewrites and table not in self._past_tables
        if not (may_count and planned.index) or self._meter:
            return None
        terms, indexes = self._terms(node, table, own), self._indexes[table]
        equal = [each for each in where if self._sides(each, low, left.width, both.width)]
        alone = _usable(terms.of(where), True)
        joined = [each for each in by_each(indexes, [*terms.of(equal), *alone]) if each[0].slots]
        lookup = max(joined, key=itemgetter(1))[0] if joined else Access()
        if lookup.index is None or not is_harmless(tuple([each.node for each in where]), self.binder):
            return None
        self.used_indexes[table, lookup.index.name] = None
        self.steps.readings.append(Reading(table, lookup, lookup.text, ()))
        self.steps.add(f"  OR INDEX {lookup.index.name} ({lookup.text}), IF IT HAS FEWER ENTRIES")
        tests = self._early(where, left.width, both.width, left.width)
        tests += self._early(equal, left.width, both.width, low)
        search = CountedChoice.of(planned, indexes, alone)

        def matches(row: Row) -> Iterable[Row] | None:
            if (pairs := search.looked_up(row[0].tables[table], lookup, row)) is None:
                return None
            return joins.Computed(_only(partial(_with_documents, node, pairs=pairs), tests)).of(row)

        return matches

    def _early(self, conditions: Sequence[Condition], start: int, end: int, low: int) -> list[Evaluate]:
        """Compile the conditions that can be applied early, at one step of a join.

        The step fills `row[start:end]`. A condition must read from that part, and only from `row[low:end]`.
        """
        found = [self.compiler.tracked(*each) for each in conditions]
        return [
            evaluate
            for evaluate, uses in found
            if uses.possible and start <= max(uses.possible) < end and min(uses.possible) >= low
        ]

    def _sides(self, condition: Condition, low: int, width: int, end: int) -> joins.Bound | None:
        """Compile a hash join key; None unless the condition equates a left and a right value."""
        node, scope = condition
        if not isinstance(node, Operation) or node.operator != "=":
            return None
        for left, right in (node.operands, node.operands[::-1]):
            found = self._compared(left, right, scope, (low, width, end))
            if found is not None:
                return joins.Bound("=", *found, name_of(right) or "…")
        return None

    def _bounds_of(
        self, conditions: Sequence[Condition], low: int, width: int, end: int
    ) -> list[joins.Bound]:
        """The inequalities of a range join, such as `r.x < l.y`, all on the same right expression."""
        bounds: list[joins.Bound] = []
        bounded: Node | None = None
        for node, scope in conditions if self.dialect.searches_ranges else ():
            for operator, left, right in _bounds(node):
                if bounded is not None and right != bounded:
                    continue
                found = self._compared(left, right, scope, (low, width, end))
                if found is not None:
                    bounded = right
                    checks_texts = may_misorder(self.binder, (left, right), scope)
                    bounds.append(joins.Bound(operator, *found, name_of(right) or "…", checks_texts))
        return bounds

    def _compared(
        self, left: Node, right: Node, scope: Scope, slots: tuple[int, int, int]
    ) -> tuple[Evaluate, Evaluate] | None:
        """Compile both operands; None unless each reads only its own side of a join.

        `slots` are the start of the left row, the start of the right row, and the end of the right row.
        """
        low, width, end = slots
        (of_left, uses_left), (of_right, uses_right) = (
            self.compiler.tracked(each, scope, self.compiler.operand) for each in (left, right)
        )
        if not uses_left.possible or not uses_right.possible or min(uses_left.possible) < low:
            return None
        is_apart = max(uses_left.possible) < width <= min(uses_right.possible)
        return (of_left, of_right) if is_apart and max(uses_right.possible) < end else None


def _expected(access: Access, wishes: Wishes) -> Callable[[Row], int | None] | None:
    """How many documents of an index probably suffice: those of LIMIT, or one for MIN and MAX."""
    if access.index is None or (wishes.order and not access.is_ordered):
        return None
    return (lambda row: 1) if wishes.order and wishes.order[0].is_implied else wishes.needs.limit


def _first_rows(
    matches: Sequence[IndexMatch], access: Access, wishes: Wishes
) -> Callable[[Row], FirstRows | None]:
    """Push LIMIT down to a provable index, if its ranges match the conditions exactly."""
    limit = wishes.needs.limit
    match = next((each for each in matches if each.index is access.index), None)
    if limit is None or match is None or (wishes.order and not access.is_ordered):
        return lambda row: None
    exact = match.ranges([each.node for each in wishes.where])

    def first(row: Row) -> FirstRows | None:
        ranges, rows = None if exact is None else exact(row), limit(row)
        return FirstRows(ranges, rows) if ranges is not None and rows else None

    return first


def _bounds(node: Node) -> Iterator[tuple[str, Node, Node]]:
    """Yield (operator, bound, operand) for each inequality: `x < 5` gives ("<", 5, x)."""
    match node:
        case Operation(operator="BETWEEN", operands=(value, least, most)):
            yield ">=", least, value
            yield "<=", most, value
        case Operation(operator="<" | ">" | "<=" | ">=" as operator, operands=(value, other)):
            yield operator, other, value
            yield MIRRORED[operator], value, other


def table_of(node: Source | Join, scope: Scope) -> str | None:
    """The table over whose documents the source ranges, if any."""
    return None if isinstance(node, Join) or node.unpivot else scope.table(node.expression)


def _are_tables(sources: Sequence[Source], scope: Scope) -> bool:
    return all(table_of(each, scope) for each in sources)


def _usable(terms: Sequence[Term], is_alone: bool) -> list[Term]:
    """Filter indexable conditions: a table read on its own (`is_alone`) cannot use other tables' values."""
    return [each for each in terms if not (is_alone and each.slots)]


def _counting(rows: Rows) -> Rows:
    def counted(row: Row) -> Iterator[Row]:
        context = row[0].context
        for each in rows(row):
            context.rows += 1
            yield each

    return counted


def _binding(node: Source, elements: Callable[[Row], Iterable[Element]]) -> Rows:
    """Extend a row with each element, and with its AT and BY values if the source names them."""
    parts = [0, *[part for part, name in ((1, node.place), (2, node.key)) if name is not None]]
    if len(parts) == 1:
        return lambda row: ((*row, each[0]) for each in elements(row))
    return lambda row: ((*row, *[each[part] for part in parts]) for each in elements(row))


def _with_documents(node: Source, row: Row, pairs: Documents) -> Iterable[Row]:
    """Yield a copy of `row` per document, extended with the variables of `FROM t AS x AT i BY k`.

    `x` is the document. If present, `k` is its key, and the position `i` is always MISSING.
    """
    if node.place is not None:
        return _binding(node, lambda row: ((each, MISSING, key) for key, each in pairs))(row)
    if node.key is not None:
        return map(add, repeat(row), map(itemgetter(1, 0), pairs))
    return map(add, repeat(row), zip(map(itemgetter(1), pairs), strict=True))


def _unless_excluded(on: Holds, where: Holds) -> Holds:
    """Wrap the conditions of ON to ignore their errors in rows that WHERE excludes."""

    def is_met(row: Row) -> bool:
        try:
            return on(row)
        except EvaluationFailed:
            if where(row):
                raise
            return False

    return is_met


def _only(rows: Rows, conditions: Sequence[Evaluate]) -> Rows:
    """Filter rows early by conditions that the query evaluates again later.

    A row whose condition raises an error is kept, so the error is raised only if no other condition drops it.
    """
    if not conditions:
        return rows

    def can_be(row: Row) -> bool:
        try:
            for condition in conditions:
                if condition(row) is not True:
                    return False
        except EvaluationFailed:
            return True
        return True

    return lambda row: filter(can_be, rows(row))


def _ranged(value: Value) -> Iterable[Element]:
    """Iterate in FROM over a collection, or over any other value as a single element."""
    if type(value) is Bag:
        return ((each, MISSING, MISSING) for each in value)
    if isinstance(value, list):
        return ((each, place, MISSING) for place, each in enumerate(value))
    return [(value, MISSING, MISSING)]


def _unpivoted(value: Value) -> Iterable[Element]:
    """Yield UNPIVOT's elements: (field value, field name for the AT variable, MISSING for the BY key)."""
    fields = value if type(value) is dict else {"_1": value}
    return ((each, name, MISSING) for name, each in fields.items() if each is not MISSING)
