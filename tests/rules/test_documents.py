"""Declared documents: their stored form, their checks, and which declarations are valid."""

import json
import random
from datetime import UTC, date, datetime
from decimal import Decimal
from fractions import Fraction

import pytest

from stele.format.canonical import canonicalize, parse_object
from stele.format.errors import CanonicalError
from stele.query.syntax.declarations import parse_declaration
from stele.rules.conversion import stored_document
from stele.rules.declaration import Check, Condition, Declaration, Field
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated, DeclarationInvalid


def written(definitions, text, *, closed=False):
    declaration = parse_declaration([definitions], closed=closed)
    payload = stored_document(declaration, text.encode())
    assert parse_object(payload)[1] == payload
    rules_of(declaration).check_payload(payload)
    return json.loads(payload)


def violation(definitions, text, **options):
    with pytest.raises(ConstraintViolated) as raised:
        written(definitions, text, **options)
    return raised.value.field, raised.value.rule


@pytest.mark.parametrize(
    ("kind", "given", "stored"),
    [
        *(("DECIMAL(5, 2)", each, "9.50") for each in ("9.5", '"9.5"', '"+09.5000"', "95e-1", '"0.95E+1"')),
        *(("DECIMAL(5, 2)", each, "0.00") for each in ("0", "-0.0", '"-0.00"', '"0e999999999"')),
        ("DECIMAL(5, 2)", "-999.99", "-999.99"),
        ("DECIMAL(2, 2)", '".5"', "0.50"),
        ("DECIMAL(38, 0)", "9" * 38, "9" * 38),
        ("DECIMAL(38, 0)", "1e20", "1" + "0" * 20),
        (
            "DECIMAL(38, 18)",
            "12345678901234567890.123456789012345678",
            "12345678901234567890.123456789012345678",
        ),
        ("DECIMAL(38, 10)", "1e-7", "0.0000001000"),
        ("TIMESTAMP", '"2026-03-29T11:00:00.5+02:00"', "2026-03-29T09:00:00.500000Z"),
        ("TIMESTAMP", '"0001-01-01 00:00:00.000001000z"', "0001-01-01T00:00:00.000001Z"),
        ("DATE", '"2024-02-29"', "2024-02-29"),
        ("INT", "5.0", 5),
        ("FLOAT", "5", 5),
        ("ARRAY<OBJECT<a DECIMAL(3, 1)>>", '[{"a": 1}, null, {"b": 1}]', [{"a": "1.0"}, None, {"b": 1}]),
        ("STRING", "null", None),
    ],
)
def test_a_value_gets_its_stored_form_and_others_keep_theirs(kind, given, stored):
    others = {"small": 0.0000015, "large": 1e21, "\U0001f600": "\x7f\n", "\uff61": 1}
    assert written(f"x {kind}", f'{{"x": {given}, {json.dumps(others)[1:]}') == {"x": stored, **others}


@pytest.mark.parametrize(
    ("kind", "given"),
    [
        *(
            ("DECIMAL(5, 2)", each)
            for each in ("9.505", "1000", '"lots"', "true", '""', '"1,5"', '" 1"', "[]")
        ),
        *(
            ("DECIMAL(5, 2)", each)
            for each in ('"NaN"', '"1e999999999"', '"1e-999999999"', '"١"', '"1.00\\n"')
        ),
        ("DECIMAL(38, 2)", "0.1000000000000000000000000000000000000000001"),
        ("DECIMAL(38, 2)", "1" + "0" * 36),
        *(("TIMESTAMP", f'"2026-{each}"') for each in ("03-29T09:00:00", "03-29", "02-30T09:00:00.000000Z")),
        *(("TIMESTAMP", f'"2026-12-31T23:59:{each}Z"') for each in ("60", "00.0000001")),
        *(("DATE", each) for each in ('"2025-02-29"', '"20250228"', '"2025-02-28T00:00:00Z"', "20250228")),
        *(("INT", each) for each in ("1.5", '"1"', "true")),
        ("FLOAT", '"1"'),
        ("STRING", "1"),
        ("BOOL", "1"),
        ("OBJECT", "[]"),
        ("ARRAY", "{}"),
    ],
)
def test_a_value_that_does_not_fit_is_refused(kind, given):
    assert violation(f"a DECIMAL(3, 1), x {kind}", f'{{"a": 1, "x": {given}}}') == ("x", "type")


@pytest.mark.parametrize("rest", ['"y": 0.12345678901234567890', '"s": 0.12345678901234567890', '"x": 1'])
def test_a_long_decimal_hides_no_other_fault(rest):
    with pytest.raises(CanonicalError):
        written("x DECIMAL(38, 20), s STRING", f'{{"x": 0.12345678901234567890, {rest}}}')


LEGS = "legs ARRAY<OBJECT<amount DECIMAL(38, 2) NOT NULL> NOT NULL>, any OBJECT"


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ('{"legs": [{"amount": 1}, {}]}', ("legs[1].amount", "not-null")),
        ('{"legs": [null]}', ("legs[0]", "not-null")),
        ('{"legs": [{"amount": 1, "amont": 1}]}', ("legs[0].amont", "closed")),
        ('{"any": {"free": 1}, "$ion": {}, "other": null}', ("other", "closed")),
    ],
)
def test_a_violation_names_field_and_rule(text, found):
    assert violation(LEGS, text, closed=True) == found


