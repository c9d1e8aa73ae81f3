"""Updates of documents, without a node."""

import json
import random
from decimal import Decimal
from fractions import Fraction

import pytest

from stele.qldb.document import from_json, to_json
from stele.qldb.ion import read_text, write_text
from stele.query.syntax.declarations import parse_declaration
from stele.rules.errors import ConstraintViolated
from stele.rules.updates import Change, fault_of, updated

BOOKS = parse_declaration(
    ["a DECIMAL(38, 2)", "n INT", "o OBJECT<x DECIMAL(5, 1)>", "t TIMESTAMP", "s STRING"]
)


def change(add=None, set=None, remove=()):
    def paths(given):
        return tuple((tuple(name.split(".")), value) for name, value in (given or {}).items())

    return Change(paths(add), paths(set), tuple(tuple(name.split(".")) for name in remove))


def after(document, declaration=None, **parts):
    return json.loads(updated(declaration, json.dumps(document).encode(), change(**parts)))


def test_sums_are_exact_to_38_digits():
    chance, total, document = random.Random(43), Fraction(0), {"a": "0.00"}
    for _ in range(200):
        cents = chance.randrange(-(10 ** chance.randint(1, 35)), 10**35)
        document, total = after(document, BOOKS, add={"a": f"{cents}e-2"}), total + Fraction(cents, 100)
        assert Fraction(document["a"]) == total


@pytest.mark.parametrize(
    ("document", "declaration", "parts", "right"),
    [
        ({"a": 0.1}, None, {"add": {"a": 0.2}}, {"a": 0.3}),
        ({"a": 9.5}, None, {"add": {"a": "-9.50"}}, {"a": 0}),
        ({"a": 9.5, "o": {"x": 1}}, BOOKS, {"add": {"o.x": 1}}, {"a": "9.50", "o": {"x": "2.0"}}),
        ({"a": "1.00", "n": 1}, BOOKS, {"add": {"a": -1, "n": "2"}}, {"a": "0.00", "n": 3}),
        ({"a": "1.00"}, BOOKS, {"add": {"a": "0.500"}}, {"a": "1.50"}),
        ({"a": "1e3"}, BOOKS, {"add": {"a": "1e3"}}, {"a": "2000.00"}),
        ({}, BOOKS, {"set": {"t": "2026-03-29T11:00:00+02:00"}}, {"t": "2026-03-29T09:00:00.000000Z"}),
        ({"b": 1}, None, {"set": {"o.p.q": None}, "remove": ["b", "c.d"]}, {"o": {"p": {"q": None}}}),
    ],
)
def test_results(document, declaration, parts, right):
    assert after(document, declaration, **parts) == right


@pytest.mark.parametrize(
    ("document", "declaration", "parts", "named"),
    [
        ({"a": 1_000_000_000}, None, {"add": {"a": "-0.00000001"}}, ("a", "add")),
        ({"a": 2**53 - 1}, None, {"add": {"a": 1}}, ("a", "add")),
        ({"a": 1}, None, {"add": {"a": "1e999999999"}}, ("a", "add")),
        ({"a": 0}, None, {"add": {"a": "1e-999999999"}}, ("a", "add")),
        ({"a": "9.50"}, None, {"add": {"a": 1}}, ("a", "add")),
        ({"s": "9.50"}, BOOKS, {"add": {"s": 1}}, ("s", "add")),
        ({"a": True}, None, {"add": {"a": 1}}, ("a", "add")),
        ({"A": 1}, None, {"add": {"a": 1}}, ("a", "add")),
        ({"a": "1.00"}, BOOKS, {"add": {"a": "0.001"}}, ("a", "type")),
        ({"n": 1}, BOOKS, {"add": {"n": 0.5}}, ("n", "type")),
        ({"o": [1]}, None, {"set": {"o.x": 1}}, ("o", "set")),
        ({}, None, {"set": {".".join("x" * 70): 1}}, ("", "set")),
        ({"a": "x" * 600_000}, None, {"set": {"b": "x" * 600_000}}, ("", "set")),
    ],
)
def test_refusals(document, declaration, parts, named):
    with pytest.raises(ConstraintViolated) as refused:
        after(document, declaration, **parts)
    assert (refused.value.field, refused.value.rule) == named


@pytest.mark.parametrize(
    "parts",
    [
        {},
        {"add": {"a": "lots"}},
        {"add": {"a": True}},
        {"add": {"a": 1}, "remove": ["a"]},
        {"set": {"a": 1, "a-": 1, "a.b": 1}},
        {"remove": ["$ion.a"]},
        {"remove": [f"f{n}" for n in range(101)]},
    ],
)
def test_faults(parts):
    assert fault_of(change(**parts))


@pytest.mark.parametrize(
    ("before", "amount", "right"),
    [
        ("10.00", 5, "15.00"),
        ("75.123456789012345678", "0.5", "75.623456789012345678"),
        ("1.50", -1.5, "0.00"),
    ],
)
def test_decimals_of_drivers_stay_decimals(before, amount, right):
    payload = to_json(read_text(f"{{o: {{a: {before}}}, b: 2.50}}"))
    found = from_json(updated(None, payload, change(add={"o.a": amount})))
    assert (isinstance(found["o"]["a"], Decimal), str(found["o"]["a"])) == (True, right)
    assert write_text(found["b"]) == "2.50"


def test_a_replaced_value_leaves_nothing_in_ion():
    payload = to_json(read_text("{a: 12.30, b: 45.60}"))
    found = updated(None, payload, change(set={"a": 1}, remove=["b"]))
    assert (b"12.3" in found, b"45.6" in found) == (False, False)
