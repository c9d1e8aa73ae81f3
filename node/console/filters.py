"""What the filter of a form means: a condition for a statement, and the words that tell the reader.

The pages of tables and of events share these rules. Values are parameters, and never part of the statement.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Annotated, ClassVar, Literal, NamedTuple, get_args

import msgspec

from node.api.edge.parameters import Query
from node.problems import Problem
from stele.common.amounts import amount_of, is_ambiguous, with_point
from stele.common.time_spans import Span, parse_span
from stele.format.errors import InvalidTime
from stele.query.values.decimals import is_numeric

CONSOLE_SEARCHED_LEVELS_MAX = 4
"""How many objects within each other, each in a list or not, "contains" looks into."""

Comparison = Literal["is", "is not", "at least", "at most", "contains", "has a value", "has no value"]

NUMBER = "CAST(CASE WHEN {0} IS BOOL THEN NULL ELSE {0} END AS DECIMAL)"
"""The number in the value {0}, which may be stored as a text. Needs permissive rules."""

NUMERIC_TYPES = ("INT", "DECIMAL", "FLOAT")

NAME = "NAME"
"""The type of a key or a principal: a text that is never read as a number or a time."""

FOR_CODES = "If the field holds codes, and not amounts, put the value in double quotes."

_OPERATORS = {"is": "=", "is not": "=", "at least": ">=", "at most": "<="}
_TRUTHS = {"true": True, "false": False}
_WORD = "LOWER(TRIM(CAST({0} AS STRING)))"
_IS_TRUTH = f"{_WORD} IN ('true', 'false')"
_HAS_FIGURE = " OR ".join(f"CAST({{0}} AS STRING) LIKE '%{each}%'" for each in range(10))
_IS_CODE = "{0} IS STRING AND {0} LIKE '0_%' AND {0} NOT LIKE '%.%'"
_is_scientific = re.compile(r"[+-]?[0-9](\.[0-9]+)?[eE][+-]?[0-9]{1,3}").fullmatch
_is_address = re.compile(r"((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])(\.(?!$)|$)){4}").fullmatch
_is_age = re.compile("[0-9]+[smhdw]").fullmatch
_is_plain_figure = re.compile(r"[+−-]?(?!0[0-9])[0-9.,'’\s]*[0-9]").fullmatch
_begins_with_figure = re.compile(r"\W*[0-9]").match
_begins_with_day = re.compile("[0-9]{4}-[0-9]{2}-[0-9]{2}|[0-9]{1,2} [A-Za-z]{3,9} [0-9]{4}").match

Text = Annotated[str, msgspec.Meta(max_length=512)]


class FilterQuery(Query, kw_only=True, frozen=True):
    comparisons: ClassVar = get_args(Comparison)
    field: Text = ""
    comparison: Comparison = "is"
    value: Text = ""


class Needs(NamedTuple):
    """What each value of a field must be for a comparison or a total: a `noun`, which `test` recognizes."""

    noun: str
    test: str
    allows_codes: bool = False
    """Whether the field may hold codes, which are found by a value in double quotes."""

    def unmet(self, path: str) -> str:
        """The condition that the field has another value. The empty text counts as no value."""
        return (
            f"({path} IS NOT NULL AND {path} IS DISTINCT FROM '' AND ({self.test.format(path)}) IS NOT TRUE)"
        )


NUMBERS = Needs("a number", f"{NUMBER} IS NOT NULL")
_TIMES = Needs("a time", "CAST({0} AS TIMESTAMP) IS NOT NULL")
_TIMES_OR_WORDS = Needs("a time", f"{_TIMES.test} OR ({_HAS_FIGURE}) IS NOT TRUE")
_TEXTS = Needs("a text", "{0} IS STRING")
_TRUE_OR_FALSE = Needs("true or false", _IS_TRUTH)


class Filter(NamedTuple):
    """A filter as it was read. `test` has {0} for the field, and a question mark for each parameter."""

    test: str
    parameters: Sequence[object]
    meaning: str
    needs: Needs | None = None
    is_negated: bool = False
    fixed_value: str = ""
    """For an age such as 7d, the time that it has meant."""

    def where(self, paths: Sequence[str]) -> tuple[str, list[object]]:
        """The condition on a field that has any of these paths, and its parameters."""
        found = " OR ".join(f"({self.test.format(each)})" for each in paths)
        return f"(({found}) IS NOT TRUE)" if self.is_negated else f"({found})", [*self.parameters] * len(
            paths
        )


def read_filter(query: FilterQuery, kind: str | None = None, labels: Sequence[str] = ()) -> Filter | None:
    """Read the filter, if the form has one. Raises Problem.

    `kind` is the declared type of its field. For an enum, `labels` are its values in their order.
    """
    typed = query.value.strip()
    if not query.field:
        if typed:
            raise Problem("invalid-parameter", f"Name the field to compare with “{typed}”.", field="field")
        return None
    if query.comparison in ("has a value", "has no value"):
        test = "{0} IS NOT NULL AND (CAST({0} AS STRING) = '') IS NOT TRUE"
        meaning = f"{query.field} {query.comparison}"
        return Filter(test, [], meaning, is_negated=query.comparison == "has no value")
    if not typed or (typed.lower() == "null" and query.comparison != "contains"):
        others = f'Or choose “has no value” or “has a value”. For the text, enter "{typed}".'
        raise _unreadable(f"Give a value to compare {query.field} with. {others}")
    is_quoted = len(typed) > 1 and typed[0] == typed[-1] == '"'
    typed = typed[1:-1] if is_quoted else typed
    operator, is_text = _OPERATORS.get(query.comparison), is_quoted or kind == NAME
    if operator is None and kind == "TIMESTAMP" and _begins_with_day(typed):
        operator = "="  # The page does not spell a time as it is stored.
    if operator is None:
        found = _containing(typed, kind)
    elif labels and operator != "=":
        found = _by_label(typed, operator, labels)
    elif kind not in (None, "STRING", "ARRAY", "OBJECT", NAME):
        found = _declared(typed, operator, kind)
    elif operator == "=":
        found = _one_of([typed], f"the text “{typed}”") if is_text else _equal_to(query.value)
        found = found if kind in ("STRING", NAME) else _or_in_list(found)
    else:
        found = _bounded(typed, operator, is_text=is_text)
    if query.comparison == "is not":
        return found._replace(
            meaning=f"{query.field} is not {found.meaning}, or has no value", is_negated=True
        )
    return found._replace(meaning=f"{query.field} {'is ' if operator == '=' else ''}{found.meaning}")


def like_pattern(text: str) -> str:
    """Escape a text for LIKE … ESCAPE '!'."""
    return re.sub("[!%_]", r"!\g<0>", text)


def _containing(text: str, kind: str | None) -> Filter:
    contains, pattern = "LOWER(CAST({0} AS STRING)) LIKE LOWER(?) ESCAPE '!'", f"%{like_pattern(text)}%"
    meaning = f"contains “{text}”, in upper or lower case"
    if kind not in (None, "ARRAY", "OBJECT"):
        return Filter(contains, [pattern], meaning)
    # With permissive rules, FROM and UNPIVOT pass on a value that is not a list or an object.
    levels = range(CONSOLE_SEARCHED_LEVELS_MAX)
    inside = "".join(f", UNPIVOT @e{each} AS m{each}, @m{each} AS e{each + 1}" for each in levels)
    nested = f"EXISTS (SELECT 1 FROM {{0}} AS e0{inside} WHERE {contains.format(f'@e{len(levels)}')})"  # noqa: S608
    return Filter(f"{contains} OR ({{0}} IS LIST OR {{0}} IS STRUCT) AND {nested}", [pattern] * 2, meaning)


def _or_in_list(found: Filter) -> Filter:
    listed = f"EXISTS (SELECT 1 FROM {{0}} AS e WHERE {found.test.format('@e')})"  # noqa: S608
    test = f"{found.test} OR {{0}} IS LIST AND {listed}"
    if needs := found.needs:
        all_fit = f"NOT EXISTS (SELECT 1 FROM {{0}} AS e WHERE {needs.unmet('@e')})"  # noqa: S608
        needs = needs._replace(test=f"CASE WHEN {{0}} IS LIST THEN {all_fit} ELSE {needs.test} END")
    return found._replace(test=test, parameters=[*found.parameters] * 2, needs=needs)


def _declared(typed: str, operator: str, kind: str | None) -> Filter:
    """Compare a field whose values all have one type."""
    if kind in NUMERIC_TYPES:
        if (number := _number(typed)) is None:
            raise _unreadable(f"“{typed}” is not a number. Enter a number such as 1000.50.")
        return _by_number("{0}", operator, number)
    if kind == "BOOL":
        if (truth := _TRUTHS.get(typed.lower())) is None:
            raise _unreadable(f"“{typed}” is neither true nor false.")
        return Filter(f"{{0}} {operator} ?", [truth], _words(operator, str(truth).lower()))
    span = _span(typed)
    found = _by_day("{0}", operator, span) if kind == "DATE" else _by_time("{0}", operator, span)
    return _with_fixed_age(found, typed, span)


def _by_label(typed: str, operator: str, labels: Sequence[str]) -> Filter:
    if typed not in labels:
        raise _unreadable(f"“{typed}” is not one of the values {', '.join(labels)}.")
    place = labels.index(typed)
    matching = labels[place:] if operator == ">=" else labels[: place + 1]
    return _one_of([*matching], f"{_words(operator, f'“{typed}”')}, in the order of its enum")


def _with_fixed_age(found: Filter, typed: str, span: Span) -> Filter:
    return found if _begins_with_day(typed) else found._replace(fixed_value=span.first.isoformat())


def _bounded(typed: str, operator: str, *, is_text: bool) -> Filter:
    """Compare a field that may hold numbers and times as texts. The typed value decides how."""
    if not is_text:
        if _begins_with_day(typed) or _is_age(typed):
            span = _span(typed)
            return _with_fixed_age(_by_text_of_time(operator, span), typed, span)._replace(needs=_TIMES)
        if (number := _number(typed)) is not None:
            return _by_number(NUMBER.format("NULLIF({0}, '')"), operator, number)._replace(needs=NUMBERS)
        if _begins_with_figure(typed):
            forms = "a number such as 1000.50 nor a date such as 2026-03-31"
            raise _unreadable(f"“{typed}” is neither {forms}.")
    words = f"{_words(operator, f'the text “{typed}”')}, in the order of characters"
    return Filter(f"{{0}} {operator} CAST(? AS STRING)", [typed], words, _TEXTS)


def _equal_to(entered: str) -> Filter:
    """Match the text as it was typed, and other spellings of the number, time or truth that it means."""
    typed = entered.strip()
    texts: list[object] = [*dict.fromkeys([typed, entered])]
    if _begins_with_day(typed):
        with suppress(InvalidTime):  # A name such as 2026-03-31-17 is a text.
            during = _by_text_of_time("=", parse_span(typed))
            test = f"{during.test} OR {{0}} = ?"
            return Filter(test, [*during.parameters, typed], during.meaning, _TIMES_OR_WORDS)
    if typed.lower() in _TRUTHS:
        return Filter(f"{_WORD} = ?", [typed.lower()], typed.lower(), _TRUE_OR_FALSE)
    # Codes such as 0070, R5 and 192.168.100.200 are not amounts.
    is_figure = _is_scientific(typed) or (_is_plain_figure(typed) and not _is_address(typed))
    number = _number(typed, f" {FOR_CODES}") if is_figure else None
    if number is None:
        return _one_of(texts, f"the text “{typed}”")
    found = _one_of(texts, f"the number {number:f}" + ("" if typed == f"{number:f}" else f" or “{typed}”"))
    test = f"{found.test} OR {NUMBER} = CAST(? AS DECIMAL) AND NOT ({_IS_CODE})"
    return Filter(test, [*texts, str(number)], found.meaning, _numbers_or_unlike(number))


def _numbers_or_unlike(number: Decimal) -> Needs:
    """A text that lacks the number's figures differs from it, whatever its separators and its unit are."""
    figures = f"{number:f}".replace(".", "").strip("-0")  # 1250 may be stored as 1.25k.
    figures = "%".join(str(int(number)) if number in range(1000) else figures)
    may_equal = f"CAST({{0}} AS STRING) LIKE '%{figures}%'" + (f" OR {_IS_TRUTH}" if number in (0, 1) else "")
    return Needs("a number", f"{NUMBERS.test} OR ({may_equal}) IS NOT TRUE", allows_codes=True)


