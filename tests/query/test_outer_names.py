"""A name that an outer query declares has one meaning for all documents of a subquery."""

import pytest

from stele.query.errors import EvaluationFailed
from tests.query.test_binder import answer

OUTER = {"k": {"no": 1, "label": "Bern"}}
SOURCES = [
    "p",
    "(SELECT * FROM p) AS q",
    "p JOIN (SELECT 1 AS one) AS o ON TRUE",
    "(SELECT 1 AS one) AS o LEFT JOIN p ON TRUE",
]


def rows(text, *inner, **options):
    """`inner` are the documents of p, which does not declare `label`."""
    documents = {"a": OUTER, "p": {str(key): each for key, each in enumerate(inner)}}
    return answer(text, documents=documents, **options)[0]


@pytest.mark.system
@pytest.mark.parametrize("source", SOURCES)
@pytest.mark.parametrize(
    "condition",
    [
        "no IN (SELECT acct FROM {} WHERE label = 'Bern')",
        "EXISTS (SELECT acct FROM {} WHERE acct = no AND label = 'Bern')",
        "EXISTS (SELECT acct FROM {} WHERE UPPER(LABEL) = 'BERN' AND acct = 1)",
        "(SELECT MAX(label) FROM {} WHERE acct = 1) = 'Bern'",
    ],
)
def test_any_inner_document_decides(condition, source):
    where = f"FROM a WHERE {condition.format(source)}"
    query, lacking = f"SELECT VALUE no {where}", {"acct": 1}
    assert rows(query, lacking, {"acct": 2}) == [1]
    assert rows(query, lacking | {"label": "Bern"}, {"acct": 2}) == [1]
    assert rows(query, lacking | {"label": "Chur"}, {"acct": 2}) == []
    for other in ({"acct": 2, "label": "Bern"}, {"acct": 2, "Label": None}):
        for inner in ((lacking, other), (other, lacking)):
            assert rows(query, *inner) == []
            with pytest.raises(EvaluationFailed):
                rows(f"DELETE {where}", *inner)
            with pytest.raises(EvaluationFailed):
                rows(query, *inner, strict=True)


def test_a_write_needs_the_field_only_in_documents_that_meet_its_other_conditions():
    delete = "DELETE FROM a WHERE EXISTS (SELECT acct FROM p WHERE label = 'Bern' AND acct = 1)"
    assert rows(delete, {"acct": 2}, {"acct": 1, "label": "Bern"}) == ["k"]
    assert rows(delete, {"acct": 2}, {"acct": 1}) == ["k"]


def test_the_elements_of_each_array_decide_for_that_array():
    query = "SELECT VALUE [acct, (SELECT SUM(amount * acct) FROM p.lines AS l)] FROM p"
    plain = {"acct": 2, "lines": [{"amount": 1}, {"amount": 3}]}
    mixed = {"acct": 3, "lines": [{"amount": 1}, {"amount": 3, "acct": 10}]}
    assert rows(query, plain, mixed, plain | {"acct": 4}) == [[2, 8], [3, 30], [4, 16]]
