"""Statements over Ion: every value comes back as it was, and operators see what it means."""

from __future__ import annotations

import base64
import json
from decimal import Context, Decimal
from fractions import Fraction
from operator import add, mul, sub
from typing import Any

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from node.query.codec import codec
from stele.qldb.document import from_json, to_json
from stele.qldb.ion import read_binary, read_text, write_binary, write_text
from stele.qldb.ion_hash import ion_hash
from stele.query.errors import EvaluationFailed, QueryError
from stele.query.execute.run import RunContext, Table
from stele.query.plan.statement import plan
from stele.query.syntax.schema import Index
from stele.query.values.model import plain
from tests.qldb.random_ion import ION as RANDOM
from tests.qldb.random_ion import Written
from tests.qldb.samples import CASES
from tests.query.indexed import Indexed
from tests.vectors import cases

ION = codec("ion")


def table(*documents: str) -> Table:
    stored = {str(key): to_json(read_text(each)) for key, each in enumerate(documents)}
    read = {key: ION.document(each) for key, each in stored.items()}
    return Table(lambda: iter(read.items()), lambda key: [(key, read[key])] if key in read else [])


def run(statement: str, *parameters: str, t: Table | None = None) -> list[Any]:
    prepared = plan(statement, ["T"], literals=ION.literals)
    given = ION.parameters([write_binary(read_text(each)) for each in parameters])
    return [
        read_binary(base64.b64decode(ION.row(each))) for each in prepared.rows({"T": t or table()}, given)
    ]


@pytest.mark.parametrize(
    "case", CASES + cases("qldb-vectors", "ion_hash"), ids=lambda case: case.get("ion", "binary")[:24]
)
def test_every_value_is_found_by_itself(case: dict[str, str]) -> None:
    value = read_text(case["ion"]) if "ion" in case else read_binary(bytes.fromhex(case["ion_binary_hex"]))
    text = write_text(value)
    documents = table(f"{{a: {text}, n: 1}}", "{a: {b: [1]}, n: 2}")
    (row,) = run("SELECT VALUE a FROM T WHERE n = 1", t=documents)
    assert ion_hash(row) == ion_hash(value)
    if plain(ION.parameters([write_binary(value)])[0]) is not None:
        found = run("SELECT VALUE a FROM T WHERE a = ?", text, t=documents)
        assert [ion_hash(each) for each in found] == [ion_hash(value)]
    else:
        assert run("SELECT VALUE n FROM T WHERE a IS NULL", t=documents) == [1]


@pytest.mark.system
@given(RANDOM)
def test_literals_parameters_and_documents_are_returned_unchanged(written: Written) -> None:
    text, value = f"[{written[0]}]", [written[1]]
    assume("`" not in text)
    found = [*run(f"`{text}`"), *run("?", text), *run("SELECT VALUE a FROM T", t=table(f"{{a: {text}}}"))]
    assert [ion_hash(each) for each in found] == [ion_hash(value)] * 3


