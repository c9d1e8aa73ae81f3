"""The rules under which a statement is bound, planned and run."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from decimal import Decimal

from stele.query.syntax.expressions import JSON_LITERALS
from stele.query.values.decimals import digits_of
from stele.query.values.model import Binary, Literals, Value, stored
from stele.query.values.operators import BINARY, OF_JSON
from stele.query.values.order import Key, alike, order_key, sort_key
from stele.query.values.wrong_types import Members, check_one_type, numeric, typed


@dataclass(frozen=True, slots=True)
class Dialect:
    """Decided once per statement, by `of`."""

    literals: Literals
    operators: Mapping[str, Binary]
    is_ion: bool
    """Values and names are those of Amazon QLDB: values may be Exact, and texts do not stand for times."""

    refuses_ambiguity: bool
    """A name or clause that can be read in two ways is an error."""

    refuses_wrong_types: bool
    """An operand of a wrong type is an error. Otherwise, the result is MISSING."""

    refuses_mixed_types: bool
    """Any comparison of two types is an error, so indexes and joins must also find values of other types."""

    refuses_missing: bool
    """A field, element or collection that is not there is an error."""

    uses_v1_rules: bool = False
    """The rules of version 0.2.0, by which its receipts are verified.

    Names and types are decided with each document, products keep all digits, and only indexes order a join.
    """

    is_postgres: bool = False
    """The tree comes from stele.query.postgres, which has resolved all names and types.

    Texts are only texts, and an absent field is null.
    """

    @classmethod
    def of(
        cls,
        literals: Literals | None = None,
        *,
        strict: bool = False,
        writes: bool = False,
        uses_v1_rules: bool = False,
    ) -> Dialect:
        """Writes have more checks, but not for Ion, so that applications of QLDB run unchanged."""
        literals = literals or JSON_LITERALS
        is_guarded = writes and not literals.are_exact
        return cls(
            literals,
            BINARY if literals.are_exact else OF_JSON,
            is_ion=literals.are_exact,
            refuses_ambiguity=is_guarded,
            refuses_wrong_types=is_guarded or strict,
            refuses_mixed_types=is_guarded,
            refuses_missing=strict,
            uses_v1_rules=uses_v1_rules,
        )

    def stored(self, value: Value) -> Value:
        """The value as a document holds it."""
        return value if self.is_ion else stored(value)

    @property
    def sort_key(self) -> Key:
        """The order of `<`, ORDER BY, MIN and MAX."""
        return order_key if self.is_ion or self.is_postgres else sort_key

    def dividend(self, value: Value) -> Value:
        """A number to average. In Ion, the average of integers is a decimal."""
        return Decimal(digits_of(value)) if self.is_ion and type(value) in (int, float) else value

    def members(self, elements: list[Value]) -> Members:
        """The right side of IN."""
        return Members(elements, have_texts=not (self.is_ion or self.is_postgres))

    def numeric(self, compute: Callable[..., Value]) -> Callable[..., Value]:
        """Wrap arithmetic, so that a number stored as text is an error also where wrong types are none."""
        return compute if self.is_ion or self.refuses_wrong_types else numeric(compute)

    def checked(self, compute: Callable[..., Value], message: str) -> Callable[..., Value]:
        """Wrap an operator or function.

        If types are checked, it fails with `message` for values of a wrong type.
        """
        return typed(compute, message) if self.refuses_wrong_types else compute

    def comparing(self, compute: Callable[..., Value]) -> Callable[..., Value]:
        """Wrap an operator or function that compares its arguments.

        If types are checked, it fails for values of several types, which are never equal.
        """
        if not self.refuses_wrong_types:
            return compute
        scalars_only, is_ion = not self.refuses_mixed_types, self.is_ion

        def compare(*values: Value) -> Value:
            if len(set(map(type, values))) > 1:
                values = values if is_ion else (*alike(*values),)
                check_one_type(values, scalars_only=scalars_only)
            return compute(*values)

        return compare

    def equality(self) -> Binary:
        """`=` for the values of rows and of CASE."""
        return self.comparing(self.operators["="])


POSTGRES = replace(Dialect.of(), operators=BINARY, is_postgres=True)
