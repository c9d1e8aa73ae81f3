"""Warnings about dotted names and records without fields."""

# ruff: noqa: S608

import pytest

from stele.client import Put
from stele.query.missed import DOTTED, UNPARSED, unparsed_warning

pytestmark = [pytest.mark.system, pytest.mark.filterwarnings("ignore::stele.client.QueryNotice")]

FORMS = {
    "a.user.id": {"a": {"user": {"id": "u"}}},
    'a."user.id"': {"a": {"user.id": "u"}},
    '"a.user".id': {"a.user": {"id": "u"}},
    '"a.user.id"': {"a.user.id": "u"},
}


@pytest.mark.parametrize("stored", FORMS)
def test_another_spelling_is_named(blocking_books, stored):
    books = blocking_books
    books.write([Put("t", "c", FORMS[stored]), Put("t", "d", {"text": "a.user.id", "b": {"user.id": 1}})])
    for path in FORMS:
        plan = books.plan_erasure(reason="asked", where=f"{path} = 'u'", tables=["t"])
        results = [(plan.documents, plan.warnings)]
        for source in ("t WHERE ", "t AS e WHERE e.", "history(t) AS h WHERE h.data."):
            rows = books.query(f"SELECT 1 FROM {source}{path} = 'u'")
            results.append((rows, rows.warnings))
        for found, warnings in results:
            assert len(found) == (path == stored)
            assert [stored in each for each in warnings if DOTTED in each] == [True] * (path != stored)
        assert not books.query(f"SELECT 1 FROM t WHERE {path} = 'u' OR {stored} = 'u'").warnings


@pytest.mark.parametrize("field", UNPARSED)
def test_an_erasure_warns_of_records_without_fields(blocking_books, field):
    def warns(where="name = 'u'", **selection):
        plan = blocking_books.plan_erasure(reason="asked", where=where, **selection)
        return any(unparsed_warning(field) in each for each in plan.warnings)

    blocking_books.put("t", "nested", {"inner": {field: "u"}})
    assert not warns()
    blocking_books.put("t", "raw", {field: "u"})
    blocking_books.delete("t", "raw")
    assert warns()
    assert not warns(tables=["cars"])
    assert not warns(f"name = 'u' OR {field} LIKE '%u%'")