@pytest.mark.parametrize(
    ("expression", "result"),
    [
        ("1.10", "1.10"),
        ("0.10 + 0.20", "0.30"),
        ("100.10 - 0.30", "99.80"),
        ("`1.50` = 1.5", "true"),
        ("`1.5e0` + 1", "2.5e+0"),
        ("`1.5e0` * `2e0` + `0.5e0`", "3.5e+0"),
        ("`1.5e0` * 2.0", "3.00"),
        ("`1.5e0` IS FLOAT AND `1.5e0` = 1.5 AND NOT 1.5 IS FLOAT AND 1.5 IS DECIMAL", "true"),
        ("10000000000000000000 + 1", "10000000000000000001"),
        ("-`10000000000000000001`", "-10000000000000000001"),
        ("-1234567890123456789012345678901234567.5", "-1234567890123456789012345678901234567.5"),
        ("1234567890123456789012345678901234567.5 - 0.25", "1234567890123456789012345678901234567.25"),
        ("SUM(t.x + 10000000000000000000000000000000000000)", "20000000000000000000000000000000000000.3"),
        ("AVG(t.x + 10000000000000000000000000000000000000)", "10000000000000000000000000000000000000.15"),
        ("COLL_AVG([10000000000000000001, 10000000000000000002])", "10000000000000000001.5"),
        ("COLL_SUM([`1e0`, 2])", "3e+0"),
        ("ABS(-1234567890123456789012345678901234567.5)", "1234567890123456789012345678901234567.5"),
        ("ROUND(1234567890123456789012345678901234567.55, 1)", "1234567890123456789012345678901234567.6"),
        ("AVG(10000000000000000001) OVER ()", "10000000000000000001d0"),
        ("1.00 / 3", "0.33333333333333333333333333333333333333"),
        ("CAST(1.75 AS INT)", "1"),
        ("CAST(-1.75 AS INT)", "-1"),
        ("CAST('a' AS BOOLEAN)", "false"),
        ("CAST('10000000000000000001' AS INT) IS INT", "true"),
        ("CAST(1 AS FLOAT)", "1e+0"),
        ("`unit::5` * 2", "10"),
        ("`2016-01-01T` < `2016-02T`", "true"),
        ("`sym` || 'bol'", '"symbol"'),
        ('CHAR_LENGTH(`unit::"abc"`)', "3"),
        ("`null.string` IS NULL", "true"),
        ("`unit::{a: 5.0}`.a", "5.0"),
        ("[`{{aGVsbG8=}}`, `sym`, `1.00`]", "[{{aGVsbG8=}},sym,1.00]"),
        ("SUM(t.x)", "0.3"),
        ("7.5 % 2", "1.5"),
        ("CAST(20 + 0.1 AS DECIMAL(38, 30))", "20.1" + 29 * "0"),
        ("2.50 IS DECIMAL(3, 2)", "true"),
        ("DATE_ADD(minute, 1, `2017-01-02T03:04:05.060Z`)", "2017-01-02T03:05:05.060Z"),
    ],
)
def test_what_an_expression_gives(expression: str, result: str) -> None:
    (found,) = run(f"SELECT VALUE {expression} FROM << {{'x': 0.1}}, {{'x': 0.2}} >> AS t LIMIT 1")  # noqa: S608
    assert write_text(found) == result


def changed(statement: str, *parameters: str, t: Table | None = None) -> bytes:
    """The hash of the one document that a statement changes."""
    given = ION.parameters([write_binary(read_text(each)) for each in parameters])
    made = plan(statement, ["T"], literals=ION.literals)
    ((_, _, found, *_),) = made.changed({"T": t or table("{a: unit::5, b: {c: 1.00}, d: kg::{e: 1}}")}, given)
    return ion_hash(from_json(ION.stored(found)))


def test_a_field_may_have_the_name_of_the_table_in_another_case() -> None:
    """Names are case-sensitive in QLDB."""
    documents = table("{t: {a: 1}}")
    assert run("SELECT VALUE t FROM T", t=documents) == [{"a": 1}]
    assert run("SELECT VALUE T FROM T", t=documents) == [{"t": {"a": 1}}]
    assert run("SELECT VALUE V.t.a FROM T AS v JOIN T ON T.t = v.t WHERE T.t.a = 1", t=documents) == [1]
    for statement in (
        "UPDATE T SET t = ?",
        "UPDATE T SET T.t = ? WHERE t.a = 1",
        "FROM T WHERE t.a = 1 SET t = ?",
    ):
        assert changed(statement, "{b: 2}", t=documents) == ion_hash({"t": {"b": 2}})
    assert changed("UPDATE T SET T = ?", "{b: 2}", t=documents) == ion_hash({"b": 2})


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE T BY id SET a = 2 WHERE id = '0'",
        "UPDATE T AS t BY id SET a = 2 WHERE t.id = 'x'",
        "UPDATE T SET a = 2 WHERE a <> 'closed'",
        "FROM T AS t, t.parts AS p WHERE no = 1 SET t.a = 2",
    ],
)
def test_statements_that_write_mean_what_they_did_in_qldb(statement: str) -> None:
    """In ledgers of JSON, they are refused."""
    assert changed(statement, t=table("{id: 'x', a: 1, parts: [{no: 1}]}"))


def test_what_is_more_than_json_survives_an_update() -> None:
    edited = "{a: unit::5, b: {c: 1.00, f: x::[1]}, d: kg::{e: 1}, g: 2016T}"
    assert changed("UPDATE T SET b.f = ?, g = `2016T`", "x::[1]") == ion_hash(read_text(edited))
    assert changed("INSERT INTO T ?", "[{a: 1d0}]") == ion_hash(read_text("{a: 1d0}"))
    with pytest.raises(QueryError, match="several fields named 'a'"):
        changed("UPDATE T SET b.a = 3", t=table("{b: {a: 1, a: 2}}"))


