"""Two columns may have one name only if no value is lost."""

import pytest

from stele.query.errors import QueryInvalid
from tests.query.test_binder import answer


@pytest.mark.parametrize("field", ["ref", "amt", "o.amount", "undeclared"])
@pytest.mark.parametrize("columns", ["{0}, x.{0}", "x.{0}, {0}", "{0}, {0}"])
def test_a_field_that_is_selected_twice_is_one_column(columns, field):
    query = "SELECT {} FROM p AS x"
    assert answer(query.format(columns.format(field)))[0] == answer(query.format(field))[0]


@pytest.mark.parametrize(
    "text",
    [
        "SELECT x.ref, y.ref FROM p x, p y",
        "SELECT ref, x.ref FROM p x BY ref",
        "SELECT 1 AS n, TRUE AS n",
        "SELECT acct, acct FROM p UNION SELECT 1, 2",
    ],
)
def test_different_values_cannot_share_a_name(text):
    with pytest.raises(QueryInvalid):
        answer(text)
