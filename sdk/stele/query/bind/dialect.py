"""The rules under which a statement is bound, planned and run."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from decimal import Decimal
from enum import Enum, auto

from stele.query.syntax.expressions import JSON_LITERALS
from stele.query.values.decimals import digits_of
from stele.query.values.functions import FUNCTIONS, JSON_FUNCTIONS, Function
from stele.query.values.model import Binary, Literals, Value, stored
from stele.query.values.operators import BINARY, OF_JSON
from stele.query.values.order import Key, alike, order_key, sort_key
from stele.query.values.wrong_types import Members, check_one_type, numeric, typed


class Rewrite(Enum):
    """A way in which the planner may read less than a statement's text says (stele.query.plan.rewrites)."""

    EARLY_STOP = auto()
    MERGED_SUBQUERY = auto()
    PUSHED_CONDITIONS = auto()
    PUSHED_LIMIT = auto()

    INCREMENTAL_SORT = auto()
    INDEX_ENDS = auto()
    COUNTED_CHOICE = auto()

    INNER_JOIN = auto()
    JOIN_ORDER = auto()
    SEMI_JOIN = auto()
    LIMIT_BEFORE_JOIN = auto()
    GROUPED_PAGE = auto()

    TUPLE_SET = auto()
    KEY_PREFIX = auto()
    HISTORY_RANGE = auto()


REWRITES = frozenset(Rewrite)


