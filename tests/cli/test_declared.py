"""The commands show declarations, write-once tables and warnings."""

import json

import pytest

pytestmark = pytest.mark.system


@pytest.fixture
def books(stele, ledger):
    fields = "--field", "amount DECIMAL(9, 2) CHECK (amount > 0)", "--field", "note STRING"
    assert stele("table", "create", ledger, "postings", "--write-once", *fields).code == 0
    for table in ("postings", "t"):
        assert stele("document", "put", ledger, table, "k", '{"amount": "25.10"}').code == 0
    return ledger


def test_the_shell_describes_a_declared_table(stele, books, tmp_path):
    (tmp_path / "script").write_text("\\d postings")
    done = stele("shell", books, "-f", tmp_path / "script", "-o", "json")
    assert "amount DECIMAL(9, 2)" in done.out
    assert "note STRING" in done.out
    assert "amount > 0" in done.err
    assert "write-once" in done.err


def test_receipts_and_reports_name_write_once_tables(stele, books, policy, tmp_path):
    for table in ("postings", "t"):
        assert (
            stele("receipt", "get", books, table, "k", "-o", tmp_path / table, "--policy", policy).code == 0
        )
        shown = stele("verify", tmp_path / table, "--policy", policy, "-o", "json").json
        assert ("write_once" in shown) == (table == "postings")
    options = "--begin", "2020-01-01", "--file", tmp_path / "report", "--policy", policy
    assert stele("report", "create", books, *options).code == 0
    assert "write-once" in (tmp_path / "report.html").read_text()
    (found,) = json.loads((tmp_path / "report.json").read_text())["journal"]["write_once_tables"]
    assert found.startswith("postings@")


def test_a_query_fails_on_a_wrong_type_and_prints_its_warnings(stele, books):
    def query(text):
        return stele("query", books, text, "-o", "json")

    assert query("SELECT VALUE 25 FROM postings WHERE amount > 20").json == [25]
    assert query("SELECT VALUE 25 FROM t WHERE amount > 20").code != 0
    assert query("/*+ permissive */ SELECT VALUE 25 FROM t WHERE amount > 20").json == []
    misspelt = query("SELECT VALUE 25 FROM postings WHERE amuont > 20")
    assert (misspelt.code, "warning" in misspelt.err) == (0, True)


def test_a_document_is_updated(stele, books):
    assert stele("document", "put", books, "t", "a", '{"n": 1.5, "old": 1}').code == 0
    flags = "--add", "n=-0.25", "--set", "to.city=Bern", "--set", "open=true", "--remove", "old"
    done = stele("document", "update", books, "t", "a", *flags, "-o", "json")
    assert done.json["data"] == {"n": 1.25, "to": {"city": "Bern"}, "open": True}
    assert stele("document", "update", books, "t", "a", "--add", "n=1", "--add", "n=2").code == 2


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("lots.csv", "ID,parent\na/1,\n007,a/1\n"),
        ("lots.json", '{"id": "a/1"}\n{"id": "007", "parent": "a/1"}\n'),
        ("lines.json", '{"data": {"id": "a/1"}}\n{"key": "007", "data": {"id": "007", "parent": "a/1"}}\n'),
    ],
)
def test_a_table_with_a_primary_key_is_loaded_without_a_key(stele, ledger, tmp_path, name, text):
    assert (
        stele("query", ledger, "CREATE TABLE lot (id STRING PRIMARY KEY, parent STRING REFERENCES lot)").code
        == 0
    )
    (tmp_path / name).write_text(text)
    done = stele("bulk", ledger, "lot", tmp_path / name)
    assert done.code == 0, done.err
    assert stele("query", ledger, "SELECT VALUE k FROM lot BY k", "-o", "json").json == ["007", "a%2F1"]
