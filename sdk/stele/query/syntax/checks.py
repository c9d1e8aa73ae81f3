"""Parse the condition of a CHECK, and resolve it against the declared fields.

Its grammar is that of `stele.rules.conditions`, which is frozen, and not that of queries.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from decimal import Decimal, InvalidOperation
from typing import NamedTuple, cast

from stele.query.errors import QueryInvalid
from stele.query.syntax.expressions import Parser
from stele.query.syntax.schema import quoted
from stele.query.syntax.tokens import RESERVED
from stele.query.syntax.tree import Name
from stele.query.values.names import words
from stele.rules.declaration import (
    CONDITION_DEPTH_MAX,
    CONDITION_TERMS_MAX,
    Condition,
    Field,
    Operator,
    field_named,
)
from stele.rules.values import Unfit, stored_value

NUMBER_DIGITS_MAX = 100
"""Maximum digits of a literal on each side of the point."""

FieldPath = tuple[Name | None, ...]
"""Names as written. None is `[*]`, the elements of an array."""


class Place(NamedTuple):
    """A position in a text, for errors that are found after parsing."""

    text: str
    at: int

    def invalid(self, detail: str) -> QueryInvalid:
        return QueryInvalid(detail, self.text, self.at)


class Term(NamedTuple):
    """A parsed, unresolved node of a CHECK. `type` is set for literals such as DATE '2026-03-29'."""

    op: Operator
    place: Place
    operands: tuple[Term, ...] = ()
    path: FieldPath = ()
    value: str = ""
    type: str = ""
    size: int = 1
    depth: int = 1


_COMPARISONS = ("=", "<>", "!=", "<", "<=", ">", ">=")
_LENGTHS = words("LENGTH CHAR_LENGTH CHARACTER_LENGTH CARDINALITY SIZE")
_SUMS = words("SUM COLL_SUM")
_ALLOWED = "a check has comparisons, BETWEEN, IN, IS NULL, AND, OR, NOT, +, -, *, LENGTH(a) and SUM(a[*].b)"
_IS_NULL = "write IS NULL or IS NOT NULL, which treat a missing field as null"
_NO_CLOCK = "a check cannot depend on the clock: compare with a literal, or with another field"
_INSTEAD_OF_OPERAND = {
    **dict.fromkeys(("NULL", "MISSING"), _IS_NULL),
    **dict.fromkeys(("NOW", "UTCNOW", "CURRENT_DATE", "CURRENT_TIMESTAMP"), _NO_CLOCK),
    "?": "a check takes no parameters: write the value",
    "SELECT": "a check sees only the one document, and cannot have a query",
    "CASE": "a check cannot have CASE: write (a AND b) OR (NOT a AND c)",
}
_ION_TIME = re.compile(r"(\d{4})(?:T|(-\d\d)T|(-\d\d-\d\d)T?)|\d{4}-\d\d-\d\dT.+").fullmatch
_TIME = re.compile(
    r"(\d{4}-\d\d-\d\d)(?:[Tt ](\d\d:\d\d)(:\d\d(?:\.\d+)?)? ?([Zz]|[+-]\d\d(?::\d\d)?)?)?"
).fullmatch


class CheckParser(Parser):
    def here(self) -> Place:
        return Place(self.text, self.token.at)

    def declared_path(self) -> FieldPath:
        """Parse a path such as `legs[*].amount`."""
        path: list[Name | None] = [self.field_name()]
        while self.next_is(".", "["):
            if self.take_all("[", "*", "]"):
                path.append(None)
            elif self.take("."):
                path.append(self.field_name())
            else:
                raise self.here().invalid("a path has names and [*] here, as in legs[*].amount")
        return tuple(path)

    def check_condition(self) -> Term:
        """Parse a condition in parentheses."""
        self.need("(")
        self.enter()
        found = self._connected("or")
        self.depth -= 1
        self.need(")")
        return found

    def _connected(self, op: Operator) -> Term:
        place = self.here()
        operands: list[Term] = []
        while not operands or self.take(op.upper()):
            operands.append(self._connected("and") if op == "or" else self._negated())
        return operands[0] if len(operands) == 1 else _term(op, place, *operands)

    def _negated(self) -> Term:
        place = self.here()
        if not self.take("NOT"):
            return self._predicate()
        self.enter()
        operand = self._negated()
        self.depth -= 1
        return _term("not", place, operand)

    def _predicate(self) -> Term:
        left = self._added()
        place = self.here()
        if (sign := self.take(*_COMPARISONS)) is not None:
            return _term(cast("Operator", sign.word.replace("!=", "<>")), place, left, self._added())
        is_test = self.take("IS") is not None
        is_negated = self.take("NOT") is not None
        if is_test:
            if not self.take("NULL"):
                raise self.here().invalid(f"in a check, {_IS_NULL}")
            found = _term("is-null", place, left)
        elif self.take("IN"):
            end = ")" if self.need("(", "[").word == "(" else "]"
            members = [self._added()]
            while self.take(","):
                members.append(self._added())
            self.need(end)
            found = _term("in", place, left, *members)
        elif self.take("BETWEEN"):
            low = _term(">=", place, left, self._added())
            self.need("AND")
            found = _term("and", place, low, _term("<=", place, left, self._added()))
        elif self.next_is("LIKE", "ILIKE"):
            raise self._not_allowed()
        elif is_negated:
            raise self.wrong("IN or BETWEEN")
        else:
            return left
        return _term("not", place, found) if is_negated else found

    def _added(self) -> Term:
        found = self._multiplied()
        while (sign := self.take("+", "-")) is not None:
            found = _term(cast("Operator", sign.word), Place(self.text, sign.at), found, self._multiplied())
        return found

    def _multiplied(self) -> Term:
        found = self._signed()
        while (sign := self.take("*")) is not None:
            found = _term("*", Place(self.text, sign.at), found, self._signed())
        if self.next_is("/", "%", "||"):
            raise self._not_allowed()
        return found

    def _signed(self) -> Term:
        place = self.here()
        sign = self.take("+", "-")
        if sign is None:
            return self._operand()
        token = self.token
        if token.kind == "number":
            self.place += 1
            return Term("number", place, value=_digits(sign.word + token.value, place))
        return _term(cast("Operator", sign.word), place, Term("number", place, value="0"), self._operand())

    def _operand(self) -> Term:
        token, place = self.token, self.here()
        if token.word == "(":
            return self.check_condition()
        if (literal := self._literal()) is not None:
            return literal
        is_call = token.kind == "name" and self.next_is("(", ahead=1)
        if token.word in _INSTEAD_OF_OPERAND and (is_call or token.word in RESERVED or token.word == "?"):
            raise place.invalid(_INSTEAD_OF_OPERAND[token.word])
        if not is_call:
            return Term("field", place, path=self.declared_path())
        if token.word not in _LENGTHS | _SUMS:
            raise self._not_allowed()
        self.place += 1
        argument = self.check_condition()
        if token.word in _LENGTHS:
            return _term("length", place, argument)
        if argument.op != "field":
            raise place.invalid("SUM takes the path of a number in an array, as in SUM(legs[*].amount)")
        return Term("sum", place, path=argument.path)

    def _literal(self) -> Term | None:
        token, place = self.token, self.here()
        if token.word in ("TRUE", "FALSE"):
            found = Term("true" if token.word == "TRUE" else "false", place)
        elif token.kind == "number":
            found = Term("number", place, value=_digits(token.value, place))
        elif token.kind == "text":
            found = Term("text", place, value=token.value)
        elif token.kind == "ion":
            found = _ion_literal(token.value.strip(), place)
        elif self.take_all("TIMESTAMP", "WITH", "TIME", "ZONE") or (
            token.word in ("DATE", "TIMESTAMP", "DECIMAL", "NUMERIC")
            and self.tokens[self.place + 1].kind == "text"
            and self.take(token.word)
        ):
            if self.token.kind != "text":
                raise self.wrong("a text such as '2026-03-29T09:00:00Z'")
            found = Term("text", place, value=self.token.value, type=token.word)
            if token.word in ("DECIMAL", "NUMERIC"):
                found = Term("number", place, value=_digits(found.value, place))
        else:
            return None
        self.place += 1
        return found

    def _not_allowed(self) -> QueryInvalid:
        return self.here().invalid(f"a check cannot have {self.token.word}: {_ALLOWED}")


def _term(op: Operator, place: Place, *operands: Term) -> Term:
    size, depth = 1 + sum(each.size for each in operands), 1 + max(each.depth for each in operands)
    if size > CONDITION_TERMS_MAX or depth > CONDITION_DEPTH_MAX:
        raise place.invalid(
            f"a check has at most {CONDITION_TERMS_MAX} terms and {CONDITION_DEPTH_MAX} levels"
        )
    return Term(op, place, operands, size=size, depth=depth)


def _digits(text: str, place: Place) -> str:
    """Rewrite a number without its exponent: "1e3" is "1000". Raises QueryInvalid."""
    with suppress(InvalidOperation):
        number = Decimal(text)
        if (
            number.is_finite()
            and max(number.adjusted() + 1, -int(number.as_tuple().exponent)) <= NUMBER_DIGITS_MAX
        ):
            return f"{number:f}"
    raise place.invalid(
        f"expected a number with at most {NUMBER_DIGITS_MAX} digits on each side of its point"
    )


def _ion_literal(text: str, place: Place) -> Term:
    """A time or number in backticks."""
    time = _ION_TIME(text)
    if time is None:
        return Term("number", place, value=_digits(text.lower().replace("d", "e"), place))
    day = time[1] and f"{time[1]}{time[2] or time[3] or ''}-01-01"[:10]
    return Term("text", place, value=day or text, type="TIMESTAMP")


# Resolution.


def field_called(fields: Sequence[Field], name: Name) -> Field | None:
    """The field that a name refers to: in any case, unless the name is quoted."""
    found = field_named(fields, name.text)
    return found if found is not None and name.matches(found.name) else None


def path_text(path: FieldPath) -> str:
    return "".join("[*]" if each is None else f".{quoted(each.text)}" for each in path)[1:]


def resolved(term: Term, fields: Sequence[Field]) -> Condition:
    """Resolve a CHECK's field names, and convert its literals to the compared types."""
    if term.path:
        return Condition(term.op, path=tuple([each.name for each in _passed(term, fields) if each.name]))
    if term.type:
        raise term.place.invalid(f"a {term.type} can be compared only with a field of type DATE or TIMESTAMP")
    operands = term.operands
    if term.op in ("+", "-", "*"):
        operands = tuple([_converted(each, "NUMBER") for each in operands])
    elif term.op in (*_COMPARISONS, "in"):
        kind = next(filter(None, (_type_of(each, fields) for each in operands)), "")
        operands = tuple([_converted(each, kind) for each in operands])
    return Condition(term.op, tuple([resolved(each, fields) for each in operands]), value=term.value)


