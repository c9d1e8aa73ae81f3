"""The copies and files of a table show the initial values of its columns, and a load can override them."""

import csv
import io
import re
from decimal import Decimal

import pytest

from storage.check.fsck import check
from tests.commands import stele
from tests.node.served import ServedNode
from tests.sink.lake import differences, rows, sink

pytestmark = pytest.mark.system

FEE = Decimal("1.50")


@pytest.fixture
def sql(node, books):
    def run(statement):
        body = {"statement": statement, "dialect": "postgres"}
        answer = node.ask("POST", f"/v1/ledgers/{books.name}/query", body)
        assert answer.status == 200, answer.body
        return answer.json["rows"]

    return run


@pytest.fixture
def added(books, sql, tmp_path):
    """Row a lacks the new columns, b has nulls, and c has other values."""
    books.put("postings", "a", {"amount": 1})
    sink(books, tmp_path / "lake")
    sql("ALTER TABLE postings ADD fee numeric(5, 2) DEFAULT 1.5, ADD state text DEFAULT 'it''s <b>?'")
    books.put("postings", "b", {"fee": None, "state": None})
    books.put("postings", "c", {"fee": 10, "state": "paid"})


@pytest.mark.usefixtures("added")
def test_the_delta_sink_fills_them_in(books, tmp_path):
    books.put("postings", "d", {})
    books.delete("postings", "d")
    sink(books, lake := tmp_path / "lake")
    assert rows(lake / "postings-1/current", "fee") == [(FEE,), (None,), (10,)]
    assert rows(lake / "postings-1/revisions", "fee")[-2:] == [(FEE,), (None,)]
    assert not differences(books, lake)


@pytest.mark.usefixtures("added")
def test_the_console_shows_filters_sorts_and_downloads_them(node, books):
    def get(rest):
        answer = node.ask("GET", f"/console/ledgers/{books.name}/tables/postings{rest}")
        assert answer.status == 200, answer.body
        return answer.body.decode()

    def keys(query):
        return re.findall(r'data-fact="key"><a[^>]*>([^<]*)', get(f"?{query}"))

    assert ">1.50<" in get("")
    assert "<b>?" not in get("")
    assert keys("field=fee&value=1.5") == keys("field=state&comparison=contains&value=it%27s") == ["a"]
    assert keys("field=state&comparison=has+no+value") == ["b"]
    assert keys("sort=fee") == ["a", "c", "b"]
    assert "11.50" in get("?total=fee")
    for rest in ("/csv", "/csv?sort=_key"):
        assert [each["fee"] for each in csv.DictReader(io.StringIO(get(rest)[1:]))] == ["1.50", "", "10.00"]


@pytest.mark.usefixtures("added")
def test_an_empty_cell_of_a_loaded_file_is_null(books, sql, tmp_path):
    (file := tmp_path / "rows.csv").write_text("note,amount,fee\nloaded,,\n")
    done = stele("bulk", books.name, "postings", file, "--key", "note")
    assert done.code == 0, done.err
    assert books.get("postings", "loaded").data == {"note": "loaded", "fee": None}


def test_the_printed_schema_has_not_null_and_names_the_comments_that_it_lacks(books, sql):
    books.put("postings", "a", {})
    sql("ALTER TABLE postings ADD n int NOT NULL DEFAULT 1")
    sql("COMMENT ON COLUMN postings.n IS 'a number'")
    done = stele("schema", "show", books.name)
    assert "n integer NOT NULL DEFAULT 1" in done.out
    assert "comments of postings" in done.out + done.err


@pytest.mark.usefixtures("added")
def test_an_import_has_the_values_in_its_rows_and_indexes(books, sql, tmp_path):
    sql("CREATE UNIQUE INDEX ON postings (fee)")
    books.put("postings", "a", {"amount": 2})
    file = tmp_path / "books.ndjson"
    assert stele("export", books.name, "-o", file).code == 0
    (folder := tmp_path / "target").mkdir()
    with ServedNode(folder) as target:
        done = stele("import", file, "--endpoints", target.url)
        assert done.code == 0, done.err
        body = {"statement": "SELECT amount FROM postings WHERE fee = 1.5", "dialect": "postgres"}
        path = f"/v1/ledgers/{books.name}"
        assert target.ask("POST", f"{path}/query", body).json["rows"] == [["2.00"]]
        assert target.ask("PUT", f"{path}/tables/postings/documents/d", {}).slug == "unique-violation"
    assert not check(target.config.data_dir).findings
