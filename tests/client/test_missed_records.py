"""Warnings about dotted names and records without fields."""

# ruff: noqa: S608

import re

import pytest

from stele.client import Invalid, Put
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
        where, results = f"{path} = 'u'", []
        if path != stored:
            with pytest.raises(Invalid, match=re.escape(stored)):
                books.plan_erasure(reason="asked", where=where, tables=["t"])
            where += f" OR {stored} = 'u'"
        assert len(books.plan_erasure(reason="asked", where=where, tables=["t"]).documents) == 1
        for source in ("t WHERE ", "t AS e WHERE e.", "history(t) AS h WHERE h.data."):
            rows = books.query(f"SELECT 1 FROM {source}{path} = 'u'")
            results.append((rows, rows.warnings))
        for found, warnings in results:
            assert len(found) == (path == stored)
            assert [stored in each for each in warnings if DOTTED in each] == [True] * (path != stored)
        assert not books.query(f"SELECT 1 FROM t WHERE {path} = 'u' OR {stored} = 'u'").warnings


@pytest.mark.parametrize("field", UNPARSED)
def test_an_erasure_stops_at_records_without_fields(blocking_books, field):
    def stops(where="name = 'u'", **selection):
        try:
            blocking_books.plan_erasure(reason="asked", where=where, **selection)
        except Invalid as error:
            return unparsed_warning(field) in str(error)
        return False

    blocking_books.put("t", "nested", {"inner": {field: "u"}})
    assert not stops()
    blocking_books.put("t", "raw", {field: "u"})
    blocking_books.delete("t", "raw")
    assert stops()
    assert not stops(tables=["cars"])
    assert not stops(f"name = 'u' OR {field} LIKE '%u%'")
    assert not stops(f"name = 'u' AND {field} IS MISSING")


def test_an_erasure_stops_at_a_wrapped_batch_with_a_record_of_its_subject(blocking_books):
    def planned(where, *parameters):
        plan = blocking_books.plan_erasure(reason="asked", where=where, parameters=parameters)
        return [each.key.removeprefix("2027-01-08T09:00:00.000000Z") for each in plan.documents]

    records = {
        "batch": {"other": [5, {"who": 1}], "Records": [{"who": "u3"}, {"who": "u1"}]},
        "event": {"who": "u2", "targets": [{"who": "u2"}, {"who": "u4"}]},
        "single": {"who": "u1"},
    }
    blocking_books.write([Put("t", f"2027-01-08T09:00:00.000000Z{key}", records[key]) for key in records])
    blocking_books.put("cars", "not a log", records["batch"])
    assert (planned("who = ?", "u2"), planned("who = ?", "u4")) == (["event"], [])
    for where in ("who = ?", "doc.WHO = ?", "\"who\" = ? OR _raw LIKE '%u1%'"):
        with pytest.raises(Invalid, match="Zbatch'"):
            planned(where, "u1")
    blocking_books.erase("cars", "not a log", "all", reason="asked")
    assert planned("who = ? OR ? IN Records[*].who", "u1", "u1") == ["batch", "single"]
    assert planned("who = ? AND Records IS MISSING", "u1") == ["single"]
