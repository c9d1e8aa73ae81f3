"""PostgreSQL judges the powers of numeric, and the order and edits of jsonb, on random values."""

import json
import random

import pytest

from stele.query.postgres import jsonb
from stele.query.postgres.sqlstates import NOT_SUPPORTED
from tests.postgres_server import postgres_server  # noqa: F401
from tests.query.test_postgres_functions import CASES_PER_ENTRY, differences, selected

NAMES = ("a", "b", "aa", "é", "0")


def number(choose):
    digits = choose.randrange(10 ** choose.choice((1, 2, 5, 22)))
    found = f"{digits}e{choose.choice((0, 0, -1, -2, -4, -len(str(digits)), -24))}"
    return f"({choose.choice(('', '', '', '-', '1 + ', '1 - '))}{found})"


def of_numbers(choose):
    yield from (f"{name}({number(choose)})" for name in ("exp", "ln", "log"))
    yield f"log({number(choose)}, {number(choose)})"
    exponent = f"{choose.randrange(-400, 400)}e{choose.choice((0, -1, -2, -2, -20))}"
    yield f"power({number(choose)}, {exponent})"


def value(choose, depth):
    kind, size = choose.randrange(3) if depth else 0, choose.randrange(4)
    if kind == 0:
        return choose.choice((None, True, False, 1, 1.0, -2.5, 10, "2020-01-01T01:00+02:00", *NAMES))
    items = [value(choose, depth - 1) for _ in range(size)]
    return items if kind == 1 else dict(zip(choose.sample(NAMES, size), items, strict=True))


def of_jsonb(choose):
    values = [f"'{json.dumps(value(choose, 2))}'::jsonb" for _ in range(8)]
    rows = f"FROM unnest(ARRAY[{', '.join(values)}]) v"
    yield f"(SELECT jsonb_agg(v ORDER BY v DESC, v::text) {rows})"
    yield f"(SELECT v {rows} GROUP BY v ORDER BY v, v::text OFFSET 1 LIMIT 1) = {values[0]}"
    yield f"(SELECT array_agg(v < {values[0]}) {rows})"
    yield f"greatest({values[0]}, {values[1]})"
    yield f"(SELECT array_agg(({values[0]} || {values[1]} || '[1]') @> ('[]' || v)) {rows})"
    steps = choose.choices((*NAMES, "0", "1", "-1", "-3", "7", "NULL"), k=choose.randrange(4))
    path = "'{" + ",".join(steps) + "}'::text[]"
    yield from (f"{values[0]} {name} {path}" for name in ("#-", "-", "?|", "?&"))
    yield f"{values[1]} - {choose.randrange(-4, 4)}"
    yield f"jsonb_set({values[2]}, {path}, {values[3]}{choose.choice(('', ', false'))})"
    listed = ", ".join(f"'{each}'" for each in steps or "a")
    yield from (f"jsonb_extract_path{end}({values[4]}, {listed})" for end in ("", "_text"))


@pytest.mark.system
@pytest.mark.parametrize("cases_of", [of_numbers, of_jsonb])
def test_answers_are_those_of_postgresql(postgres_server, cases_of):  # noqa: F811
    choose = random.Random(7)
    answers = {sql: selected(sql) for _ in range(3 * CASES_PER_ENTRY) for sql in cases_of(choose)}
    compared = {sql: each for sql, each in answers.items() if each != ["error", NOT_SUPPORTED]}
    assert not (found := differences(postgres_server, compared, is_lenient=False)), "\n".join(found)
    assert len(compared) > len(answers) * 0.9


def test_long_arrays_are_matched_within_the_limit_of_work():
    numbers = [*range(5_000)]
    assert jsonb.contains(numbers, numbers[::-1])
    assert not jsonb.contains(numbers, [*numbers, "1"])
