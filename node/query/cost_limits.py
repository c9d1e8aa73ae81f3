"""Limits that decide whether a statement is cheap enough to run on the node's event loop."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import fields
from decimal import Decimal

from node.query.codec import CodecName
from node.query.pages import Page
from node.query.table_reader import INDEX_FIRST_PAGE_ROWS
from stele.query.plan.explain import Reading
from stele.query.plan.statement import Plan
from stele.query.postgres.tokens import tokenize
from stele.query.syntax import tree
from stele.query.values.decimals import decimal_in
from stele.query.values.model import Exact, Value
from stele.query.values.names import fold, words
from stele.query.values.timestamps import Timestamp

STATEMENT_LENGTH_MAX = 512
TREE_NODES_MAX = 64
LOWERED_NODES_MAX = 192
"""The most syntax tree nodes of a cheap statement in PostgreSQL's dialect.

It exceeds TREE_NODES_MAX because that dialect expands `*` and makes each column a named path.
"""

PAGES_MAX = 6
DOCUMENTS_MAX = INDEX_FIRST_PAGE_ROWS

SKIPPED_KEYS_MAX = 256

READING_S_MAX = 0.002
"""The processor time in storage after which a run reads no further page.

A small page can take long, because storage steps over deleted documents and old revisions.
"""

DOCUMENT_PARTS_MAX: Mapping[CodecName, int] = {"json": 512, "ion": 64}
"""The most values in the documents that a statement may read on the event loop, by codec.

The number is estimated without decoding, by counting commas and opening brackets.
"""

READ_SIZE_BYTES_MAX: Mapping[CodecName, int] = {"json": 16 << 10, "ion": 2 << 10}

VALUES_MAX = 256
"""The most values in a statement's parameters, and in its literals."""

RUN_VALUES_MAX: Mapping[CodecName, int] = {"json": 1_024, "ion": 256}
"""The most values in the documents and rows of a run, by codec."""

TEXT_LENGTH_MAX = 32 << 10
"""The most characters that a statement may process on the event loop.

The limit applies once to the parameters, and separately to documents and rows together.
"""

NUMBER_DIGITS_MAX = 40
"""The most digits on each side of the decimal point."""

_NUMBER_MAX = 10**NUMBER_DIGITS_MAX
_NUMBER_MIN = 1 / _NUMBER_MAX
_is_like_long_number = re.compile(rf"\s*[+-]?(?:[\d.]{{{NUMBER_DIGITS_MAX}}}|[\d.]+[eE])").match
_OF_FIXED_SIZE = frozenset((type(None), bool, Timestamp))

_STATEMENTS = (tree.Select, tree.Insert, tree.Update, tree.Delete)
_PARTS = (
    *(tree.Source, tree.Column, tree.Star, tree.OnlyValue, tree.Returning, tree.Assign, tree.Remove),
    *(tree.Literal_, tree.Parameter, tree.Name, tree.Path, tree.Field, tree.Index),
    *(tree.Object, tree.Collection, tree.Operation, tree.IsType, tree.Sort),
)
_OPERATORS = frozenset(("=", "<>", "!=", "<", "<=", ">", ">=", "AND", "OR", "NOT", "+", "-", "*", "/"))
_POSTGRES_MARKS = _OPERATORS | {"(", ")", ",", ".", ";", "::"}
_BEFORE_BRACKETS = words("AND CAST COALESCE CONFLICT NOT NOW OR RETURNING SELECT VALUES WHERE")


class TooCostly(Exception):
    """A statement exceeds a bound of this module, and belongs in a worker process."""


def are_small(pages: Sequence[Page], codec: CodecName) -> bool:
    """Whether a statement's pages are few and small enough to decode on the event loop."""
    documents = [each for page in pages for _, each in page.documents]
    if len(pages) > PAGES_MAX or len(documents) > DOCUMENTS_MAX:
        return False
    if sum([page.skipped for page in pages]) > SKIPPED_KEYS_MAX:
        return False
    if sum(map(len, documents)) > READ_SIZE_BYTES_MAX[codec]:
        return False
    text = b"".join(documents)
    return len(text) - len(text.translate(None, b",[{")) <= DOCUMENT_PARTS_MAX[codec]