def test_an_open_table_refuses_only_a_name_in_another_case():
    assert written("amount INT", '{"amont": "lots"}')
    assert violation("amount INT", '{"AMOUNT": "lots"}') == ("AMOUNT", "closed")


@pytest.mark.parametrize(
    ("condition", "passing", "failing"),
    [
        ("a >= 0", [{"a": 0}, {}, {"a": None}], [{"a": "-0.01"}]),
        ("a + f = 0.3", [{"a": 0.1, "f": 0.2}], [{"a": 0.1, "f": 0.20000000000000004}]),
        ("a > 0 AND f > 0", [{"a": 1}], [{"f": 0}]),
        ("a > 0 OR NOT f > 0", [{"a": 0}, {"a": 1, "f": 1}], [{"a": 0, "f": 1}]),
        ("a IS NULL OR s IS NOT NULL", [{}, {"a": 1, "s": ""}], [{"a": 1}]),
        ("s IN ('EUR', 'CHF')", [{"s": "CHF"}, {}], [{"s": "eur"}]),
        ("a NOT IN (1, 2.5)", [{"a": 2}], [{"a": "2.50"}]),
        ("LENGTH(s) = 2", [{"s": "\U0001f600é"}], [{"s": "abc"}]),
        (
            "t >= '2026-01-01T00:00:00+01:00'",
            [{"t": "2025-12-31T23:00:00Z"}],
            [{"t": "2026-01-01T00:00:00+02:00"}],
        ),
        ("SUM(xs[*]) > 0", [{"xs": [1, None]}, {}], [{"xs": []}, {"xs": [1, -1]}]),
    ],
)
def test_a_check_refuses_only_what_makes_it_false(condition, passing, failing):
    table = (
        f"a DECIMAL(9, 2), f FLOAT, s STRING, t TIMESTAMP, xs ARRAY<INT>, CONSTRAINT c CHECK ({condition})"
    )
    for each in passing:
        written(table, json.dumps(each))
    for each in failing:
        assert violation(table, json.dumps(each))[1] == "c"


def test_legs_balance_to_the_last_of_38_digits():
    chance, table = random.Random(42), f"{LEGS}, CONSTRAINT balanced CHECK (SUM(legs[*].amount) = 0)"
    for _ in range(50):
        cents = [chance.randrange(-(10**37), 10**37) for _ in range(4)]
        cents.append(-sum(cents))
        legs = written(table, json.dumps({"legs": [{"amount": f"{each}e-2"} for each in cents]}))["legs"]
        assert [Fraction(each["amount"]) * 100 for each in legs] == cents
        cents[0] += 1
        assert (
            violation(table, json.dumps({"legs": [{"amount": f"{each}e-2"} for each in cents]}))[1]
            == "balanced"
        )


def test_earlier_documents_are_read_with_types_where_they_fit():
    rules = rules_of(parse_declaration(["a DECIMAL(9, 2), b DECIMAL(9, 2), t TIMESTAMP, d DATE"]))
    read = rules.typed({"a": 9.5, "b": "lots", "t": "2026-03-29T11:00:00+02:00", "d": "2026-03-29"})
    assert read == {
        "a": Decimal("9.50"),
        "b": "lots",
        "t": datetime(2026, 3, 29, 9, tzinfo=UTC),
        "d": date(2026, 3, 29),
    }
    assert canonicalize(rules.stored({**read, "b": 1})) == (
        b'{"a":"9.50","b":"1.00","d":"2026-03-29","t":"2026-03-29T09:00:00.000000Z"}'
    )


N, ONE = Condition("field", path=("n",)), Condition("number", value="1")


def nested(depth):
    return Condition("is-null", (N,)) if depth == 0 else Condition("not", (nested(depth - 1),))


@pytest.mark.parametrize(
    "condition",
    [
        N,
        nested(20),
        Condition("=", (N,)),
        Condition("=", (ONE, ONE)),
        Condition("=", (N, Condition("number", value="NaN"))),
        Condition("=", (N, Condition("text", value="1"))),
        Condition("=", (N, Condition("field", path=("m",)))),
        Condition("=", (N, Condition("field", path=("n", "m")))),
        Condition("=", (N, Condition("sum", path=("n",)))),
        Condition("in", (N, N)),
        Condition("in", (N, *[ONE] * 1_000)),
    ],
)
def test_an_invalid_check_is_refused(condition):
    with pytest.raises(DeclarationInvalid):
        rules_of(Declaration((Field("INT", "n"),), (Check("c", condition),)))


@pytest.mark.parametrize(
    "fields",
    [
        [Field("INT", "a"), Field("INT", "A")],
        [Field("INT")],
        [Field("INT", "$ion")],
        [Field("DECIMAL", "a", precision=39)],
        [Field("DECIMAL", "a", precision=2, scale=3)],
        [Field("INT", "a", items=Field("INT"))],
        [Field("INT", f"a{n}") for n in range(501)],
    ],
)
def test_invalid_fields_are_refused(fields):
    with pytest.raises(DeclarationInvalid):
        rules_of(Declaration(tuple(fields)))