@dataclass(frozen=True, slots=True)
class Dialect:
    """The semantic options of one statement. The defaults are for a query over JSON."""

    literals: Literals = JSON_LITERALS
    operators: Mapping[str, Binary] = field(default_factory=lambda: OF_JSON)
    functions: Mapping[str, Function] = field(default_factory=lambda: JSON_FUNCTIONS)

    # Values.

    has_exact_values: bool = False
    """Values may be Ion values in an `Exact` wrapper, with types and precision that indexes do not store."""

    stores_as_texts: bool = True
    """Documents hold decimals and times as texts, and declared types convert them."""

    converts_texts: bool = True
    """In a comparison, a text can stand for a time or a number, although no declaration says so."""

    formats_as_texts: bool = True
    """LIKE, || and CAST convert a number or time to the text that it has in a query's result."""

    separates_numbers: bool = False
    """Integers, decimals and floats are distinct types. CAST truncates, and AVG of integers is a decimal."""

    overloads_operators: bool = True
    """Whether an operator's meaning depends on its operands' syntax: `(a, b) < (1, 2)` compares rows.

    This also enables checks for misused literals and whole documents as operands.
    """

    compares_rows: bool = True
    """`(a, b)` before IN is compared column by column, and not as an array."""

    keeps_repeated_fields: bool = False
    """A row can have several fields of one name."""

    keeps_last_extreme: bool = False
    """Of equal values, such as 1.0 and 1.00, MIN and MAX give the last."""

    # Names.

    has_resolved_names: bool = False
    """Each name is tied to its source before planning, so an expression can move to another query."""

    defers_outer_names: bool = False
    """Decide at run time, from the documents, if a name in a subquery means an inner or an outer field."""

    unwraps_star: bool = True
    """After IN, `SELECT *` from a query with one column gives the values of that column."""

    # Access paths.

    searches_ranges: bool = True
    """Whether index and join lookups use range conditions (`<`, `>`) as well as equalities."""

    counts_reads: bool = False
    """A run reports how many rows it has read, so COUNT(*) reads them all."""

    rewrites: frozenset[Rewrite] = frozenset()
    """Empty for a statement with a receipt, which holds only the ranges that the plain plan reads."""

    # Errors and warnings.

    reports_mistakes: bool = True
    """A likely mistake, such as a misspelt field or a key that is compared with a number, is reported."""

    refuses_failed_casts: bool = False
    """A failed CAST raises an error, even if the dialect tolerates other type errors."""

    refuses_ambiguity: bool = False
    """A name or clause that can be read in two ways is an error."""

    refuses_wrong_types: bool = False
    """An operand of a wrong type is an error, and so is a comparison of different types.

    Index and join lookups then also read values of other types, to fail as a full scan would. Otherwise
    PartiQL's permissive rules apply: the result is MISSING, or false.
    """

    refuses_missing: bool = False
    """A field, element or collection that is not there is an error."""

    uses_v1_rules: bool = False
    """Use the query semantics of Stele 0.2.0, in order to verify that version's receipts.

    Names and types are resolved per document at run time, products are not rounded, and the join order
    depends only on indexes.
    """

    @classmethod
    def of(
        cls,
        literals: Literals | None = None,
        *,
        strict: bool = False,
        permissive: bool = False,
        writes: bool = False,
        uses_v1_rules: bool = False,
        rewrites: frozenset[Rewrite] = frozenset(),
    ) -> Dialect:
        """Choose the dialect of a statement.

        Writes have more checks, and are never permissive. Statements over Ion have none of these checks, so
        that applications of QLDB run unchanged.
        """
        literals = literals or JSON_LITERALS
        is_guarded = writes and not literals.are_exact
        if strict:  # A row with a missing field fails `(a, b) IN …`, even if it is not listed.
            rewrites -= {Rewrite.TUPLE_SET}
        return replace(
            _ION if literals.are_exact else _JSON,
            literals=literals,
            refuses_ambiguity=is_guarded,
            refuses_wrong_types=is_guarded or not (permissive or literals.are_exact),
            refuses_missing=strict,
            uses_v1_rules=uses_v1_rules,
            rewrites=frozenset() if literals.are_exact else rewrites,
        )

    def stored(self, value: Value) -> Value:
        """Convert a time to its stored string, if this dialect stores times as strings."""
        return stored(value) if self.stores_as_texts else value

    @property
    def sort_key(self) -> Key:
        """The order of `<`, ORDER BY, MIN and MAX."""
        return sort_key if self.converts_texts else order_key

    def dividend(self, value: Value) -> Value:
        """Prepare a number for AVG: convert it to Decimal if the dialect distinguishes numeric types."""
        return Decimal(digits_of(value)) if self.separates_numbers and type(value) in (int, float) else value

    def members(self, elements: list[Value]) -> Members:
        """Build the lookup set for the right side of IN."""
        return Members(elements, have_texts=self.converts_texts)

    def numeric(self, compute: Callable[..., Value]) -> Callable[..., Value]:
        """Wrap arithmetic to fail on numeric strings, even where wrong types are tolerated."""
        return numeric(compute) if self.stores_as_texts and not self.refuses_wrong_types else compute

    def checked(self, compute: Callable[..., Value], message: str) -> Callable[..., Value]:
        """Wrap an operator or function.

        If types are checked, it fails with `message` for values of a wrong type.
        """
        return typed(compute, message) if self.refuses_wrong_types else compute

    def comparing(self, compute: Callable[..., Value]) -> Callable[..., Value]:
        """Wrap a comparison to fail on arguments of different types, which could never be equal.

        Returns `compute` unchanged if this dialect does not refuse wrong types.
        """
        if not self.refuses_wrong_types:
            return compute

        def compare(*values: Value) -> Value:
            if len(set(map(type, values))) > 1:
                values = (*alike(*values),)
                check_one_type(values)
            return compute(*values)

        return compare

    def equality(self) -> Binary:
        """The `=` function used in row comparisons, `(a, b) = (c, d)`, and in `CASE x WHEN y`."""
        return self.comparing(self.operators["="])


_JSON = Dialect()

_ION = Dialect(
    operators=BINARY,
    functions=FUNCTIONS,
    has_exact_values=True,
    stores_as_texts=False,
    converts_texts=False,
    formats_as_texts=False,
    separates_numbers=True,
    overloads_operators=False,
    compares_rows=False,
    keeps_repeated_fields=True,
    defers_outer_names=True,
    unwraps_star=False,
    searches_ranges=False,
    counts_reads=True,
    reports_mistakes=False,
    refuses_failed_casts=True,
)
"""The dialect of Amazon QLDB."""

POSTGRES = Dialect(
    operators=BINARY,
    has_resolved_names=True,
    converts_texts=False,
    overloads_operators=False,
    keeps_last_extreme=True,
)
"""The dialect for PostgreSQL statements, whose names and types stele.query.postgres has already resolved."""
