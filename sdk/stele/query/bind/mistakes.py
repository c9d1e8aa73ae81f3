"""Detect likely query mistakes using table schemas, so that the access path does not matter."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from difflib import get_close_matches
from typing import NamedTuple
from uuid import UUID

from stele.query.bind.dialect import Dialect
from stele.query.errors import EvaluationFailed, LiteralInvalid
from stele.query.syntax.tree import Name, Node, Operation
from stele.query.values.decimals import as_number
from stele.query.values.model import Value, as_time
from stele.query.values.names import fold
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
_UNFIT = (
    "a declared decimal or time is compared with a value of another type, and never matches it: write a "
    "number as 1234.50, and a time as 2026-03-29 or 2026-03-29T09:00:00Z"
)
_MISSPELT_UUID = (
    "a uuid field never matches this spelling of a UUID: write it in lower case with hyphens. To search "
    "text fields too, write CAST(x AS TEXT) IN (?, ?) with both spellings"
)
_is_uuid = re.compile(r"\{?(?:[0-9a-fA-F]{4}-?){8}\}?").fullmatch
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
        self._errors: list[EvaluationFailed] = []
        self._warnings: dict[str, None] = {}
        self._expected: list[_ParameterCheck] = []
        self._uuid_parameters: list[tuple[int, Node]] = []
        self.suspects: dict[int | None, list[Suspect]] = {}
        """Possibly misspelt paths, by the `origin` of their root variable."""
        self.optional_names: frozenset[str] = frozenset()
        """The folded names that the statement tests with IS MISSING, which it does not expect to find."""

    def report(self, parameters: Sequence[Value], warn: Callable[[str], None]) -> None:
        """Check the parameters, and pass all warnings to `warn`.

        Raises EvaluationFailed for a mistake that would give a wrong answer.
        """
        for error in self._errors:
            raise EvaluationFailed(error.without_position, self._text, error.at)
        for number, declared, node, is_compared, is_list in self._expected:
            given = parameters[number]
            for type_ in map(of_value, given if is_list and isinstance(given, list) else [given]):
                fact = _impossible(declared, type_) if is_compared or is_ordering(node) else ""
                if fact := fact or (_mismatch(declared, type_) if is_compared else ""):
                    raise EvaluationFailed(f"parameter {number + 1}: {fact}", self._text, node.at)
        for number, node in self._uuid_parameters:
            given = parameters[number]
            if any(map(_is_misspelt_uuid, given if isinstance(given, list) else [given])):
                raise EvaluationFailed(f"parameter {number + 1}: {_MISSPELT_UUID}", self._text, node.at)
        for text in self._warnings:
            warn(text)

    def _placed(self, message: str, node: Node) -> str:
        return str(EvaluationFailed(message, self._text, node.at))

    def warn(self, message: str, node: Node) -> None:
        self._warnings[self._placed(message, node)] = None

    def refuse(self, message: str, node: Node) -> None:
        """Make each run fail, unless the rules are permissive."""
        if self._dialect.refuses_wrong_types:
            self._errors.append(EvaluationFailed(message, self._text, node.at))

    def wrong_type(self, declared: Type, consequence: str, node: Node) -> None:
        """Refuse an operation that a declared type does not support."""
        self.refuse(f"{_described(declared)}, {consequence}", node)

    def beside(
        self, declared: Type, other: Type, node: Node, *, is_compared: bool, is_list: bool = False
    ) -> None:
        """Check that an operand of type `other` is compatible with a declared type.

        Raises LiteralInvalid for an invalid date in an inequality. In writes, mismatched comparisons are not
        reported here, because they are checked at run time for each document.
        """
        if declared.is_uuid and (is_compared or isinstance(node, Operation)):  # Also IS DISTINCT FROM.
            self._beside_uuid(other, node)
        is_compared = (
            is_compared and self._dialect.refuses_wrong_types and not self._dialect.refuses_ambiguity
        )
        if other.parameter is not None:
            if is_compared or declared.kind in TIMES:
                self._expected.append(_ParameterCheck(other.parameter, declared, node, is_compared, is_list))
        elif (fact := _impossible(declared, other)) and is_ordering(node):
            raise LiteralInvalid(fact, self._text, node.at)
        elif is_compared and (fact := fact or _mismatch(declared, other)):
            self.refuse(fact, node)

    def _beside_uuid(self, other: Type, node: Node) -> None:
        if _is_misspelt_uuid(other.text):
            self.refuse(_MISSPELT_UUID, node)
        elif other.parameter is not None and self._dialect.refuses_wrong_types:
            self._uuid_parameters.append((other.parameter, node))

    def suspect(self, origins: Iterable[int | None], names: tuple[Name, ...], message: str) -> None:
        """Warn of a doubtful field path. The warning is dropped if a row that passes WHERE has the path."""
        if not self._dialect.reports_mistakes or any(
            fold(each.text) in self.optional_names for each in names
        ):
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


def is_ordering(node: Node) -> bool:
    """Whether `node` is `<`, `<=`, `>`, `>=` or BETWEEN.

    With these operators, an invalid date is an error even under permissive rules: `day < '0000-00-00'` would
    silently drop all rows.
    """
    return isinstance(node, Operation) and node.operator in ("<", "<=", ">", ">=", "BETWEEN")


def _is_misspelt_uuid(value: Value) -> bool:
    """Whether `value` is a UUID that a `uuid` column would store as another text."""
    return isinstance(value, str) and _is_uuid(value) is not None and value != str(UUID(value))


def _impossible(declared: Type, other: Type) -> str:
    """The error for a literal like '2026-02-30' if `declared` is a date or timestamp type; otherwise ""."""
    found = _begins_with_date(other.text or "") if declared.kind in TIMES else None
    if found is None or type(as_time(found[0])) is not str:
        return ""
    return f"'{found[0]}' is not a valid date: correct the {'time' if ':' in found[0] else 'date'}"


def _mismatch(declared: Type, other: Type) -> str:
    """The error if values of the two types can never match; else empty."""
    family = _FAMILIES.get(declared.kind, declared.kind)
    if other.kind in ("ANY", "NULL") or family == _FAMILIES.get(other.kind, other.kind):
        return ""
    if declared.kind == "STRING" and (other.kind == "DECIMAL" or other.kind in TIMES):
        return ""
    if other.kind == "STRING" and (declared.kind == "DECIMAL" or family == "time"):
        convert = as_time if family == "time" else as_number
        return _UNFIT if type(convert(other.text)) is str else ""
    if family == "time" and other.kind in NUMBERS:
        return _UNFIT
    return f"{_described(declared)}, and never matches another type: {_ADVICE[family]}"


def _described(declared: Type) -> str:
    if not declared.name:
        return f"the value has the type {declared.kind}"
    return f"field {quoted(declared.name)} is declared {declared.kind}"
