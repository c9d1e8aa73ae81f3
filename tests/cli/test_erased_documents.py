"""Answers report the erased documents of their tables, on every access path and in every tool."""

# ruff: noqa: S608
import json
from urllib.parse import urlencode
from urllib.request import Request, urlopen

import pytest

from stele import sql
from stele.client import BlockingClient, TrustPolicy
from tests.cli.conftest import start
from tests.client.conftest import url_of
from tests.client.postings import load, postings

pytestmark = pytest.mark.system

COUNT = "SELECT COUNT(*) AS n FROM p"


@pytest.fixture(scope="module")
def books(single):
    """Table `p` has two erased documents, `plain` one, and `whole` none."""
    with BlockingClient(url_of(single), trust=TrustPolicy(single.verifier_key)) as client:
        client.create_ledger("gaps")
        ledger = client.ledger("gaps")
        load(ledger, "p", postings(6), "(account, day) SUM (amount)")
        load(ledger, "plain", postings(3))
        load(ledger, "whole", postings(3))
        for table, key in (("p", "k1"), ("p", "k2"), ("plain", "k1")):
            ledger.erase(table, key, "all", reason="asked")
        yield ledger


@pytest.mark.parametrize(
    ("statement", "erased"),
    [
        ("SELECT * FROM p", 2),
        (COUNT, 2),
        ("SELECT * FROM p LIMIT 0", 2),
        ("SELECT * FROM p BY id WHERE id = 'k3'", 2),
        ("SELECT * FROM p WHERE account = 'ada'", 2),
        ("SELECT SUM(amount) FROM p WHERE account = 'ada'", 2),
        ("SELECT a.n FROM p a JOIN p b ON a.account = b.account", 2),
        ("SELECT a.n FROM p a, plain b BY id WHERE a.account = 'ada' AND id = 'k0'", 3),
        ("SELECT a.n FROM p a, plain b BY id WHERE a.account = 'nobody' AND id = a.account", 3),
        ("SELECT w.n FROM whole w WHERE EXISTS (SELECT 1 FROM plain)", 1),
        ("WITH q AS (SELECT n FROM p) SELECT n FROM q UNION SELECT n FROM plain", 3),
        (
            "WITH RECURSIVE q AS (SELECT 1 AS n UNION SELECT p.n FROM p, q WHERE p.n = q.n) SELECT n FROM q",
            2,
        ),
        ("SELECT p.n AS plain FROM whole AS p", 0),
    ],
)
def test_every_access_path_gives_the_same_number(books, statement, erased):
    answers = [books.query(statement) for _ in range(3)]  # The node runs a repeated cheap statement itself.
    answers += [books.tabulate(statement), books.transact(lambda transaction: transaction.query(statement))]
    answers += [books.query(statement, verify=True), books.tabulate(statement, verify=True)]
    assert [each.erased for each in answers] == [erased] * len(answers)


@pytest.mark.parametrize(
    ("statement", "erased"),
    [
        ("SIZE(p)", 2),
        ("SELECT * FROM P, _ql_committed_p AS c", 2),
        ("SELECT * FROM information_schema.user_tables", 0),
        ("SELECT * FROM p AS OF SEQ 999999 LIMIT 0", 0),
        ("SELECT * FROM history(p, 0, 0)", 0),
        ("DELETE FROM p BY id WHERE id = 'none'", None),
    ],
)
def test_other_sources(books, statement, erased):
    assert books.query(statement).erased == erased


def test_only_an_index_proves_the_number(books):
    assert books.query(COUNT, complete=True).erased_proved
    for source in ("plain BY id WHERE", "p, plain BY id WHERE p.account = 'ada' AND"):
        assert not books.query(f"SELECT 1 FROM {source} id = 'k0'", complete=True).erased_proved


def test_a_transaction_sees_the_key_that_it_writes_again(books):
    transaction = books.begin()
    for key, erased in (("new", 1), ("k1", 0)):
        transaction.put("plain", key, books.get("plain", "k0").data)
        assert transaction.query("SELECT * FROM plain").erased == erased
    transaction.abort()