class ValueBudget:
    """Counts values against `values_max`, and characters against TEXT_LENGTH_MAX."""

    def __init__(self, values_max: int = VALUES_MAX) -> None:
        self._values = values_max
        self._length = TEXT_LENGTH_MAX

    def spend(self, value: Value) -> None:
        """Deduct a value's nested values and characters from the budget.

        Raises TooCostly if the budget is exceeded, or if a number has too many digits.
        """
        rest = [value]
        for each in rest:
            kind = type(each)
            if kind in _OF_FIXED_SIZE or (kind is int and -_NUMBER_MAX < each < _NUMBER_MAX):
                continue
            if kind is Exact:
                each = each.whole
            if isinstance(each, str):
                self._length -= len(each)
                # A string can be read as a number when the other operand is a decimal.
                if _is_like_long_number(each) and (number := decimal_in(each.strip())):
                    _check_number(number)
            elif type(each) is dict:
                self._length -= sum(map(len, filter(None, each)))
                rest += each.values()
            elif isinstance(each, (int, float, Decimal)):
                _check_number(each)
            elif isinstance(each, (list, tuple)):
                rest += each
            elif isinstance(each, Mapping):
                for name, member in each.items():
                    self._length -= len(name or "")
                    rest.append(member)
            elif isinstance(each, bytes):
                self._length -= len(each)
            if len(rest) > self._values or self._length < 0:
                raise TooCostly
        self._values -= len(rest)


def _check_number(number: float | Decimal) -> None:
    if isinstance(number, Decimal):
        if number.is_finite() and not _is_like_long_number(Decimal.__str__(number)):
            return
        exponent = number.as_tuple().exponent
        is_short = isinstance(exponent, int) and exponent >= -NUMBER_DIGITS_MAX
        is_short = is_short and number.adjusted() < NUMBER_DIGITS_MAX
    else:
        is_short = not number or _NUMBER_MIN < abs(number) < _NUMBER_MAX
    if not is_short:
        raise TooCostly


def cheap_names(statement: str, plan: Plan) -> frozenset[str] | None:
    """A statement's case-folded identifiers, or None if its plan is too costly for the event loop.

    A cheap plan is short, reads at most one table, and has only expressions whose cost is linear in their
    operands. It reads by key, by equality on an index, or up to a LIMIT. `are_small` judges each run.
    """
    root = plan.tree
    if len(statement) > STATEMENT_LENGTH_MAX or not isinstance(root, _STATEMENTS) or plan.past_tables:
        return None
    if len(plan.readings) != (not isinstance(root, tree.Insert)):
        return None
    has_limit = isinstance(root, tree.Select) and root.limit is not None
    if not has_limit and not all(map(_reads_few, plan.readings)):
        return None
    types: Sequence[str] | None = getattr(plan, "parameter_names", None)  # Only in PostgreSQL's dialect.
    if types is not None and not _is_cheap_postgres(statement, types):
        return None
    nodes_max = TREE_NODES_MAX if types is None else LOWERED_NODES_MAX
    nodes: list[tree.Node] = [root]
    allowance = ValueBudget()
    for node in nodes:
        if isinstance(node, tree.Literal_):
            try:
                allowance.spend(node.value)
            except TooCostly:
                return None
        else:
            nodes += tree.outermost(tuple([getattr(node, each.name) for each in fields(node)]), tree.Node)
        is_judged = node is root or (types is not None and _is_resolved_call(node))
        if len(nodes) > nodes_max or not (is_judged or _is_allowed(node, root)):
            return None
    return frozenset([fold(each.text) for each in nodes if isinstance(each, tree.Name)])


def _is_cheap_postgres(statement: str, parameter_types: Sequence[str]) -> bool:
    """Whether a PostgreSQL statement uses only cheap functions, operators and types.

    This checks the text rather than the plan, because planning already evaluates constant expressions.
    """
    if any(each.startswith(("_", "json")) for each in parameter_types):
        return False
    tokens = tokenize(statement)
    for place, token in enumerate(tokens[:-1]):
        if token.kind == "operator":
            is_cheap = token.value in _POSTGRES_MARKS or token.value.startswith("$")
        elif tokens[place + 1].word == "(":
            is_cheap = token.word in _BEFORE_BRACKETS or tokens[place - 1].word == "INTO"
        else:
            is_cheap = token.value not in ("json", "jsonb", "array") or token.kind == "text"
        if not is_cheap:
            return False
    return True


def _is_resolved_call(node: tree.Node) -> bool:
    return isinstance(node, tree.Call) and (node.routine is not None or node.function == "UTCNOW")


def is_by_key(plan: Plan) -> bool:
    """Whether a plan finds its documents by their keys alone."""
    return all(each.access.index is None and _reads_few(each) for each in plan.readings)


def _reads_few(reading: Reading) -> bool:
    access = reading.access
    is_equality = access.fields > 0 and access.fixed_fields >= access.fields
    return is_equality and not access.arms and reading.missing_index is None


def _is_allowed(node: tree.Node, root: tree.Node) -> bool:
    if isinstance(node, tree.Source):
        is_only = any(node is getattr(root, each, None) for each in ("source", "target", "excluded"))
        return is_only and isinstance(node.expression, tree.Name) and not node.unpivot
    if isinstance(node, tree.Operation):
        return node.operator in _OPERATORS
    return isinstance(node, _PARTS)
