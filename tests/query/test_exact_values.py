"""Exact numbers, declared and Ion types, the order of times, and warnings about numbers in texts."""

import json
import random
from decimal import Decimal
from fractions import Fraction
from itertools import accumulate, product

import pytest

from node.query.codec import codec
from stele.format.errors import CanonicalError
from stele.qldb.document import from_json, to_json
from stele.qldb.ion import read_text, write_text
from stele.query.errors import QueryError
from stele.query.execute.run import RunContext, Table
from stele.query.plan.statement import plan
from stele.query.values.answers import document_of, json_of, types_of
from stele.query.values.decimals import DeclaredDecimal
from stele.query.values.documents import read
from stele.query.values.model import MISSING
from stele.rules.declaration import Declaration, Field
from stele.rules.errors import ConstraintViolated

DECLARED = Declaration(
    fields=(Field("DECIMAL", "a", precision=38, scale=2), Field("TIMESTAMP", "ts"), Field("DATE", "due"))
)
ACCOUNT = b'{"a":"9.50","due":"2026-03-29","ts":"2026-03-29T09:00:00.000000Z"}'


def tables(*documents):
    keyed = {str(place): each for place, each in enumerate(documents)}
    return {"t": Table(lambda: iter(keyed.items()), lambda key: [(key, keyed[key])] if key in keyed else [])}


def rows(text, documents=(), *parameters, context=None, **options):
    return [*plan(text, ["t"], **options).rows(tables(*documents), parameters, context)]


def updated(text, payload, declaration=None, *parameters):
    (change,) = plan(text, ["t"]).changed(tables(read(payload, declaration)), parameters)
    return document_of(change.document, declaration)


def exact(value):
    return Fraction(str(value))


def random_numbers(dice):
    """Numbers of all exact kinds, with equal and very close ones."""
    found = []
    for _ in range(4):
        short = Decimal(f"{dice.randint(-(10**14), 10**14)}e{dice.randint(-18, 12)}")
        long = Decimal(f"{dice.randint(-(10**38), 10**38)}e{dice.randint(-38, 0)}")
        found += [float(short), short, Decimal(float(short)), DeclaredDecimal(long), int(long), dice.random()]
    return found


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("name", ["json", "ion"])
def test_arithmetic_and_order_agree_with_fractions(seed, name):
    values = random_numbers(random.Random(seed))
    documents, options = [{"v": each} for each in values], {"literals": codec(name).literals}
    text = (
        "SELECT VALUE [a.v + b.v, a.v - b.v, a.v * b.v, -a.v, ABS(a.v), a.v < b.v, a.v = b.v] FROM t a, t b"
    )
    fractions = [*map(exact, values)]
    pairs = [*product(fractions, repeat=2)]
    for (a, b), given, row in zip(
        pairs, product(values, repeat=2), rows(text, documents, **options), strict=True
    ):
        computed = [a + b, a - b, a * b]
        if name == "json" and {*map(type, given)} in ({float}, {float, int}):
            is_long = any(type(each) is float and float(f"{each:.15g}") != each for each in given)
            computed = [exact(float(each)) if is_long else each for each in computed[:2]] + [
                exact(float(a * b))
            ]
        shown = json.loads(json_of(row), parse_float=Fraction)
        assert [*map(Fraction, shown)] == [*computed, -a, abs(a), a < b, a == b]
    for text, expected in {
        "v FROM t ORDER BY v": sorted(fractions),
        "DISTINCT v FROM t ORDER BY v": sorted(set(fractions)),
        "SUM(v) FROM t": [sum(fractions)],
        "SUM(v) OVER (ROWS UNBOUNDED PRECEDING) FROM t": [*accumulate(fractions)],
        "COUNT(*) FROM t a JOIN t b ON a.v = b.v": [sum(a == b for a, b in pairs)],
        "COUNT(*) FROM t a JOIN t b ON a.v < b.v": [sum(a < b for a, b in pairs)],
    }.items():
        found = rows("SELECT " + text.replace(" FROM", " AS x FROM"), documents, **options)
        assert [exact(each["x"]) for each in found] == expected, text


