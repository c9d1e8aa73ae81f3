"""Refused definitions, and what they advise to remove."""

import pytest

from stele.client import SteleError
from stele.rules.system import CONTEXTS_TABLE
from tests.advice.following import advised, written

ROW = {"a": "x", "n": 1}
PROVABLE = "CREATE PROVABLE INDEX i ON d (a) SUM (n)"
UNIQUE = "CREATE UNIQUE INDEX i ON d (n)"
RETYPE = "ALTER TABLE d ALTER n TYPE DECIMAL(9, 0)"
DROP_INDEX = "DROP INDEX i ON d"


def documents(ledger, table="d"):
    return {each.key: each.data for each in ledger.scan(table)}


@pytest.fixture
def declared(books):
    books.create_table("d", ["a STRING", "n INT"])
    books.put("d", "x", ROW)
    return books


@pytest.mark.parametrize(
    ("obstacle", "wanted", "advice", "removal"),
    [
        ("CREATE INDEX i ON d (a)", "CREATE INDEX IF NOT EXISTS i ON d (n)", "drop it", DROP_INDEX),
        (
            "ALTER TABLE d ADD CONSTRAINT c CHECK (n > 0)",
            "ALTER TABLE d DROP n",
            'with (DROP CONSTRAINT .*?c"?)',
            "ALTER TABLE d {}",
        ),
        (
            "ALTER TABLE d ADD PRIMARY KEY (a)",
            "ALTER TABLE d DROP a",
            "drop the primary key first",
            "ALTER TABLE d DROP PRIMARY KEY",
        ),
    ],
    ids=["index", "check", "primary key"],
)
def test_the_obstacle_of_a_definition_is_removed(declared, obstacle, wanted, advice, removal):
    declared.query(obstacle)
    with pytest.raises(SteleError) as refused:
        declared.query(wanted)
    declared.query(removal.format(" ".join(advised(advice, refused.value))))
    declared.query(wanted)
    assert list(documents(declared).values()) == written(declared, "d") == [ROW]


@pytest.mark.parametrize("index", [PROVABLE, UNIQUE])
def test_an_index_is_created_again_after_a_change_of_type(declared, monkeypatch, index):
    monkeypatch.setattr("node.ledger.validation.UNIQUE_VALUES_MAX", 0)
    declared.query(index)
    with pytest.raises(SteleError, match=r"(?i)drop .* create (it|the index) again"):
        declared.query(RETYPE)
    for statement in (DROP_INDEX, RETYPE, index):
        declared.query(statement)
    assert list(declared.query("SELECT * FROM d WHERE a = 'x' AND n = 1")) == written(declared, "d") == [ROW]
    if index == UNIQUE:
        with pytest.raises(SteleError, match="unique"):
            declared.put("d", "y", ROW)


@pytest.mark.parametrize("shortens", [True, False])
@pytest.mark.parametrize(
    ("index", "length", "named"),
    [(PROVABLE, 900, "that provable index"), ("CREATE UNIQUE INDEX i ON d (a)", 9000, "that index")],
)
def test_a_value_is_too_long_for_an_index(declared, index, length, named, shortens):
    declared.query(index)
    key, row = "k" * 200, {"a": "y" * length, "n": 2}
    with pytest.raises(SteleError, match=f"{named} .*shorten them, or drop the index"):
        declared.put("d", key, row)
    if shortens:
        row["a"] = "y"
    else:
        declared.query(DROP_INDEX)
    declared.put("d", key, row)
    assert written(declared, "d") == [ROW, row]


def test_an_omitted_field_is_removed(declared):
    with pytest.raises(SteleError, match="remove it with ALTER TABLE"):
        declared.declare_table("d", ["a STRING"])
    declared.query("ALTER TABLE d DROP n")
    declared.declare_table("d", ["a STRING"])
    assert list(documents(declared).values()) == written(declared, "d") == [ROW]


def test_the_values_under_the_name_of_a_new_column_are_removed(node, books):
    def sql(statement):
        body = {"dialect": "postgres", "statement": statement}
        return node.ask("POST", f"/v1/ledgers/{books.name}/query", body)

    assert sql("CREATE TABLE d (a text)").status == 200
    books.put("d", "k", ROW)
    advised("UPDATE … REMOVE", sql("ALTER TABLE d ADD n int").json["detail"])
    books.query("UPDATE d REMOVE n")
    assert sql("ALTER TABLE d ADD n int").status == 200
    assert written(books, "d") == [ROW, {"a": "x"}]


def test_a_table_with_a_reserved_name_is_copied_before_it_is_dropped(books, monkeypatch):
    monkeypatch.setattr("storage.apply.catalogue.check_not_reserved", lambda _: None)
    books.create_table(CONTEXTS_TABLE)
    books.put(CONTEXTS_TABLE, "x", ROW)
    as_ada = books.with_context({"who": "ada"})
    with pytest.raises(SteleError, match=r"copy its documents to another table.* drop it"):
        as_ada.put("t", "a", {"n": 2})
    books.create_table("d")
    for key, data in documents(books, CONTEXTS_TABLE).items():
        books.put("d", key, data)
    books.drop_table(CONTEXTS_TABLE)
    as_ada.put("t", "a", {"n": 2})
    assert (documents(books), written(books)) == ({"x": ROW}, [{"n": 2}])
    with pytest.raises(SteleError):
        books.query(f'UNDROP TABLE "{CONTEXTS_TABLE}"')