VALUES = (
    *(
        "1",
        "1.0",
        "1.00",
        "1e0",
        "unit::1",
        '"1"',
        "'1'",
        "9007199254740993",
        "9007199254740993.0",
        "0.1",
        "1e-1",
    ),
    *("0.1234567890123456789012", "0.12345678901234567890120", "nan", "1d300", "1e300", "true", "null.int"),
    *(
        "2016-01-01T00:00Z",
        "2016-01-01T01:00:00.0+01:00",
        "2016-01-01",
        "{{MQ==}}",
        '"MQ=="',
        "[1]",
        "{a: 1}",
    ),
)


def test_an_index_finds_what_a_scan_finds() -> None:
    documents = {
        str(key): json.loads(to_json(read_text(f"{{a: {each}}}"))) for key, each in enumerate(VALUES)
    }
    indexed = Indexed({"T": documents}, {"T": [Index("by a", ("a",))]}, "ion")
    for condition in ("a = ?", "a >= ?", "a IN (?, `2016-01-01`, `sym`)"):
        statement = f"SELECT VALUE a FROM T WHERE {condition}"  # noqa: S608
        for each in VALUES:
            given = ION.parameters([write_binary(read_text(each))])
            rows = [
                sorted(
                    map(
                        ION.row,
                        plan(statement, ["T"], None, indexes, ION.literals).rows(indexed.tables, given),
                    )
                )
                for indexes in (indexed.indexes, {})
            ]
            assert rows[0] == rows[1], (statement, each)


def test_a_row_may_have_a_field_twice() -> None:
    (row,) = run("SELECT * FROM T AS a, T AS b WHERE a.n = 1 AND b.n = 2", t=table("{n: 1}", "{n: 2}"))
    assert write_text(row) == "{n:1,n:2}"


def test_reads_are_counted_as_qldb_does() -> None:
    prepared = plan("SELECT * FROM T AS a, T AS b, T AS c", ["T"], literals=ION.literals)
    context = RunContext()
    assert len(list(prepared.rows({"T": table("{n: 1}", "{n: 2}", "{n: 3}")}, (), context))) == 27
    assert context.rows == 3 + 9 + 27


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("CAST('aa' AS INT)", "this is not a valid INT"),
        ("CAST('aa' AS TIMESTAMP)", "this is not a valid TIMESTAMP"),
        ("`1d4000` + 0.1", "more than 4000 digits"),
        (f"1{'0' * 3000} * 1{'0' * 3000}", "more than 4000 digits"),
        ("CEIL(`1d5000`)", "more than 4000 digits"),
        ("CAST(`1d5000` AS INT)", "more than 4000 digits"),
        ("ROUND(`1d5000`)", "too many digits"),
        ("1.0 / 0", "division by zero"),
        ("1.0 % 0", "division by zero"),
    ],
)
def test_what_an_expression_refuses(expression: str, message: str) -> None:
    with pytest.raises(EvaluationFailed, match=message):
        run(f"SELECT VALUE {expression}")


_NUMBERS = st.integers(-(10**60), 10**60) | st.builds(
    lambda digits, places: Decimal(digits).scaleb(-places, Context(prec=80)),
    st.integers(-(10**60), 10**60),
    st.integers(0, 50),
)


@given(_NUMBERS, st.sampled_from("+-*%"), _NUMBERS)
def test_arithmetic_is_exact(left: Decimal | int, operator: str, right: Decimal | int) -> None:
    exact = {"+": add, "-": sub, "*": mul, "%": _remainder}[operator]
    if operator == "%" and not right:
        return
    texts = [str(each) if type(each) is int else f"{each:f}" for each in (left, right)]
    (found,) = run(f"SELECT VALUE ({texts[0]}) {operator} ({texts[1]})")
    assert Fraction(found) == exact(Fraction(left), Fraction(right))


def _remainder(left: Fraction, right: Fraction) -> Fraction:
    """The remainder with the sign of the dividend."""
    rest = abs(left) % abs(right)
    return -rest if left < 0 else rest