@pytest.mark.parametrize(
    ("expression", "text", "types"),
    [
        ("1000000000 - 0.00000001", "999999999.99999999", None),
        ("COLL_SUM([99999999999999, 0.99])", "99999999999999.99", None),
        ("19.99 * 0.3333333333333333", "6.663333333333333", None),
        ("1000 + 0.3333333333333333", "1000.3333333333334", None),
        ("1000000000 * 1.5 - 0.00000001", "1500000000", None),
        ("19.99 * 0.3333333333333333 * a", '"63.30166666666666033650"', "decimal"),
        ("CAST(19.99 AS DECIMAL(9, 2)) * 0.3333333333333333", "6.663333333333332667", None),
        ("4294967297 * 4294967297", "18446744082299486209", None),
        ("CAST(CAST(5 AS DECIMAL(10, 2)) AS STRING)", '"5.00"', None),
        ("'CHF ' || CAST(0.5 AS DECIMAL(10, 2)) * 3", '"CHF 1.50"', None),
        ("CAST('0.123456789012345678' AS DECIMAL) + 1", "1.123456789012345678", None),
        ("1 / 3.0", "0.3333333333333333", None),
        ("COLL_AVG([0.1, 1e-20, 0.2])", "0.1", None),
        ("a + '10.00'", '"19.50"', "decimal"),
        ("a * 0.00000001", '"0.0000000950"', "decimal"),
        ("a * -0.0 * -1", '"0.000"', "decimal"),
        ("a / 3", '"3.1666666666666666666666666666666666667"', "decimal"),
        ("ROUND(a / 4, 2)", '"2.38"', "decimal"),
        ("CAST(a AS STRING)", '"9.50"', None),
        ("[a = '9.5', a < '10', a IN ('9.5'), '9.5' IN [a], a = 9.5]", "[true,true,true,true,true]", None),
        ("[1, ts]", '[1,"2026-03-29T09:00:00.000000Z"]', {"1": "timestamp"}),
        ("{'d': due + 3}", '{"d":"2026-04-01"}', {"d": "date"}),
        ("ts = '2026-03-29T11:00:00+02:00'", "true", None),
    ],
)
def test_results_have_their_digits_and_types(expression, text, types):
    (row,) = rows(f"SELECT VALUE {expression} FROM t", [read(ACCOUNT, DECLARED)])  # noqa: S608
    assert (json_of(row).decode(), types_of(row)) == (text, types)


def test_a_declaration_wins_and_leaves_older_values():
    found = read(b'{"$ion":{"a":"9.5000"},"a":9.5,"due":"soon"}', DECLARED)
    assert (json_of(found["a"]), found["due"]) == (b'"9.50"', "soon")


def test_writes_never_round():
    assert updated("UPDATE t SET a = a + 1, b = a", b'{"a":"9.50"}', DECLARED) == b'{"a":"10.50","b":"9.50"}'
    assert updated("UPDATE t SET b = b - ?", b'{"b":10}', None, Decimal("0.50")) == b'{"b":9.5}'
    with pytest.raises(ConstraintViolated):
        updated("UPDATE t SET a = a / 3", ACCOUNT, DECLARED)
    with pytest.raises(CanonicalError, match="declare the field"):
        updated("UPDATE t SET b = b - 0.00000001", b'{"b":1000000000}')


@pytest.mark.parametrize("declaration", [None, Declaration((Field("FLOAT", "b"),))])
@pytest.mark.parametrize(("start", "rate"), [(1000, 1.035), (1 / 3, 1.05), (19.99, 1 / 1.0837), (1e15, 0.7)])
def test_interest_on_json_numbers_is_the_nearest_float(declaration, start, rate):
    expected, payload = start, document_of({"b": start})
    for _ in range(12):
        payload = updated("UPDATE t SET b = b * ?", payload, declaration, rate)
        expected = float(exact(expected) * exact(rate))
        assert json.loads(payload) == {"b": expected}


def test_a_declared_float_is_approximate_in_sums_and_whole_products():
    declared = {"t": Declaration((Field("FLOAT", "f"),))}
    documents = [{"f": 1000000001}, {"f": 0.00000001}]
    text = "SELECT VALUE [SUM(f), MAX(f * f * f), MAX(f) - 0.00000001] FROM t"
    (row,) = rows(text, documents, declarations=declared)
    assert row == [1000000001.0, float(1000000001**3), 1000000001.0]
    assert {*map(type, row)} == {float}


