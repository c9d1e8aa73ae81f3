"""Tables and indexes of a journal, from its statements."""

from __future__ import annotations

from stele.qldb.export.definitions import Definitions
from stele.query.syntax.tokens import DEFINING, first_word
from tests.qldb.export.synthetic import made_id


def defined(*statements: str) -> Definitions:
    found = Definitions()
    for each in statements:
        assert first_word(each) in DEFINING
        found.apply(each)
    return found


def test_indexes_on_fields_of_any_name() -> None:
    fields = ["VIN", '"e"', '"Weird Key"', '"first-name"', '"größe"', '"a.b"']
    found = defined(
        "CREATE TABLE Vehicle",
        *(f"/* new */ create index on Vehicle ({each});" for each in fields),
        'CREATE INDEX ON "Vehicle" ("VIN")',
    )
    indexed = [each.fields for each in found.tables["Vehicle"]]
    assert indexed == [("VIN",), ("e",), ('"Weird Key"',), ('"first-name"',), ("größe",), ('"a.b"',)]
    assert found.notes == []


def test_what_cannot_be_carried_over_is_noted() -> None:
    found = defined(
        "CREATE TABLE T WITH (aws_tags = `{'team': 'a'}`)",
        "CREATE INDEX ON T (a) USING something",
        f'DROP INDEX "{made_id("index")}" ON T WITH (purge = true)',
        f'UNDROP TABLE "{made_id("table")}"',
    )
    assert list(found.tables) == ["T"]
    assert found.notes[0] == "the tags of table T were not carried over: {'team': 'a'}"
    assert found.notes[1].startswith("not carried over: CREATE INDEX ON T (a) USING something (line 1")
    assert "table T has an index that was dropped" in found.notes[2]
    assert made_id("table") in found.notes[3]


def test_a_table_that_was_dropped_while_empty_and_restored() -> None:
    table_id = made_id("table")
    found = defined("CREATE TABLE T", "CREATE INDEX ON T (a)", "DROP TABLE T", f'UNDROP TABLE "{table_id}"')
    found.note_table(table_id, "T")
    assert [each.fields for each in found.tables["T"]] == [("a",)]
    assert (found.dropped, found.emptied, found.notes) == ({}, {}, [])
