"""PartiQL's public conformance suite. Intended differences are here and in docs/reference/partiql.md."""

from __future__ import annotations

import math
import re
from typing import Any

import pytest

from stele.query.errors import QueryError
from stele.query.plan.statement import plan
from stele.query.syntax.parser import parse
from stele.query.values.model import MISSING, Bag
from stele.query.values.timestamps import Timestamp
from tests.vectors import load

pytestmark = pytest.mark.system

DIFFERENT = {
    # Columns of * are known only from the rows.
    "SELECT * FROM hr.employees -- T1 UNION SELECT title FROM engineering.employees -- T2",
    # Years are 1 to 9999.
    "date_add(year, 9999, `9999-12-31T23:59:59Z`)",
    "date_add(year, -10000, `9999-12-31T23:59:59Z`)",
    # JSON does not distinguish 5.0 from 5, so division keeps decimals.
    "SELECT VALUE v / 2 FROM numbers as v",
    "(SELECT COUNT(1) FROM products) / (SELECT COUNT(1) FROM suppliers)",
}
DIFFERENT_IN_MODE = {
    "permissive": {
        # What is neither grouped nor aggregated is an error, and so is a misspelt name after GROUP BY.
        "SELECT T.a, MAX(b) FROM <<{'a': 1, 'b': 2}, {'a': 3, 'b': 5}>> T GROUP BY T.a ORDER BY S.a",
    },
    "strict": {
        # `.*` may follow another one.
        "a.*.*.*.*",
        # A quotient keeps its fraction.
        "1 / 2",
        # Values of different types are neither compared nor ordered.
        "SELECT VALUE b.title FROM stores[*].books[*] AS b WHERE b.price IN (prices)",
        "SELECT VALUE b.title FROM stores[*].books[*] AS b WHERE b.price NOT IN (prices)",
        "COLL_MAX(<<1, 'non-number', NULL, MISSING>>)",
        "nullif(2, '2')",
    },
}


def value_of(data: Any) -> Any:
    """A value of the suite; see the README of the data."""
    if isinstance(data, list):
        return [value_of(each) for each in data]
    if not isinstance(data, dict):
        return data
    match data:
        case {"$missing": True}:
            return MISSING
        case {"$bag": items}:
            return Bag(map(value_of, items))
        case {"$timestamp": text}:
            return Timestamp.parse(text)
        case {"$date": text}:
            day = Timestamp.parse(text)
            return Timestamp(day.year, day.month, day.day, precision="day", is_date=True)
    return {name: value_of(each) for name, each in data.items()}


def is_same(left: Any, right: Any) -> bool:
    if isinstance(left, int | float) and isinstance(right, int | float):
        if isinstance(left, bool) or isinstance(right, bool):
            return left is right
        return math.isclose(left, right, rel_tol=1e-12, abs_tol=1e-300)
    if type(left) is not type(right):
        return False
    if isinstance(left, Timestamp):
        return bool(left.instant_ns == right.instant_ns)
    if isinstance(left, dict):
        return left.keys() == right.keys() and all(is_same(left[name], right[name]) for name in left)
    if isinstance(left, Bag):
        rest = list(right)
        for each in left:
            place = next((place for place, other in enumerate(rest) if is_same(each, other)), None)
            if place is None:
                return False
            del rest[place]
        return not rest
    if isinstance(left, list):
        return len(left) == len(right) and all(map(is_same, left, right))
    return bool(left == right)


def holds(case: dict[str, Any], environment: Any, *, strict: bool) -> bool:
    try:
        found = plan(case["statement"], environment, strict=strict, permissive=not strict).run(environment)
    except QueryError:
        return bool(case["expected"] == "error")
    if case["expected"] == "error":
        # What can only be told from the types of literals may also be MISSING.
        return found is MISSING and "static-types" in case.get("needs", ())
    return is_same(found, value_of(case["expected"]))


@pytest.mark.parametrize("mode", ["permissive", "strict"])
@pytest.mark.parametrize("name", ["queries", "tables", "expressions", "functions", "dates", "strings"])
def test_conformance(name: str, mode: str) -> None:
    suite = load(f"partiql/{name}")
    different = DIFFERENT | DIFFERENT_IN_MODE[mode]
    environments = {key: value_of(each) for key, each in suite.get("environments", {}).items()}
    failed = set()
    for case in suite["cases"]:
        if case.get("mode") not in (mode, "both") or "disputed" in case:
            continue
        named = case.get("environment") or {}
        environment = environments[named] if isinstance(named, str) else value_of(named)
        if case["expected"] != "parses" and not holds(case, environment, strict=mode == "strict"):
            failed.add(" ".join(case["statement"].split()))
    assert failed == {each for each in different if each in failed}
    run = [case for case in suite["cases"] if case.get("mode") in (mode, "both")]
    statements = {" ".join(case["statement"].split()) for case in run}
    assert different & statements == failed, "some differences are none any more"


def test_expressions_have_the_same_value_in_queries() -> None:
    """Except aggregates, which then have rows."""
    for case in load("partiql/expressions")["cases"][::3] + load("partiql/functions")["cases"][::3]:
        if "expression" not in case.get("needs", ()) or re.match(
            "(?i)(count|sum|avg|min|max|any|some|every) ?\\(", case["statement"]
        ):
            continue
        named = case.get("environment") or {}
        if "disputed" in case or isinstance(named, str):
            continue
        values = []
        for statement in ("({})", "SELECT VALUE ({}) FROM << 0 >>"):
            try:
                found = plan(statement.format(case["statement"]), named).run(value_of(named))
                values.append(found[0] if "SELECT" in statement else found)
            except QueryError:
                values.append(QueryError)
        assert values[0] is values[1] or is_same(*values), case["statement"]


def test_syntax() -> None:
    wrong = []
    for case in load("partiql/syntax")["cases"]:
        try:
            parse(case["statement"])
        except QueryError:
            parses = False
        else:
            parses = True
        if parses != (case["expected"] == "parses"):
            wrong.append(case["statement"])
    assert wrong == []