def test_answers_about_the_past_say_that_an_erasure_has_altered_them(stele, ledger, single):
    with BlockingClient(url_of(single)) as client:
        found = client.ledger(ledger)
        found.create_table("t")
        seqs = [found.put("t", "k", {"n": n}).seq for n in range(3)]
        found.erase("t", "k", [1], reason="asked")
        assert found.query("SELECT * FROM t").erased == 0
        assert [found.query("SELECT * FROM history(t, ?)", seq).erased for seq in seqs] == [1, 1, 0]
        assert [found.query("SELECT * FROM history(t, 0, ?)", seq).erased for seq in seqs] == [0, 1, 1]
        found.drop_table("t")
        found.create_table("t")
        assert found.query("SELECT * FROM history(t)").erased == 0
        assert [found.query("SELECT * FROM t", as_of_seq=seq).erased for seq in seqs] == [0, 1, 0]
        assert [found.query("SELECT * FROM t AS OF SEQ ?", seq).erased for seq in seqs] == [0, 1, 0]


def test_data_tools(books, single):
    assert books.frame(COUNT).attrs == {"erased": 2}
    assert books.arrow(COUNT).schema.metadata == {b"erased": b"2"}
    for autocommit in (True, False):
        connection = sql.connect(url_of(single), ledger="gaps", autocommit=autocommit)
        assert connection.cursor().execute(COUNT).erased == 2
        connection.close()


def test_commands(stele, books):
    for flags in ((), ("--complete",)):
        answer = stele("query", "gaps", COUNT, "-o", "json", *flags)
        assert (json.loads(answer.out), answer.err.count("2 erased")) == ([{"n": 4}], 1)
    assert stele("query", "gaps", "SELECT * FROM whole").err == ""
    script = f"{COUNT};\nBEGIN;\n{COUNT};\nCOMMIT;\n"
    assert start("shell", "gaps").communicate(script.encode(), 60)[1].count(b"2 erased") == 2


def test_a_list_of_documents(stele, books):
    reported = stele("query", "gaps", COUNT).err
    for flags, count in (((), 4), (("--limit", 1), 1), (("--prefix", "k1"), 0), (("--snapshot",), 4)):
        listed = stele("document", "list", "gaps", "p", *flags, "-o", "json")
        assert (listed.code, len(listed.json), listed.err) == (0, count, reported)
    assert stele("document", "list", "gaps", "whole").err == ""


@pytest.mark.parametrize("table", ["order", "1-b"])
def test_lists_of_the_past_and_of_files(stele, ledger, single, table):
    with BlockingClient(url_of(single)) as client:
        found = client.ledger(ledger)
        found.create_table(table)
        first, second = (found.attach(table, "k", b"", name=name, data={}) for name in "ab")
        erasure = found.erase(table, "k", [0], reason="asked").seq
    for file, is_erased in ((first, True), (second, False)):
        listed = stele("document", "list", ledger, table, "--as-of-seq", file.seq)
        assert (listed.code, "1 erased" in listed.err) == (0, is_erased)
    listed = stele("attachment", "list", ledger, table, "k", "-o", "json")
    assert ([each["id"] for each in listed.json], f"block {erasure} " in listed.err) == ([second.id], True)
    assert stele("document", "list", ledger, "_stele_attachments").code == 0
    assert stele("attachment", "uncertain", ledger, "-o", "json").json == []


def test_the_summary_of_a_report(stele, books, tmp_path):
    made = stele("report", "create", "gaps", "--begin", "2020-01-01", "--file", tmp_path / "r")
    assert "3 documents" in made.err
    erased = json.loads((tmp_path / "r.json").read_text())["journal"]["erased_documents"]
    assert erased == {books.table("p").id: 2, books.table("plain").id: 1}
    assert "3 documents" in (tmp_path / "r.html").read_text().partition("<h2")[0]


def test_the_console(books, single):
    def page(path, form=None):
        url = f"{url_of(single)}/console/ledgers/gaps/{path}"
        request = Request(url, form and urlencode(form).encode(), {"Origin": url_of(single)})  # noqa: S310
        with urlopen(request, timeout=30) as response:  # noqa: S310
            return response.read().decode()

    assert "data-erased>2 " in page("tables/p")
    assert "data-erased>2 " in page("query", {"statement": COUNT})
    assert "data-erased" not in page("tables/whole")
