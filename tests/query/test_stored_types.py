"""Values that take the type of a neighbour: dates stay usable, and a stored decimal gets a warning."""

import json

import pytest

from stele.query.errors import EvaluationFailed
from stele.query.plan.statement import plan
from stele.query.values.answers import document_of
from tests.query.indexed import Indexed
from tests.query.test_binder import answer, declarations

DAY_ONLY = {"a": {}, "p": {"k": {"acct": 3, "day": "2026-03-01"}}}


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("SELECT VALUE COALESCE(seen, day) FROM p", "2026-03-01T00:00:00.000000Z"),
        ("SELECT VALUE COALESCE(seen, day) + 30 FROM p", "2026-03-31"),
        ("SELECT VALUE 30 + COALESCE(seen, '2026-01-01') FROM p", "2026-01-31"),
        ("SELECT VALUE CASE WHEN acct = 3 THEN day ELSE seen END - 1 FROM p", "2026-02-28"),
        ("SELECT VALUE COALESCE(seen, day + 5) - day FROM p", 5),
        ("SELECT VALUE DATE_ADD(month, 1, COALESCE(seen, day)) + 1 FROM p", "2026-04-02"),
        ("SELECT VALUE LAG(seen, 1, day) OVER (ORDER BY acct) + 1 FROM p", "2026-03-02"),
        ("SELECT VALUE MAX(d) + 1 FROM (SELECT day AS d FROM p UNION SELECT seen FROM p) AS u", "2026-03-02"),
    ],
)
def test_a_date_beside_a_timestamp_takes_days(query, expected):
    assert answer(query, documents=DAY_ONLY) == ([expected], [])


def test_a_timestamp_takes_no_days():
    documents = {"a": {}, "p": {"k": {"seen": "2026-03-01T00:00:00.000000Z"}}}
    with pytest.raises(EvaluationFailed):
        answer("SELECT VALUE COALESCE(seen, day) + 30 FROM p", documents=documents)


def test_a_date_beside_a_timestamp_fits_both_kinds_of_field():
    declared = declarations()
    tables = Indexed({"p": DAY_ONLY["p"]}, {}, declaration=declared["p"]).tables
    text = "UPDATE p SET day = COALESCE(seen, day), seen = COALESCE(seen, day)"
    (change,) = plan(text, ["p"], declarations=declared).changed(tables)
    stored = json.loads(document_of(change.document, declared["p"]))
    assert stored == {"acct": 3, "day": "2026-03-01", "seen": "2026-03-01T00:00:00.000000Z"}


@pytest.mark.parametrize(
    ("text", "paths"),
    [
        ("INSERT INTO a SELECT COALESCE(SUM(amt), 0) AS total FROM p WHERE acct = 9", ["total"]),
        ("UPDATE p SET copy = amt, o.net = amt * 2", ["o.net", "copy"]),
        ("UPDATE p SET lines = [{'amount': 1, 'tax': amt}], parts = [[amt]]", ["lines.tax", "parts"]),
        ("UPDATE p SET amt = amt + 1, acct = amt, copy = CAST(amt AS FLOAT), quux = 1.5", []),
        ("INSERT INTO a SELECT amt AS CAP, CAST(amt AS STRING) AS text FROM p", []),
    ],
)
def test_a_decimal_in_an_undeclared_field_gets_a_warning(text, paths):
    assert [each.split()[1] for each in answer(text)[1]] == paths
