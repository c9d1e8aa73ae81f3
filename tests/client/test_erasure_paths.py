"""An erasure by subject fails where a path cannot read a document, and its advice finds all contents."""

import pytest

from stele.client import BlockingClient, Invalid, Put
from tests.node.served import ServedNode

pytestmark = pytest.mark.system


@pytest.fixture
def books(tmp_path):
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        yield client.ledger(node.ledger("books", "t"))


def selected(books, condition, value):
    plan = books.plan_erasure(where=condition, parameters=[value] * condition.count("?"), reason="asked")
    return sorted(each.key for each in plan.documents)


def test_a_path_that_crosses_an_array_or_a_text_is_refused(books):
    values = {"one": {"id": "U1"}, "many": [{"id": "U1"}], "text": "U1", "other": [{"id": "U2"}]}
    books.write([Put("t", key, {"u": each}) for key, each in values.items()])
    for condition, other in [("u.id = ?", "many"), ("? IN u[*].id", "text")]:
        with pytest.raises(Invalid, match=f"'{other}'"):
            selected(books, condition, "U1")
    advised = "u IS STRING AND u = ? OR u IS NOT STRING AND ? IN u[*].id"
    assert selected(books, advised, "U1") == ["many", "one", "text"]


def test_the_advice_for_a_cast_of_an_array_finds_one_value_or_many(books):
    values = {"number": 17, "text": "17", "many": [17, 18], "other": [18]}
    books.write([Put("t", "none", {}), *(Put("t", key, {"pid": each}) for key, each in values.items())])
    with pytest.raises(Invalid, match="IN x"):
        selected(books, "CAST(pid AS STRING) = ?", "17")
    advised = "pid IS LIST AND 17 IN pid OR pid IS NOT LIST AND CAST(pid AS STRING) = ?"
    assert selected(books, advised, "17") == ["many", "number", "text"]
