"""Statements that write: what they make of documents, beside what plain Python makes of them."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stele.query.errors import QueryError, QueryInvalid
from stele.query.execute.run import Table
from stele.query.plan.statement import plan
from stele.query.syntax.schema import (
    CreateIndex,
    CreateTable,
    DropIndex,
    DropTable,
    SchemaChange,
    UndropTable,
)
from stele.query.syntax.tokens import PERMISSIVE
from stele.query.values.answers import document_of
from stele.query.values.model import MISSING

Documents = dict[str, Any]


def table(documents: Documents) -> Table:
    def get(key: str) -> list[tuple[str, Any]]:
        return [(key, documents[key])] if key in documents else []

    return Table(lambda: iter(documents.items()), get)


def run(statement: str, tables: dict[str, Documents], *parameters: Any) -> dict[str, Documents]:
    """The tables after the statement. New documents without a key get the keys new-0, new-1 …"""
    found = {name: dict(documents) for name, documents in tables.items()}
    reading = {name: table(documents) for name, documents in tables.items()}
    for number, each in enumerate(plan(statement, tables).changed(reading, parameters)):
        if each.document is MISSING:
            del found[each.table][each.key or ""]
        else:
            found[each.table][each.key or f"new-{number}"] = each.document
    return found


DELETE = "DELETE FROM t BY id WHERE "
SELECT = "SELECT * FROM t WHERE "
SCALARS = st.sampled_from([0, 1, 2, "a", None, True])
DOCUMENT = st.dictionaries(
    st.sampled_from("xyz"),
    SCALARS | st.lists(SCALARS, max_size=2) | st.dictionaries(st.sampled_from("xy"), SCALARS),
)
TABLE = st.dictionaries(st.sampled_from("klmn"), DOCUMENT)


def is_one(document: Any) -> bool:
    return type(document.get("x")) is int and document["x"] == 1


@given(TABLE, SCALARS)
def test_edits_are_what_python_makes_of_the_documents(before: Documents, value: Any) -> None:
    ones = {key: document for key, document in before.items() if is_one(document)}

    def after(edit: Any) -> dict[str, Documents]:
        return {"t": before | {key: edit(document) for key, document in ones.items()}}

    tables = {"t": before}
    assert run("UPDATE t SET y = ?, z = x WHERE x IS INT AND x = 1", tables, value) == after(
        lambda d: d | {"y": value, "z": 1}
    )
    assert run("FROM t AS d WHERE x IS INT AND x = 1 SET d.z = ?", tables, value) == after(
        lambda d: d | {"z": value}
    )
    removed = after(lambda d: {name: each for name, each in d.items() if name != "y"})
    assert run("UPDATE t REMOVE y WHERE x IS INT AND x = 1", tables) == removed
    assert run("UPDATE t AS d SET d = {'new': d} WHERE x IS INT AND x = 1", tables) == after(
        lambda d: {"new": d}
    )
    rest = {key: document for key, document in before.items() if key not in ones}
    assert run("DELETE FROM t WHERE x IS INT AND x = 1", tables) == {"t": rest}
    copied = run("INSERT INTO t SELECT * FROM t WHERE x IS INT AND x = 1", tables)["t"]
    assert [copied[key] for key in copied if key not in before] == list(ones.values())


def test_a_path_is_made_as_far_as_it_is_missing_and_nothing_else_is_touched() -> None:
    before = {"t": {"k": {"a": {"b": [1, {"c": 2}]}, "Name": "n"}}}

    def edited(edit: str) -> Any:
        return run(f"UPDATE t {edit}", before)["t"]["k"]

    assert edited("SET a.b[1].c = 3") == {"a": {"b": [1, {"c": 3}]}, "Name": "n"}
    assert edited("SET a.d.e = 3, name = 'm'") == {"a": {"b": [1, {"c": 2}], "d": {"e": 3}}, "Name": "m"}
    assert edited("REMOVE a.b[0], a.z.y SET q = a.b[0]") == {"a": {"b": [{"c": 2}]}, "Name": "n", "q": 1}
    assert edited("REMOVE a.b[0], a.b[1].c, name")["a"] == {"b": [{}]}
    assert edited("REMOVE a.b[0], a.b[1]") == {"a": {"b": []}, "Name": "n"}
    assert edited("INSERT INTO a.b VALUE 0 AT 0 INSERT INTO log VALUE 'x'")["a"]["b"] == [0, 1, {"c": 2}]
    assert edited("INSERT INTO a VALUE 5 AT 'f'")["a"] == {"b": [1, {"c": 2}], "f": 5}
    assert before == {"t": {"k": {"a": {"b": [1, {"c": 2}]}, "Name": "n"}}}


@pytest.mark.parametrize(
    ("statement", "changed"),
    [
        (
            "FROM Cars AS c, c.l AS x WHERE x = 2 SET x = c.n",
            {"n": 1, "l": [1, 1, 3, 1], "s": [{"t": [5, 6]}]},
        ),
        ("FROM Cars AS cars, cars.l AS x WHERE x = 2 REMOVE x", {"n": 1, "l": [1, 3], "s": [{"t": [5, 6]}]}),
        (
            "FROM Cars c, @c.s AS s, s.t AS t AT i WHERE i = 0 REMOVE t SET s.a = 1",
            {"s": [{"t": [6], "a": 1}]},
        ),
        ("FROM Cars c BY id, c.s AS s WHERE id = 'k' INSERT INTO s.t VALUE 7", {"s": [{"t": [5, 6, 7]}]}),
        ("FROM Cars AS c WHERE c.n = 1 REMOVE c", None),
        ("UPDATE Cars AS c REMOVE c WHERE n = 1", None),
    ],
)
def test_elements_of_nested_collections_and_whole_documents_change(
    statement: str, changed: Documents | None
) -> None:
    document = {"n": 1, "l": [1, 2, 3, 2], "s": [{"t": [5, 6]}]}
    found = run(statement, {"Cars": {"k": document, "other": {"n": 2}}})["Cars"]
    assert found["other"] == {"n": 2}
    assert found.get("k") == (None if changed is None else {**document, **changed})


def test_inserts_take_documents_in_every_form() -> None:
    for statement in (
        "INSERT INTO t << {'a': 1}, {'a': 2} >>",
        "INSERT INTO t [{'a': 1}, {'a': 2}]",
        "INSERT INTO t (a) VALUES (1), (2)",
        "INSERT INTO t (a) SELECT b AS c FROM << {'a': 0, 'b': 2}, {'b': 1} >> ORDER BY c",
        "INSERT INTO t (SELECT a FROM << {'a': 1, 'b': 0}, {'a': 2} >>)",
        "INSERT INTO t `[{a: 1}, {a: 2}]`;",
    ):
        assert run(statement, {"t": {}}) == {"t": {"new-0": {"a": 1}, "new-1": {"a": 2}}}, statement
    assert run("INSERT INTO t VALUE {'a': ?} AT ?", {"t": {}}, 1, "k") == {"t": {"k": {"a": 1}}}
    assert run("INSERT INTO t ?", {"t": {}}, [{"a": 1}]) == {"t": {"new-0": {"a": 1}}}
    for action, changed in (
        ("NOTHING", {}),
        ("REPLACE EXCLUDED", {"b": 2}),
        ("UPDATE EXCLUDED", {"a": 1, "b": 2}),
    ):
        statement = f"INSERT INTO t VALUE {{'b': 2}} AT 'k' ON CONFLICT DO {action}"
        assert run(statement, {"t": {"k": {"a": 1}}}) == {"t": {"k": changed or {"a": 1}}}
        assert run(statement, {"t": {}}) == {"t": {"k": {"b": 2}}}
    assert run("DELETE FROM t LIMIT 1", {"t": {"k": {}, "l": {}}}) == {"t": {"l": {}}}


@pytest.mark.parametrize(
    ("statement", "returned"),
    [
        ("UPDATE t BY id SET a = a + 1 RETURNING *", [{"a": 2, "b": [1], "id": "k"}]),
        ("UPDATE t SET a = a + 1 RETURNING ALL OLD a, t.b", [{"a": 1, "b": [1]}]),
        ("UPDATE t SET a = a + 1 RETURNING MODIFIED NEW *", [{"a": 2}]),
        ("DELETE FROM t RETURNING VALUE a", [1]),
        ("INSERT INTO t << {'a': 5}, {'a': 6} >> RETURNING a * 2 AS c", [{"c": 10}, {"c": 12}]),
        ("INSERT INTO t {'a': 5} AT 'k' ON CONFLICT DO UPDATE EXCLUDED RETURNING *", [{"a": 5, "b": [1]}]),
        ("FROM t, t.b AS each WHERE each = 1 SET each = 7 RETURNING t.b", [{"b": [7]}]),
        ("DELETE FROM t", []),
    ],
)
def test_returning_shows_the_documents(statement: str, returned: list[Any]) -> None:
    found = plan(statement, ["t"]).changed({"t": table({"k": {"a": 1, "b": [1]}})})
    assert [each for change in found for each in change.returned] == returned


@pytest.mark.parametrize(
    ("statement", "change"),
    [
        ("CREATE TABLE cars", CreateTable("cars")),
        ("DROP TABLE T", DropTable("t")),
        ("CREATE TABLE IF NOT EXISTS cars", CreateTable("cars", is_optional=True)),
        ("CREATE TABLE IF NOT EXISTS t", None),
        ("DROP TABLE IF EXISTS T", DropTable("t", is_optional=True)),
        ("DROP TABLE IF EXISTS cars", None),
        ('UNDROP TABLE "t@7"', UndropTable("t@7")),
        ("CREATE INDEX ON t(a.b, c)", CreateIndex("t", "by_a_b_c", ("a.b", "c"))),
        ("create unique index n on t (a)", CreateIndex("t", "n", ("a",), unique=True)),
        ('DROP INDEX "n" ON t WITH (purge = true);', DropIndex("t", "n")),
    ],
)
def test_schema_changes_come_back_for_the_node(statement: str, change: SchemaChange | None) -> None:
    assert plan(statement, ["t"]).schema_change == change


@pytest.mark.parametrize(
    ("statement", "message"),
    [
        ("INSERT INTO tt {}", "column 13: there is no table 'tt'; did you mean t"),
        ("INSERT INTO t VALUE {'a': 1} AT 'k'", "has a document 'k' already; change it with UPDATE"),
        ("INSERT INTO t {} ON CONFLICT DO NOTHING", "ON CONFLICT needs AT 'key' before it"),
        (
            "INSERT INTO t (a) VALUES (1), (2) ON CONFLICT (a) DO UPDATE EXCLUDED",
            "write INSERT INTO t VALUE {…} AT 'key' ON",
        ),
        ("INSERT INTO t {} AT 'k' ON CONFLICT (a) DO NOTHING", "without names of fields"),
        ("INSERT INTO t {} AT 'k' ON CONFLICT DO UPDATE SET a = 1", "UPDATE EXCLUDED to set all new fields"),
        ("DELETE FROM t RETURNING ALL NEW *", "column 29: there is no document after this statement"),
        ("DELETE FROM _ql_committed_t", "column 13: _ql_committed_t only shows documents: change t"),
        ("INSERT INTO t VALUE 5", "a document is an object"),
        ("INSERT INTO t VALUE {'a': 1, 'b': 2, 'a': 3}", "two fields named 'a'"),
        ("INSERT INTO t VALUES (1)", "needs the names of the fields"),
        ("INSERT INTO t (a, b) VALUES (1)", "got 1 value for 2 fields"),
        ("INSERT INTO t.a VALUE 5", "INSERT INTO t.field VALUE"),
        ("UPDATE t SET t = 5", "t is the whole document here"),
        ("UPDATE t BY id SET id = 'l'", "never changes"),
        ("UPDATE t SET a = nothing", "column 18: document 'k', field nothing: the value to set is missing"),
        ("UPDATE t SET a.b = 5", "line 1, column 15: a number has nothing at 'b'"),
        ("UPDATE t SET b[5] = 5", "the array has 1 elements"),
        ("UPDATE t INSERT INTO a VALUE 5", "adds to an array, and this is a number"),
        ("UPDATE t INSERT INTO b VALUE 5 AT 2", "a position from 0 to 1"),
        ("UPDATE t SET b[*] = 5", "names no single field"),
        ("UPDATE t, u SET a = 1", "a statement changes one table"),
        ("UPDATE t WHERE a = 1", "expected SET, REMOVE or INSERT INTO"),
        ("UPDATE t SET a = 1, A = 2", "column 21: a is set twice"),
        ("UPDATE t SET t.c.d = 1, b = 3, c = {}", "column 32: c is set twice"),
        ("UPDATE t SET c = {}, c.d = 1", "column 22: c.d is set twice"),
        ("UPDATE t SET c = {}, c[UPPER('d')].e = 1", "column 22: c.….e is set twice"),
        ("UPDATE t SET b[0] = 1 SET b[0] = 2", "column 27: b.0 is set twice"),
        ("DELETE FROM t ORDER BY 1 LIMIT 1", "ORDER BY takes a field"),
        ("DELETE t", "expected FROM"),
        ("CREATE INDEX ON t (a DESC)", "an index has no direction"),
        ("UPDATE read_only SET a = 1", "you may read table 'read_only', but not write it"),
        ("UPDATE write_only SET a = 1", "only INSERT works without reading"),
    ],
)
def test_errors_say_what_to_change(statement: str, message: str) -> None:
    tables = {"t": table({"k": {"a": 1, "b": [1]}}), "u": table({}), "read_only": table({})}
    with pytest.raises(QueryError, match=message.replace("(", r"\(")):
        list(plan(statement, tables, ["t", "u", "write_only"]).changed(tables))


@pytest.mark.parametrize(
    "statement",
    [
        "DELETE FROM t WHERE a NOT IN (SELECT * FROM keep)",
        "DELETE FROM t WHERE a NOT IN (SELECT keep.* FROM keep)",
        "DELETE FROM t WHERE a NOT IN (SELECT * FROM keep UNION SELECT * FROM keep)",
        "DELETE FROM t WHERE a <> (SELECT * FROM keep WHERE keep.a = 1)",
        "UPDATE t SET b = (SELECT * FROM keep WHERE keep.a = 1)",
        "UPDATE t SET b = (SELECT keep.a, keep.b FROM keep)",
        "UPDATE t SET b = CASE WHEN a = 1 THEN 0 ELSE (SELECT * FROM keep) END",
        "UPDATE t SET b = 1 WHERE CASE a WHEN (SELECT * FROM keep) THEN FALSE ELSE TRUE END",
    ],
)
def test_statements_that_write_need_a_column_where_a_value_is_needed(statement: str) -> None:
    with pytest.raises(QueryInvalid, match="name one column"):
        plan(statement, ["t", "keep"])


def test_statements_that_write_compare_no_field_with_a_table() -> None:
    with pytest.raises(QueryInvalid, match="keep is a table"):
        plan("DELETE FROM t WHERE a NOT IN keep", ["t", "keep"])
    tables: dict[str, Documents] = {
        "t": {"k": {"a": 1, "keep": [1]}, "l": {"a": 2, "keep": [1]}},
        "keep": {"m": {"a": 1}},
    }
    assert set(run("DELETE FROM t WHERE a NOT IN t.keep", tables)["t"]) == {"k"}
    assert set(run("DELETE FROM t WHERE EXISTS (SELECT * FROM keep WHERE keep.a = t.a)", tables)["t"]) == {
        "l"
    }


@pytest.mark.parametrize(
    "condition",
    [
        "zip = 8001",
        "zip <> 8001",
        "zip <> ?",
        "NOT zip = ?",
        "(zip = ?) IS FALSE",
        "(zip = ?) IS NOT TRUE",
        "NOT (a = 2 OR zip = ?)",
        "zip IN (8001, 8002)",
        "zip NOT IN (8001, 8002)",
        "zip LIKE '8%' AND zip > 8000",
        "zip BETWEEN 1 AND 9000",
        "CASE zip WHEN 8001 THEN FALSE ELSE TRUE END",
        "CASE WHEN zip = 8001 THEN FALSE ELSE TRUE END",
        "COALESCE(zip = 8001, FALSE) = FALSE",
        "NULLIF(zip, 8001) IS NOT NULL",
        "GREATEST(zip, 1) = 1",
        "zip NOT IN (?, 8002)",
        "zip NOT IN (SELECT o.zip FROM o)",
        "a NOT IN (SELECT o.a FROM o WHERE o.zip = '8001')",
        "NOT EXISTS (SELECT * FROM o WHERE o.zip = t.zip)",
        "id NOT IN (SELECT o.zip FROM o)",
        "id IN (SELECT o.zip FROM o)",
        "id = CAST(zip AS INT) OR id = a",
    ],
)
def test_statements_that_write_compare_no_values_of_several_types(condition: str) -> None:
    tables: dict[str, Documents] = {"t": {"k": {"a": 1, "zip": "8001"}}, "o": {"m": {"zip": 8001}}}
    with pytest.raises(QueryError, match=r"(never equals|does not take|keys are text).* CAST"):
        run(DELETE + condition, tables, *[8001] * condition.count("?"))


@pytest.mark.parametrize(
    ("condition", "is_met"),
    [
        ("zip = 8001 AND a = 2", False),
        ("a = 2 AND zip = 8001", False),
        ("zip = 8001 OR a = 1", True),
        ("zip IS INT AND zip = 8001", False),
        ("none = 8001 OR NOT none > 'x'", False),
        ("10 / (a - 1) > 1 AND a <> 1", False),
        ("CAST(zip AS INT) <> 8001", False),
        ("zip <> '8002'", True),
        ("zip NOT IN (8001, '8001')", False),
        ("zip IS DISTINCT FROM 8001", True),
        ("a <> 1.5", True),
        ("a NOT IN (SELECT o.a FROM o)", True),
        ("a NOT IN (1, NULL)", False),
    ],
)
def test_other_comparisons_in_statements_that_write(condition: str, is_met: bool) -> None:
    tables: dict[str, Documents] = {"t": {"k": {"a": 1, "zip": "8001"}}, "o": {"m": {"a": 8001}}}
    assert run(DELETE + condition, tables)["t"] == ({} if is_met else tables["t"])


@pytest.mark.parametrize("condition", ["zip = 8001", "zip <> 8001", "zip IN (8001)", "zip NOT IN (1, 2)"])
def test_a_query_compares_no_text_with_a_number(condition: str) -> None:
    statement = SELECT + condition
    tables = {"t": table({"k": {"zip": "8001"}})}
    assert len([*plan(PERMISSIVE + statement, tables).rows(tables)]) == (
        "<>" in condition or "NOT" in condition
    )
    with pytest.raises(QueryError, match="a text never equals a number"):
        list(plan(statement, tables).rows(tables))


def test_statements_that_write_compare_no_field_with_a_list() -> None:
    tables: dict[str, Documents] = {"t": {"k": {"a": 1}}, "o": {"m": {"a": 1}}}
    with pytest.raises(QueryError, match=r"a number never equals a bag, .* compare single values"):
        run("DELETE FROM t WHERE a <> (SELECT VALUE o.a FROM o)", tables)


def test_a_union_with_one_column_is_one_value() -> None:
    tables: dict[str, Documents] = {"t": {"k": {"a": 1}}, "o": {"m": {"b": 2}}}
    statement = "UPDATE t SET a = (SELECT o.b FROM o UNION SELECT o.b FROM o)"
    assert run(statement, tables)["t"] == {"k": {"a": 2}}


AMOUNTS: dict[str, Documents] = {
    "t": {"k": {"balance": 500, "owner": "Ada", "day": "2026-02-01", "prices": {"Ada": 7}}},
    "x": {"m": {"amount": 5, "date": "2026-02-01"}, "n": {"amount": "12"}},
}


@pytest.mark.parametrize(
    ("statement", "message"),
    [
        (
            "UPDATE t SET a = (SELECT COALESCE(SUM(amount), 0) FROM x)",
            "document 'n', field amount: SUM .* text",
        ),
        (
            "UPDATE t SET a = (SELECT MAX(amount) FROM x)",
            "field amount: .* is a text, which has no order with a number",
        ),
        ("UPDATE t SET a = COLL_SUM(SELECT VALUE amount FROM x)", "SUM takes numbers"),
        ("UPDATE t SET balance = balance - 100 AND owner = 'Eve'", "column 32: .*in SET, a comma"),
        ("UPDATE t SET owner = owner AND balance < 0", "document 'k', field owner: a condition is needed"),
        ("UPDATE t SET a = COALESCE(owner + 1, 0)", "document 'k', field owner: . does not take .* CAST"),
        (
            "UPDATE t SET a = DATE_ADD(day, 1, UPPER(owner))",
            "document 'k', field owner: DATE_ADD does not take",
        ),
        ("UPDATE t SET a = COALESCE(prices[owner], 0)", "an object a text: write .CAST"),
        ("DELETE FROM t WHERE balance", "document 'k', field balance: a condition is needed"),
        (
            "DELETE FROM t WHERE NOT EXISTS (SELECT 1 FROM x WHERE EXTRACT(YEAR FROM SIZE(x.date)) = 1)",
            "CAST",
        ),
        (
            'DELETE FROM t WHERE NOT EXISTS (SELECT 1 FROM x WHERE x.date = "paid")',
            "write 'paid' for the text",
        ),
        ('UPDATE t SET tags = ["red"]', "write 'red' for the text, or t.red for"),
        ("INSERT INTO t SELECT amount FROM x EXCEPT SELECT owner FROM t", "a number never equals a text"),
        (
            "INSERT INTO t SELECT x.amount FROM x JOIN t ON t.balance = x.amount",
            "a number never equals a text",
        ),
    ],
)
def test_statements_that_write_refuse_wrong_types(statement: str, message: str) -> None:
    with pytest.raises(QueryError, match=message):
        run(statement, AMOUNTS)


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("(SELECT COALESCE(SUM(amount), 0) FROM x WHERE x.amount IS INT)", 5),
        ("(SELECT SUM(CAST(amount AS INT)) FROM x)", 17),
        ('COALESCE("visits", 0) + 1', 1),
        ("prices[CAST(owner AS STRING)] + COALESCE(prices['Eve'], 1)", 8),
        ("balance > 100 AND none = 1", None),
        ("balance < 100 AND none = 1", False),
        ("balance + none IS MISSING", True),
    ],
)
def test_unknown_values_keep_their_meaning_in_statements_that_write(value: str, expected: Any) -> None:
    assert run("UPDATE t SET a = " + value, AMOUNTS)["t"]["k"]["a"] == expected  # noqa: S608


def test_times_are_stored_as_they_were_written() -> None:
    for text, part, expected in (
        ("2026-02-01", "day", "2026-02-02"),
        ("2026-02-01T10:00", "day", "2026-02-02T10:00"),
        ("2026-02-01T10:00:00Z", "hour", "2026-02-01T11:00:00Z"),
    ):
        statement = "UPDATE t SET a = DATE_ADD(…, 1, CAST(? AS TIMESTAMP))".replace("…", part)
        found = run(statement, {"t": {"k": {}}}, text)["t"]["k"]
        assert document_of(found) == b'{"a":"%b"}' % expected.encode()


def test_nested_between_is_compiled_in_linear_time() -> None:
    """If each level were compiled twice, this would take minutes."""
    statement = "DELETE FROM t WHERE a = 1"
    for _ in range(15):
        statement = statement.replace("WHERE ", "WHERE (CASE WHEN ") + " THEN 1 ELSE 2 END BETWEEN 1 AND 1)"
    changes = plan(statement, ["t"]).changed({"t": table({"k": {"a": 1}, "l": {"a": 2}})})
    assert [each.key for each in changes] == ["k"]


def test_a_time_that_is_kept_is_stored_as_it_was() -> None:
    tables = {"t": {"a": {"closed": "2026-02-10 10:00:00"}, "b": {"closed": None}}}
    found = run("UPDATE t SET closed = COALESCE(closed, DATE '2026-03-01')", tables)["t"]
    assert {key: str(document["closed"]) for key, document in found.items()} == {
        "a": "2026-02-10 10:00:00",
        "b": "2026-03-01",
    }


def test_elements_cannot_set_one_field_to_different_values() -> None:
    tables = {"t": {"a": {"n": 1, "l": [1, 2]}}}
    assert run("FROM t AS x, x.l AS e SET x.n = x.n + 1", tables)["t"]["a"]["n"] == 2
    with pytest.raises(QueryError, match="several matches"):
        run("FROM t AS x, x.l AS e SET x.n = x.n + e", tables)


def test_no_misspelt_order_chooses_the_documents() -> None:
    with pytest.raises(QueryError, match="no matching document has a value"):
        run("DELETE FROM t ORDER BY yaer LIMIT 1", {"t": {"a": {"year": 2}, "b": {"year": 1}}})


BALANCES = {"t": {"7": {"balance": "7.50"}, "100": {"balance": "100.00"}}}


@pytest.mark.parametrize(
    "condition", ["balance < '50'", "NOT '50' <= balance", "balance BETWEEN '0' AND '50'"]
)
def test_statements_that_write_do_not_order_numbers_by_their_characters(condition: str) -> None:
    with pytest.raises(QueryError, match="AS DECIMAL"):
        run(DELETE + condition, BALANCES)


@pytest.mark.parametrize(
    ("condition", "left"),
    [
        ("CAST(balance AS DECIMAL) < 50", ["100"]),
        ("balance < CAST('50' AS STRING)", ["7"]),
        ("id < '50'", ["7"]),
        ("balance > '0'", []),
    ],
)
def test_statements_that_write_order_texts_where_that_is_clear(condition: str, left: list[str]) -> None:
    assert list(run(DELETE + condition, BALANCES)["t"]) == left