def _passed(term: Term, fields: Sequence[Field]) -> Iterator[Field]:
    """Yield the declared field at each step of a term's path. Raises QueryInvalid."""
    field = Field("OBJECT", fields=tuple(fields))
    for step in term.path:
        if step is None and term.op != "sum":
            raise term.place.invalid("a check can take only the SUM or the LENGTH of an array")
        if step is not None and field.type == "ARRAY":
            detail = "a check can take only the LENGTH of an array, or a sum, as in SUM(legs[*].amount)"
            raise term.place.invalid(detail)
        found = field.items if step is None else field_called(field.fields, step)
        if found is None:
            is_clock = step is not None and step.text.upper().startswith("CURRENT_")
            remedy = _NO_CLOCK if is_clock else "declare it, or write a text in single quotes"
            raise term.place.invalid(f"field {path_text(term.path)} is not declared; {remedy}")
        yield (field := found)


def _type_of(term: Term, fields: Sequence[Field]) -> str:
    """The type to which strings compared with `term` are converted; empty for a literal."""
    if term.op == "field":
        *_, field = _passed(term, fields)
        return "NUMBER" if field.type in ("DECIMAL", "INT", "FLOAT") else field.type
    return "NUMBER" if term.op in ("sum", "length", "+", "-", "*") else ""


def _converted(term: Term, kind: str) -> Term:
    if term.op != "text":
        return term
    if kind == "NUMBER" and not term.type:
        return Term("number", term.place, value=_digits(term.value, term.place))
    if kind not in ("DATE", "TIMESTAMP"):
        return term
    parts = _TIME(term.value)
    if parts is None:
        raise term.place.invalid("expected a time such as '2026-03-29' or '2026-03-29T09:00:00Z'")
    # As in queries, a date begins at midnight, and a time without a zone is in UTC.
    day, minute, second, zone = parts[1], parts[2] or "00:00", parts[3] or ":00", parts[4] or "Z"
    try:
        stored = stored_value(Field("TIMESTAMP"), f"{day}T{minute}{second}{zone}{':00' * (len(zone) == 3)}")
    except Unfit as error:
        raise term.place.invalid(f"the value {error}") from None
    if kind == "DATE" and not stored.endswith("T00:00:00.000000Z"):
        raise term.place.invalid("a DATE has no time of day: write a date such as '2026-03-29'")
    return Term("text", term.place, value=stored[:10] if kind == "DATE" else stored)
