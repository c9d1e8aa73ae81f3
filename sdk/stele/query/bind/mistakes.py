"""Detect likely query mistakes using table schemas, so that warnings do not depend on the access path."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from difflib import get_close_matches
from typing import NamedTuple

from stele.query.bind.dialect import Dialect
from stele.query.errors import EvaluationFailed, LiteralInvalid
from stele.query.syntax.tree import Name, Node, Operation
from stele.query.values.decimals import as_number
from stele.query.values.model import Value, as_time
from stele.query.values.names import fold
from stele.query.values.number_texts import UNFIT
from stele.query.values.static_types import NUMBERS, TIMES, Type, of_value
from stele.rules.declaration import quoted

_NAME_LENGTH_MIN = 3
"""The minimum length of a name suggested for a misspelling. Shorter names resemble too many others."""

_FAMILIES = dict.fromkeys(NUMBERS, "number") | dict.fromkeys(TIMES, "time")
_ADVICE = {
    "STRING": "give a text; in a shell, as '\"1000\"'",
    "number": "give a number, without quotes or leading zeros",
    "time": "give a time such as 2026-03-29",
    "BOOL": "give true or false",
    "ARRAY": "to find an element, write x IN field",
    "OBJECT": "name one of its fields",
}
_begins_with_date = re.compile(r"\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::\d\d)?|$)", re.ASCII).match


class Suspect(NamedTuple):
    """A possibly misspelt field path, and its warning, which is dropped if a matching row has the field."""

    names: tuple[Name, ...]
    warning: str


class _ParameterCheck(NamedTuple):
    """A parameter to check against a declared type in each run. `is_list`: it may be a list."""

    parameter: int
    declared: Type
    node: Node
    is_compared: bool
    is_list: bool


class Mistakes:
    """Collects likely mistakes during binding, and reports them when each run starts."""

    def __init__(self, text: str, dialect: Dialect) -> None:
        self._text = text
        self._dialect = dialect
        self._type_warnings: dict[str, None] = {}
        self._warnings: dict[str, None] = {}
        self._expected: list[_ParameterCheck] = []
        self.suspects: dict[int | None, list[Suspect]] = {}
        """Possibly misspelt paths, by the `origin` of their root variable."""

    def report(self, parameters: Sequence[Value], warn: Callable[[str], None]) -> None:
        """Check the parameters, and pass all warnings to `warn`.

        Raises EvaluationFailed for an invalid date in an inequality, and in strict mode for a wrong type.
        """
        type_warnings, warnings = [*self._type_warnings], [*self._warnings]
        for number, declared, node, is_compared, is_list in self._expected:
            given = parameters[number]
            for type_ in map(of_value, given if is_list and isinstance(given, list) else [given]):
                if fact := _impossible(declared, type_):
                    error = EvaluationFailed(f"parameter {number + 1}: {fact}", self._text, node.at)
                    if is_ordering(node):
                        raise error
                    warnings.append(str(error))
                    break
                if is_compared and (fact := _mismatch(declared, type_)):
                    type_warnings.append(self._placed(fact, node))
                    break
        if type_warnings and self._dialect.refuses_missing:
            raise EvaluationFailed(type_warnings[0])
        for text in (*type_warnings, *warnings):
            warn(text)

    def _placed(self, message: str, node: Node) -> str:
        return str(EvaluationFailed(message, self._text, node.at))

    def warn(self, message: str, node: Node) -> None:
        self._warnings[self._placed(message, node)] = None

    def wrong_type(self, declared: Type, consequence: str, node: Node) -> None:
        """Warn of an operation that a declared type does not support. In strict mode, it fails."""
        if self._dialect.reports_mistakes:
            self._type_warnings[self._placed(f"{_described(declared)}, {consequence}", node)] = None

    def beside(
        self, declared: Type, other: Type, node: Node, *, is_compared: bool, is_list: bool = False
    ) -> None:
        """Check that an operand of type `other` is compatible with a declared type.

        Raises LiteralInvalid for an invalid date in an inequality. In writes, mismatched comparisons are not
        reported here, because they are checked at run time for each document.
        """
        is_compared = is_compared and not self._dialect.refuses_mixed_types
        if other.parameter is not None:
            if is_compared or declared.kind in TIMES:
                self._expected.append(_ParameterCheck(other.parameter, declared, node, is_compared, is_list))
        elif fact := _impossible(declared, other):
            if is_ordering(node):
                raise LiteralInvalid(fact, self._text, node.at)
            self.warn(fact, node)
        elif is_compared and (fact := _mismatch(declared, other)):
            self._type_warnings[self._placed(fact, node)] = None

    def suspect(self, origins: Iterable[int | None], names: tuple[Name, ...], message: str) -> None:
        """Warn of a doubtful field path. The warning is dropped if a row that passes WHERE has the path."""
        if not self._dialect.reports_mistakes:
            return
        warning = self._placed(message, names[-1])
        self._warnings[warning] = None
        for each in origins:
            self.suspects.setdefault(each, []).append(Suspect(names, warning))


def misspelt(name: Name, holders: Sequence[Type]) -> str:
    """The warning for an unknown field that resembles a known one or cannot exist; else empty."""
    wanted, known = fold(name.text), {fold(text): text for each in holders for text in each.fields}
    likely = [each for each in known if len(each) >= _NAME_LENGTH_MIN and not name.is_quoted]
    near = [wanted] if wanted in known else get_close_matches(wanted, likely, 1)
    if not near and not all(each.is_closed for each in holders):
        return ""
    hint = f"; did you mean {quoted(known[near[0]])}?" if near else ""
    return f"no matching document has a field {quoted(name.text)}{hint}"


def is_decided(left: Type, right: Type) -> bool:
    """Whether a schema lets a comparison's types be checked up front, so that no per-row check is needed."""
    return any(
        own.is_declared and (other.kind != "ANY" or other.parameter is not None)
        for own, other in ((left, right), (right, left))
    )


def is_ordering(node: Node) -> bool:
    """Whether `node` is `<`, `<=`, `>`, `>=` or BETWEEN.

    With these operators, an invalid date is an error: `day < '0000-00-00'` would silently drop all rows.
    With `=`, it is only a warning, because the value may be a placeholder for "no date".
    """
    return isinstance(node, Operation) and node.operator in ("<", "<=", ">", ">=", "BETWEEN")


def _impossible(declared: Type, other: Type) -> str:
    """The error for a literal like '2026-02-30' if `declared` is a date or timestamp type; otherwise ""."""
    found = _begins_with_date(other.text or "") if declared.kind in TIMES else None
    if found is None or type(as_time(found[0])) is not str:
        return ""
    return f"'{found[0]}' is not a valid date: correct the {'time' if ':' in found[0] else 'date'}"


def _mismatch(declared: Type, other: Type) -> str:
    """The warning if values of the two types can never match; else empty."""
    family = _FAMILIES.get(declared.kind, declared.kind)
    if other.kind in ("ANY", "NULL") or family == _FAMILIES.get(other.kind, other.kind):
        return ""
    if declared.kind == "STRING" and (other.kind == "DECIMAL" or other.kind in TIMES):
        return ""
    if other.kind == "STRING" and (declared.kind == "DECIMAL" or family == "time"):
        convert = as_time if family == "time" else as_number
        return UNFIT if type(convert(other.text)) is str else ""
    if family == "time" and other.kind in NUMBERS:
        return UNFIT
    return f"{_described(declared)}, and never matches another type: {_ADVICE[family]}"


def _described(declared: Type) -> str:
    if not declared.name:
        return f"the value has the type {declared.kind}"
    return f"field {quoted(declared.name)} is declared {declared.kind}"