@pytest.mark.parametrize(
    ("before", "change", "after"),
    [
        ("{b:10.00}", "b = b + 5", "{b:15.00}"),
        ("{b:[1,10.00]}", "b[1] = b[1] + 0.25", "{b:[1,10.25]}"),
        ("{b:10.25,d:2020T}", "b = b + 0.75", "{b:11.00,d:2020T}"),
        ("{b:75.123456789012345678}", "b = b * 2 WHERE b > 50", "{b:150.246913578024691356}"),
        ("{b:1000000000.0}", "b = b - 0.00000001", "{b:999999999.99999999}"),
        ("{b:2e0}", "b = b + 1", "{b:3e0}"),
        ("{b:9007199254740993}", "b = b + 1", "{b:9007199254740994}"),
        ("{b:usd::1.50}", "c = b", "{b:usd::1.50,c:usd::1.50}"),
    ],
)
def test_json_statements_keep_ion_types(before, change, after):
    payload = to_json(read_text(before))
    assert document_of(read(payload)) == payload
    found = updated(f"UPDATE t SET {change}", payload)  # noqa: S608
    assert write_text(from_json(found)) == write_text(read_text(after))


def test_times_have_one_order():
    ascending = [
        "",
        "2026-03",
        "2026-03-29",
        "2026-03-29T11:00:00+02:00",
        "2026-03-29T09:00:00.500000Z",
        "2026-03-29T09:00:01Z",
        "2026-03-28T23:00:01.25-10:00",
        "2026-03-29x",
        "9999-12-31T23:00:00-05:00",
        "n/a",
    ]
    documents = [{"ts": each} for each in reversed(ascending)]
    paged = [""]
    for _ in ascending:
        paged += rows("SELECT VALUE ts FROM t WHERE ts > ? ORDER BY ts LIMIT 1", documents, paged[-1])
    assert paged == ascending
    assert rows("SELECT VALUE [MIN(ts), MAX(ts)] FROM t", documents[3:7]) == [[ascending[3], ascending[6]]]


def test_a_text_is_no_time_for_ion():
    text, documents = "SELECT VALUE due FROM t WHERE due < `2025T`", [{"due": "2024-03-01"}]
    assert rows(text, documents) == ["2024-03-01"]
    assert rows(text, documents, literals=codec("ion").literals) == []


AMOUNTS = [{"v": "9.50", "n": 1}, {"v": "100.00", "n": 2}, {"v": "25.10", "n": 3}]


@pytest.mark.parametrize(
    "text",
    [
        "SELECT v FROM t WHERE v > 20",
        "SELECT v FROM t WHERE v = 100",
        "SELECT v FROM t WHERE v IN (100, 5)",
        "SELECT v FROM t WHERE v < '50'",
        "SELECT v FROM t ORDER BY v",
        "SELECT MAX(v) FROM t",
        "SELECT MIN(v) OVER () FROM t",
        "SELECT RANK() OVER (ORDER BY v) FROM t",
        "SELECT a.v FROM t a JOIN t b ON a.v = b.n",
    ],
)
def test_numbers_in_texts_are_refused(text):
    with pytest.raises(QueryError, match="CAST"):
        rows(text, AMOUNTS)


@pytest.mark.parametrize("key", ["id", "CAST(v AS STRING)", "CAST(v AS DECIMAL)"])
def test_keys_and_casts_do_not_warn(key):
    context = RunContext()
    rows(f"SELECT v FROM t BY id ORDER BY {key}", AMOUNTS * 4, context=context)  # noqa: S608
    rows(f"SELECT MAX({key}) FROM t BY id", AMOUNTS * 4, context=context)  # noqa: S608
    assert context.warnings == []


def test_a_list_in_parentheses_has_members():
    assert rows("SELECT VALUE n FROM t BY id WHERE id IN (?)", AMOUNTS, ["0", "2"]) == [1, 3]
    assert rows("SELECT VALUE n FROM t WHERE n NOT IN (?)", AMOUNTS, [1, 3]) == [2]
    assert rows("SELECT VALUE n FROM t WHERE n IN (?)", AMOUNTS, 2) == [2]


def test_field_names_as_texts_and_negative_lengths():
    assert rows("SELECT e.'id' FROM t e", [{"id": 2}]) == [{"id": 2}]
    assert rows("SELECT VALUE SUBSTRING('ledger', 2, id - 5) FROM t", [{"id": 2}], permissive=True) == [
        MISSING
    ]