def _one_of(values: list[object], meaning: str) -> Filter:
    return Filter(f"{{0}} IN ({', '.join('?' * len(values))})", values, meaning)


def _by_number(operand: str, operator: str, number: Decimal) -> Filter:
    words = _words(operator, f"the number {number:f}")
    return Filter(f"{operand} {operator} CAST(? AS DECIMAL)", [str(number)], words)


def _by_day(operand: str, operator: str, span: Span) -> Filter:
    day = parse_span(span.day.isoformat()).words.removesuffix(", UTC")
    words = {"=": f"on {day}", ">=": f"on or after {day}", "<=": f"on or before {day}"}[operator]
    return Filter(f"{operand} {operator} CAST(? AS DATE)", [span.day.isoformat()], words)


def _by_time(operand: str, operator: str, span: Span) -> Filter:
    since, until = f"{operand} >= CAST(? AS TIMESTAMP)", f"{operand} <= CAST(? AS TIMESTAMP)"
    first, last = (each.isoformat(timespec="microseconds") for each in (span.first, span.last))
    last = last.replace("+", "999+")  # A text may have nanoseconds.
    if operator == ">=":
        return Filter(since, [first], f"from {span.first_words}")
    if operator == "<=":
        return Filter(until, [last], f"until {span.last_words}")
    return Filter(f"{since} AND {until}", [first, last], f"{'on' if span.is_day else 'at'} {span.words}")


