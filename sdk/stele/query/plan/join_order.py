"""Choose the order in which inner joins read their sources.

The meaning of names does not change.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import NamedTuple

from stele.query.bind.scope import Scope, Variable, variables
from stele.query.plan.access_path import Score
from stele.query.plan.terms import Condition
from stele.query.syntax.tree import (
    Join,
    Node,
    Operation,
    SetOperation,
    Source,
    WorkingTable,
    chain,
    names_in,
    outermost,
    terms_of,
)

SOURCES_MAX = 8
"""The most FROM items that are reordered. Planning time is quadratic, so larger joins run as written."""


class Chain(NamedTuple):
    """The sources of `a JOIN b ON … JOIN c ON …`.

    Each condition is paired with the number of leading sources that it can refer to.
    """

    sources: tuple[Source, ...]
    conditions: tuple[tuple[Node, int], ...] = ()

    def joined(self, order: Sequence[int]) -> Source | Join:
        """The join in this order, without its conditions."""
        first, *others = [self.sources[each] for each in order]
        node: Source | Join = first
        for each in others:
            node = Join("inner", node, each, at=each.at)
        return node

    @property
    def leader(self) -> int | None:
        """The position in `sources` of a recursive query, if any. It has no index, so it is read first."""
        for is_leader in (reads_working_table, is_recursion):
            for place, each in enumerate(self.sources):
                if is_leader(each) and is_independent(each, self.sources[:place]):
                    return place
        return None

    def scope(self, order: Sequence[int], before: Scope) -> Scope:
        """Return the scope `before`, extended with the variables of the joined tables.

        The variables are listed as written in FROM, but their row indexes follow the join order, `order`.
        """
        found: dict[int, list[Variable]] = {}
        width = before.width
        for place in order:
            found[place] = variables(self.sources[place], width)
            width += len(found[place])
        inner, *outer = before.levels
        own = [variable for place in sorted(order) for variable in found[place]]
        return replace(before, levels=((*inner, *own), *outer), width=width, in_from=False)

    def own(self, place: int, inner: Scope) -> Sequence[Variable]:
        """The variables of one source, given the scope after all sources."""
        behind = sum(len(variables(each, 0)) for each in self.sources[place:])
        own = inner.levels[0][len(inner.levels[0]) - behind :]
        return own[: len(variables(self.sources[place], 0))]

    def conditions_within(self, inner: Scope, before: Scope) -> list[Condition]:
        """The ON conditions, each with a scope of only the sources written before it."""
        first, *outer = inner.levels
        found = []
        for node, count in self.conditions:
            own = sum(len(variables(each, 0)) for each in self.sources[:count])
            known = first[: len(before.levels[0]) + own]
            found.append(Condition(node, replace(inner, levels=(known, *outer))))
        return found


class Rank(NamedTuple):
    """How good a FROM item is as the next to join. `is_joined` means an equality links it to earlier ones."""

    is_unique: bool
    is_joined: bool
    selectivity: Score


def is_recursion(node: Source) -> bool:
    return isinstance(node.expression, SetOperation) and node.expression.recursion is not None


def reads_working_table(node: Source | Join) -> bool:
    """Whether `node` reads the working table of an enclosing recursive query."""
    rest: list[object] = [node]
    used, defined = set(), set()
    for part in rest:
        for each in outermost(part, (WorkingTable, SetOperation)):
            if isinstance(each, WorkingTable):
                used.add(each.recursion)
            else:
                defined.add(each.recursion)
                rest += [each.left, each.right]
    return bool(used - defined)


def is_independent(node: Source, earlier: Sequence[Source]) -> bool:
    """Whether a source is certain not to refer to the `earlier` sources."""
    if node.is_closed:
        return True
    before = [variable.name for each in earlier for variable in variables(each, 0)]
    return not node.is_lateral and not any(
        name.matches(each) for name in names_in(node.expression) for each in before
    )


def chain_of(node: Source | Join) -> Chain | None:
    """Flatten inner joins to a Chain; None if their sources cannot be reordered."""
    if isinstance(node, Source):
        return Chain((node,))
    left = chain_of(node.left) if node.kind == "inner" and isinstance(node.right, Source) else None
    if left is None or isinstance(node.right, Join) or len(left.sources) == SOURCES_MAX:
        return None
    sources = (*left.sources, node.right)
    on = [(each, len(sources)) for each in terms_of(node.condition)]
    return Chain(sources, (*left.conditions, *on))


def implied_by(terms: Sequence[Node]) -> tuple[Node, ...]:
    """The conditions that all sides of an OR have, such as the one that joins two tables."""
    found: list[Node] = []
    for term in terms:
        if isinstance(term, Operation) and term.operator == "OR":
            first, *others = map(terms_of, chain(term))
            shared = set(first).intersection(*others)
            found += [each for each in first if each in shared]
    return tuple(found)


def best_order(
    count: int, score: Callable[[Sequence[int], int], Rank], first: int | None = None
) -> list[int]:
    """Greedy order: next is the source for which the conditions are most selective.

    Ties are broken by how much a source helps to narrow down another one, then by the written order.
    `score(read, place)` is the score of a source after others have been read.
    """
    order = [] if first is None else [first]
    rest = [each for each in range(count) if each != first]
    while len(rest) > 1:
        scores = {place: score(order, place) for place in rest}
        best = [place for place in rest if scores[place] == max(scores.values())]
        if len(best) > 1:
            helps = {
                place: max(score([*order, place], other) for other in rest if other != place)
                for place in best
            }
            best = [place for place in best if helps[place] == max(helps.values())]
        order.append(best[0])
        rest.remove(best[0])
    return [*order, *rest]
