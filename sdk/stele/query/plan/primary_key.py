"""Derive document keys from primary key values, in conditions and in INSERT."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product, takewhile
from math import prod

from stele.query.errors import EvaluationFailed
from stele.query.execute.run import Row
from stele.query.plan.terms import KEY, Term
from stele.query.plan.tuple_lookups import for_each_tuple, shared_tuples
from stele.query.values.answers import document_of
from stele.query.values.indexed import ANYTHING, Contents, IndexField, Matches
from stele.query.values.model import Value, plain
from stele.query.values.timestamps import Timestamp
from stele.rules.conversion import payload_key
from stele.rules.declaration import Declaration, Field, folded
from stele.rules.keys import derived_key, document_key, key_fields
from stele.rules.values import Unfit, stored_value

KEYS_MAX = 100_000
"""Maximum combinations of primary key values that one access looks up."""

_HELD = {
    "DECIMAL": IndexField("number", lambda _: Contents()),
    "DATE": IndexField("time", lambda _: Contents()),
    "TIMESTAMP": IndexField("time", lambda _: Contents()),
    "STRING": IndexField("", lambda _: ANYTHING),
}
_PLAIN = IndexField("", lambda _: Contents())


def inserted_key(declaration: Declaration | None, table: str, document: Value, row: Row) -> str | None:
    """Derive a new document's key from its primary key; None if the table has none.

    Raises ConstraintViolated for a wrong type.
    """
    if declaration is None or not declaration.primary_key:
        return None
    given = {name: each for name, each in plain(document).items() if name in declaration.primary_key}
    if all(type(each) in (str, int) for each in given.values()):
        return document_key(declaration, given)
    stored = plain(row[0].context.as_stored(table, None, given))
    return payload_key(
        declaration, document_of({name: plain(each) for name, each in stored.items()}, declaration)
    )


def with_key_term(terms: Sequence[Term], declaration: Declaration | None) -> list[Term]:
    """Add a lookup by document key to `terms` if they fix every primary key field with `=` or IN."""
    fields = key_fields(declaration)
    parts = equalities(terms, fields)
    if not parts or len(parts) < len(fields):
        return [*terms]

    def keys(row: Row, held: IndexField) -> Matches:
        return Matches([*map(derived_key, combinations(fields, parts, row))], [])

    text = " AND ".join(term.text for term in parts)
    slots = frozenset().union(*(term.slots for term in parts))
    is_single, is_listed = all(term.is_single for term in parts), shared_tuples(parts) is not None
    return [*terms, Term(KEY, text, slots, keys, is_single=is_single, is_listed=is_listed)]


def terms_on(terms: Sequence[Term], field: Field) -> list[Term]:
    path = [folded(field.name)]
    return [each for each in terms if [*map(folded, each.path)] == path]


def equalities(terms: Sequence[Term], fields: Sequence[Field]) -> list[Term]:
    """The most selective equality on each of the first `fields`, up to a field without one."""
    found = ([each for each in terms_on(terms, field) if each.values is not None] for field in fields)
    return [max(equal, key=lambda each: each.is_single) for equal in takewhile(bool, found)]


def combinations(fields: Sequence[Field], parts: Sequence[Term], row: Row) -> list[tuple[str | int, ...]]:
    """The stored values that the equalities `parts` allow in the first `fields`. Raises EvaluationFailed."""
    found: list[tuple[str | int, ...]] = []
    for terms in for_each_tuple(parts, row):
        values = [_stored_values(field, term, row) for field, term in zip(fields, terms, strict=False)]
        if len(found) + prod(map(len, values)) > KEYS_MAX:
            raise EvaluationFailed("too many keys")
        found += product(*values)
    return found


def held_as(field: Field) -> IndexField:
    """How comparisons treat the values of a primary key field."""
    return _HELD.get(field.type, _PLAIN)


def _stored_values(field: Field, term: Term, row: Row) -> list[str | int]:
    """The stored forms of the values that `term` allows in a primary key field.

    Raises EvaluationFailed for a value of another type: the query then scans, and refuses it.
    """
    matches = term.values and term.values(row, held_as(field))
    if not matches or matches.spans:
        raise EvaluationFailed("a value has several forms")
    try:
        return [stored_value(field, _as_text(field, each)) for each in matches.values if each is not None]
    except Unfit as error:
        raise EvaluationFailed(f"the value {error}") from None


def _as_text(field: Field, value: Value) -> Value:
    """Format a time in UTC for a DATE or TIMESTAMP field. Other values are unchanged."""
    if type(value) is not Timestamp:
        return value
    text = value.in_utc
    return text if field.type == "DATE" else f"{text}{'0000-00-00T00:00:00'[len(text) :]}Z"
