"""Queries in PostgreSQL's dialect: their answers, the types of their parameters, and their plans."""

from pathlib import Path
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from stele.query.errors import QueryError
from stele.query.postgres.statement import plan
from stele.query.postgres.token_reader import TokenReader
from stele.query.postgres.tokens import may_change, without_literals
from stele.query.postgres.types import OIDS
from stele.query.syntax.declarations import parse_declaration
from stele.query.syntax.schema import Index, Table
from tests.postgres_server import postgres, postgres_server  # noqa: F401
from tests.query.indexed import Indexed

DECLARATION = parse_declaration(["id INT PRIMARY KEY", "n INT", "name STRING", "amount DECIMAL(8, 2)"])
ROWS = {
    "t": [
        {"id": 1, "n": 1, "name": "a_b", "amount": "1.00"},
        {"id": 2, "n": 2, "name": "2026-01-01T09:00:00+09:00", "amount": "10.50"},
        {"id": 3, "n": None, "name": "2026-01-01T01:00:00Z"},
        {"id": 4, "n": 2, "name": "b", "amount": "-3.25"},
        {"id": 5},
    ],
    "u": [{"id": 1, "n": 1, "name": "a_b", "amount": "1.00"}, {"id": 2}, {"id": 9, "n": 7}],
}
INDEXES = {"t": [Index("by_name", ("name",))], "u": []}


def planned(text, **options):
    tables = [replace(Table.new(name, DECLARATION), indexes=tuple(INDEXES[name])) for name in ROWS]
    former = dict.fromkeys(["history(t)", "t AS OF SEQ $1"], tables[0].entry)
    return plan(text, tables, former=former, **options)


def ledger():
    tables = {name: {str(each["id"]): each for each in rows} for name, rows in ROWS.items()}
    return Indexed(tables, INDEXES, declaration=DECLARATION)


def answer(text, *parameters):
    return [*planned(text).rows(ledger().tables, parameters)]


@pytest.mark.system
def test_answers_and_parameter_types_are_those_of_postgresql(postgres):  # noqa: F811
    from psycopg import pq

    for name, rows in ROWS.items():
        postgres.sql(f"CREATE TABLE {name} (id int8 PRIMARY KEY, n int8, name text, amount numeric(8, 2))")
        for row in rows:
            postgres.sql(f"INSERT INTO {name} ({', '.join(row)}) VALUES %s", [(*row.values(),)])  # noqa: S608
    judge = pq.PGconn.connect(f"{postgres.dsn}?options=-cTimeZone%3DUTC".encode())

    def theirs(text):
        found = judge.prepare(b"", text.encode())
        if found.status != pq.ExecStatus.FATAL_ERROR:
            found = judge.describe_prepared(b"")
            if found.nparams:
                return [found.param_type(each) for each in range(found.nparams)]
            found = judge.exec_prepared(b"", [])
        if found.status == pq.ExecStatus.FATAL_ERROR:
            return found.error_field(pq.DiagnosticField.SQLSTATE).decode()
        places = range(found.nfields)
        rows = [[found.get_value(row, each) for each in places] for row in range(found.ntuples)]
        columns = [(found.fname(each).decode(), found.ftype(each), found.fmod(each)) for each in places]
        return columns, in_order(text, [[each and each.decode() for each in row] for row in rows])

    def ours(text):
        try:
            found = planned(text)
            if found.parameters:
                return [OIDS[each] for each in found.parameter_names]
            columns = [(each.name, OIDS[each.type], each.modifier) for each in found.columns]
            return columns, in_order(text, answer(text))
        except QueryError as error:
            return error.sqlstate

    def in_order(text, rows):
        return rows if "ORDER BY" in text and "OVER" not in text else sorted(rows, key=repr)

    statements = Path(__file__).with_name("postgres_selects.sql").read_text().splitlines()
    both = [(each, ours(each), theirs(each)) for each in statements]
    judge.finish()
    assert [each for each in both if each[1] != each[2]] == []