def _by_text_of_time(operator: str, span: Span) -> Filter:
    """Compare texts that are times. A date has no zone, so it is compared with the day that was typed."""
    day = _by_day("CAST({0} AS DATE)", operator, span)
    time = _by_time("CAST(NULLIF({0}, '') AS TIMESTAMP)", operator, span)
    test = f"CASE WHEN CAST({{0}} AS STRING) LIKE '____-__-__' THEN {day.test} ELSE {time.test} END"
    return Filter(test, [*day.parameters, *time.parameters], time.meaning)


def _words(operator: str, value: str) -> str:
    return {"=": "", ">=": "is at least ", "<=": "is at most "}[operator] + value


def _number(typed: str, advice: str = "") -> Decimal | None:
    """The number that a text means with either decimal mark, if any. Raises Problem if they disagree."""
    if _is_scientific(typed):
        return Decimal(typed)
    if (amount := amount_of(typed)) is None:
        return None
    sign, digits = "-" if amount.sign == "-" else "", amount.digits
    if is_ambiguous(digits):
        whole, rest = re.split("[.,]", digits)
        decimals = rest.rstrip("0") if rest.endswith("0") else f"{rest}0"
        forms = (
            f"{sign}{whole}{rest} for thousands, or {sign}{f'{whole}.{decimals}'.rstrip('.')} for decimals"
        )
        raise _unreadable(f"“{typed}” can mean two numbers. Write {forms}.{advice}")
    readings = (with_point(digits, mark) for mark in ".,")
    return next((Decimal(sign + each) for each in readings if is_numeric(each)), None)


def _span(typed: str) -> Span:
    try:
        return parse_span(typed)
    except InvalidTime as error:
        raise _unreadable(f"{error}.") from error


def _unreadable(detail: str) -> Problem:
    return Problem("invalid-parameter", detail, field="value")