@pytest.mark.parametrize(
    ("condition", "parameter", "count"),
    [
        ("id = $1", "2", 1),
        ("id = ANY($1)", "{1,4,77}", 2),
        ("id IN ($1, 4)", "1", 2),
        ("id = ANY(ARRAY[$1::int, 4])", "1", 2),
        ("name = ANY($1)", "{b}", 1),
        ("name >= $1", "b", 1),
    ],
)
def test_a_condition_on_a_key_or_an_index_reads_only_its_rows(condition, parameter, count):
    node = ledger()
    rows = [*planned(f"SELECT * FROM t WHERE {condition}").rows(node.tables, [parameter])]  # noqa: S608
    assert len(rows) == node.documents_read == count


def test_a_table_without_declared_fields_has_a_key_and_data():
    node = Indexed({"d": {"a": {"x": 1}, "b": {"x": 2}}}, {})
    found = plan("SELECT *, data->>'x' AS x FROM d WHERE key = $1", [Table.new("d")])
    assert [each[:2] for each in found.columns] == [("key", "text"), ("data", "jsonb"), ("x", "text")]
    assert [*found.rows(node.tables, ["b"])] == [["b", '{"x": 2}', "2"]]
    assert node.documents_read == 1


def test_the_past_is_readable():
    node = ledger()
    node.history["t"] = [("2", {"id": 2, "n": 8})]
    revisions = planned("SELECT h.data.n, data->>'id' FROM history(t) h WHERE metadata.id = '2'")
    assert [*revisions.rows(node.tables)] == [["8", "2"], ["2", "2"]]
    assert [*planned("SELECT id, n FROM t AS OF SEQ $1").rows(node.tables, ["3"])] == [["2", "8"]]


def test_the_null_of_json_is_not_the_null_of_sql():
    values = "(VALUES ('null'::jsonb), (NULL), ('[]'), ('null')) AS v (j)"
    rows = answer(f"SELECT j, count(*) FROM {values} GROUP BY j")  # noqa: S608
    assert dict(rows) == {"null": "2", None: "1", "[]": "1"}


def test_a_revision_that_does_not_fit_the_declaration_is_an_error():
    node = ledger()
    node.history["t"] = [("2", {"id": 2, "n": "eight"})]
    with pytest.raises(QueryError) as raised:
        [*planned("SELECT h.data.n FROM history(t) h").rows(node.tables)]
    assert raised.value.sqlstate == "42804"


def test_a_table_that_may_only_be_written_is_not_readable():
    with pytest.raises(QueryError) as raised:
        plan("SELECT * FROM t", [replace(Table.new("t"), may_read=False)])
    assert raised.value.sqlstate == "42501"


@pytest.mark.parametrize(
    "text",
    [
        "SELECT " + "(" * 500 + "1" + ")" * 500,
        "SELECT " + "(" * 40 + "true" + " BETWEEN false AND true)" * 40,
        "WITH q0 AS (SELECT 1)"  # noqa: S608
        + "".join(f", q{n + 1} AS (SELECT 1 FROM q{n} a, q{n} b)" for n in range(40))  # noqa: S608
        + " TABLE q40",
    ],
    ids=["nested", "between", "with"],
)
def test_a_statement_that_would_grow_without_bound_is_refused(text):
    with pytest.raises(QueryError) as raised:
        planned(text)
    assert raised.value.sqlstate == "54001"


def test_a_refusal_comes_before_the_work():
    with patch.object(TokenReader, "peek", autospec=True, side_effect=TokenReader.peek) as peek:
        with pytest.raises(QueryError) as raised:
            planned("SELECT " + "(" * 3_000 + "1" + ")" * 3_000)
        assert raised.value.sqlstate == "54001"
    assert peek.call_count < 20_000


def test_texts_and_comments_hide_nothing_and_show_nothing():
    assert may_change("/* /* */ SELECT */ WITH a AS (SELECT $$)$$) delete FROM t")
    assert not may_change("SELECT E'\\' DELETE'")
    assert without_literals("SELECT $a$x$a$, E'\\'y', 12, $1 -- z") == "SELECT ?, ?, ?, $1"
